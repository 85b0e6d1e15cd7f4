//! Answers from windows. Whole hours that are folded are read from the hours' windows, the edges from minutes.

use std::collections::BTreeMap;

use super::query_rows::{
    ErrorRow, NodeRow, ProcessUsage, RowAccumulator, TimeSeriesRow, TotalsRow, matches_backend,
    node_rows, process_usage, request_count, sum_headers, time_series, top_errors,
};
use super::source::WindowSource;
use super::{
    HOUR_MS, LIVE_WINDOW_MS, MINUTE_MS, MergedSeries, SeriesKind, WindowHeader, WindowRef,
    align_down,
};
use crate::{ClusterState, FleetName, Millis, NodeId};

/// The longest range.
const MAX_RANGE_MS: u64 = 31 * 24 * HOUR_MS;
/// Steps of an answer.
const MAX_STEPS: u64 = 1_500;
/// Endpoints and backends that are shown over time, and steps of each.
const MAX_SERIES: usize = 20;
const MAX_BACKEND_SERIES: usize = 6;
pub(super) const MAX_SERIES_STEPS: u64 = 120;
/// A fleet of so many nodes has each node's endpoints told without asking for the node.
pub(super) const MAX_DETAILED_NODES: usize = 10;

/// What rows are ordered by, the highest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RowSortOrder {
    #[default]
    Requests,
    Errors,
    P99,
    /// Bytes of answers; backends, which have none, go by calls.
    Bytes,
}

/// What is asked. Ranges are widened to whole steps.
#[derive(Clone, Debug)]
pub struct StatisticsQuery {
    pub fleet: FleetName,
    pub node: Option<NodeId>,
    pub endpoint: Option<String>,
    pub method: Option<String>,
    /// Host of a backend, its URL pattern, or both in a row.
    pub backend: Option<String>,
    pub from_ms: Millis,
    pub to_ms: Millis,
    /// As [`plan_step`] gives it.
    pub step_ms: u64,
    /// Rows of endpoints and of backends; the rest is summed.
    pub top: Option<usize>,
    pub order: RowSortOrder,
}

/// A range or step that cannot be answered.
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

/// One step of the range.
#[derive(Clone, Debug, Default)]
pub struct StepTotals {
    pub merged: MergedSeries,
    pub header: WindowHeader,
}

/// What was found.
#[derive(Clone, Debug, Default)]
pub struct StatisticsResult {
    pub step_ms: u64,
    pub total: MergedSeries,
    /// By start of the step; steps without data are absent.
    pub steps: BTreeMap<Millis, StepTotals>,
    pub endpoints: Vec<TotalsRow>,
    pub backends: Vec<TotalsRow>,
    /// How many endpoints and backends there are, those beyond `top` included.
    pub counts: [usize; 2],
    /// Calls to the backends that are asked for, together, by start of the step.
    pub backend_steps: BTreeMap<Millis, MergedSeries>,
    pub nodes: Vec<NodeRow>,
    /// Length of the steps of the next two.
    pub series_step_ms: u64,
    pub endpoint_series: Vec<TimeSeriesRow>,
    pub backend_series: Vec<TimeSeriesRow>,
    pub top_errors: Vec<ErrorRow>,
    pub process: Vec<(Millis, ProcessUsage)>,
    /// Where a node is asked for, or a leader's memory: endpoints and backends are known from here on.
    pub detail_from_ms: Option<Millis>,
    /// Whether series were summed as `(other)` on a node or in a window.
    pub has_other: bool,
}

/// Range and step that fit to the windows that are kept: minutes for a day, hours before, and ten seconds of the last minutes
/// for whoever asks for them. [`StatisticsQuery::fit`] knows what is left.
pub fn plan_step(
    (from, to): (Millis, Millis),
    step_ms: Option<u64>,
    now: Millis,
) -> Result<(Millis, Millis, u64), QueryError> {
    if from >= to {
        return Err(QueryError::Empty);
    }
    // The open minute is asked for, too.
    if to - from > MAX_RANGE_MS + MINUTE_MS {
        return Err(QueryError::TooLong);
    }
    if let Some(step) = step_ms.filter(|step| (1..MINUTE_MS).contains(step)) {
        let is_valid = step.is_multiple_of(LIVE_WINDOW_MS) && MINUTE_MS.is_multiple_of(step);
        return match is_valid && from + 11 * MINUTE_MS >= now {
            true => aligned((from, to), step, MINUTE_MS),
            false => Err(QueryError::Live),
        };
    }
    let day = 24 * HOUR_MS;
    // A little slack: whoever asks for the last day means it.
    let finest = match from + day + 2 * MINUTE_MS >= now && to - from <= day + 2 * MINUTE_MS {
        true => MINUTE_MS,
        false => HOUR_MS,
    };
    let step = step_ms.unwrap_or(finest);
    if step == 0 || !step.is_multiple_of(finest) {
        return Err(QueryError::Step(finest));
    }
    aligned((from, to), step, finest)
}

/// The range widened to whole windows.
fn aligned(
    (from, to): (Millis, Millis),
    step: u64,
    window_ms: u64,
) -> Result<(Millis, Millis, u64), QueryError> {
    let from = align_down(from, window_ms);
    let to = to.div_ceil(window_ms) * window_ms;
    let steps = (to - from).div_ceil(step);
    if steps > MAX_STEPS {
        return Err(QueryError::TooManySteps(steps));
    }
    Ok((from, to, step))
}

impl StatisticsQuery {
    /// Fits the query to what the state has: hours stand in for minutes that went for lack of room.
    ///
    /// # Errors
    /// The step `is_chosen`, and finer than what is left.
    pub fn fit_to_retention(
        &mut self,
        state: &ClusterState,
        is_step_explicit: bool,
    ) -> Result<(), QueryError> {
        if self.step_ms < MINUTE_MS {
            return Ok(());
        }
        if !state.has_evicted_minutes(self.from_ms) {
            return Ok(());
        }
        if is_step_explicit && !self.step_ms.is_multiple_of(HOUR_MS) {
            return Err(QueryError::Step(HOUR_MS));
        }
        let step = self.step_ms.max(HOUR_MS);
        (self.from_ms, self.to_ms, self.step_ms) =
            aligned((self.from_ms, self.to_ms), step, HOUR_MS)?;
        Ok(())
    }

    /// Whether only a leader's memory can answer: the state has ten seconds of whole fleets alone.
    pub fn needs_leader(&self) -> bool {
        let is_fleet_wide = self.node.is_none() && !self.is_filtered() && self.backend.is_none();
        self.step_ms < MINUTE_MS && !is_fleet_wide
    }

    fn is_filtered(&self) -> bool {
        self.endpoint.is_some() || self.method.is_some()
    }
}

/// Answers. Costs grow with the windows of the range, not with the fleet, but for the nodes' own totals.
pub fn query_statistics(state: &ClusterState, query: &StatisticsQuery) -> StatisticsResult {
    execute_query(&WindowSource::new(state, query, None))
}

pub(super) fn execute_query(source: &WindowSource<'_>) -> StatisticsResult {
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
    result.counts = [SeriesKind::Endpoint, SeriesKind::Backend].map(|kind| rows.count(kind));
    add_time_series(source, &mut result);
    result.nodes = node_rows(source, MAX_DETAILED_NODES);
    if let Some(node) = query.node {
        result.process = process_usage(source, node);
    }
    result
}

/// The first endpoints and backends of the answer over time; without an order of the query's those that are used most.
fn add_time_series(source: &WindowSource<'_>, result: &mut StatisticsResult) {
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

/// Totals over time: of the fleet, of a node, or of the endpoints that the filters let through.
fn add_steps(source: &WindowSource<'_>, result: &mut StatisticsResult) {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    if query.is_filtered() {
        add_filtered_steps(source, &spans, result);
    } else {
        let totals: Box<dyn Iterator<Item = (Millis, WindowRef<'_>)> + '_> =
            match query.step_ms < source.min_window_ms() {
                true => Box::new(source.live_totals()),
                false => Box::new(source.totals(&spans, query.node)),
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
    source: &WindowSource<'_>,
    spans: &[(Millis, u64)],
    result: &mut StatisticsResult,
) {
    for window in source.detailed_windows(spans) {
        let start = source.step_start(window.start_ms, source.query.step_ms);
        let step = result.steps.entry(start).or_default();
        step.header = sum_headers(step.header, window.packed.header());
        let series = window.packed.series();
        for entry in series.take_while(|entry| !source.is_past_endpoints(entry)) {
            if entry.kind == SeriesKind::Endpoint
                && source.matches_endpoint(entry.first, entry.second)
            {
                step.merged.add(&entry);
            }
        }
    }
}

/// Calls over time to the backends that the filter lets through.
fn backend_steps(source: &WindowSource<'_>) -> BTreeMap<Millis, MergedSeries> {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    let mut steps: BTreeMap<Millis, MergedSeries> = BTreeMap::new();
    for window in source.detailed_windows(&spans) {
        let start = source.step_start(window.start_ms, query.step_ms);
        let backends = window
            .packed
            .series()
            .filter(|it| it.kind == SeriesKind::Backend);
        for entry in backends.filter(|entry| matches_backend(query, entry)) {
            steps.entry(start).or_default().add(&entry);
        }
    }
    steps
}
