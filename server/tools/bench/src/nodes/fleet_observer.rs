//! Records what the simulated nodes of one fleet have received.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;

use tokio::sync::watch;

#[derive(Clone, Copy, Debug, Default)]
pub struct NodeProgress {
    /// The term of its session's leader, or 0.
    pub term: u64,
    pub version: u64,
    pub access_revision: u64,
}

#[derive(Debug, Default)]
pub struct FleetObserver {
    nodes: watch::Sender<BTreeMap<usize, NodeProgress>>,
    pub acknowledged_samples: AtomicU64,
}

impl FleetObserver {
    pub fn update(&self, node: usize, change: impl FnOnce(&mut NodeProgress)) {
        self.nodes
            .send_modify(|nodes| change(nodes.entry(node).or_default()));
    }

    /// Returns once `count` nodes fulfil the condition.
    pub async fn wait_for(&self, count: usize, condition: impl Fn(&NodeProgress) -> bool) {
        let mut nodes = self.nodes.subscribe();
        // The sender lives as long as `self`.
        let _ = nodes
            .wait_for(|nodes| nodes.values().filter(|node| condition(node)).count() >= count)
            .await;
    }
}
