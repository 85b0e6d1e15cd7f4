use std::collections::BTreeMap;

use crate::robustness::checker::{CheckResult, NodeEvent};

/// What may be told of a node while one thing happens to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeDisruption {
    /// Nothing happened to it.
    Undisturbed,
    /// It was started anew: perhaps nobody noticed.
    Restarted,
    /// It was away for longer than the grace time, and came back.
    Away,
    /// Its link came and went so many times.
    Flapped(usize),
}

impl NodeDisruption {
    /// What is wrong with the events of one node, by their kinds.
    fn find_violation(self, kinds: &[&str]) -> Option<String> {
        const OUTAGE_EVENTS: [&str; 3] = ["node_unreachable", "node_down", "node_active"];
        let is_valid = match self {
            Self::Undisturbed => kinds.is_empty(),
            Self::Away => kinds == OUTAGE_EVENTS,
            // One way out and one way back, if any.
            Self::Restarted => {
                let mut rest = OUTAGE_EVENTS.iter();
                kinds.iter().all(|kind| rest.any(|it| it == kind))
                    && kinds.last().is_none_or(|last| *last == "node_active")
            }
            Self::Flapped(times) => {
                let outages = kinds
                    .iter()
                    .filter(|kind| **kind == "node_unreachable")
                    .count();
                outages <= times && kinds.last().is_none_or(|last| *last == "node_active")
            }
        };
        (!is_valid).then(|| format!("{self:?}, and {kinds:?} is told"))
    }
}

/// Each node's events since some moment, by its id, against what happened to it.
pub fn check_node_events(
    check: &'static str,
    all_events: &[NodeEvent],
    disruptions: &BTreeMap<String, NodeDisruption>,
) -> CheckResult {
    let mut violations = Vec::new();
    let mut event_count = 0;
    for (node, disruption) in disruptions {
        let node_events = all_events.iter().filter(|it| it.node == *node);
        let node_events: Vec<&str> = node_events
            .map(|it| it.kind.as_str())
            .filter(|kind| kind.starts_with("node_"))
            .collect();
        event_count += node_events.len();
        if let Some(violation) = disruption.find_violation(&node_events) {
            violations.push((format!("{node}: {violation}"), Vec::new()));
        }
    }
    let summary = format!("{event_count} events of {} nodes", disruptions.len());
    CheckResult::from_violations(check, summary, violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_that_do_not_match_the_disruption_are_found() {
        let (unreachable, down, active) = ("node_unreachable", "node_down", "node_active");
        let cases: [(NodeDisruption, &[&str], bool); 11] = [
            (NodeDisruption::Undisturbed, &[], true),
            (NodeDisruption::Undisturbed, &[unreachable, active], false),
            (NodeDisruption::Restarted, &[], true),
            (NodeDisruption::Restarted, &[unreachable, active], true),
            (
                NodeDisruption::Restarted,
                &[unreachable, active, unreachable, active],
                false,
            ),
            (NodeDisruption::Restarted, &[unreachable], false),
            (NodeDisruption::Away, &[unreachable, down, active], true),
            (NodeDisruption::Away, &[unreachable, active], false),
            (
                NodeDisruption::Away,
                &[unreachable, active, unreachable, down, active],
                false,
            ),
            (
                NodeDisruption::Flapped(2),
                &[unreachable, active, unreachable, active],
                true,
            ),
            (
                NodeDisruption::Flapped(1),
                &[unreachable, active, unreachable, active],
                false,
            ),
        ];
        for (disruption, kinds, is_valid) in cases {
            assert_eq!(
                disruption.find_violation(kinds).is_none(),
                is_valid,
                "{disruption:?} {kinds:?}"
            );
        }
    }
}
