//! Checks that the event trail reports an operator's stop only for nodes that were really stopped.

use std::collections::BTreeMap;

use super::{CheckResult, NodeEvent};

const STOPPED_BY_OPERATOR: &str = " removed: stopped by its operator";
const LEASE_ENDED: &str = " unreachable: its lease has ended";

/// Compares the stop events with `stopped`, the actual number of stops by node name.
pub fn check_stops(events: &[NodeEvent], stopped: &BTreeMap<String, usize>) -> CheckResult {
    let mut reported: BTreeMap<&str, usize> = BTreeMap::new();
    for event in events {
        if let Some(node) = event.message.strip_suffix(STOPPED_BY_OPERATOR) {
            *reported.entry(node).or_default() += 1;
        }
    }
    let mut violations = Vec::new();
    for (node, reported) in &reported {
        let stopped = stopped.get(*node).copied().unwrap_or_default();
        if *reported > stopped {
            let text =
                format!("{node} is told to have been stopped {reported} times, and was {stopped}");
            violations.push((text, Vec::new()));
        }
    }
    let ended = events.iter().filter(|it| it.message.contains(LEASE_ENDED));
    let summary = format!(
        "{} stops told of {}, {} withdrawals",
        reported.values().sum::<usize>(),
        stopped.values().sum::<usize>(),
        ended.count()
    );
    CheckResult::from_violations("stops", summary, violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_event(index: u64, message: &str) -> NodeEvent {
        NodeEvent {
            index,
            position: 0,
            kind: "node_removed".into(),
            node: "a".into(),
            message: message.into(),
        }
    }

    #[test]
    fn a_reported_stop_that_never_happened_is_found() {
        let stopped = BTreeMap::from([("node-1".to_owned(), 1)]);
        let first = node_event(1, "node-1 removed: stopped by its operator");
        let events = [
            first.clone(),
            node_event(2, "node-1 unreachable: its lease has ended"),
        ];
        let result = check_stops(&events, &stopped);
        assert!(result.ok, "{}", result.detail);
        assert!(result.detail.contains("1 withdrawals"), "{}", result.detail);
        for extra in [
            node_event(3, "node-1 removed: stopped by its operator"),
            node_event(3, "node-2 removed: stopped by its operator"),
        ] {
            assert!(!check_stops(&[first.clone(), extra], &stopped).ok);
        }
    }
}
