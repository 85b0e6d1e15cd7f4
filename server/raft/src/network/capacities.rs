//! Tracks the memory and disk space of each manager, from which the leader plans the state's budget.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use krakend_domain::ManagerCapacity;
use krakend_proto::manager::Reply;
use parking_lot::Mutex;

use crate::types::MemberId;

/// Maximum number of peers tracked. A real group has far fewer.
const MAX_PEERS: usize = 64;

/// The capacities that managers report in every response. Zero stands for unknown, as on the wire.
#[derive(Debug, Default)]
pub(crate) struct CapacityTracker {
    own_memory_bytes: AtomicU64,
    own_disk_bytes: AtomicU64,
    peers: Mutex<BTreeMap<MemberId, ManagerCapacity>>,
}

impl CapacityTracker {
    pub(crate) fn set_own_memory(&self, bytes: u64) {
        self.own_memory_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn set_own_disk(&self, bytes: u64) {
        self.own_disk_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns `None` before the first check of the disk.
    pub(crate) fn own(&self) -> Option<ManagerCapacity> {
        known_capacity(
            self.own_memory_bytes.load(Ordering::Relaxed),
            self.own_disk_bytes.load(Ordering::Relaxed),
        )
    }

    pub(crate) fn of_peer(&self, id: MemberId) -> Option<ManagerCapacity> {
        self.peers.lock().get(&id).copied()
    }

    /// Records the capacity in a peer's response. Releases before 0.3 report none.
    pub(crate) fn record_response(&self, from: MemberId, reply: &Reply) {
        let Some(capacity) = known_capacity(reply.memory_bytes, reply.disk_bytes) else {
            return;
        };
        let mut peers = self.peers.lock();
        if peers.len() >= MAX_PEERS && !peers.contains_key(&from) {
            // Most are former members. The others respond again within a heartbeat.
            peers.clear();
        }
        peers.insert(from, capacity);
    }
}

fn known_capacity(memory_bytes: u64, disk_bytes: u64) -> Option<ManagerCapacity> {
    if memory_bytes == 0 || disk_bytes == 0 {
        return None;
    }
    Some(ManagerCapacity {
        memory_bytes,
        disk_bytes,
    })
}
