//! Builds the rows of a query result: endpoints, backends, nodes, errors, and time series.

use std::collections::BTreeMap;

use super::query::{MAX_SERIES_STEPS, RowSortOrder, StatisticsQuery};
use super::source::{QueryWindowLookup, TimestampedWindow};
use super::{
    HOUR_MS, MergedSeries, OTHER_SERIES, PackedSeries, SeriesKind, StoredWindowRef, WindowHeader,
};
use crate::{Millis, NodeId};

const MAX_ERROR_ROWS: usize = 50;
/// Maximum number of time buckets into which a node's requests are divided.
const MAX_NODE_BUCKETS: u64 = 30;

/// The totals of an endpoint (path and method) or a backend (host and URL pattern).
#[derive(Clone, Debug)]
pub struct TotalsRow {
    pub first: String,
    pub second: String,
    pub merged: MergedSeries,
}

/// The time series of one endpoint or backend.
#[derive(Clone, Debug)]
pub struct TimeSeriesRow {
    pub first: String,
    pub second: String,
    pub steps: BTreeMap<Millis, MergedSeries>,
}

/// The number of an endpoint's responses with one status of 400 or above.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErrorStatusCount {
    pub status: u64,
    pub endpoint: String,
    pub method: String,
    pub requests: u64,
}

/// One node's statistics over the query's range.
#[derive(Clone, Debug, Default)]
pub struct NodeRow {
    pub id: Option<NodeId>,
    pub merged: MergedSeries,
    pub covered_ms: u64,
    /// Requests and sampled milliseconds in each time bucket of the range, oldest first. All buckets have the same length.
    pub buckets: Vec<(u64, u64)>,
    /// The node's per-endpoint totals, which reach back at most an hour. Filled only for the queried node, or for all nodes of a
    /// small fleet.
    pub endpoints: Vec<TotalsRow>,
    pub backends: Vec<TotalsRow>,
}

/// The resource usage of a node's processes in one step.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ProcessUsage {
    pub cpu_percent: f64,
    pub memory_bytes: u64,
    pub connections: u64,
    pub restarts: u64,
}

pub(super) fn sum_headers(a: WindowHeader, b: WindowHeader) -> WindowHeader {
    WindowHeader {
        covered_ms: a.covered_ms + b.covered_ms,
        cpu_ms: a.cpu_ms + b.cpu_ms,
        memory_bytes: a.memory_bytes.max(b.memory_bytes),
        connections: a.connections.max(b.connections),
        restarts: a.restarts + b.restarts,
    }
}

/// Sums series over many windows, into one row per kind and name.
#[derive(Default)]
pub(super) struct RowAccumulator {
    all: Vec<(SeriesKind, TotalsRow)>,
    index: BTreeMap<(SeriesKind, String), BTreeMap<String, usize>>,
}

impl RowAccumulator {
    pub fn add_all<'a>(
        &mut self,
        source: &QueryWindowLookup<'_>,
        windows: impl Iterator<Item = TimestampedWindow<'a>>,
    ) {
        // Consecutive windows mostly have the same series in the same order, so an index hint saves most name lookups.
        for window in windows {
            let mut hint = 0;
            let mut series = window.stored.series();
            while let Some(entry) = series.next_series() {
                let wanted = match entry.kind {
                    SeriesKind::Total => false,
                    SeriesKind::Endpoint => source.matches_endpoint(entry.first, entry.second),
                    SeriesKind::Backend => matches_backend(source.query, &entry),
                };
                if wanted {
                    let index = self.row_index(&entry, hint);
                    self.all[index].1.merged.add(&entry);
                    hint = index + 1;
                }
            }
        }
    }

    fn row_index(&mut self, entry: &PackedSeries<'_>, hint: usize) -> usize {
        if let Some((kind, row)) = self.all.get(hint)
            && *kind == entry.kind
            && row.first == entry.first
            && row.second == entry.second
        {
            return hint;
        }
        let by_second = self.index.entry((entry.kind, entry.first.to_owned()));
        let by_second = by_second.or_default();
        if let Some(row_index) = by_second.get(entry.second) {
            return *row_index;
        }
        let row = TotalsRow {
            first: entry.first.into(),
            second: entry.second.into(),
            merged: MergedSeries::default(),
        };
        by_second.insert(entry.second.into(), self.all.len());
        self.all.push((entry.kind, row));
        self.all.len() - 1
    }

    pub fn has_other(&self) -> bool {
        self.all.iter().any(|(_, row)| row.first == OTHER_SERIES)
    }

    /// The number of rows of this kind.
    pub fn count(&self, kind: SeriesKind, query: &StatisticsQuery) -> usize {
        self.rows(kind, query).count()
    }

    /// The endpoint's backends are selected here, once for each row, and not in each window.
    fn rows(&self, kind: SeriesKind, query: &StatisticsQuery) -> impl Iterator<Item = &TotalsRow> {
        let of_kind = self.all.iter().filter(move |(own, _)| *own == kind);
        of_kind.map(|(_, row)| row).filter(move |row| {
            let filter = query.endpoint_backends.as_ref();
            kind != SeriesKind::Backend
                || filter.is_none_or(|filter| filter.matches(&row.first, &row.second))
        })
    }

    /// The rows of this kind in the query's order, with those beyond `top` summed as `(other)`. Without `top`, all rows are
    /// sorted by name.
    pub fn top(&self, kind: SeriesKind, query: &StatisticsQuery) -> Vec<TotalsRow> {
        let mut rows: Vec<TotalsRow> = self.rows(kind, query).cloned().collect();
        rows.sort_by(|a, b| (&a.first, &a.second).cmp(&(&b.first, &b.second)));
        let Some(top) = query.top else {
            return rows;
        };
        let rank = |row: &TotalsRow| match query.order {
            RowSortOrder::Requests => request_count(kind, &row.merged) as f64,
            RowSortOrder::Errors => failures(kind, &row.merged) as f64,
            RowSortOrder::Bytes if kind == SeriesKind::Endpoint => row.merged.bytes_sent() as f64,
            RowSortOrder::Bytes => request_count(kind, &row.merged) as f64,
            RowSortOrder::P99 => row.merged.quantile(0.99).unwrap_or(0.0),
        };
        rows.sort_by(|a, b| rank(b).total_cmp(&rank(a)));
        if rows.len() > top {
            let mut rest = TotalsRow {
                first: OTHER_SERIES.into(),
                second: OTHER_SERIES.into(),
                merged: MergedSeries::default(),
            };
            for row in rows.split_off(top) {
                rest.merged.merge(&row.merged);
            }
            match rows.iter_mut().find(|row| row.first == OTHER_SERIES) {
                Some(other) => other.merged.merge(&rest.merged),
                None => rows.push(rest),
            }
        }
        rows
    }
}

pub(super) fn matches_backend(query: &StatisticsQuery, entry: &PackedSeries<'_>) -> bool {
    if query
        .team
        .as_ref()
        .is_some_and(|team| !team.may_reach_url(entry.first))
    {
        return false;
    }
    let wanted = query.backend.as_deref();
    wanted.is_none_or(|wanted| {
        // Tables show host and URL pattern concatenated, so accept that form too.
        let rest = wanted.strip_prefix(entry.first);
        wanted == entry.first || wanted == entry.second || rest == Some(entry.second)
    })
}

/// The number of an endpoint's requests, or of a backend's calls.
pub(super) fn request_count(kind: SeriesKind, merged: &MergedSeries) -> u64 {
    match kind {
        SeriesKind::Backend => merged.counter(PackedSeries::CALLS),
        _ => merged.requests(),
    }
}

fn failures(kind: SeriesKind, merged: &MergedSeries) -> u64 {
    match kind {
        SeriesKind::Backend => merged.counter(PackedSeries::ERRORS),
        _ => merged.class(5),
    }
}

/// The most frequent statuses of 400 and above.
pub(super) fn top_errors(rows: &RowAccumulator) -> Vec<ErrorStatusCount> {
    let mut out = Vec::new();
    for (kind, row) in &rows.all {
        if *kind != SeriesKind::Endpoint {
            continue;
        }
        let bad = row.merged.statuses().filter(|(code, _)| *code >= 400);
        out.extend(bad.map(|(code, requests)| ErrorStatusCount {
            status: code,
            endpoint: row.first.clone(),
            method: row.second.clone(),
            requests,
        }));
    }
    out.sort_by(|a, b| {
        let key = |row: &ErrorStatusCount| (row.status, row.endpoint.clone(), row.method.clone());
        b.requests
            .cmp(&a.requests)
            .then_with(|| key(a).cmp(&key(b)))
    });
    out.truncate(MAX_ERROR_ROWS);
    out
}

/// The step length and time series of the named endpoints and backends. Several of the query's steps are combined if needed to
/// keep the result small.
pub(super) fn time_series(
    source: &QueryWindowLookup<'_>,
    names: &[(SeriesKind, String, String)],
) -> (u64, Vec<TimeSeriesRow>) {
    let query = source.query;
    let min_step_ms = query.step_ms.max(source.min_window_ms());
    let steps = (query.to_ms - query.from_ms).div_ceil(min_step_ms).max(1);
    let step_ms = min_step_ms * steps.div_ceil(MAX_SERIES_STEPS);
    let row = |(_, first, second): &(SeriesKind, String, String)| TimeSeriesRow {
        first: first.clone(),
        second: second.clone(),
        steps: BTreeMap::new(),
    };
    let mut rows: Vec<TimeSeriesRow> = names.iter().map(row).collect();
    let wanted = names.iter().enumerate();
    let mut wanted: Vec<_> = wanted
        .map(|(index, (kind, first, second))| ((*kind, first.as_str(), second.as_str()), index))
        .collect();
    wanted.sort_unstable();
    let spans = source.spans(query.step_ms);
    for window in source.detailed_windows(&spans) {
        let start = source.step_start(window.start_ms, step_ms);
        // Both are sorted by name, so one pass finds all wanted series.
        let mut remaining = wanted.iter().peekable();
        let mut series = window.stored.series();
        while remaining.peek().is_some()
            && let Some(entry) = series.next_series()
        {
            while let Some((name, index)) = remaining.next_if(|(name, _)| *name <= entry.key()) {
                if *name == entry.key() {
                    rows[*index].steps.entry(start).or_default().add(&entry);
                }
            }
        }
    }
    (step_ms, rows)
}

/// Each node's totals, sorted by node id.
pub(super) fn node_rows(source: &QueryWindowLookup<'_>, max_detailed: usize) -> Vec<NodeRow> {
    let query = source.query;
    let spans = source.spans(HOUR_MS);
    let range_ms = query.to_ms - query.from_ms;
    let longest = spans.iter().map(|(_, length)| *length).max();
    let bucket_ms = range_ms
        .div_ceil(MAX_NODE_BUCKETS)
        .max(longest.unwrap_or(1));
    let buckets = vec![(0, 0); range_ms.div_ceil(bucket_ms) as usize];
    let mut rows: BTreeMap<NodeId, NodeRow> = BTreeMap::new();
    let mut add = |id: NodeId, start_ms: Millis, window: &StoredWindowRef<'_>| {
        let row = rows.entry(id).or_insert_with(|| NodeRow {
            id: Some(id),
            buckets: buckets.clone(),
            ..NodeRow::default()
        });
        let before = row.merged.requests();
        let covered_ms = window.add_total(&mut row.merged).covered_ms;
        row.covered_ms += covered_ms;
        let bucket = start_ms.saturating_sub(query.from_ms) / bucket_ms;
        if let Some(bucket) = row.buckets.get_mut(bucket as usize) {
            bucket.0 += row.merged.requests() - before;
            bucket.1 += covered_ms;
        }
    };
    match query.node {
        Some(node) => {
            for (start_ms, window) in source.totals(&spans, Some(node)) {
                add(node, start_ms, &window);
            }
        }
        None => {
            for (start, length) in &spans {
                let tier = source.tier(*length, true);
                for (id, window) in source.node_windows(tier, *start, start + length) {
                    add(id, *start, &window);
                }
            }
        }
    }
    let with_details = query.node.is_some() || rows.len() <= max_detailed;
    for (id, row) in &mut rows {
        if with_details {
            let mut detail = RowAccumulator::default();
            detail.add_all(source, source.details(*id));
            row.endpoints = detail.top(SeriesKind::Endpoint, query);
            row.backends = detail.top(SeriesKind::Backend, query);
        }
    }
    rows.into_values().collect()
}

/// The resource usage of a node's processes over time.
pub(super) fn process_usage(
    source: &QueryWindowLookup<'_>,
    node: NodeId,
) -> Vec<(Millis, ProcessUsage)> {
    let step_ms = source.query.step_ms.max(source.min_window_ms());
    let spans = source.spans(step_ms);
    let mut steps: BTreeMap<Millis, WindowHeader> = BTreeMap::new();
    for (start_ms, window) in source.totals(&spans, Some(node)) {
        let step = steps.entry(source.step_start(start_ms, step_ms));
        let step = step.or_default();
        *step = sum_headers(*step, window.header());
    }
    let to_usage = |it: &WindowHeader| ProcessUsage {
        cpu_percent: 100.0 * it.cpu_ms as f64 / it.covered_ms.max(1) as f64,
        memory_bytes: it.memory_bytes,
        connections: it.connections,
        restarts: it.restarts,
    };
    steps
        .iter()
        .map(|(start, it)| (*start, to_usage(it)))
        .collect()
}
