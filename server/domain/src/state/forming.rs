//! Groups below the level of the first release.
//!
//! Every group begins at level 1, and its leader raises it within its first entries. Where a leader of the first release ended
//! in between, the group stayed there until an operator raised it, and wrote what it had to write. That is in logs, and
//! whoever reads them must come to the state that the others have: without audit trail, notices and records that came to the
//! program later, and with statistics in windows of their own.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState, membership::WINDOW_RETENTION_MS};
use crate::{
    FleetName, NodeId, PackedWindow, RELEASED_LEVEL, RecordKey, StatisticsSample, WindowKey,
};

/// Windows that are taken over by each entry that concerns statistics.
const MAX_MIGRATED_PER_ENTRY: usize = 32;

impl ClusterState {
    /// Whether the group has not been raised to the level of a release yet.
    pub fn is_forming(&self) -> bool {
        self.meta.feature_level < RELEASED_LEVEL
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn add_to_legacy_window(
        &mut self,
        fleet: &FleetName,
        node_id: NodeId,
        sample: &StatisticsSample,
    ) {
        let key = WindowKey {
            fleet: fleet.clone(),
            start_ms: sample.window_start_ms(),
            node_id,
        };
        let window = self.state.legacy_windows.entry(key.clone()).or_default();
        Arc::make_mut(window).add(sample);
        self.mark_changed(RecordKey::Window(key));
    }

    /// Once the group is raised its windows become those that all groups have, some at a time.
    pub(super) fn migrate_legacy_windows(&mut self) {
        if self.state.is_forming() || self.state.legacy_windows.is_empty() {
            return;
        }
        let batch = self
            .state
            .legacy_windows
            .iter()
            .rev()
            .take(MAX_MIGRATED_PER_ENTRY);
        let batch: Vec<_> = batch.map(|(key, it)| (key.clone(), it.clone())).collect();
        for (key, window) in batch {
            let packed = PackedWindow::from_legacy_window(&window);
            self.add_packed(&key.fleet, key.node_id, key.start_ms, &packed);
            self.state.legacy_windows.remove(&key);
            self.mark_changed(RecordKey::Window(key));
        }
    }

    pub(super) fn prune_legacy_windows(&mut self) {
        let cutoff = self.now.saturating_sub(WINDOW_RETENTION_MS);
        let expired = self
            .state
            .legacy_windows
            .keys()
            .filter(|it| it.start_ms < cutoff);
        for key in expired.cloned().collect::<Vec<_>>() {
            self.state.legacy_windows.remove(&key);
            self.mark_changed(RecordKey::Window(key));
        }
    }
}
