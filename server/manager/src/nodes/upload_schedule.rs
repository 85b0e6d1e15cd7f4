//! Staggers the fleets' uploads of statistics. Otherwise all nodes report at once, and a rollback waits behind them in the log.
//! The nodes of one fleet still report together, so that alarms and rollouts never see half of a fleet for long.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use krakend_domain::{ClusterState, FleetName, NodeState};
use krakend_proto::MAX_UPLOAD_DELAY;
use parking_lot::Mutex;

/// The time that is set aside for each node's upload, unless the nodes together would exceed [`MAX_UPLOAD_DELAY`].
const TIME_PER_NODE: Duration = Duration::from_millis(4);
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct UploadSchedule(Mutex<CachedDelays>);

#[derive(Default)]
struct CachedDelays {
    by_fleet: BTreeMap<FleetName, Duration>,
    planned_at: Option<Instant>,
}

impl UploadSchedule {
    pub fn delay(&self, state: &ClusterState, fleet: &FleetName) -> Duration {
        let mut cached = self.0.lock();
        if cached
            .planned_at
            .is_none_or(|planned_at| planned_at.elapsed() >= REFRESH_INTERVAL)
        {
            cached.by_fleet = plan_delays(&count_active_nodes(state));
            cached.planned_at = Some(Instant::now());
        }
        cached.by_fleet.get(fleet).copied().unwrap_or_default()
    }
}

fn count_active_nodes(state: &ClusterState) -> BTreeMap<&FleetName, u32> {
    let mut counts = BTreeMap::new();
    for node in state.nodes().filter(|node| node.state == NodeState::Active) {
        *counts.entry(&node.fleet).or_default() += 1;
    }
    counts
}

/// Each fleet waits for the nodes of the fleets before it.
fn plan_delays(node_counts: &BTreeMap<&FleetName, u32>) -> BTreeMap<FleetName, Duration> {
    let total: u32 = node_counts.values().sum();
    let time_per_node = TIME_PER_NODE.min(MAX_UPLOAD_DELAY / total.max(1));
    let mut delays = BTreeMap::new();
    let mut nodes_before = 0;
    for (&fleet, count) in node_counts {
        delays.insert(fleet.clone(), time_per_node * nodes_before);
        nodes_before += count;
    }
    delays
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delays_ms(node_counts: [u32; 3]) -> Vec<u128> {
        let fleets = ["a", "b", "c"].map(|name| name.parse::<FleetName>().expect("a name"));
        let delays = plan_delays(&fleets.iter().zip(node_counts).collect());
        delays.values().map(Duration::as_millis).collect()
    }

    #[test]
    fn few_nodes_hardly_wait_and_many_share_the_longest_delay() {
        assert_eq!(delays_ms([3, 10, 3]), [0, 12, 52]);
        assert_eq!(delays_ms([1_000, 3_000, 1_000]), [0, 1_000, 4_000]);
    }
}
