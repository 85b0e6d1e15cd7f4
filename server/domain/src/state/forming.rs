//! Groups below the level of the first release.
//!
//! Every group begins at level 1, and its leader raises it within its first entries. Where a leader of the first release ended
//! in between, the group stayed there until an operator raised it, and wrote what it had to write. That is in logs, and
//! whoever reads them must come to the state that the others have: without audit trail, notices and records that came to the
//! program later, and with statistics in windows of their own.

use std::sync::Arc;

use super::{ClusterState, Transaction, membership::KEEP_WINDOWS_MS};
use crate::{FleetName, NodeId, Packed, RELEASED_LEVEL, RecordKey, Sample, WindowKey};

/// Windows that are taken over by each entry that concerns statistics.
const TAKE_OVER_AT_ONCE: usize = 32;

impl ClusterState {
    /// Whether the group has not been raised to the level of a release yet.
    pub fn is_forming(&self) -> bool {
        self.meta.feature_level < RELEASED_LEVEL
    }
}

impl Transaction<'_> {
    pub(super) fn add_to_window(&mut self, fleet: &FleetName, node_id: NodeId, sample: &Sample) {
        let key = WindowKey {
            fleet: fleet.clone(),
            start_ms: sample.window_start_ms(),
            node_id,
        };
        let window = self.state.windows.entry(key.clone()).or_default();
        Arc::make_mut(window).add(sample);
        self.changed(RecordKey::Window(key));
    }

    /// Once the group is raised its windows become those that all groups have, some at a time.
    pub(super) fn take_over_windows(&mut self) {
        if self.state.is_forming() || self.state.windows.is_empty() {
            return;
        }
        let some = self.state.windows.iter().rev().take(TAKE_OVER_AT_ONCE);
        let some: Vec<_> = some.map(|(key, it)| (key.clone(), it.clone())).collect();
        for (key, window) in some {
            let packed = Packed::of_window(&window);
            self.add_packed(&key.fleet, key.node_id, key.start_ms, &packed);
            self.state.windows.remove(&key);
            self.changed(RecordKey::Window(key));
        }
    }

    pub(super) fn forget_windows(&mut self) {
        let oldest = self.now.saturating_sub(KEEP_WINDOWS_MS);
        let over = self.state.windows.keys().filter(|it| it.start_ms < oldest);
        for key in over.cloned().collect::<Vec<_>>() {
            self.state.windows.remove(&key);
            self.changed(RecordKey::Window(key));
        }
    }
}
