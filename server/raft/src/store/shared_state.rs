//! The in-memory applied state, and the channels that announce its changes.

use std::sync::{Arc, atomic::AtomicBool};

use krakend_domain::{ClusterEvent, ClusterState, RecordKey};
use parking_lot::{RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{broadcast, watch};

use super::{LastWriteError, StateHashCache, dirty_keys::DirtyKeys};
use crate::types::{LogId, SnapshotMeta, StoredMembership};

/// Number of event batches that a slow subscriber may fall behind before it loses some.
const EVENT_QUEUE_CAPACITY: usize = 4096;

/// The applied state, shared by Raft, readers and the write-behind thread. The lock is held only briefly: readers take an
/// immutable copy, which shares structure with the live state.
#[derive(Debug)]
pub(crate) struct SharedAppliedState {
    current: RwLock<AppliedState>,
    applied: watch::Sender<u64>,
    events: broadcast::Sender<(u64, Arc<Vec<ClusterEvent>>)>,
    pub(crate) state_hashes: Arc<StateHashCache>,
    pub(crate) snapshot_error: LastWriteError,
    pub(crate) state_error: LastWriteError,
    /// Set while Raft starts and replays the log.
    pub(crate) is_starting: AtomicBool,
}

/// The cluster state with its log position and membership, which are always updated together.
#[derive(Clone, Debug, Default)]
pub(crate) struct AppliedState {
    pub state: ClusterState,
    pub last_applied: Option<LogId>,
    pub membership: StoredMembership,
    /// Records that differ from those on disk.
    pub unwritten: UnwrittenChanges,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UnwrittenChanges {
    pub keys: DirtyKeys,
    /// Whether all records must be rewritten, after a snapshot was installed or a write failed.
    pub needs_full_rewrite: bool,
    /// Whether anything must be written, even if only the log position.
    pub is_dirty: bool,
}

impl AppliedState {
    /// The log position and the membership, as a snapshot of this state has them.
    pub(crate) fn snapshot_meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last_applied,
            last_membership: self.membership.clone(),
        }
    }
}

impl UnwrittenChanges {
    /// Marks everything as unwritten, for when the stored state cannot be relied on.
    pub(super) fn full_rewrite() -> Self {
        Self {
            needs_full_rewrite: true,
            is_dirty: true,
            ..Self::default()
        }
    }

    /// Records changed keys, unless a full rewrite is pending, in which case they would only waste memory.
    pub(crate) fn extend(&mut self, changed: impl IntoIterator<Item = RecordKey>) {
        if !self.needs_full_rewrite {
            self.keys.extend(changed);
        }
    }
}

impl SharedAppliedState {
    pub(crate) fn new(current: AppliedState) -> Arc<Self> {
        let index = current.last_applied.map_or(0, |it| it.index);
        Arc::new(Self {
            current: RwLock::new(current),
            applied: watch::Sender::new(index),
            events: broadcast::Sender::new(EVENT_QUEUE_CAPACITY),
            state_hashes: Arc::default(),
            snapshot_error: LastWriteError::default(),
            state_error: LastWriteError::default(),
            is_starting: AtomicBool::new(false),
        })
    }

    pub(crate) fn read(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.current.read()
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, AppliedState> {
        self.current.write()
    }

    pub(crate) fn publish_applied(&self, index: u64) {
        self.applied.send_replace(index);
    }

    pub(crate) fn publish_events(&self, index: u64, events: Vec<ClusterEvent>) {
        if !events.is_empty() {
            // Sending fails if there are no subscribers, which is fine.
            let _ = self.events.send((index, Arc::new(events)));
        }
    }

    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub(crate) fn events(&self) -> broadcast::Receiver<(u64, Arc<Vec<ClusterEvent>>)> {
        self.events.subscribe()
    }
}
