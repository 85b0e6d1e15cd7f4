//! Compatibility for groups that are still *forming*, meaning below the first release's feature level.
//!
//! Every group starts at level 1, and its leader raises the level within its first entries. If a first-release leader died before
//! doing so, the group kept operating at level 1 until an operator raised it. Such logs exist, and replaying them must produce
//! the same state as on the other managers: no audit trail, no notices or records of later levels, and statistics in a legacy
//! window format.

use std::sync::Arc;

use crate::state::{ApplyTransaction, ClusterState, membership::WINDOW_RETENTION_MS};
use crate::{ApplyRule, FleetName, NodeId, PackedWindow, StatisticsSample, WindowKey};

/// Maximum number of legacy windows that each statistics entry or tick migrates.
const MAX_MIGRATED_PER_ENTRY: usize = 32;

impl ClusterState {
    /// Whether the group is still below the first release's feature level.
    pub(crate) fn is_forming(&self) -> bool {
        !self.has_rule(ApplyRule::Formed)
    }
}

impl ApplyTransaction<'_> {
    pub(in crate::state) fn add_to_legacy_window(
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
        let window = self
            .state
            .legacy_windows
            .get_or_insert_with(key, Default::default);
        Arc::make_mut(window).add(sample);
    }

    /// Migrates one batch of legacy windows to the current format, once the feature level has been raised.
    pub(in crate::state) fn migrate_legacy_windows(&mut self) {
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
        }
    }

    pub(in crate::state) fn prune_legacy_windows(&mut self) {
        let cutoff = self.now.saturating_sub(WINDOW_RETENTION_MS);
        let expired = self
            .state
            .legacy_windows
            .keys()
            .filter(|it| it.start_ms < cutoff);
        for key in expired.cloned().collect::<Vec<_>>() {
            self.state.legacy_windows.remove(&key);
        }
    }
}
