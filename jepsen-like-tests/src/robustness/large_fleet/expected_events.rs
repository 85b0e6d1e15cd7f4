//! Checks that each node's events match the disruption that the test applied to it.

use std::collections::BTreeMap;

use crate::robustness::checker::{CheckResult, NodeEvent};

/// The disruption applied to a node, which determines the events allowed for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeDisruption {
    /// The node was not disrupted.
    Undisturbed,
    /// The node was restarted, which the managers may not have noticed.
    Restarted,
    /// The node was isolated for longer than the grace period, and came back.
    Away,
    /// The node's link was cut and healed this many times.
    Flapped(usize),
}

impl NodeDisruption {
    /// Returns a message if a node's sequence of event kinds does not match this disruption.
    fn find_violation(self, kinds: &[&str]) -> Option<String> {
        const OUTAGE_EVENTS: [&str; 3] = ["node_unreachable", "node_down", "node_active"];
        let is_valid = match self {
            Self::Undisturbed => kinds.is_empty(),
            Self::Away => kinds == OUTAGE_EVENTS,
            // At most one outage is allowed, and it must end in a recovery.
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

/// Checks each node's events against its entry in `disruptions`, which is keyed by node id.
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
