//! Supplies the windows of a query's range, from the replicated state or from the leader's live statistics.

use std::collections::BTreeMap;

use super::{
    HOUR_MS, LIVE_WINDOW_MS, MINUTE_MS, PackedSeries, PackedWindow, SeriesKind, StatisticsQuery,
    StoredWindowRef, TieredWindowKey, WindowTier,
};
use crate::{ClusterState, FleetName, Millis, NodeId};

/// A window in the query's range, with its start time.
pub(super) struct TimestampedWindow<'a> {
    pub start_ms: Millis,
    pub stored: StoredWindowRef<'a>,
}

/// Ten-second windows with endpoints and backends, keyed like the windows in the state.
pub(super) type LiveWindows = BTreeMap<TieredWindowKey, PackedWindow>;

/// Looks up the windows for one query.
pub(super) struct QueryWindowLookup<'a> {
    pub state: &'a ClusterState,
    pub query: &'a StatisticsQuery,
    /// If set, all windows are read from here instead of the state.
    pub live: Option<&'a LiveWindows>,
}

impl<'a> QueryWindowLookup<'a> {
    pub fn new(
        state: &'a ClusterState,
        query: &'a StatisticsQuery,
        live: Option<&'a LiveWindows>,
    ) -> Self {
        Self { state, query, live }
    }

    /// The length of the shortest windows that are broken down by endpoint, backend and node.
    pub fn min_window_ms(&self) -> u64 {
        match self.live {
            Some(_) => LIVE_WINDOW_MS,
            None => MINUTE_MS,
        }
    }

    /// Splits the query's time range into consecutive (start, length) spans, one for each window to read: hourly windows where
    /// they are complete, and the shortest windows elsewhere.
    pub fn spans(&self, min_step_ms: u64) -> Vec<(Millis, u64)> {
        let query = self.query;
        let folded = match self.live {
            Some(_) => 0,
            None => self.state.series_meta().folded_until_ms,
        };
        let mut out = Vec::new();
        let mut start_ms = query.from_ms;
        while start_ms < query.to_ms {
            let is_folded_hour =
                start_ms.is_multiple_of(HOUR_MS) && start_ms + HOUR_MS <= query.to_ms.min(folded);
            // Use an hourly window only if the step is a multiple of an hour and all the hour's minutes have been added to that
            // window. Otherwise read the minutes.
            let length = if is_folded_hour && min_step_ms.is_multiple_of(HOUR_MS) {
                HOUR_MS
            } else {
                self.min_window_ms()
            };
            out.push((start_ms, length));
            start_ms += length;
        }
        out
    }

    /// The tier that holds per-node or fleet-wide windows of this length.
    pub fn tier(&self, length: u64, is_per_node: bool) -> WindowTier {
        match (length, is_per_node) {
            (HOUR_MS, true) => WindowTier::NodeHour,
            (HOUR_MS, false) => WindowTier::FleetHour,
            _ if self.live.is_some() => WindowTier::FleetLive,
            (_, true) => WindowTier::NodeMinute,
            (_, false) => WindowTier::FleetMinute,
        }
    }

    fn window_ref(
        &self,
        tier: WindowTier,
        start_ms: Millis,
        node: Option<NodeId>,
    ) -> Option<StoredWindowRef<'_>> {
        let fleet = &self.query.fleet;
        let key = match node {
            Some(node) => TieredWindowKey::for_node(tier, start_ms, fleet, node),
            None => TieredWindowKey::for_fleet(tier, start_ms, fleet),
        };
        match self.live {
            Some(live) => live.get(&key).map(StoredWindowRef::from),
            None => self.state.window_ref(&key),
        }
    }

    /// The fleet's windows over these spans.
    pub fn windows<'b>(
        &'b self,
        spans: &'b [(Millis, u64)],
    ) -> impl Iterator<Item = TimestampedWindow<'b>> + 'b {
        self.totals(spans, None)
            .map(|(start_ms, stored)| TimestampedWindow { start_ms, stored })
    }

    /// The fleet's or one node's statistics windows for these (start, length) spans.
    pub fn totals<'b>(
        &'b self,
        spans: &'b [(Millis, u64)],
        node: Option<NodeId>,
    ) -> impl Iterator<Item = (Millis, StoredWindowRef<'b>)> + 'b {
        let read_span = move |(start_ms, length): &(Millis, u64)| {
            let window = self.window_ref(self.tier(*length, node.is_some()), *start_ms, node)?;
            Some((*start_ms, window))
        };
        spans.iter().filter_map(read_span)
    }

    /// One node's windows with endpoints and backends, as far back as they are retained.
    pub fn details(&self, node: NodeId) -> impl Iterator<Item = TimestampedWindow<'_>> {
        let starts = (self.query.from_ms..self.query.to_ms).step_by(self.min_window_ms() as usize);
        let tier = match self.live {
            Some(_) => WindowTier::FleetLive,
            None => WindowTier::NodeDetail,
        };
        starts.filter_map(move |start_ms| {
            let stored = self.window_ref(tier, start_ms, Some(node))?;
            Some(TimestampedWindow { start_ms, stored })
        })
    }

    /// The windows with endpoints and backends over these spans, for the queried node or else for the fleet.
    pub fn detailed_windows<'b>(
        &'b self,
        spans: &'b [(Millis, u64)],
    ) -> Box<dyn Iterator<Item = TimestampedWindow<'b>> + 'b> {
        match self.query.node {
            Some(node) => Box::new(self.details(node)),
            None => Box::new(self.windows(spans)),
        }
    }

    /// The fleet's ten-second totals from the replicated state.
    pub fn live_totals(&self) -> impl Iterator<Item = (Millis, StoredWindowRef<'_>)> {
        let query = self.query;
        let windows = self
            .state
            .window_refs_from(WindowTier::FleetLive, query.from_ms);
        let windows = windows.take_while(move |(key, _)| key.start_ms < query.to_ms);
        let fleet_windows = windows.filter(move |(key, _)| key.fleet == query.fleet);
        fleet_windows.map(|(key, window)| (key.start_ms, window))
    }

    /// Windows of the fleet's nodes that start between these times.
    pub fn node_windows(
        &self,
        tier: WindowTier,
        from: Millis,
        to: Millis,
    ) -> impl Iterator<Item = (NodeId, StoredWindowRef<'_>)> {
        let first = TieredWindowKey::for_fleet(tier, from, &FleetName::lowest());
        let windows: Box<dyn Iterator<Item = (TieredWindowKey, StoredWindowRef<'_>)> + '_> =
            match self.live {
                Some(live) => {
                    let windows = live.range(first..);
                    Box::new(windows.map(|(key, it)| (key.clone(), StoredWindowRef::from(it))))
                }
                None => Box::new(self.state.window_refs_from(tier, from)),
            };
        let fleet = &self.query.fleet;
        let windows = windows.take_while(move |(key, _)| key.start_ms < to);
        let node_windows = windows.filter(move |(key, _)| {
            // A nil node id marks the fleet's own window.
            key.fleet == *fleet && !key.node_id.0.is_nil()
        });
        node_windows.map(|(key, window)| (key.node_id, window))
    }

    /// The start of the query step that contains the window starting at `start_ms`.
    pub fn step_start(&self, start_ms: Millis, step_ms: u64) -> Millis {
        let from = self.query.from_ms;
        from + (start_ms.saturating_sub(from)) / step_ms * step_ms
    }

    /// Whether an endpoint matches the query's filters.
    pub fn matches_endpoint(&self, first: &str, second: &str) -> bool {
        let matches =
            |wanted: &Option<String>, it: &str| wanted.as_ref().is_none_or(|want| want == it);
        matches(&self.query.endpoint, first)
            && matches(&self.query.method, second)
            && self.query.team.as_ref().is_none_or(|team| team.owns(first))
    }

    /// Whether no matching endpoint can follow `series` in its window, given that series are sorted.
    pub fn is_past_endpoints(&self, series: &PackedSeries<'_>) -> bool {
        let wanted = self.query.endpoint.as_deref();
        match series.kind {
            SeriesKind::Total => false,
            SeriesKind::Endpoint => wanted.is_some_and(|wanted| series.first > wanted),
            SeriesKind::Backend => true,
        }
    }
}
