//! Remembers the nodes that the leader rejects because their fleet does not exist, as after restoring an older backup. They have no
//! record in the state, so nothing else would show that they still serve traffic.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_domain::{ClusterState, FleetName, NodeId, plural};
use parking_lot::{Mutex, MutexGuard};

/// A node is forgotten this long after its last attempt. A rejected node tries again well within that time.
const NODE_TTL: Duration = Duration::from_secs(120);
const MAX_NODES: usize = 4_096;
/// A message lists at most this many fleets, and this many nodes of each.
const MAX_LISTED: usize = 5;

/// The nodes that recently tried to register in a fleet that does not exist.
#[derive(Debug, Default)]
pub struct MissingFleets(Mutex<BTreeMap<NodeId, RejectedNode>>);

#[derive(Debug)]
struct RejectedNode {
    name: String,
    fleet: FleetName,
    last_attempt: Instant,
}

impl MissingFleets {
    pub(super) fn record(&self, node_id: NodeId, name: &str, fleet: &FleetName, now: Instant) {
        let mut nodes = self.recent_nodes(now);
        if nodes.len() < MAX_NODES || nodes.contains_key(&node_id) {
            let node = RejectedNode {
                name: name.into(),
                fleet: fleet.clone(),
                last_attempt: now,
            };
            nodes.insert(node_id, node);
        }
    }

    /// Describes the fleets that are still missing, with their nodes.
    pub fn message(&self, state: &ClusterState, now: Instant) -> Option<String> {
        let nodes = self.recent_nodes(now);
        let mut fleets: BTreeMap<&FleetName, Vec<&str>> = BTreeMap::new();
        for node in nodes
            .values()
            .filter(|node| state.fleet(&node.fleet).is_none())
        {
            fleets.entry(&node.fleet).or_default().push(&node.name);
        }
        let first_fleet = *fleets.keys().next()?;
        let described = fleets.iter_mut().map(|(fleet, names)| {
            names.sort_unstable();
            format!(
                "{fleet} with {} ({})",
                plural(names.len(), "node"),
                shortened_list(names)
            )
        });
        Some(format!(
            "nodes serve unmanaged, because this group lacks their fleet: {}. After a restore, run `fleets create {first_fleet}` and publish its configuration; otherwise stop those nodes",
            shortened_list(&described.collect::<Vec<_>>())
        ))
    }

    fn recent_nodes(&self, now: Instant) -> MutexGuard<'_, BTreeMap<NodeId, RejectedNode>> {
        let mut nodes = self.0.lock();
        nodes.retain(|_, node| now.saturating_duration_since(node.last_attempt) < NODE_TTL);
        nodes
    }
}

fn shortened_list(items: &[impl AsRef<str>]) -> String {
    let listed: Vec<&str> = items.iter().take(MAX_LISTED).map(AsRef::as_ref).collect();
    let more = if items.len() > MAX_LISTED {
        " and others"
    } else {
        ""
    };
    format!("{}{more}", listed.join(", "))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_missing_fleet_is_named_with_its_nodes_until_they_stop_trying() {
        let missing = MissingFleets::default();
        let state = ClusterState::default();
        let start = Instant::now();
        for (number, name) in [(1, "gw-b"), (2, "gw-a"), (1, "gw-b")] {
            let fleet = "shop".parse().unwrap();
            missing.record(NodeId(Uuid::from_u128(number)), name, &fleet, start);
        }
        let message = missing.message(&state, start).unwrap();
        assert!(
            message.contains("shop with 2 nodes (gw-a, gw-b)"),
            "{message}"
        );
        assert_eq!(missing.message(&state, start + NODE_TTL), None);
    }
}
