//! Checks seats and node lifecycles against the event trail. The trail is complete and in log order, so it gives the state at
//! every index.

use std::collections::{BTreeMap, BTreeSet};

use super::CheckResult;

const CHECK: &str = "seats";

/// The fields of a node event that the checks use.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct NodeEvent {
    pub index: u64,
    pub position: u64,
    /// The event kind, as the API names it.
    pub kind: String,
    /// The node that the event is about.
    pub node: String,
    /// The human-readable message.
    pub message: String,
}

impl NodeEvent {
    /// Parses an event from the API's JSON.
    pub fn from_json(event: &serde_json::Value) -> Option<Self> {
        Some(Self {
            index: event["index"].as_u64()?,
            position: event["position"].as_u64()?,
            kind: event["kind"].as_str()?.to_owned(),
            node: event["subject_id"].as_str().unwrap_or_default().to_owned(),
            message: event["message"].as_str().unwrap_or_default().to_owned(),
        })
    }
}

/// The number of seats in use that a manager reported at one log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SeatCountSample {
    pub manager: usize,
    pub index: u64,
    pub seats: u64,
}

/// Checks that the seats in use never exceed the licence's limit, either in the event trail or in any manager's response.
pub fn check_seats(events: &[NodeEvent], samples: &[SeatCountSample], limit: u64) -> CheckResult {
    let mut violations = Vec::new();
    let mut seated = BTreeSet::new();
    let mut max_seated = 0;
    for event in events {
        match event.kind.as_str() {
            "node_joined" | "node_active" => {
                seated.insert(event.node.as_str());
            }
            "node_down" | "node_removed" => {
                seated.remove(event.node.as_str());
            }
            _ => {}
        }
        max_seated = max_seated.max(seated.len());
        if seated.len() as u64 > limit {
            let text = format!("{} nodes are seated at index {}", seated.len(), event.index);
            violations.push((text, Vec::new()));
        }
    }
    let over = samples.iter().filter(|it| it.seats > limit);
    violations.extend(over.map(|it| {
        let manager = it.manager + 1;
        let text = format!(
            "manager-{manager} shows {} seats at index {}",
            it.seats, it.index
        );
        (text, Vec::new())
    }));
    let summary = format!(
        "at most {max_seated} of {limit} in {} events, {} looks",
        events.len(),
        samples.len()
    );
    CheckResult::from_violations(CHECK, summary, violations)
}

/// Checks that each node's events start with a join and contain only valid state transitions.
pub fn check_lifecycles(events: &[NodeEvent]) -> CheckResult {
    let mut last: BTreeMap<&str, &str> = BTreeMap::new();
    let mut violations = Vec::new();
    let mut previous_position = (0, 0);
    for event in events {
        let position = (event.index, event.position);
        if position <= previous_position && previous_position != (0, 0) {
            violations.push((
                format!("{position:?} comes after {previous_position:?}"),
                Vec::new(),
            ));
        }
        previous_position = position;
        let kind = event.kind.as_str();
        let states = [
            "node_joined",
            "node_active",
            "node_unreachable",
            "node_down",
            "node_removed",
        ];
        if !states.contains(&kind) {
            continue;
        }
        let before = last.insert(&event.node, kind).unwrap_or("");
        let is_valid_transition = matches!(
            (before, kind),
            ("", "node_joined")
                | (
                    "node_joined" | "node_active",
                    "node_unreachable" | "node_removed"
                )
                | (
                    "node_unreachable",
                    "node_active" | "node_down" | "node_removed"
                )
                | ("node_down", "node_active" | "node_removed")
                | ("node_removed", "node_active")
        );
        if !is_valid_transition {
            let text = format!("{}: {kind} after {before:?} at {}", event.node, event.index);
            violations.push((text, Vec::new()));
        }
    }
    let summary = format!("{} nodes, {} events", last.len(), events.len());
    CheckResult::from_violations("stories", summary, violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_event(index: u64, kind: &str, node: &str) -> NodeEvent {
        NodeEvent {
            index,
            position: 0,
            kind: kind.into(),
            node: node.into(),
            message: String::new(),
        }
    }

    #[test]
    fn one_seat_too_many_at_one_index_is_found() {
        let mut events = vec![
            node_event(1, "node_joined", "a"),
            node_event(2, "node_joined", "b"),
            node_event(3, "node_down", "a"),
            node_event(4, "node_joined", "c"),
        ];
        assert!(check_seats(&events, &[], 2).ok);
        events.push(node_event(5, "node_active", "a"));
        events.push(node_event(6, "node_down", "b"));
        let result = check_seats(&events, &[], 2);
        assert!(
            !result.ok && result.detail.contains("index 5"),
            "{}",
            result.detail
        );
    }

    #[test]
    fn one_manager_that_shows_too_many_is_found() {
        let sample = |seats| SeatCountSample {
            manager: 1,
            index: 9,
            seats,
        };
        assert!(check_seats(&[], &[sample(2)], 2).ok);
        let result = check_seats(&[], &[sample(3)], 2);
        assert!(
            !result.ok && result.detail.contains("manager-2"),
            "{}",
            result.detail
        );
    }

    #[test]
    fn a_lifecycle_that_skips_or_repeats_a_state_is_found() {
        let good = [
            node_event(1, "node_joined", "a"),
            node_event(2, "node_unreachable", "a"),
            node_event(3, "node_down", "a"),
            node_event(4, "node_active", "a"),
            node_event(5, "node_removed", "a"),
        ];
        assert!(check_lifecycles(&good).ok);
        for bad in [
            vec![node_event(1, "node_active", "a")],
            vec![
                node_event(1, "node_joined", "a"),
                node_event(2, "node_down", "a"),
            ],
            vec![
                node_event(1, "node_joined", "a"),
                node_event(2, "node_joined", "a"),
            ],
            vec![
                node_event(2, "node_joined", "a"),
                node_event(1, "node_removed", "a"),
            ],
        ] {
            assert!(!check_lifecycles(&bad).ok, "{bad:?}");
        }
    }
}
