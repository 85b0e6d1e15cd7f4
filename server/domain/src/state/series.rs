//! Windows of statistics: each sample is added to the node's and the fleet's minute at once; a tick folds closed minutes
//! into hours, drops what is too old, and makes room. All of it in steps that are bounded.

use super::{ClusterState, Transaction};
use crate::series::{
    FOLD_AFTER_MS, HOUR_MS, Held, LIVE_MS, MAX_LATE, MIN_STATISTICS_BYTES, MINUTE_MS, NEWEST_MS,
    Packed, SeriesKey, SeriesMeta, Tier, WINDOW_OVERHEAD_BYTES, counted_at, floor,
};
use crate::{Applied, FleetName, Millis, NodeId, RecordKey, Rejected};

/// Minutes that one tick folds; an idle group ticks once a minute, so it catches up.
const FOLD_AT_ONCE: usize = 16;
/// Windows that one tick drops.
const DROP_AT_ONCE: usize = 5_000;

impl Transaction<'_> {
    pub(super) fn add_packed(
        &mut self,
        fleet: &FleetName,
        node_id: NodeId,
        start_ms: Millis,
        sample: &Packed,
    ) {
        let minute = floor(counted_at(start_ms, self.now), MINUTE_MS);
        if self.state.series_meta.folded_until_ms == 0 {
            let until = floor(self.now.saturating_sub(FOLD_AFTER_MS), MINUTE_MS);
            self.state.series_meta.folded_until_ms = until.max(1);
            self.changed(RecordKey::SeriesMeta);
        }
        let total = sample.total_only();
        if self.is_kept(Tier::NodeDetail, minute) {
            let key = SeriesKey::of_node(Tier::NodeDetail, minute, fleet, node_id);
            self.merge_series(key, sample);
        }
        if self.is_kept(Tier::FleetMinute, minute) {
            let key = SeriesKey::of_node(Tier::NodeMinute, minute, fleet, node_id);
            self.merge_series(key, &total);
            let key = SeriesKey::of_fleet(Tier::FleetMinute, minute, fleet);
            self.merge_series(key, sample);
        }
        if minute < self.state.series_meta.folded_until_ms {
            let hour = floor(minute, HOUR_MS);
            if self.is_kept(Tier::FleetHour, hour) {
                let key = SeriesKey::of_node(Tier::NodeHour, hour, fleet, node_id);
                self.merge_series(key, &total);
                let key = SeriesKey::of_fleet(Tier::FleetHour, hour, fleet);
                self.merge_series(key, sample);
            }
            self.merge_series(SeriesKey::of_fleet(Tier::FleetTotal, 0, fleet), sample);
            self.remember_late(minute);
        }
        let folded_until_ms = self.state.series_meta.folded_until_ms;
        self.state.series.close_some(folded_until_ms);
    }

    /// The fleet's last minutes in steps of ten seconds. A longer sample counts where it began.
    pub(super) fn add_live(&mut self, fleet: &FleetName, start_ms: Millis, sample: &Packed) {
        let start_ms = floor(counted_at(start_ms, self.now), LIVE_MS);
        if self.is_kept(Tier::FleetLive, start_ms) {
            let key = SeriesKey::of_fleet(Tier::FleetLive, start_ms, fleet);
            self.merge_series(key, &sample.total_only());
        }
    }

    fn is_kept(&self, tier: Tier, start_ms: Millis) -> bool {
        let keep = tier.keep_ms();
        keep.is_none_or(|keep| start_ms >= self.now.saturating_sub(keep))
    }

    fn merge_series(&mut self, key: SeriesKey, more: &Packed) {
        match self.state.series.get(&key) {
            Some(before) => self.put_series(key, before.len(), before.merge(more)),
            None => {
                self.state.series_bytes += WINDOW_OVERHEAD_BYTES;
                self.put_series(key, 0, more.clone());
            }
        }
    }

    /// A window, in place of one of that length.
    pub(super) fn put_series(&mut self, key: SeriesKey, before: u64, window: Packed) {
        self.state.series_bytes += window.len();
        self.state.series_bytes -= before;
        self.state.series.insert(key.clone(), window);
        self.changed(RecordKey::Series(key));
    }

    pub(super) fn drop_series(&mut self, key: SeriesKey) {
        if let Some(gone) = self.state.series.remove(&key) {
            self.state.series_bytes -= gone + WINDOW_OVERHEAD_BYTES;
            // Every key is dropped once: nothing to look for among thousands.
            self.changed_once(RecordKey::Series(key));
        }
    }

    /// Whoever passes windows on has to do this one again.
    fn remember_late(&mut self, minute: Millis) {
        let (index, meta) = (self.index, &mut self.state.series_meta);
        if meta.exported_until_ms == 0 {
            return;
        }
        match meta
            .late
            .binary_search_by_key(&minute, |(minute, _)| *minute)
        {
            Ok(at) => meta.late[at].1 = index,
            Err(at) => meta.late.insert(at, (minute, index)),
        }
        if meta.late.len() > MAX_LATE {
            meta.late.remove(0);
        }
        self.changed(RecordKey::SeriesMeta);
    }

    pub(super) fn tick_series(&mut self) {
        self.take_over_windows();
        self.fold_minutes();
        self.forget_series();
        self.make_room();
    }

    fn fold_minutes(&mut self) {
        let until = floor(self.now.saturating_sub(FOLD_AFTER_MS), MINUTE_MS);
        for _ in 0..FOLD_AT_ONCE {
            let from = self.state.series_meta.folded_until_ms;
            if from == 0 || from >= until {
                return;
            }
            // Straight to the next minute that has data: a group may have been off for days.
            let first = SeriesKey::of_fleet(Tier::FleetMinute, from, &FleetName::lowest());
            let next = self.state.series.from(first).next();
            let next = next.filter(|(key, _)| key.tier == Tier::FleetMinute);
            let minute = next.map_or(until, |(key, _)| key.start_ms);
            if minute >= until {
                self.state.series_meta.folded_until_ms = until;
                self.changed(RecordKey::SeriesMeta);
                return;
            }
            self.fold_minute(minute);
            self.state.series_meta.folded_until_ms = minute + MINUTE_MS;
            self.changed(RecordKey::SeriesMeta);
        }
    }

    fn fold_minute(&mut self, minute: Millis) {
        self.make_place_for_names(minute);
        let hour = floor(minute, HOUR_MS);
        for (tier, into) in [
            (Tier::FleetMinute, Tier::FleetHour),
            (Tier::NodeMinute, Tier::NodeHour),
        ] {
            let windows: Vec<_> = self.state.windows_at(tier, minute).collect();
            for (key, window) in windows {
                if tier == Tier::FleetMinute {
                    let total = SeriesKey::of_fleet(Tier::FleetTotal, 0, &key.fleet);
                    self.merge_series(total, &window);
                }
                if self.is_kept(into, hour) {
                    let key = SeriesKey::of_node(into, hour, &key.fleet, key.node_id);
                    self.merge_series(key, &window);
                }
            }
        }
    }

    fn forget_series(&mut self) {
        let mut over = Vec::new();
        for tier in Tier::ALL {
            let Some(keep) = tier.keep_ms() else { continue };
            let first = SeriesKey::of_fleet(tier, 0, &FleetName::lowest());
            let oldest = self.now.saturating_sub(keep);
            let old = self.state.series.from(first).map(|(key, _)| key);
            let old = old.take_while(|key| key.tier == tier && key.start_ms < oldest);
            over.extend(old.take(DROP_AT_ONCE - over.len()));
        }
        for key in over {
            self.drop_series(key);
        }
    }

    /// In their turn the oldest go first; of one age those that tell the most.
    fn make_room(&mut self) {
        let mut gone = 0;
        while self.state.series_bytes > self.state.series_meta.max_bytes && gone < DROP_AT_ONCE {
            let oldest = Tier::ALL.into_iter().filter(|it| it.keep_ms().is_some());
            let oldest = oldest.filter_map(|tier| self.state.oldest_of(tier));
            let oldest = oldest.filter_map(|key| Some((self.turn(&key)?, key.start_ms, key)));
            let Some((_, _, key)) = oldest.min() else {
                break;
            };
            self.drop_series(key);
            gone += 1;
        }
        if gone > 0 {
            self.state.series_meta.evicted += gone as u64;
            self.changed(RecordKey::SeriesMeta);
        }
    }

    /// A month of hours takes less room than a day of minutes, so minutes go before them, down to the newest. `None`: not yet,
    /// because the total would lack it.
    fn turn(&self, key: &SeriesKey) -> Option<u8> {
        let newest = self.now.saturating_sub(NEWEST_MS);
        match key.tier {
            Tier::NodeHour | Tier::FleetHour if key.start_ms + HOUR_MS <= newest => Some(1),
            Tier::NodeMinute | Tier::FleetMinute
                if key.start_ms >= self.state.series_meta.folded_until_ms =>
            {
                None
            }
            Tier::NodeDetail | Tier::NodeMinute | Tier::FleetMinute if key.start_ms < newest => {
                Some(0)
            }
            _ => Some(2),
        }
    }

    pub(super) fn apply_set_statistics_limit(
        &mut self,
        max_bytes: u64,
    ) -> Result<Applied, Rejected> {
        let max_bytes = max_bytes.max(MIN_STATISTICS_BYTES);
        if self.state.series_meta.max_bytes == max_bytes {
            return Ok(Applied::Unchanged);
        }
        self.state.series_meta.max_bytes = max_bytes;
        self.changed(RecordKey::SeriesMeta);
        Ok(Applied::Done)
    }

    /// What changed after the index that was looked at is to be passed on once more.
    pub(super) fn apply_report_export(
        &mut self,
        until_ms: Millis,
        late: &[Millis],
        seen: u64,
    ) -> Result<Applied, Rejected> {
        let meta = &mut self.state.series_meta;
        let before = meta.exported_until_ms;
        meta.exported_until_ms = before.max(until_ms);
        meta.late.retain(|(minute, index)| {
            let passed = late.contains(minute) || (before..until_ms).contains(minute);
            *index > seen || !passed
        });
        self.changed_quietly(RecordKey::SeriesMeta);
        Ok(Applied::Done)
    }

    /// Where a node's own figures can be read.
    pub(super) fn apply_set_metrics_address(
        &mut self,
        node_id: NodeId,
        address: &str,
    ) -> Result<Applied, Rejected> {
        if !self.state.nodes.contains_key(&node_id) {
            return Err(Rejected::NoSuchNode(node_id));
        }
        let before = self.state.metrics_addresses.insert(node_id, address.into());
        if before.as_deref() == Some(address) {
            return Ok(Applied::Unchanged);
        }
        self.changed(RecordKey::MetricsAddress(node_id));
        Ok(Applied::Done)
    }
}

impl ClusterState {
    /// How far windows have been folded, and how much room they have.
    pub fn series_meta(&self) -> &SeriesMeta {
        &self.series_meta
    }

    /// Where a node's own figures can be read, `host:port`.
    pub fn metrics_address(&self, node_id: NodeId) -> Option<&str> {
        let address = self.metrics_addresses.get(&node_id);
        address.map(String::as_str)
    }

    /// What the windows take, keys and maps included.
    pub fn series_bytes(&self) -> u64 {
        self.series_bytes
    }

    /// Number of windows.
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// One window.
    pub fn series(&self, key: &SeriesKey) -> Option<Packed> {
        self.series.get(key)
    }

    /// The same, for who does not need it whole.
    pub(crate) fn held_series(&self, key: &SeriesKey) -> Option<Held<'_>> {
        self.series.held(key)
    }

    /// All windows of a tier that start then.
    pub fn windows_at(
        &self,
        tier: Tier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (SeriesKey, Packed)> {
        self.windows_from(tier, start_ms)
            .take_while(move |(key, _)| key.start_ms == start_ms)
    }

    /// A tier's windows from then on, oldest first.
    pub fn windows_from(
        &self,
        tier: Tier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (SeriesKey, Packed)> {
        let windows = self.held_from(tier, start_ms);
        windows.map(|(key, window)| (key, window.packed()))
    }

    /// The same, for who does not need all of them whole.
    pub(crate) fn held_from(
        &self,
        tier: Tier,
        start_ms: Millis,
    ) -> impl Iterator<Item = (SeriesKey, Held<'_>)> {
        let first = SeriesKey::of_fleet(tier, start_ms, &FleetName::lowest());
        let windows = self.series.from(first);
        windows.take_while(move |(key, _)| key.tier == tier)
    }

    /// Whether an hour from then on is left whose minutes went for lack of room.
    pub(crate) fn lacks_minutes(&self, from: Millis) -> bool {
        let oldest = self.held_from(Tier::FleetMinute, 0).next();
        let minutes = oldest.map_or(Millis::MAX, |(key, _)| key.start_ms);
        let hour = self.held_from(Tier::FleetHour, from).next();
        hour.is_some_and(|(key, _)| key.start_ms + HOUR_MS <= minutes)
    }

    fn oldest_of(&self, tier: Tier) -> Option<SeriesKey> {
        let oldest = self.held_from(tier, 0).next();
        oldest.map(|(key, _)| key)
    }
}
