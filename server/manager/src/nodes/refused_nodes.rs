//! Remembers the nodes that the leader refuses: because their fleet does not exist, as after restoring an older backup, or because
//! their release is too old. Nothing in the state shows that they still serve traffic.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{ClusterState, FleetName, IncidentValue, Millis, NodeId, plural};
use krakend_proto::node as wire;
use parking_lot::{Mutex, MutexGuard};

/// A node is forgotten this long after its last attempt. A rejected node tries again well within that time.
const NODE_TTL: Duration = Duration::from_secs(120);
const MAX_NODES: usize = 4_096;
/// A message lists at most this many fleets, and this many nodes of each.
const MAX_LISTED: usize = 5;

/// The oldest release whose nodes may join.
const OLDEST_RELEASE: semver::Version = semver::Version::new(0, 4, 0);

pub(super) fn is_too_old(version: &str) -> bool {
    semver::Version::parse(version).is_ok_and(|version| version < OLDEST_RELEASE)
}

/// The nodes that were recently refused for one reason.
#[derive(Debug, Default)]
pub struct RefusedNodes(Mutex<BTreeMap<NodeId, RejectedNode>>);

#[derive(Debug)]
struct RejectedNode {
    name: String,
    fleet: FleetName,
    last_attempt: Instant,
}

impl RefusedNodes {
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

    /// Records a node whose release is too old, and forgets one that has been upgraded.
    pub(super) fn refuse_if_too_old(
        &self,
        node_id: NodeId,
        fleet: &FleetName,
        hello: &wire::Hello,
        now: Instant,
    ) -> Option<wire::Refused> {
        if !is_too_old(&hello.version) {
            self.0.lock().remove(&node_id);
            return None;
        }
        let name = super::session::sanitize(&hello.name, 255);
        self.record(node_id, &name, fleet, now);
        Some(wire::Refused {
            code: "too-old".into(),
            message: format!(
                "the managers need krakend-node {OLDEST_RELEASE} or later: upgrade it"
            ),
        })
    }

    /// One alarm for each fleet with nodes that are too old.
    pub fn too_old_alarms(&self, now: Instant, now_ms: Millis) -> Vec<ActiveAlarm> {
        let nodes = self.recent_nodes(now);
        let mut fleets: BTreeMap<&FleetName, Vec<&str>> = BTreeMap::new();
        for node in nodes.values() {
            fleets.entry(&node.fleet).or_default().push(&node.name);
        }
        let alarms = fleets.into_iter().map(|(fleet, mut names)| {
            names.sort_unstable();
            let description = format!(
                "in fleet {fleet}, krakend-node is older than {OLDEST_RELEASE} on {}. It still serves, but gets no versions, API keys or revocations: upgrade it",
                shortened_list(&names)
            );
            ActiveAlarm::new(AlarmKind::NodesTooOld, now_ms, description)
                .fleet(fleet)
                .value(IncidentValue::count(names.len() as u64))
        });
        alarms.collect()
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
        let missing = RefusedNodes::default();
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

    #[test]
    fn a_node_from_before_the_previous_release_is_refused_with_an_alarm_until_it_is_upgraded() {
        let outdated = RefusedNodes::default();
        let now = Instant::now();
        for (version, is_refused) in [("0.3.2", true), ("0.4.0", false), ("0.10.0", false)] {
            let hello = wire::Hello {
                name: "gw-1".into(),
                version: version.into(),
                ..wire::Hello::default()
            };
            let fleet = FleetName::default_fleet();
            let node = NodeId(uuid::Uuid::nil());
            let refusal = outdated.refuse_if_too_old(node, &fleet, &hello, now);
            assert_eq!(refusal.is_some(), is_refused, "{version}");
            let alarms = outdated.too_old_alarms(now, 0);
            assert_eq!(alarms.len(), usize::from(is_refused), "{version}");
        }
    }
}
