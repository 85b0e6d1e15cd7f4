//! Tracks the nodes that this leader rejected because no seat was free. They have no record in the state.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use krakend_domain::{FleetName, NodeId};
use parking_lot::MutexGuard;
use serde::{Deserialize, Serialize};

use super::SessionRegistry;

/// A rejected node retries within a few seconds. After this long without a retry it is silent.
const WAITER_TTL: Duration = Duration::from_secs(20);
/// How long a silent node is still reported. It may be cut off, and serve an old version.
const SILENT_RETENTION: Duration = Duration::from_hours(1);
/// Minimum time between two log lines about the same node's rejection.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const MAX_SEATLESS_NODES: usize = 10_000;

/// A node without a seat.
pub(super) struct SeatlessNode {
    /// The node's fleet, and the version that it serves (0 for none).
    serving_version: Option<(FleetName, u64)>,
    refusal: Option<WaiterRefusal>,
    name: String,
    last_logged: Instant,
    last_request: Instant,
    /// Whether the node disconnected while its request was parked. It may have been stopped.
    is_disconnected: bool,
    /// Position in the queue: lower for an earlier first request.
    position: u64,
}

impl SeatlessNode {
    fn is_silent(&self) -> bool {
        self.is_disconnected || self.last_request.elapsed() >= WAITER_TTL
    }
}

/// A node that waits for a seat, as managers report it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatWaiter {
    pub name: String,
    /// The node's fleet and version, once they are known.
    pub serves: Option<(FleetName, u64)>,
    /// Absent from a leader of release 0.4, like `refusal`.
    pub node_id: Option<NodeId>,
    pub refusal: Option<WaiterRefusal>,
    /// Whether it has stopped, or is cut off.
    #[serde(default)]
    pub is_silent: bool,
}

/// The last version that a node without a seat was sent, if it refused that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WaiterRefusal {
    pub version: u64,
    pub text: String,
}

impl SessionRegistry {
    /// Records that a node got no seat. Returns whether to log that, which is throttled across its retries.
    pub fn record_no_seat(&self, node_id: NodeId, name: &str) -> bool {
        let now = Instant::now();
        let mut seatless = self.seatless();
        seatless.retain(|_, it| now.duration_since(it.last_request) < SILENT_RETENTION);
        if seatless.len() >= MAX_SEATLESS_NODES && !seatless.contains_key(&node_id) {
            return false;
        }
        let node = seatless.get_mut(&node_id);
        if let Some(node) = node {
            node.last_request = now;
            node.is_disconnected = false;
            let should_log = now.duration_since(node.last_logged) >= LOG_INTERVAL;
            if should_log {
                node.last_logged = now;
            }
            return should_log;
        }
        let first = SeatlessNode {
            serving_version: None,
            refusal: None,
            name: name.into(),
            last_logged: now,
            last_request: now,
            is_disconnected: false,
            position: self.seat_queue.next_position(),
        };
        seatless.insert(node_id, first);
        true
    }

    /// Marks a recently rejected node as still waiting, and returns its position in the queue.
    pub(super) fn refresh_waiter(&self, node_id: NodeId) -> Option<u64> {
        let mut seatless = self.seatless();
        let node = seatless.get_mut(&node_id)?;
        if node.last_request.elapsed() >= WAITER_TTL {
            return None;
        }
        node.last_request = Instant::now();
        node.is_disconnected = false;
        Some(node.position)
    }

    /// Records that a waiting node has disconnected. It retains its position in the queue, because it may reconnect shortly.
    pub(super) fn mark_waiter_disconnected(&self, node_id: NodeId) {
        if let Some(node) = self.seatless().get_mut(&node_id) {
            node.is_disconnected = true;
        }
    }

    pub(super) fn set_waiter_version(
        &self,
        node_id: NodeId,
        fleet: &FleetName,
        version: u64,
        refusal: Option<WaiterRefusal>,
    ) {
        if let Some(node) = self.seatless().get_mut(&node_id) {
            node.serving_version = Some((fleet.clone(), version));
            node.refusal = refusal;
        }
    }

    /// The nodes that wait for a seat or have lately fallen silent, sorted by name.
    pub fn seat_waiters(&self) -> Vec<SeatWaiter> {
        let seatless = self.seatless();
        let recent = seatless
            .iter()
            .filter(|(_, node)| node.last_request.elapsed() < SILENT_RETENTION);
        let mut waiters: Vec<_> = recent
            .map(|(id, node)| SeatWaiter {
                name: node.name.clone(),
                serves: node.serving_version.clone(),
                node_id: Some(*id),
                refusal: node.refusal.clone(),
                is_silent: node.is_silent(),
            })
            .collect();
        waiters.sort_by(|a, b| a.name.cmp(&b.name));
        waiters
    }

    /// The id and name of each of the fleet's nodes that has waited for a seat lately.
    pub(super) fn waiters_of(&self, fleet: &FleetName) -> Vec<(NodeId, String)> {
        let seatless = self.seatless();
        let waiters = seatless.iter().filter(|(_, it)| {
            it.last_request.elapsed() < WAITER_TTL
                && it.serving_version.as_ref().is_some_and(|it| it.0 == *fleet)
        });
        waiters.map(|(id, it)| (*id, it.name.clone())).collect()
    }

    pub(super) fn waiter_name(&self, node_id: NodeId) -> Option<String> {
        self.seatless().get(&node_id).map(|it| it.name.clone())
    }

    /// The names of the nodes that wait for a seat.
    pub fn waiter_names(&self) -> Vec<String> {
        let waiters = self.seat_waiters().into_iter();
        let active = waiters.filter(|waiter| !waiter.is_silent);
        active.map(|waiter| waiter.name).collect()
    }

    pub(super) fn seatless(&self) -> MutexGuard<'_, HashMap<NodeId, SeatlessNode>> {
        self.seatless.lock()
    }
}
