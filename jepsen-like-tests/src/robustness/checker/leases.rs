//! Compares the lease status that nodes report with the leases that the managers committed.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde_json::Value;

use super::CheckResult;

const CHECK: &str = "leases";
/// How long after its lease expiry a node may still appear licensed. Managers truncate times to seconds, and the machine is busy.
/// A node's own deadline is never later than the group's.
const LATE_TOLERANCE_MS: u64 = 2_500;
/// How long before its lease was issued a node may appear licensed. Allows for truncated times and a busy machine.
const EARLY_TOLERANCE_MS: u64 = 1_500;
/// The tolerance for the remaining time that a node reports. The status is computed at some point between request and response,
/// and the timing of a restart is imprecise.
const REMAINING_TOLERANCE_MS: u64 = 2_500;
/// How many restarts can use up a lease. Each costs a hundredth of the lease, plus half as much again to allow for rounding.
const STARTS_PER_LEASE: u64 = 66;

/// The lease status from one response of a node. Times are Unix milliseconds on the test machine's clock, not the node's.
#[derive(Clone, Debug, serde::Serialize)]
pub struct NodeLeaseSample {
    pub node: usize,
    /// How many times the node had been started.
    pub run: u32,
    pub asked_ms: u64,
    pub answered_ms: u64,
    /// Whether the node serves with the licence's limits.
    pub licensed: bool,
    pub remaining_ms: u64,
    /// The size of the wall clock jumps that the node has detected.
    pub clock_moved_ms: i64,
    pub id: String,
}

/// A lease's expiry time as a manager reported it, and when it was first observed.
#[derive(Clone, Debug, serde::Serialize)]
pub struct LeaseExpiry {
    pub id: String,
    pub end_ms: u64,
    pub shown_ms: u64,
}

/// The lease data collected from both nodes and managers.
#[derive(Clone, Debug, Default)]
pub struct LeaseObservations {
    pub samples: Vec<NodeLeaseSample>,
    pub expiries: Vec<LeaseExpiry>,
    expiries_by_node: BTreeMap<String, BTreeSet<u64>>,
}

impl LeaseObservations {
    /// Records the lease expiries in a manager's node list.
    pub fn record_committed(&mut self, nodes: &Value, shown_ms: u64) {
        for node in nodes["nodes"].as_array().into_iter().flatten() {
            let end = node["lease_expires_at"].as_str();
            let end = end.and_then(|text| text.parse::<Timestamp>().ok());
            let (Some(id), Some(end)) = (node["id"].as_str(), end) else {
                continue;
            };
            let end_ms = u64::try_from(end.as_millisecond()).unwrap_or(0);
            if self
                .expiries_by_node
                .entry(id.to_owned())
                .or_default()
                .insert(end_ms)
            {
                let id = id.to_owned();
                self.expiries.push(LeaseExpiry {
                    id,
                    end_ms,
                    shown_ms,
                });
            }
        }
    }

    /// Whether a committed lease covers the time of the sample.
    fn covers(&self, sample: &NodeLeaseSample, lease_ms: u64) -> bool {
        let from = sample.asked_ms.saturating_sub(LATE_TOLERANCE_MS);
        let to = sample.answered_ms + lease_ms + EARLY_TOLERANCE_MS;
        let expiries = self.expiries_by_node.get(&sample.id);
        expiries.is_some_and(|expiries| expiries.range(from..to).next().is_some())
    }
}

/// Checks that no node serves with the licence's limits after its lease expired, and that none degrades while its lease is valid,
/// even across restarts.
pub fn check_leases(observations: &LeaseObservations, lease_ms: u64) -> CheckResult {
    let mut violations = Vec::new();
    let mut add_violation = |text: String| violations.push((text, Vec::new()));
    let mut previous_by_node: BTreeMap<usize, &NodeLeaseSample> = BTreeMap::new();
    for sample in &observations.samples {
        if sample.licensed && !observations.covers(sample, lease_ms) {
            let expiries = observations.expiries_by_node.get(&sample.id);
            let last = expiries.and_then(|expiries| expiries.range(..sample.asked_ms).next_back());
            let late = last.map(|end| sample.asked_ms - end);
            add_violation(format!(
                "node-{} says at {} that it is licensed, {late:?} ms after the end of its last lease",
                sample.node + 1,
                sample.asked_ms,
            ));
        }
        let last = previous_by_node.insert(sample.node, sample);
        let Some(last) = last.filter(|last| last.licensed && !sample.licensed) else {
            continue;
        };
        let elapsed_ms = sample.answered_ms.saturating_sub(last.asked_ms);
        let starts = u64::from(sample.run.saturating_sub(last.run));
        let charged_ms = elapsed_ms + REMAINING_TOLERANCE_MS + starts * lease_ms / STARTS_PER_LEASE;
        if charged_ms < last.remaining_ms {
            add_violation(format!(
                "node-{} degraded at {}, {elapsed_ms} ms and {starts} starts after it had a lease of {} ms more",
                sample.node + 1,
                sample.asked_ms,
                last.remaining_ms
            ));
        }
    }
    let licensed = observations
        .samples
        .iter()
        .filter(|sample| sample.licensed)
        .count();
    if licensed == 0 {
        add_violation("no node was ever seen with a lease".into());
    }
    let moved = observations
        .samples
        .iter()
        .filter(|sample| sample.clock_moved_ms.abs() > 3_600_000);
    let summary = format!(
        "{} leases, {licensed} looks licensed, {} free, {} with a clock that had jumped",
        observations.expiries.len(),
        observations.samples.len() - licensed,
        moved.count(),
    );
    CheckResult::from_violations(CHECK, summary, violations)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE_MS: u64 = 10_000;

    fn sample(asked_ms: u64, licensed: bool, remaining_ms: u64) -> NodeLeaseSample {
        NodeLeaseSample {
            node: 0,
            run: 1,
            asked_ms,
            answered_ms: asked_ms + 5,
            licensed,
            remaining_ms,
            clock_moved_ms: 0,
            id: "n".into(),
        }
    }

    fn evaluate(samples: &[NodeLeaseSample]) -> CheckResult {
        let mut observations = LeaseObservations::default();
        let end = "1970-01-01T00:01:40Z";
        let nodes = serde_json::json!({ "nodes": [{ "id": "n", "lease_expires_at": end }] });
        observations.record_committed(&nodes, 90_000);
        observations.record_committed(&nodes, 91_000);
        assert_eq!(observations.expiries.len(), 1);
        observations.samples = samples.to_vec();
        check_leases(&observations, LEASE_MS)
    }

    #[test]
    fn a_licensed_node_after_its_lease_is_found() {
        let good = [
            sample(95_000, true, 5_000),
            sample(99_900, true, 100),
            sample(100_100, false, 0),
        ];
        assert!(evaluate(&good).ok);
        assert!(!evaluate(&[sample(103_000, true, 3_000)]).ok);
        assert!(
            !evaluate(&[sample(88_000, true, 3_000)]).ok,
            "before it was issued"
        );
        assert!(!evaluate(&[sample(100_100, false, 0)]).ok, "nobody had any");
    }

    #[test]
    fn a_degraded_node_with_a_lease_is_found_even_after_a_restart() {
        let with_lease = sample(95_000, true, 5_000);
        assert!(!evaluate(&[with_lease.clone(), sample(95_250, false, 0)]).ok);
        let started = |asked_ms| NodeLeaseSample {
            run: 2,
            ..sample(asked_ms, false, 0)
        };
        assert!(!evaluate(&[with_lease.clone(), started(96_000)]).ok);
        assert!(
            evaluate(&[with_lease, started(97_600)]).ok,
            "that may have been its end"
        );
    }
}
