//! Checks the event trail for premature expiries.

use super::CheckResult;
use crate::robustness::history::StreamEvent;

/// Checks that nothing expired. Except in the `lease` workload, licences, leases and the reap time last for days, which is longer
/// than any run. An expiry therefore means that a wrong clock was trusted.
pub fn check_nothing_expired(events: &[StreamEvent]) -> CheckResult {
    let violations = events.iter().filter(|event| is_expiry(event)).map(|event| {
        let text = format!("at index {}: {}", event.index, event.message);
        (text, Vec::new())
    });
    let jumps = events.iter().filter(|event| event.kind == "clock_held");
    let summary = format!(
        "nothing in {} events, {} jumps held",
        events.len(),
        jumps.count()
    );
    CheckResult::from_violations("expired", summary, violations.collect())
}

fn is_expiry(event: &StreamEvent) -> bool {
    match event.kind.as_str() {
        "node_lease_ended" | "license_notice" => true,
        "license_state_changed" => !event.message.starts_with("licence valid"),
        "node_unreachable" => event.message.contains("its lease has ended"),
        "node_removed" => event.message.contains("the whole reap time"),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_during_a_run_is_found() {
        let event = |kind: &str, message: &str| StreamEvent {
            index: 7,
            position: 0,
            kind: kind.into(),
            fleet: None,
            version: None,
            message: message.into(),
        };
        let usual = [
            event("node_unreachable", "node-1 unreachable: gossip gave it up"),
            event("node_removed", "node-1 removed: stopped by its operator"),
            event("clock_held", "the clock of manager-1 jumped ahead"),
            event(
                "license_state_changed",
                "licence valid: it ends on some day",
            ),
        ];
        let result = check_nothing_expired(&usual);
        assert!(
            result.ok && result.detail.contains("1 jumps"),
            "{}",
            result.detail
        );
        for expiry in [
            event(
                "node_removed",
                "node-1 removed: down for the whole reap time",
            ),
            event(
                "node_unreachable",
                "node-1 unreachable: its lease has ended and it left the cluster",
            ),
            event("node_lease_ended", "node-1: its lease has ended"),
            event("license_state_changed", "licence expired on some day"),
        ] {
            assert!(!check_nothing_expired(&[expiry]).ok);
        }
    }
}
