//! Tells nodes that are cut off from nodes that are dead. Machines rarely die all at once, so when most of a fleet falls silent
//! together, the network to the managers has more likely failed, and the nodes still serve.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{ClusterState, FleetName, Millis, NodeId, NodeRecord, NodeState};

/// Fewer nodes can well fail together.
const MIN_SILENT_NODES: usize = 3;
/// Nodes that are cut off at the same moment become unreachable within this time. Flap damping delays some of them.
const TOGETHER_MS: u64 = 60_000;

/// The manager's settings that decide which nodes count as cut off, and for how long.
#[derive(Clone, Copy, Debug)]
pub struct ContactLossRules {
    /// How long a node is unreachable before it is down.
    pub grace: Duration,
    pub hold: Duration,
}

impl ContactLossRules {
    /// Returns the fleet's nodes that count as cut off, each with the time at which that ends.
    pub fn cut_off_nodes(
        &self,
        state: &ClusterState,
        fleet: &FleetName,
        now: Millis,
    ) -> BTreeMap<NodeId, Millis> {
        let mut active_count = 0;
        let mut silent = Vec::new();
        for node in state
            .nodes_of(fleet)
            .filter(|node| !state.is_ephemeral(node.id))
        {
            active_count += usize::from(node.state == NodeState::Active);
            silent.extend(
                self.unreachable_since(node)
                    .map(|since_ms| (since_ms, node.id)),
            );
        }
        silent.sort_unstable();
        let mut cut_off = BTreeMap::new();
        let mut marked_until = 0;
        for (first, (first_ms, _)) in silent.iter().enumerate() {
            let end = silent.partition_point(|(since_ms, _)| *since_ms <= first_ms + TOGETHER_MS);
            let together = end - first;
            // Nodes that were silent before do not count. Those that have replaced the silent ones do.
            let running = active_count + silent.len() - first;
            if together < MIN_SILENT_NODES || 2 * together <= running {
                continue;
            }
            for (since_ms, node_id) in &silent[first.max(marked_until)..end] {
                let until_ms = since_ms
                    .saturating_add(u64::try_from(self.hold.as_millis()).unwrap_or(u64::MAX));
                if now < until_ms {
                    cut_off.insert(*node_id, until_ms);
                }
            }
            marked_until = end;
        }
        cut_off
    }

    /// Returns the cut-off nodes that may lack the newest change of their fleet's access list.
    pub fn nodes_behind_on_access<'a>(
        &self,
        state: &'a ClusterState,
        fleet: &FleetName,
        now: Millis,
    ) -> Vec<&'a NodeRecord> {
        let list = state.access_list(fleet);
        let changed_ms = list.changed_ms_at(list.meta().revision);
        if changed_ms == 0 {
            return Vec::new();
        }
        let cut_off = self.cut_off_nodes(state, fleet, now).into_keys();
        cut_off
            .filter_map(|node_id| state.node(node_id))
            .filter(|node| {
                // The link has failed some time before the node became unreachable.
                self.unreachable_since(node)
                    .is_some_and(|since_ms| since_ms <= changed_ms + TOGETHER_MS)
            })
            .collect()
    }

    fn unreachable_since(&self, node: &NodeRecord) -> Option<Millis> {
        match node.state {
            NodeState::Unreachable => Some(node.state_since_ms),
            NodeState::Down => Some(
                node.state_since_ms
                    .saturating_sub(self.grace.as_millis() as u64),
            ),
            NodeState::Active | NodeState::Removed => None,
        }
    }
}
