//! The nodes that this leader refused for want of a seat. They have no record in the state.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use krakend_domain::{FleetName, NodeId};
use serde::{Deserialize, Serialize};

use super::Sessions;

/// A refused node asks again within a few seconds; one that does not has gone.
const WAITS_FOR: Duration = Duration::from_secs(20);
/// The same refusal is said again after this long.
const REPEAT_AFTER: Duration = Duration::from_secs(60);
const MAX_REFUSED: usize = 10_000;

/// A node without a seat.
pub(super) struct SeatlessNode {
    /// Its fleet, and the version that it serves or was sent; 0 for none.
    serves: Option<(FleetName, u64)>,
    name: String,
    said: Instant,
    asked: Instant,
    /// Its question was kept, and it went away: it may have been stopped.
    hung_up: bool,
    /// Position in the queue: lower for an earlier first request.
    order: u64,
}

/// A node that waits for a seat, as managers report it to each other.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeatWaiter {
    pub name: String,
    /// Its fleet and version, once they are known.
    pub serves: Option<(FleetName, u64)>,
}

impl Sessions {
    /// There was no seat for a node. Whether that should be said: not at each of its attempts.
    pub fn refuse(&self, node_id: NodeId, name: &str) -> bool {
        let now = Instant::now();
        let mut refused = self.refused();
        refused.retain(|_, it| now.duration_since(it.asked) < REPEAT_AFTER * 2);
        if refused.len() >= MAX_REFUSED && !refused.contains_key(&node_id) {
            return false;
        }
        let known = refused.get_mut(&node_id);
        if let Some(known) = known {
            known.asked = now;
            known.hung_up = false;
            let again = now.duration_since(known.said) >= REPEAT_AFTER;
            if again {
                known.said = now;
            }
            return again;
        }
        let first = SeatlessNode {
            serves: None,
            name: name.into(),
            said: now,
            asked: now,
            hung_up: false,
            order: self.queue.next_order(),
        };
        refused.insert(node_id, first);
        true
    }

    /// When a node that was refused lately asked first, as a number; it still waits.
    pub(super) fn waits(&self, node_id: NodeId) -> Option<u64> {
        let mut refused = self.refused();
        let known = refused.get_mut(&node_id)?;
        if known.asked.elapsed() >= WAITS_FOR {
            return None;
        }
        known.asked = Instant::now();
        known.hung_up = false;
        Some(known.order)
    }

    /// A node that waits has ended its connection. Its place in the queue stays: it may be back in a moment.
    pub(super) fn hung_up(&self, node_id: NodeId) {
        if let Some(known) = self.refused().get_mut(&node_id) {
            known.hung_up = true;
        }
    }

    pub(super) fn note_waiter_version(&self, node_id: NodeId, fleet: &FleetName, version: u64) {
        if let Some(known) = self.refused().get_mut(&node_id) {
            known.serves = Some((fleet.clone(), version));
        }
    }

    /// The nodes that wait for a seat, by name.
    pub fn seat_waiters(&self) -> Vec<SeatWaiter> {
        let refused = self.refused();
        let waits = refused.values();
        let waits = waits.filter(|it| !it.hung_up && it.asked.elapsed() < WAITS_FOR);
        let mut waiters: Vec<_> = waits
            .map(|it| SeatWaiter {
                name: it.name.clone(),
                serves: it.serves.clone(),
            })
            .collect();
        waiters.sort_by(|a, b| a.name.cmp(&b.name));
        waiters
    }

    /// Their names.
    pub fn waiting(&self) -> Vec<String> {
        self.seat_waiters().into_iter().map(|it| it.name).collect()
    }

    pub(super) fn refused(&self) -> std::sync::MutexGuard<'_, HashMap<NodeId, SeatlessNode>> {
        self.refused
            .lock()
            .unwrap_or_else(|poisoned| poisoned.into_inner())
    }
}
