//! Where the windows of a range come from: the state, or what a leader has heard in the last minutes.

use std::cell::OnceCell;
use std::collections::BTreeMap;

use super::{
    Cells, HOUR_MS, Held, Kind, LIVE_MS, MINUTE_MS, Packed, SeriesKey, StatisticsQuery, Tier,
};
use crate::{ClusterState, FleetName, Millis, NodeId};

/// One window that the range covers.
#[derive(Clone)]
pub(super) struct Window {
    pub start_ms: Millis,
    pub packed: Packed,
}

/// Windows of ten seconds, with endpoints and backends, under the keys that the state has for its own.
pub(super) type LiveWindows = BTreeMap<SeriesKey, Packed>;

/// See the module.
pub(super) struct Source<'a> {
    pub state: &'a ClusterState,
    pub query: &'a StatisticsQuery,
    /// Where they are given, every window comes from them.
    pub live: Option<&'a LiveWindows>,
    /// Of the node that is asked for: an answer walks them several times.
    details: OnceCell<Vec<Window>>,
}

impl<'a> Source<'a> {
    pub fn new(
        state: &'a ClusterState,
        query: &'a StatisticsQuery,
        live: Option<&'a LiveWindows>,
    ) -> Self {
        Self {
            state,
            query,
            live,
            details: OnceCell::new(),
        }
    }

    /// Length of the shortest windows that tell endpoints, backends and nodes.
    pub fn least_ms(&self) -> u64 {
        match self.live {
            Some(_) => LIVE_MS,
            None => MINUTE_MS,
        }
    }

    /// Hours for what is folded into them, the shortest windows for the rest, as (start, length) in order.
    pub fn spans(&self, least_step_ms: u64) -> Vec<(Millis, u64)> {
        let query = self.query;
        let folded = match self.live {
            Some(_) => 0,
            None => self.state.series_meta().folded_until_ms,
        };
        let mut out = Vec::new();
        let mut at = query.from_ms;
        while at < query.to_ms {
            let whole = at.is_multiple_of(HOUR_MS) && at + HOUR_MS <= query.to_ms.min(folded);
            // Where the step is an hour the range is whole hours, and minutes that are left stand in for an open one.
            let length = match whole && least_step_ms.is_multiple_of(HOUR_MS) {
                true => HOUR_MS,
                false => self.least_ms(),
            };
            out.push((at, length));
            at += length;
        }
        out
    }

    /// Which windows of this length are a node's, or the fleet's.
    pub fn tier(&self, length: u64, of_node: bool) -> Tier {
        match (length, of_node) {
            (HOUR_MS, true) => Tier::NodeHour,
            (HOUR_MS, false) => Tier::FleetHour,
            _ if self.live.is_some() => Tier::FleetLive,
            (_, true) => Tier::NodeMinute,
            (_, false) => Tier::FleetMinute,
        }
    }

    fn held(&self, tier: Tier, start_ms: Millis, node: Option<NodeId>) -> Option<Held<'_>> {
        let fleet = &self.query.fleet;
        let key = match node {
            Some(node) => SeriesKey::of_node(tier, start_ms, fleet, node),
            None => SeriesKey::of_fleet(tier, start_ms, fleet),
        };
        match self.live {
            Some(live) => live.get(&key).map(Held::Open),
            None => self.state.held_series(&key),
        }
    }

    /// The fleet's windows over these spans.
    pub fn windows<'b>(&'b self, spans: &'b [(Millis, u64)]) -> impl Iterator<Item = Window> + 'b {
        let of_span = move |(start_ms, length): &(Millis, u64)| {
            let window = self.held(self.tier(*length, false), *start_ms, None)?;
            Some(Window {
                start_ms: *start_ms,
                packed: window.packed(),
            })
        };
        spans.iter().filter_map(of_span)
    }

    /// The fleet's or one node's windows over these spans, for their totals alone.
    pub fn totals<'b>(
        &'b self,
        spans: &'b [(Millis, u64)],
        node: Option<NodeId>,
    ) -> impl Iterator<Item = (Millis, Held<'b>)> + 'b {
        let of_span = move |(start_ms, length): &(Millis, u64)| {
            let window = self.held(self.tier(*length, node.is_some()), *start_ms, node)?;
            Some((*start_ms, window))
        };
        spans.iter().filter_map(of_span)
    }

    /// Endpoints and backends of one node, as far back as they are kept.
    pub fn details(&self, node: NodeId) -> impl Iterator<Item = Window> {
        let windows = match self.query.node == Some(node) {
            true => self.details.get_or_init(|| self.read_details(node)).clone(),
            false => self.read_details(node),
        };
        windows.into_iter()
    }

    fn read_details(&self, node: NodeId) -> Vec<Window> {
        let starts = (self.query.from_ms..self.query.to_ms).step_by(self.least_ms() as usize);
        let tier = match self.live {
            Some(_) => Tier::FleetLive,
            None => Tier::NodeDetail,
        };
        let stored = starts.filter_map(|start_ms| {
            let packed = self.held(tier, start_ms, Some(node))?.packed();
            Some(Window { start_ms, packed })
        });
        stored.collect()
    }

    /// Endpoints and backends over these spans: of the node that is asked for, or of the fleet.
    pub fn detailed<'b>(
        &'b self,
        spans: &'b [(Millis, u64)],
    ) -> Box<dyn Iterator<Item = Window> + 'b> {
        match self.query.node {
            Some(node) => Box::new(self.details(node)),
            None => Box::new(self.windows(spans)),
        }
    }

    /// The fleet's totals in steps of ten seconds, as the state has them.
    pub fn last_totals(&self) -> impl Iterator<Item = (Millis, Held<'_>)> {
        let query = self.query;
        let windows = self.state.held_from(Tier::FleetLive, query.from_ms);
        let windows = windows.take_while(move |(key, _)| key.start_ms < query.to_ms);
        let of_fleet = windows.filter(move |(key, _)| key.fleet == query.fleet);
        of_fleet.map(|(key, window)| (key.start_ms, window))
    }

    /// Windows of the fleet's nodes that start between these times.
    pub fn of_nodes(
        &self,
        tier: Tier,
        (from, to): (Millis, Millis),
    ) -> impl Iterator<Item = (NodeId, Held<'_>)> {
        let first = SeriesKey::of_fleet(tier, from, &FleetName::lowest());
        let windows: Box<dyn Iterator<Item = (SeriesKey, Held<'_>)> + '_> = match self.live {
            Some(live) => {
                let windows = live.range(first..);
                Box::new(windows.map(|(key, it)| (key.clone(), Held::Open(it))))
            }
            None => Box::new(self.state.held_from(tier, from)),
        };
        let fleet = &self.query.fleet;
        let windows = windows.take_while(move |(key, _)| key.start_ms < to);
        let of_nodes = windows.filter(move |(key, _)| {
            // Nil is the fleet's own.
            key.fleet == *fleet && !key.node_id.0.is_nil()
        });
        of_nodes.map(|(key, window)| (key.node_id, window))
    }

    /// Start of the step that a window lies in.
    pub fn step_of(&self, start_ms: Millis, step_ms: u64) -> Millis {
        let from = self.query.from_ms;
        from + (start_ms.saturating_sub(from)) / step_ms * step_ms
    }

    /// Whether the filters let an endpoint through.
    pub fn takes_endpoint(&self, first: &str, second: &str) -> bool {
        let is = |wanted: &Option<String>, it: &str| wanted.as_ref().is_none_or(|want| want == it);
        is(&self.query.endpoint, first) && is(&self.query.method, second)
    }

    /// Whether no endpoint follows in this window that the filters let through: series are in order.
    pub fn is_past_endpoints(&self, cells: &Cells<'_>) -> bool {
        let wanted = self.query.endpoint.as_deref();
        match cells.kind {
            Kind::Total => false,
            Kind::Endpoint => wanted.is_some_and(|wanted| cells.first > wanted),
            Kind::Backend => true,
        }
    }
}
