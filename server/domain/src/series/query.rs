//! Runs statistics queries. Whole hours are read from hourly windows where those are complete, and the rest of the time range
//! from per-minute windows.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::query_rows::{
    ErrorStatusCount, NodeRow, ProcessUsage, RowAccumulator, TimeSeriesRow, TotalsRow,
    matches_backend, node_rows, process_usage, request_count, sum_headers, time_series, top_errors,
};
use super::source::QueryWindowLookup;
use super::{
    HOUR_MS, LIVE_WINDOW_MS, MINUTE_MS, MergedSeries, SeriesKind, StoredWindowRef, WindowHeader,
    align_down,
};
use crate::{ClusterState, FleetName, Millis, NodeId};

/// Maximum length of a query's time range.
const MAX_RANGE_MS: u64 = 31 * 24 * HOUR_MS;
/// Maximum number of steps in a result.
const MAX_STEPS: u64 = 1_500;
/// How many endpoints and backends get their own time series, and how many steps each may have.
const MAX_SERIES: usize = 20;
const MAX_BACKEND_SERIES: usize = 6;
pub(super) const MAX_SERIES_STEPS: u64 = 120;
/// In a fleet of up to this many nodes, results include each node's endpoints even without a node filter.
pub(super) const MAX_DETAILED_NODES: usize = 10;

/// The metric by which rows are sorted, in descending order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RowSortOrder {
    #[default]
    Requests,
    Errors,
    P99,
    /// Response bytes. Backends have no byte counter, and are sorted by calls.
    Bytes,
}

/// Selects backends by the host and URL pattern that they have in the statistics.
pub trait BackendFilter: std::fmt::Debug + Send + Sync {
    fn matches(&self, host: &str, url_pattern: &str) -> bool;
}

/// The filters, time range and resolution of a query.
#[derive(Clone, Debug)]
pub struct StatisticsQuery {
    pub fleet: FleetName,
    pub node: Option<NodeId>,
    pub endpoint: Option<String>,
    pub method: Option<String>,
    /// A backend's host, its URL pattern, or both concatenated.
    pub backend: Option<String>,
    /// Selects a team's endpoints, and the backends that it may call.
    pub team: Option<Arc<crate::Team>>,
    /// The backends of `endpoint`. Calls are counted by backend, so only configurations link the two.
    pub endpoint_backends: Option<Arc<dyn BackendFilter>>,
    pub from_ms: Millis,
    pub to_ms: Millis,
    /// The step length, as returned by [`plan_step`].
    pub step_ms: u64,
    /// Maximum number of endpoint rows and of backend rows. The rest is summed as `(other)`.
    pub top: Option<usize>,
    pub order: RowSortOrder,
}

/// A query's range or step is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    #[error("`from` must be before `to`")]
    Empty,
    #[error("the range is longer than 31 days: hours are kept for 30 days")]
    TooLong,
    #[error("`step` must be a multiple of {}: windows of this range are that long", if *.0 == HOUR_MS { "1h" } else { "60s" })]
    Step(u64),
    #[error("a `step` below 60s must be 10s, 20s or 30s, and covers only the last ten minutes")]
    Live,
    #[error(
        "the range has {0} steps, more than {MAX_STEPS}: use a longer `step` or a shorter range"
    )]
    TooManySteps(u64),
}

/// The totals of one step of the range.
#[derive(Clone, Debug, Default)]
pub struct TimeStepTotals {
    pub merged: MergedSeries,
    pub header: WindowHeader,
}

/// The result of a statistics query.
#[derive(Clone, Debug, Default)]
pub struct StatisticsResult {
    pub step_ms: u64,
    pub total: MergedSeries,
    /// Totals keyed by the start of their step. Steps without data are absent.
    pub steps: BTreeMap<Millis, TimeStepTotals>,
    pub endpoints: Vec<TotalsRow>,
    pub backends: Vec<TotalsRow>,
    /// The total numbers of endpoints and of backends, including those beyond the query's `top` limit.
    pub counts: [usize; 2],
    /// The summed calls to the backends that match the filter, keyed by the start of their step.
    pub backend_steps: BTreeMap<Millis, MergedSeries>,
    pub nodes: Vec<NodeRow>,
    /// The step length of `endpoint_series` and `backend_series`.
    pub series_step_ms: u64,
    pub endpoint_series: Vec<TimeSeriesRow>,
    pub backend_series: Vec<TimeSeriesRow>,
    pub top_errors: Vec<ErrorStatusCount>,
    pub process: Vec<(Millis, ProcessUsage)>,
    /// The time from which endpoint and backend details are available. Set for queries about one node, and for queries on the
    /// leader's live statistics.
    pub detail_from_ms: Option<Millis>,
    /// Whether some endpoints or backends exceeded a cardinality limit, on a node or in storage, and were summed under the name
    /// `(other)`.
    pub has_other: bool,
}

/// Chooses a range and step that match the windows' retention: minutes for the last day, hours before that, and on request ten
/// seconds for the last minutes. [`StatisticsQuery::fit_to_retention`] then accounts for evicted windows.
pub fn plan_step(
    (from, to): (Millis, Millis),
    step_ms: Option<u64>,
    now: Millis,
) -> Result<(Millis, Millis, u64), QueryError> {
    if from >= to {
        return Err(QueryError::Empty);
    }
    // The range may also include the current, incomplete minute.
    if to - from > MAX_RANGE_MS + MINUTE_MS {
        return Err(QueryError::TooLong);
    }
    if let Some(step) = step_ms.filter(|step| (1..MINUTE_MS).contains(step)) {
        let is_valid = step.is_multiple_of(LIVE_WINDOW_MS) && MINUTE_MS.is_multiple_of(step);
        return if is_valid && from + 11 * MINUTE_MS >= now {
            aligned(from, to, step, MINUTE_MS)
        } else {
            Err(QueryError::Live)
        };
    }
    let day = 24 * HOUR_MS;
    // Allow some slack, so that a query for the last day still gets per-minute steps.
    let finest = if from + day + 2 * MINUTE_MS >= now && to - from <= day + 2 * MINUTE_MS {
        MINUTE_MS
    } else {
        HOUR_MS
    };
    let step = step_ms.unwrap_or(finest);
    if step == 0 || !step.is_multiple_of(finest) {
        return Err(QueryError::Step(finest));
    }
    aligned(from, to, step, finest)
}

/// Rounds the start down to a multiple of `window_ms`, and the end up to a minute. Fails if the range then has more than
/// `MAX_STEPS` steps.
fn aligned(
    from: Millis,
    to: Millis,
    step: u64,
    window_ms: u64,
) -> Result<(Millis, Millis, u64), QueryError> {
    let from = align_down(from, window_ms);
    let to = to.next_multiple_of(MINUTE_MS);
    let steps = (to - from).div_ceil(step);
    if steps > MAX_STEPS {
        return Err(QueryError::TooManySteps(steps));
    }
    Ok((from, to, step))
}

impl StatisticsQuery {
    /// Falls back to hourly steps if the range's minutes have been evicted, and to whole hours if those at its end are gone.
    ///
    /// # Errors
    /// The caller chose the step explicitly, and it is finer than the remaining windows.
    pub fn fit_to_retention(
        &mut self,
        state: &ClusterState,
        is_step_explicit: bool,
    ) -> Result<(), QueryError> {
        if self.step_ms < MINUTE_MS {
            return Ok(());
        }
        if state.has_evicted_minutes(self.from_ms) {
            if is_step_explicit && !self.step_ms.is_multiple_of(HOUR_MS) {
                return Err(QueryError::Step(HOUR_MS));
            }
            let step = self.step_ms.max(HOUR_MS);
            (self.from_ms, self.to_ms, self.step_ms) =
                aligned(self.from_ms, self.to_ms, step, HOUR_MS)?;
        }
        let last_hour = align_down(self.to_ms, HOUR_MS);
        let has_expired = last_hour + 24 * HOUR_MS < state.meta().time_ms;
        if self.step_ms.is_multiple_of(HOUR_MS)
            && (has_expired || state.has_evicted_minutes(last_hour))
        {
            // Only a range within one hour is widened, because nothing would remain of it.
            self.to_ms = last_hour.max(self.from_ms + HOUR_MS);
        }
        Ok(())
    }

    /// Whether the fleet had requests between the range's start and `time_ms`. For a range of the last ten minutes.
    pub fn has_requests_before(&self, state: &ClusterState, time_ms: Millis) -> bool {
        let source = QueryWindowLookup::new(state, self, None);
        let mut total = MergedSeries::default();
        for (start_ms, window) in source.live_totals() {
            if start_ms < time_ms {
                window.add_total(&mut total);
            }
        }
        total.requests() > 0
    }

    /// Whether the query needs the leader's live statistics. The replicated state has ten-second windows only for whole fleets.
    pub fn needs_leader(&self) -> bool {
        let is_fleet_wide = self.node.is_none() && !self.is_filtered() && self.backend.is_none();
        self.step_ms < MINUTE_MS && !is_fleet_wide
    }

    fn is_filtered(&self) -> bool {
        self.endpoint.is_some() || self.method.is_some() || self.team.is_some()
    }
}

/// Runs a query on the state. The cost grows with the number of windows in the range. Only the per-node totals also grow with the
/// fleet's size.
pub fn query_statistics(state: &ClusterState, query: &StatisticsQuery) -> StatisticsResult {
    execute_query(&QueryWindowLookup::new(state, query, None))
}

pub(super) fn execute_query(source: &QueryWindowLookup<'_>) -> StatisticsResult {
    let query = source.query;
    let mut result = StatisticsResult {
        step_ms: query.step_ms,
        ..StatisticsResult::default()
    };
    add_steps(source, &mut result);
    if query.backend.is_some() {
        result.backend_steps = backend_steps(source);
    }
    let mut rows = RowAccumulator::default();
    match query.node {
        Some(node) => {
            let hour = source.state.meta().time_ms.saturating_sub(HOUR_MS);
            result.detail_from_ms = Some(query.from_ms.max(align_down(hour, MINUTE_MS)));
            rows.add_all(source, source.details(node));
        }
        None => {
            let spans = source.spans(HOUR_MS);
            rows.add_all(source, source.windows(&spans));
        }
    }
    if source.live.is_some() {
        result.detail_from_ms = Some(query.from_ms);
    }
    result.has_other = rows.has_other();
    result.top_errors = top_errors(&rows);
    result.endpoints = rows.top(SeriesKind::Endpoint, query);
    result.backends = rows.top(SeriesKind::Backend, query);
    result.counts = [SeriesKind::Endpoint, SeriesKind::Backend].map(|kind| rows.count(kind, query));
    add_time_series(source, &mut result);
    result.nodes = node_rows(source, MAX_DETAILED_NODES);
    if let Some(node) = query.node {
        result.process = process_usage(source, node);
    }
    result
}

/// Adds time series for the result's top endpoints and backends. If the query does not rank them, the busiest are used.
fn add_time_series(source: &QueryWindowLookup<'_>, result: &mut StatisticsResult) {
    let is_ordered = source.query.top.is_some();
    let mut names = Vec::new();
    for (kind, rows, limit) in [
        (SeriesKind::Endpoint, &result.endpoints, MAX_SERIES),
        (SeriesKind::Backend, &result.backends, MAX_BACKEND_SERIES),
    ] {
        let mut selected: Vec<_> = rows.iter().collect();
        if !is_ordered {
            selected.sort_by_key(|row| std::cmp::Reverse(request_count(kind, &row.merged)));
        }
        let selected = selected.into_iter().take(limit);
        names.extend(selected.map(|row| (kind, row.first.clone(), row.second.clone())));
    }
    let endpoints = names
        .iter()
        .filter(|(kind, ..)| *kind == SeriesKind::Endpoint);
    let endpoints = endpoints.count();
    let (step_ms, mut rows) = time_series(source, &names);
    result.series_step_ms = step_ms;
    result.backend_series = rows.split_off(endpoints);
    result.endpoint_series = rows;
}

/// Adds the totals per step: of the fleet, of a node, or of the endpoints that match the filters.
fn add_steps(source: &QueryWindowLookup<'_>, result: &mut StatisticsResult) {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    if query.is_filtered() {
        add_filtered_steps(source, &spans, result);
    } else {
        let totals: Box<dyn Iterator<Item = (Millis, StoredWindowRef<'_>)> + '_> =
            if query.step_ms < source.min_window_ms() {
                Box::new(source.live_totals())
            } else {
                Box::new(source.totals(&spans, query.node))
            };
        for (start_ms, window) in totals {
            let step = result
                .steps
                .entry(source.step_start(start_ms, query.step_ms));
            let step = step.or_default();
            let header = window.add_total(&mut step.merged);
            step.header = sum_headers(step.header, header);
        }
    }
    for step in result.steps.values() {
        result.total.merge(&step.merged);
    }
}

fn add_filtered_steps(
    source: &QueryWindowLookup<'_>,
    spans: &[(Millis, u64)],
    result: &mut StatisticsResult,
) {
    for window in source.detailed_windows(spans) {
        let start = source.step_start(window.start_ms, source.query.step_ms);
        let step = result.steps.entry(start).or_default();
        step.header = sum_headers(step.header, window.stored.header());
        let mut series = window.stored.series();
        while let Some(entry) = series.next_series()
            && !source.is_past_endpoints(&entry)
        {
            if entry.kind == SeriesKind::Endpoint
                && source.matches_endpoint(entry.first, entry.second)
            {
                step.merged.add(&entry);
            }
        }
    }
}

/// The calls per step to the backends that match the filter.
fn backend_steps(source: &QueryWindowLookup<'_>) -> BTreeMap<Millis, MergedSeries> {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    let mut steps: BTreeMap<Millis, MergedSeries> = BTreeMap::new();
    for window in source.detailed_windows(&spans) {
        let start = source.step_start(window.start_ms, query.step_ms);
        let mut series = window.stored.series();
        while let Some(entry) = series.next_series() {
            if entry.kind == SeriesKind::Backend && matches_backend(query, &entry) {
                steps.entry(start).or_default().add(&entry);
            }
        }
    }
    steps
}
