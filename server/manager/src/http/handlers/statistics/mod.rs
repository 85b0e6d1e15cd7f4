//! Serves statistics queries and converts their results to API types. `krakend_domain` evaluates the queries.

mod endpoint_backends;
pub mod live_statistics;
mod params;

use std::sync::Arc;

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, FleetName, LatencySketch, MINUTE_MS, MergedSeries, NodeId, NodeRow, NodeState,
    PackedSeries, SampleSummary, StatisticsQuery as ParsedQuery, StatisticsResult, TimeSeriesRow,
    TimeStepTotals, TotalsRow, WatchTopic, query_statistics,
};

use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        to_api::latency,
    },
    memory::STATISTICS_QUEUE,
};

pub use endpoint_backends::EndpointBackendCache;
pub use params::{StatisticsParams, bad_range, parse_query};

/// A node that has not reported for this long is left out of the live statistics.
const MAX_LIVE_SAMPLE_AGE_MS: u64 = 60_000;

/// Get statistics for a time range
#[utoipa::path(
    get,
    path = "/v1/statistics",
    operation_id = "get_statistics",
    params(StatisticsParams, common::Read),
    responses((status = 200, body = api::Statistics), (status = 404), (status = 500)),
)]
pub async fn query(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(mut query): Query<StatisticsParams>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let now = clock::now_ms();
    let view = read_state(&api, &read, &[WatchTopic::Statistics]).await?;
    query.infer_fleet(&view.state);
    let mut parsed = parse_query(query.clone(), &view.state, now)?;
    caller.require_in_scope(Some(&parsed.fleet))?;
    if let Some(node) = parsed.node.and_then(|id| view.state.node(id)) {
        caller.require_in_scope(Some(&node.fleet))?;
    }
    let state = view.state.clone();
    let from_leader = match parsed.fit_to_retention(&state, query.step.is_some()) {
        Ok(()) if parsed.needs_leader() => {
            live_statistics::query_leader(&api, &query).await.map(Some)
        }
        fits => fits.map(|()| None).map_err(bad_range),
    };
    let from_leader = match from_leader {
        // A caller that accepts stale data gets one-minute steps instead of an error.
        Err(_) if read.is_stale() && parsed.step_ms < MINUTE_MS => {
            parsed.step_ms = MINUTE_MS;
            None
        }
        Ok(Some(body)) if !live_statistics::covers_range(&state, &query, &parsed, &body) => {
            parsed.step_ms = MINUTE_MS;
            None
        }
        result => result?,
    };
    let body = match from_leader {
        Some(body) => body,
        None => {
            // The replicated state has ten-second windows only for the fleet as a whole.
            // A caller that sends `top=1` charts only the fleet's total, and needs no detailed series.
            let needs_leader_series = parsed.step_ms < MINUTE_MS && parsed.top != Some(1);
            let work = {
                let (api, mut parsed) = (api.clone(), parsed.clone());
                move || {
                    parsed.endpoint_backends = api.shared.endpoint_backends.filter(&state, &parsed);
                    to_api_statistics(&state, &parsed, &query_statistics(&state, &parsed), now)
                }
            };
            let mut body = STATISTICS_QUEUE.run(work).await?;
            if needs_leader_series
                && let Ok(finer) = live_statistics::query_leader(&api, &query).await
                && live_statistics::covers_range(&view.state, &query, &parsed, &finer)
            {
                body.detail.series_step_ms = finer.detail.series_step_ms;
                body.endpoint_series = finer.endpoint_series;
                body.backends = finer.backends;
            }
            body
        }
    };
    Ok(json_response(&view, body))
}

/// The fleet's request rate, error rate and latency, from each node's newest sample.
pub fn current_rates(
    state: &ClusterState,
    fleet: &FleetName,
    now: u64,
) -> (Option<f64>, Option<f64>, LatencySketch) {
    current_rates_for(state, fleet, None, now)
}

fn current_rates_for(
    state: &ClusterState,
    fleet: &FleetName,
    only_node: Option<NodeId>,
    now: u64,
) -> (Option<f64>, Option<f64>, LatencySketch) {
    let (mut requests, mut errors, mut has_samples) = (0.0, 0.0, false);
    let mut sketch = LatencySketch::default();
    let newest = state
        .nodes()
        .filter(|node| node.fleet == *fleet && node.state == NodeState::Active)
        .filter(|node| only_node.is_none_or(|only_node| only_node == node.id))
        .filter_map(|node| state.recent_samples(node.id)?.back())
        .filter(|sample: &&SampleSummary| {
            now.saturating_sub(sample.end_ms) < MAX_LIVE_SAMPLE_AGE_MS
        });
    for sample in newest {
        let seconds = sample.end_ms.saturating_sub(sample.start_ms).max(1) as f64 / 1000.0;
        requests += sample.requests as f64 / seconds;
        errors += sample.errors as f64 / seconds;
        sketch.merge(&sample.latency.decode());
        has_samples = true;
    }
    (
        has_samples.then_some(requests),
        has_samples.then_some(errors),
        sketch,
    )
}

pub fn to_api_statistics(
    state: &ClusterState,
    query: &ParsedQuery,
    result: &StatisticsResult,
    now: u64,
) -> api::Statistics {
    let (now_requests_per_s, now_errors_per_s, now_sketch) =
        current_rates_for(state, &query.fleet, query.node, now);
    let progress = NodeStatisticsProgress::for_query(state, query);
    let has_timeouts = match query.node {
        Some(node) => counts_timeouts(state, node),
        None => state.counts_timeouts(&query.fleet),
    };
    let process = result.process.iter().map(|(start, it)| api::ProcessPoint {
        start: rfc3339(*start),
        cpu_percent: Some(it.cpu_percent),
        memory_bytes: (it.memory_bytes > 0).then_some(it.memory_bytes),
        connections: Some(it.connections),
        restarts: u32::try_from(it.restarts).unwrap_or(u32::MAX),
    });
    let errors = result.top_errors.iter().map(|row| api::ErrorTotals {
        status: u16::try_from(row.status).unwrap_or(0),
        endpoint: row.endpoint.clone(),
        method: row.method.clone(),
        requests: row.requests,
    });
    api::Statistics {
        fleet: query.fleet.to_string(),
        from: rfc3339(query.from_ms),
        to: rfc3339(query.to_ms),
        now_requests_per_s,
        now_errors_per_s,
        now_latency: latency(&now_sketch),
        totals: totals(&result.total),
        latency: merged_latency(&result.total),
        points: (result.steps.iter())
            .map(|(start, step)| {
                let step_ms = result.step_ms.min(query.to_ms - start);
                statistics_point(&progress, *start, step_ms, step, now)
            })
            .collect(),
        endpoints: result.endpoints.iter().map(endpoint_totals).collect(),
        backends: (result.backends.iter())
            .map(|row| api::BackendTotals {
                points: backend_series_points(row, &result.backend_series),
                ..backend_totals(row, has_timeouts)
            })
            .collect(),
        backend_points: (result.backend_steps.iter())
            .map(|(start, merged)| backend_point(*start, merged, has_timeouts))
            .collect(),
        nodes: (result.nodes.iter())
            .filter_map(|row| node_totals(state, row, query.from_ms, query.to_ms.min(now)))
            .collect(),
        step_ms: result.step_ms,
        endpoint_series: result.endpoint_series.iter().map(endpoint_series).collect(),
        top_errors: errors.collect(),
        process: process.collect(),
        detail: api::StatisticsDetail {
            series_step_ms: result.series_step_ms,
            endpoints_from: result.detail_from_ms.map(rfc3339),
            other: result.has_other,
            endpoints: result.counts[0] as u64,
            backends: result.counts[1] as u64,
            backends_of_endpoint: query.endpoint_backends.is_some(),
        },
    }
}

/// The latency percentiles that the API reports.
pub fn merged_latency(merged: &MergedSeries) -> api::Latency {
    api::Latency {
        p50_ms: merged.quantile(0.5),
        p90_ms: merged.quantile(0.9),
        p99_ms: merged.quantile(0.99),
        p999_ms: merged.quantile(0.999),
    }
}

fn totals(merged: &MergedSeries) -> api::Totals {
    api::Totals {
        requests: merged.requests(),
        status_2xx: merged.class(2),
        status_3xx: merged.class(3),
        status_4xx: merged.class(4),
        status_5xx: merged.class(5),
        bytes_sent: merged.bytes_sent(),
        incomplete: merged.incomplete(),
    }
}

fn endpoint_totals(row: &TotalsRow) -> api::EndpointTotals {
    api::EndpointTotals {
        endpoint: row.first.clone(),
        method: row.second.clone(),
        totals: totals(&row.merged),
        latency: merged_latency(&row.merged),
    }
}

/// Whether the node's gateway counts backend timeouts. Returns false if the node's record is gone.
fn counts_timeouts(state: &ClusterState, node: NodeId) -> bool {
    state
        .node(node)
        .is_some_and(|node| node.gateway.counts_timeouts())
}

fn backend_totals(row: &TotalsRow, has_timeouts: bool) -> api::BackendTotals {
    api::BackendTotals {
        host: row.first.clone(),
        url_pattern: row.second.clone(),
        calls: row.merged.counter(PackedSeries::CALLS),
        errors: row.merged.counter(PackedSeries::ERRORS),
        timeouts: row.merged.timeouts(has_timeouts),
        latency: merged_latency(&row.merged),
        points: Vec::new(),
    }
}

/// The time series of a backend row. It is empty if `series` has none for that backend.
fn backend_series_points(row: &TotalsRow, series: &[TimeSeriesRow]) -> Vec<api::SeriesPoint> {
    let names = (&row.first, &row.second);
    let result = series.iter().find(|it| (&it.first, &it.second) == names);
    let steps = result.into_iter().flat_map(|it| &it.steps);
    let point = |(start, merged): (&u64, &MergedSeries)| api::SeriesPoint {
        start: rfc3339(*start),
        requests: merged.counter(PackedSeries::CALLS),
        errors: merged.counter(PackedSeries::ERRORS),
        latency: merged_latency(merged),
    };
    steps.map(point).collect()
}

fn backend_point(start_ms: u64, merged: &MergedSeries, has_timeouts: bool) -> api::BackendPoint {
    api::BackendPoint {
        start: rfc3339(start_ms),
        calls: merged.counter(PackedSeries::CALLS),
        errors: merged.counter(PackedSeries::ERRORS),
        timeouts: merged.timeouts(has_timeouts),
        latency: merged_latency(merged),
    }
}

fn endpoint_series(row: &TimeSeriesRow) -> api::EndpointSeries {
    let point = |(start, merged): (&u64, &MergedSeries)| api::SeriesPoint {
        start: rfc3339(*start),
        requests: merged.requests(),
        errors: merged.class(5),
        latency: merged_latency(merged),
    };
    api::EndpointSeries {
        endpoint: row.first.clone(),
        method: row.second.clone(),
        points: row.steps.iter().map(point).collect(),
    }
}

/// For each node that should report: when it joined, and the time up to which it has reported.
struct NodeStatisticsProgress(Vec<(u64, u64)>);

impl NodeStatisticsProgress {
    fn for_query(state: &ClusterState, query: &ParsedQuery) -> Self {
        let nodes = state.nodes();
        let nodes = nodes.filter(|node| {
            node.fleet == query.fleet
                && node.state == NodeState::Active
                && query.node.is_none_or(|only_node| only_node == node.id)
        });
        Self(
            nodes
                .map(|node| (node.joined_ms, node.reported_until_ms.unwrap_or(0)))
                .collect(),
        )
    }

    fn is_late(&self, end_ms: u64) -> bool {
        let all = self.0.iter();
        all.clone()
            .any(|(joined, until)| *joined < end_ms && *until < end_ms)
    }
}

fn statistics_point(
    progress: &NodeStatisticsProgress,
    start_ms: u64,
    step_ms: u64,
    step: &TimeStepTotals,
    now: u64,
) -> api::StatisticsPoint {
    let end_ms = start_ms + step_ms;
    let totals = totals(&step.merged);
    let late = progress.is_late(end_ms);
    let elapsed_ms = now.min(end_ms).saturating_sub(start_ms).max(1);
    api::StatisticsPoint {
        start: rfc3339(start_ms),
        duration_ms: step_ms,
        closed: now >= end_ms && !late,
        totals,
        requests_per_s: totals.requests as f64 * 1000.0 / elapsed_ms as f64,
        error_ratio: (totals.requests > 0)
            .then(|| totals.status_5xx as f64 / totals.requests as f64),
        latency: merged_latency(&step.merged),
        gap: now > end_ms + MAX_LIVE_SAMPLE_AGE_MS / 2 && late,
    }
}

fn node_totals(state: &ClusterState, row: &NodeRow, from: u64, to: u64) -> Option<api::NodeTotals> {
    let id = row.id?;
    let record = state.node(id);
    let reported = record.and_then(|record| record.reported_until_ms);
    // A node's samples should cover all the time between its joining and its newest report. Any uncovered time is a gap.
    let begin = record.map_or(from, |record| record.joined_ms.max(from));
    let end = reported.map_or(begin, |reported| reported.min(to));
    let missing_ms = end.saturating_sub(begin).saturating_sub(row.covered_ms);
    Some(api::NodeTotals {
        node_id: id.to_string(),
        name: state.node_name(id).map(Into::into),
        totals: totals(&row.merged),
        latency: merged_latency(&row.merged),
        endpoints: row.endpoints.iter().map(endpoint_totals).collect(),
        backends: (row.backends.iter())
            .map(|row| backend_totals(row, counts_timeouts(state, id)))
            .collect(),
        missing_ms,
        reported_until: reported.map(rfc3339),
        requests_over_time: Some(row.buckets.iter().map(rate).collect()),
    })
}

/// Requests per second, rounded down to one decimal place.
fn rate((requests, covered_ms): &(u64, u64)) -> Option<f64> {
    (*covered_ms > 0).then(|| (requests * 10_000 / covered_ms) as f64 / 10.0)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, RowSortOrder};

    use super::*;
    use crate::test_support::{NODE, START, TestGroup};

    /// The backend's timeout count in four views: over time, for the fleet, in the fleet's per-node rows, and in a query for a
    /// single node.
    fn timeouts(gateway: GatewayKind) -> Vec<Option<u64>> {
        let mut group = TestGroup::bootstrapped(gateway);
        let from_ms = START - START % MINUTE_MS;
        group.record_sample(1, from_ms, 10);
        let run_query = |node| {
            let query = ParsedQuery {
                fleet: FleetName::default_fleet(),
                node,
                endpoint: None,
                method: None,
                backend: Some("http://b".into()),
                team: None,
                endpoint_backends: None,
                from_ms,
                to_ms: from_ms + MINUTE_MS,
                step_ms: MINUTE_MS,
                top: None,
                order: RowSortOrder::Requests,
            };
            let result = query_statistics(&group.state, &query);
            to_api_statistics(&group.state, &query, &result, group.now)
        };
        let (fleet, single_node) = (run_query(None), run_query(Some(NODE)));
        let per_node = fleet.nodes.iter().flat_map(|node| &node.backends);
        let all = fleet
            .backends
            .iter()
            .chain(per_node)
            .chain(&single_node.backends);
        let over_time = fleet.backend_points.iter().map(|point| point.timeouts);
        over_time.chain(all.map(|row| row.timeouts)).collect()
    }

    #[test]
    fn time_outs_that_nobody_counts_are_absent_and_not_zero() {
        assert_eq!(timeouts(GatewayKind::Krakend), [None; 4]);
        assert_eq!(timeouts(GatewayKind::Embedded), [Some(0); 4]);
    }
}
