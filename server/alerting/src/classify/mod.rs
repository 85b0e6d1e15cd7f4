//! Reads a fleet's statistics windows, and counts each subject's requests by their outcome.

mod outcome;
mod sparse_history;

use std::collections::BTreeMap;
use std::sync::Arc;

use krakend_domain::{
    ClusterState, FleetName, HOUR_MS, MINUTE_MS, MergedSeries, Millis, NodeId, Objective,
    PackedSeries, SeriesKind, TieredWindowKey, WindowTier, align_down,
};

use crate::EndpointName;
pub use outcome::{Outcome, OutcomeCounts, Outcomes, Period, SLOW_MS};
pub use sparse_history::SparseHistory;

pub const HISTORY_MINUTES: usize = 60;
pub const BUDGET_HOURS: usize = 30 * 24;
/// The memory of a series besides its counts: its names, and its entry in the map.
const SERIES_OVERHEAD_BYTES: usize = 200;

/// One subject's counts in each window of a [`WindowSpan`], newest first.
pub type History = Vec<OutcomeCounts>;

/// A backend, as nodes name it in their statistics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct BackendName {
    pub host: String,
    pub url_pattern: String,
}

/// The newest windows of one length.
#[derive(Clone, Debug, Default)]
pub struct WindowSpan {
    length_ms: u64,
    now: Millis,
    newest_start_ms: Millis,
    newest_serial: u16,
    /// The sampled time of each window, summed over the nodes, newest first.
    covered_ms: Vec<u64>,
}

/// The classified windows of one fleet and tier.
#[derive(Debug, Default)]
pub struct ClassifiedWindows {
    pub span: WindowSpan,
    pub endpoints: BTreeMap<EndpointName, SparseHistory>,
    pub backends: BTreeMap<BackendName, SparseHistory>,
    /// The sum of each objective's endpoints.
    pub objectives: BTreeMap<String, History>,
}

pub type Objectives = Vec<(String, Arc<Objective>)>;

#[derive(Debug, Default)]
pub struct FleetTraffic {
    pub objectives: Objectives,
    pub minutes: ClassifiedWindows,
    /// Only of objectives.
    pub hours: ClassifiedWindows,
}

/// Selects the windows to classify.
pub struct WindowQuery<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    pub tier: WindowTier,
    pub count: usize,
    pub objectives: &'a Objectives,
    pub now: Millis,
}

impl FleetTraffic {
    pub fn refresh(&mut self, state: &ClusterState, fleet: &FleetName, now: Millis) {
        let stored = state.objectives(fleet);
        let objectives: Objectives = stored
            .map(|(name, objective)| (name.clone(), objective.clone()))
            .collect();
        if objectives != self.objectives {
            *self = Self {
                objectives,
                ..Self::default()
            };
        }
        let mut query = WindowQuery {
            state,
            fleet,
            tier: WindowTier::FleetMinute,
            count: HISTORY_MINUTES,
            objectives: &self.objectives,
            now,
        };
        self.minutes.refresh(&query, true);
        if !self.objectives.is_empty() {
            query.tier = WindowTier::FleetHour;
            query.count = BUDGET_HOURS;
            self.hours.refresh(&query, false);
        }
    }
}

impl WindowSpan {
    /// A number that identifies a window while it ages. It repeats only far beyond any span.
    fn serial(&self, age: usize) -> u16 {
        self.newest_serial.wrapping_sub(age as u16)
    }

    fn age(&self, serial: u16) -> usize {
        self.newest_serial.wrapping_sub(serial).into()
    }

    pub fn start_ms(&self, age: usize) -> Millis {
        self.newest_start_ms
            .saturating_sub(age as u64 * self.length_ms)
    }

    /// The windows that have samples, newest first, so that time stands still while there are none.
    pub fn periods(&self, history: &[OutcomeCounts], bad: Outcomes) -> Vec<Period> {
        self.iter(history, bad).collect()
    }

    pub fn iter<'s>(
        &'s self,
        history: &'s [OutcomeCounts],
        bad: Outcomes,
    ) -> impl Iterator<Item = Period> + 's {
        let sampled = history
            .iter()
            .enumerate()
            .filter(|(age, _)| self.covered_ms[*age] > 0);
        sampled
            .map(move |(age, counts)| counts.to_period(bad, self.start_ms(age), self.minutes(age)))
    }

    /// The length of a window. The newest one is incomplete, and so is the first after a gap.
    fn minutes(&self, age: usize) -> f64 {
        let is_edge =
            age == 0 || self.covered_ms.get(age + 1) == Some(&0) || self.covered_ms[age - 1] == 0;
        let mut length_ms = self.length_ms as f64;
        if is_edge {
            let neighbours = self.covered_ms.iter().skip(age.saturating_sub(1)).take(3);
            let full_ms = neighbours.copied().max().unwrap_or(0).max(self.length_ms);
            let elapsed_ms = (self.now - self.start_ms(age)).max(1);
            length_ms =
                (length_ms * self.covered_ms[age] as f64 / full_ms as f64).min(elapsed_ms as f64);
        }
        length_ms / MINUTE_MS as f64
    }

    pub fn empty_history(&self) -> History {
        vec![OutcomeCounts::default(); self.covered_ms.len()]
    }
}

impl ClassifiedWindows {
    /// Decodes only the windows that have got samples since the last call.
    pub fn refresh(&mut self, query: &WindowQuery<'_>, with_series: bool) {
        self.advance(query);
        let mut owners = BTreeMap::new();
        for age in 0..query.count {
            let key = TieredWindowKey::for_fleet(query.tier, self.span.start_ms(age), query.fleet);
            let covered_ms = query
                .state
                .window_header(&key)
                .map_or(0, |header| header.covered_ms);
            if std::mem::replace(&mut self.span.covered_ms[age], covered_ms) == covered_ms {
                continue;
            }
            self.retain_series_windows(|other_age| other_age != age);
            for history in self.objectives.values_mut() {
                history[age] = OutcomeCounts::default();
            }
            query.state.for_each_series(&key, |series| {
                if with_series {
                    self.add_series(age, series);
                }
                if series.kind == SeriesKind::Endpoint && !query.objectives.is_empty() {
                    self.add_to_objectives(age, series, query.objectives, &mut owners);
                }
            });
        }
    }

    fn retain_series_windows(&mut self, should_retain: impl Fn(usize) -> bool) {
        for history in self
            .endpoints
            .values_mut()
            .chain(self.backends.values_mut())
        {
            history.retain(&self.span, &should_retain);
        }
    }

    /// An estimate of the memory that the classified windows take.
    pub fn heap_bytes(&self) -> usize {
        let series = self.endpoints.values().chain(self.backends.values());
        let series = series.map(|history| history.heap_bytes() + SERIES_OVERHEAD_BYTES);
        let objectives = self
            .objectives
            .values()
            .map(|history| size_of_val(&history[..]));
        series.chain(objectives).sum()
    }

    fn advance(&mut self, query: &WindowQuery<'_>) {
        let length_ms = if query.tier == WindowTier::FleetHour {
            HOUR_MS
        } else {
            MINUTE_MS
        };
        let elapsed = (query.now / length_ms).checked_sub(self.span.now / length_ms);
        let shift = elapsed.map_or(query.count, |windows| query.count.min(windows as usize));
        self.span.length_ms = length_ms;
        self.span.now = query.now;
        self.span.newest_start_ms = align_down(query.now, length_ms);
        self.span.newest_serial = (query.now / length_ms) as u16;
        self.span.covered_ms.resize(query.count, 0);
        if shift == 0 {
            return;
        }
        self.span.covered_ms.rotate_right(shift);
        self.span.covered_ms[..shift].fill(0);
        for history in self.objectives.values_mut() {
            history.rotate_right(shift);
            history[..shift].fill(OutcomeCounts::default());
        }
        self.retain_series_windows(|age| (shift..query.count).contains(&age));
        self.endpoints.retain(|_, history| !history.is_empty());
        self.backends.retain(|_, history| !history.is_empty());
    }

    fn add_series(&mut self, age: usize, series: &PackedSeries<'_>) {
        if series.kind == SeriesKind::Total {
            return;
        }
        let mut counts = OutcomeCounts::classify(series).with_latencies(&decode(series), SLOW_MS);
        let history = if series.kind == SeriesKind::Endpoint {
            let name = EndpointName::new(series.second, series.first);
            self.endpoints.entry(name).or_default()
        } else {
            // No rule reads a backend's median.
            counts.median_ms = None;
            let name = BackendName {
                host: series.first.into(),
                url_pattern: series.second.into(),
            };
            self.backends.entry(name).or_default()
        };
        history.insert(&self.span, age, &counts);
    }

    /// `owners` remembers the positions of each endpoint's objectives.
    fn add_to_objectives(
        &mut self,
        age: usize,
        series: &PackedSeries<'_>,
        objectives: &Objectives,
        owners: &mut BTreeMap<EndpointName, Vec<usize>>,
    ) {
        let owners = owners
            .entry(EndpointName::new(series.second, series.first))
            .or_insert_with(|| {
                let positions = 0..objectives.len();
                positions
                    .filter(|index| objectives[*index].1.covers(series.second, series.first))
                    .collect()
            });
        for (name, objective) in owners.iter().map(|index| &objectives[*index]) {
            let mut counts = OutcomeCounts::classify(series);
            if let Some(limit_ms) = objective.slower_than_ms {
                counts = counts.with_latencies(&decode(series), limit_ms.into());
            }
            let history = self.objectives.entry(name.clone());
            history.or_insert_with(|| self.span.empty_history())[age] += &counts;
        }
    }

    pub fn objective_history(&self, name: &str) -> History {
        let history = self.objectives.get(name).cloned();
        history.unwrap_or_else(|| self.span.empty_history())
    }
}

fn decode(series: &PackedSeries<'_>) -> MergedSeries {
    let mut merged = MergedSeries::default();
    merged.add(series);
    merged
}

/// One node's totals in the newest minutes.
pub struct NodeTraffic {
    pub span: WindowSpan,
    pub totals: History,
    pub restarts: Vec<u64>,
}

impl NodeTraffic {
    pub fn read(
        state: &ClusterState,
        fleet: &FleetName,
        node: NodeId,
        minutes: usize,
        now: Millis,
    ) -> Self {
        let mut traffic = Self {
            span: WindowSpan {
                length_ms: MINUTE_MS,
                now,
                newest_start_ms: align_down(now, MINUTE_MS),
                ..WindowSpan::default()
            },
            totals: vec![OutcomeCounts::default(); minutes],
            restarts: Vec::new(),
        };
        for age in 0..minutes {
            let start_ms = traffic.span.start_ms(age);
            let key = TieredWindowKey::for_node(WindowTier::NodeMinute, start_ms, fleet, node);
            let header = state.window_header(&key).unwrap_or_default();
            traffic.span.covered_ms.push(header.covered_ms);
            traffic.restarts.push(header.restarts);
            state.for_each_series(&key, |series| {
                traffic.totals[age] = OutcomeCounts::classify(series)
            });
        }
        traffic
    }
}

/// One node's endpoints, summed from the minute of `since_ms` on.
pub fn node_endpoints(
    state: &ClusterState,
    fleet: &FleetName,
    node: NodeId,
    since_ms: Millis,
    now: Millis,
) -> BTreeMap<EndpointName, OutcomeCounts> {
    let mut endpoints = BTreeMap::<_, OutcomeCounts>::new();
    for start_ms in (align_down(since_ms, MINUTE_MS)..=now).step_by(MINUTE_MS as usize) {
        let key = TieredWindowKey::for_node(WindowTier::NodeDetail, start_ms, fleet, node);
        state.for_each_series(&key, |series| {
            if series.kind == SeriesKind::Endpoint {
                let name = EndpointName::new(series.second, series.first);
                *endpoints.entry(name).or_default() += &OutcomeCounts::classify(series);
            }
        });
    }
    endpoints
}

pub fn add_history(sum: &mut [OutcomeCounts], history: &[OutcomeCounts]) {
    for (sum, counts) in sum.iter_mut().zip(history) {
        *sum += counts;
    }
}
