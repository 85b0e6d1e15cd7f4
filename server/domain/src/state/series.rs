//! Maintains the statistics windows. Each sample is added immediately to the node's and the fleet's minute window. A tick folds
//! past minutes into hourly windows, closes past windows, drops expired ones and enforces the size limit. The work per entry is
//! bounded.

use super::{ApplyTransaction, ClusterState};
use crate::series::{
    FOLD_AFTER_MS, HOUR_MS, LIVE_WINDOW_MS, MAX_LATE_MINUTES, MINUTE_MS, PackedSeries,
    PackedWindow, SeriesLimit, SeriesMeta, StoredWindowRef, TieredWindowKey, WindowHeader,
    WindowTier, align_down, effective_start_ms, lower_bound,
};
use crate::{ApplyRule, CommandError, CommandOutput, FleetName, Millis, NodeId};

/// Maximum number of windows that one tick drops.
pub(super) const MAX_DROPPED_PER_TICK: usize = 5_000;
/// A tick stops closing windows once those that it closed had this size.
const MAX_CLOSED_BYTES_PER_TICK: u64 = 2 << 20;

/// A packed sample, or its total, and the window that it counts in.
pub(super) type WindowAddition = (TieredWindowKey, PackedWindow);

impl ApplyTransaction<'_> {
    pub(super) fn add_packed(
        &mut self,
        fleet: &FleetName,
        node_id: NodeId,
        start_ms: Millis,
        sample: &PackedWindow,
    ) {
        let additions = self.distribute_sample(fleet, node_id, start_ms, sample);
        self.merge_additions(additions);
    }

    /// Returns what a sample adds to each window of minutes, hours and totals.
    pub(super) fn distribute_sample(
        &mut self,
        fleet: &FleetName,
        node_id: NodeId,
        start_ms: Millis,
        sample: &PackedWindow,
    ) -> Vec<WindowAddition> {
        let minute = align_down(effective_start_ms(start_ms, self.now), MINUTE_MS);
        if self.state.series_meta.folded_until_ms == 0 {
            let until = align_down(self.now.saturating_sub(FOLD_AFTER_MS), MINUTE_MS);
            self.state.series_meta.folded_until_ms = until.max(1);
        }
        let total = sample.total_only();
        let of_node = |tier, start_ms| TieredWindowKey::for_node(tier, start_ms, fleet, node_id);
        let of_fleet = |tier, start_ms| TieredWindowKey::for_fleet(tier, start_ms, fleet);
        let mut additions = vec![
            (of_node(WindowTier::NodeDetail, minute), sample.clone()),
            (of_node(WindowTier::NodeMinute, minute), total.clone()),
            (of_fleet(WindowTier::FleetMinute, minute), sample.clone()),
        ];
        if minute < self.state.folded_until_ms(fleet) {
            let hour = align_down(minute, HOUR_MS);
            additions.extend([
                (of_node(WindowTier::NodeHour, hour), total),
                (of_fleet(WindowTier::FleetHour, hour), sample.clone()),
                (of_fleet(WindowTier::FleetTotal, 0), sample.clone()),
            ]);
            self.mark_for_reexport(minute);
        }
        additions.retain(|(key, _)| self.is_within_retention(key.tier, key.start_ms));
        additions
    }

    pub(super) fn merge_additions(&mut self, additions: impl IntoIterator<Item = WindowAddition>) {
        let folded_until_ms = self.state.series_meta.folded_until_ms;
        // Ticks compact a folded minute at a steady pace. Current samples would do all of that within a second, and hold up the log.
        let is_closing = self.state.has_windows_to_close();
        for (key, addition) in additions {
            let is_late = key.start_ms < folded_until_ms;
            self.merge_series(key, &addition);
            if is_late || !is_closing {
                self.state.series.compact_some(folded_until_ms);
            }
        }
    }

    /// Adds a sample to the fleet's ten-second windows, which cover the last few minutes. A longer sample counts in the window in
    /// which it began.
    pub(super) fn add_live(&mut self, fleet: &FleetName, start_ms: Millis, sample: &PackedWindow) {
        let start_ms = align_down(effective_start_ms(start_ms, self.now), LIVE_WINDOW_MS);
        if self.is_within_retention(WindowTier::FleetLive, start_ms) {
            let key = TieredWindowKey::for_fleet(WindowTier::FleetLive, start_ms, fleet);
            self.merge_series(key, &sample.total_only());
        }
    }

    pub(super) fn is_within_retention(&self, tier: WindowTier, start_ms: Millis) -> bool {
        let retention_ms = tier.retention_ms();
        retention_ms.is_none_or(|retention_ms| start_ms >= self.now.saturating_sub(retention_ms))
    }

    pub(super) fn merge_series(&mut self, key: TieredWindowKey, addition: &PackedWindow) {
        let merged = match self.state.series(&key) {
            Some(before) => before.merge_within(addition, self.state.series_limit(key.tier)),
            None => addition.clone(),
        };
        self.put_series(key, merged);
    }

    pub(super) fn put_series(&mut self, key: TieredWindowKey, window: PackedWindow) {
        self.state.series.insert(key, window);
    }

    pub(super) fn drop_series(&mut self, key: TieredWindowKey) {
        self.state.series.remove(&key);
    }

    /// Marks a minute that received late samples, so that the exporter sends it again.
    fn mark_for_reexport(&mut self, minute: Millis) {
        if self.state.series_meta.exported_until_ms == 0 {
            return;
        }
        let index = self.index;
        let meta = &mut *self.state.series_meta;
        match meta
            .late
            .binary_search_by_key(&minute, |(minute, _)| *minute)
        {
            Ok(position) => meta.late[position].1 = index,
            Err(position) => meta.late.insert(position, (minute, index)),
        }
        if meta.late.len() > MAX_LATE_MINUTES {
            meta.late.remove(0);
        }
    }

    pub(super) fn tick_series(&mut self) {
        self.migrate_legacy_windows();
        self.fold_minutes();
        self.prune_expired_series();
        self.close_windows();
        self.tick_key_usage();
        self.settle_budget();
        self.enforce_statistics_limit();
    }

    fn close_windows(&mut self) {
        let mut closed_bytes = 0;
        while closed_bytes < MAX_CLOSED_BYTES_PER_TICK
            && let Some(key) = self.state.next_window_to_close()
        {
            closed_bytes += self.state.series.close(&key);
        }
    }

    fn prune_expired_series(&mut self) {
        let mut expired = Vec::new();
        for tier in WindowTier::ALL {
            let Some(retention_ms) = tier.retention_ms() else {
                continue;
            };
            let first = TieredWindowKey::for_fleet(tier, 0, &FleetName::lowest());
            let cutoff = self.now.saturating_sub(retention_ms);
            let old = self.state.series.iter_from(first).map(|(key, _)| key);
            let old = old.take_while(|key| key.tier == tier && key.start_ms < cutoff);
            expired.extend(old.take(MAX_DROPPED_PER_TICK - expired.len()));
        }
        for key in expired {
            self.drop_series(key);
        }
    }

    /// Records the progress of an export. Minutes that changed after `exported_index` remain marked to be exported again.
    pub(super) fn apply_report_export(
        &mut self,
        until_ms: Millis,
        late: &[Millis],
        exported_index: u64,
    ) -> Result<CommandOutput, CommandError> {
        let meta = &mut self.state.series_meta;
        let before = meta.exported_until_ms;
        meta.exported_until_ms = before.max(until_ms);
        meta.late.retain(|(minute, index)| {
            let is_exported = late.contains(minute) || (before..until_ms).contains(minute);
            *index > exported_index || !is_exported
        });
        Ok(CommandOutput::Done)
    }

    /// Records the address of a node's own metrics endpoint.
    pub(super) fn apply_set_metrics_address(
        &mut self,
        node_id: NodeId,
        address: &str,
    ) -> Result<CommandOutput, CommandError> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(CommandError::NoSuchNode(node_id));
        }
        if !self
            .state
            .metrics_addresses
            .set(node_id, Some(address.into()))
        {
            return Ok(CommandOutput::Unchanged);
        }
        Ok(CommandOutput::Done)
    }
}

impl ClusterState {
    /// The rollup progress and the size limit of the statistics windows.
    pub fn series_meta(&self) -> &SeriesMeta {
        &self.series_meta
    }

    pub(super) fn series_limit(&self, tier: WindowTier) -> SeriesLimit {
        SeriesLimit::of(tier, self.meta.feature_level)
    }

    /// The fleet's counters of all time: its total, and the minutes that have not been folded into that yet.
    pub fn fleet_totals(&self, fleet: &FleetName) -> Option<PackedWindow> {
        let limit = self.series_limit(WindowTier::FleetTotal);
        let total = self.series(&TieredWindowKey::for_fleet(
            WindowTier::FleetTotal,
            0,
            fleet,
        ));
        let minutes = self.window_refs_from(WindowTier::FleetMinute, self.folded_until_ms(fleet));
        let minutes = minutes
            .filter(|(key, _)| key.fleet == *fleet)
            .map(|(_, window)| window.packed());
        total
            .into_iter()
            .chain(minutes)
            .reduce(|sum, minute| sum.merge_within(&minute, limit))
    }

    /// The address of a node's own metrics endpoint, as `host:port`.
    pub fn metrics_address(&self, node_id: NodeId) -> Option<&str> {
        let address = self.metrics_addresses.get(&node_id);
        address.map(String::as_str)
    }

    /// The size of all statistics windows and of the usage of API keys, including the overhead of maps.
    pub fn series_bytes(&self) -> u64 {
        self.series.bytes() + self.key_usage.bytes()
    }

    /// The number of stored statistics windows.
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// Returns the statistics window with this key.
    pub fn series(&self, key: &TieredWindowKey) -> Option<PackedWindow> {
        self.series.get(key).map(StoredWindowRef::packed)
    }

    /// Like [`Self::series`], but borrows the stored form, for callers that do not need the whole window.
    pub(crate) fn window_ref(&self, key: &TieredWindowKey) -> Option<StoredWindowRef<'_>> {
        self.series.get(key)
    }

    pub fn window_header(&self, key: &TieredWindowKey) -> Option<WindowHeader> {
        self.series.get(key).map(StoredWindowRef::header)
    }

    /// Reads a window's series without expanding it, which [`Self::series`] does for a closed one.
    pub fn for_each_series(&self, key: &TieredWindowKey, visit: impl FnMut(&PackedSeries<'_>)) {
        if let Some(window) = self.series.get(key) {
            window.for_each_series(visit);
        }
    }

    /// All windows of a tier that start at `start_ms`.
    pub fn windows_at(
        &self,
        tier: WindowTier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (TieredWindowKey, PackedWindow)> {
        self.windows_from(tier, start_ms)
            .take_while(move |(key, _)| key.start_ms == start_ms)
    }

    /// A tier's windows that start at or after `start_ms`, oldest first.
    pub fn windows_from(
        &self,
        tier: WindowTier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (TieredWindowKey, PackedWindow)> {
        let windows = self.window_refs_from(tier, start_ms);
        windows.map(|(key, window)| (key, window.packed()))
    }

    /// Like [`Self::windows_from`], but borrows the stored form, for callers that do not need every window in full.
    pub(crate) fn window_refs_from(
        &self,
        tier: WindowTier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (TieredWindowKey, StoredWindowRef<'_>)> {
        let windows = self.series.iter_from(lower_bound(tier, start_ms));
        windows.take_while(move |(key, _)| key.tier == tier)
    }

    /// Whether there is an hourly window at or after `from` whose minute windows were evicted by the size limit.
    pub(crate) fn has_evicted_minutes(&self, from: Millis) -> bool {
        let oldest = self.window_refs_from(WindowTier::FleetMinute, 0).next();
        let minutes = oldest.map_or(Millis::MAX, |(key, _)| key.start_ms);
        let hour = self.window_refs_from(WindowTier::FleetHour, from).next();
        hour.is_some_and(|(key, _)| key.start_ms + HOUR_MS <= minutes)
    }

    /// The key of a tier's oldest window.
    pub fn oldest_window_key(&self, tier: WindowTier) -> Option<TieredWindowKey> {
        let oldest = self.window_refs_from(tier, 0).next();
        oldest.map(|(key, _)| key)
    }

    /// Whether the next tick would close windows. That is so for many ticks after the feature level was raised to 13.
    pub fn has_windows_to_close(&self) -> bool {
        self.next_window_to_close().is_some()
    }

    fn next_window_to_close(&self) -> Option<TieredWindowKey> {
        if !self.has_rule(ApplyRule::Budget) {
            return None;
        }
        self.series.next_to_close(self.series_meta.folded_until_ms)
    }
}
