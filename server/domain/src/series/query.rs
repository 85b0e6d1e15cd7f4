//! Answers from windows. Whole hours that are folded are read from the hours' windows, the edges from minutes.

use std::collections::BTreeMap;

use super::query_rows::{
    ErrorRow, NodeRow, ProcessStep, Row, Rows, SeriesRow, count, errors, nodes, process, series,
    sum, takes_backend,
};
use super::source::Source;
use super::{HOUR_MS, Header, Held, Kind, LIVE_MS, MINUTE_MS, Merged, floor};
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
pub(super) const SMALL_FLEET: usize = 10;

/// What rows are ordered by, the highest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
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
    pub order: Order,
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
pub struct StepFigures {
    pub merged: Merged,
    pub header: Header,
}

/// What was found.
#[derive(Clone, Debug, Default)]
pub struct StatisticsAnswer {
    pub step_ms: u64,
    pub total: Merged,
    /// By start of the step; steps without data are absent.
    pub steps: BTreeMap<Millis, StepFigures>,
    pub endpoints: Vec<Row>,
    pub backends: Vec<Row>,
    /// How many endpoints and backends there are, those beyond `top` included.
    pub counts: [usize; 2],
    /// Calls to the backends that are asked for, together, by start of the step.
    pub backend_steps: BTreeMap<Millis, Merged>,
    pub nodes: Vec<NodeRow>,
    /// Length of the steps of the next two.
    pub series_step_ms: u64,
    pub endpoint_series: Vec<SeriesRow>,
    pub backend_series: Vec<SeriesRow>,
    pub top_errors: Vec<ErrorRow>,
    pub process: Vec<(Millis, ProcessStep)>,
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
        let fits = step.is_multiple_of(LIVE_MS) && MINUTE_MS.is_multiple_of(step);
        return match fits && from + 11 * MINUTE_MS >= now {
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
    let from = floor(from, window_ms);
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
    pub fn fit(&mut self, state: &ClusterState, is_chosen: bool) -> Result<(), QueryError> {
        if self.step_ms < MINUTE_MS {
            return Ok(());
        }
        if !state.lacks_minutes(self.from_ms) {
            return Ok(());
        }
        if is_chosen && !self.step_ms.is_multiple_of(HOUR_MS) {
            return Err(QueryError::Step(HOUR_MS));
        }
        let step = self.step_ms.max(HOUR_MS);
        (self.from_ms, self.to_ms, self.step_ms) =
            aligned((self.from_ms, self.to_ms), step, HOUR_MS)?;
        Ok(())
    }

    /// Whether only a leader's memory can answer: the state has ten seconds of whole fleets alone.
    pub fn needs_leader(&self) -> bool {
        let is_whole = self.node.is_none() && !self.is_filtered() && self.backend.is_none();
        self.step_ms < MINUTE_MS && !is_whole
    }

    fn is_filtered(&self) -> bool {
        self.endpoint.is_some() || self.method.is_some()
    }
}

/// Answers. Costs grow with the windows of the range, not with the fleet, but for the nodes' own totals.
pub fn query_statistics(state: &ClusterState, query: &StatisticsQuery) -> StatisticsAnswer {
    answer(&Source::new(state, query, None))
}

pub(super) fn answer(source: &Source<'_>) -> StatisticsAnswer {
    let query = source.query;
    let mut answer = StatisticsAnswer {
        step_ms: query.step_ms,
        ..StatisticsAnswer::default()
    };
    steps(source, &mut answer);
    if query.backend.is_some() {
        answer.backend_steps = backend_steps(source);
    }
    let mut rows = Rows::default();
    match query.node {
        Some(node) => {
            let hour = source.state.meta().time_ms.saturating_sub(HOUR_MS);
            answer.detail_from_ms = Some(query.from_ms.max(floor(hour, MINUTE_MS)));
            rows.add_all(source, source.details(node));
        }
        None => {
            let spans = source.spans(HOUR_MS);
            rows.add_all(source, source.windows(&spans));
        }
    }
    if source.live.is_some() {
        answer.detail_from_ms = Some(query.from_ms);
    }
    answer.has_other = rows.has_other();
    answer.top_errors = errors(&rows);
    answer.endpoints = rows.top(Kind::Endpoint, query);
    answer.backends = rows.top(Kind::Backend, query);
    answer.counts = [Kind::Endpoint, Kind::Backend].map(|kind| rows.count(kind));
    over_time(source, &mut answer);
    answer.nodes = nodes(source, SMALL_FLEET);
    if let Some(node) = query.node {
        answer.process = process(source, node);
    }
    answer
}

/// The first endpoints and backends of the answer over time; without an order of the query's those that are used most.
fn over_time(source: &Source<'_>, answer: &mut StatisticsAnswer) {
    let is_ordered = source.query.top.is_some();
    let mut names = Vec::new();
    for (kind, rows, most) in [
        (Kind::Endpoint, &answer.endpoints, MAX_SERIES),
        (Kind::Backend, &answer.backends, MAX_BACKEND_SERIES),
    ] {
        let mut shown: Vec<_> = rows.iter().collect();
        if !is_ordered {
            shown.sort_by_key(|row| std::cmp::Reverse(count(kind, &row.merged)));
        }
        let shown = shown.into_iter().take(most);
        names.extend(shown.map(|row| (kind, row.first.clone(), row.second.clone())));
    }
    let endpoints = names.iter().filter(|(kind, ..)| *kind == Kind::Endpoint);
    let endpoints = endpoints.count();
    let (step_ms, mut rows) = series(source, &names);
    answer.series_step_ms = step_ms;
    answer.backend_series = rows.split_off(endpoints);
    answer.endpoint_series = rows;
}

/// Totals over time: of the fleet, of a node, or of the endpoints that the filters let through.
fn steps(source: &Source<'_>, answer: &mut StatisticsAnswer) {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    if query.is_filtered() {
        filtered_steps(source, &spans, answer);
    } else {
        let totals: Box<dyn Iterator<Item = (Millis, Held<'_>)> + '_> =
            match query.step_ms < source.least_ms() {
                true => Box::new(source.last_totals()),
                false => Box::new(source.totals(&spans, query.node)),
            };
        for (start_ms, window) in totals {
            let step = answer.steps.entry(source.step_of(start_ms, query.step_ms));
            let step = step.or_default();
            let header = window.add_total(&mut step.merged);
            step.header = sum(step.header, header);
        }
    }
    for step in answer.steps.values() {
        answer.total.merge(&step.merged);
    }
}

fn filtered_steps(source: &Source<'_>, spans: &[(Millis, u64)], answer: &mut StatisticsAnswer) {
    for window in source.detailed(spans) {
        let start = source.step_of(window.start_ms, source.query.step_ms);
        let step = answer.steps.entry(start).or_default();
        step.header = sum(step.header, window.packed.header());
        let series = window.packed.series();
        for cells in series.take_while(|cells| !source.is_past_endpoints(cells)) {
            if cells.kind == Kind::Endpoint && source.takes_endpoint(cells.first, cells.second) {
                step.merged.add(&cells);
            }
        }
    }
}

/// Calls over time to the backends that the filter lets through.
fn backend_steps(source: &Source<'_>) -> BTreeMap<Millis, Merged> {
    let query = source.query;
    let spans = source.spans(query.step_ms);
    let mut steps: BTreeMap<Millis, Merged> = BTreeMap::new();
    for window in source.detailed(&spans) {
        let start = source.step_of(window.start_ms, query.step_ms);
        let backends = window.packed.series().filter(|it| it.kind == Kind::Backend);
        for cells in backends.filter(|cells| takes_backend(query, cells)) {
            steps.entry(start).or_default().add(&cells);
        }
    }
    steps
}
