//! Statistics: what was asked, and the answer in the API's shapes. What is found and how is `krakend_domain`'s.

mod asked;

use std::sync::Arc;

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, FleetName, LatencySketch, MINUTE_MS, MergedSeries, NodeId, NodeRow, NodeState,
    PackedSeries, SampleSummary, StatisticsQuery as Asked, StatisticsResult, StepTotals,
    TimeSeriesRow, TotalsRow, WatchTopic, query_statistics,
};

use super::{
    Api,
    access::Viewer,
    last_minutes,
    openapi::common,
    present::latency,
    problem::Failure,
    read::{Read, answer, view},
    threads::blocking,
};
use crate::clock::{self, rfc3339};

pub use asked::{StatisticsQuery, bad_range, understood};

/// A node that has not reported for this long is left out of the live figures.
const LIVE_WITHIN_MS: u64 = 60_000;

/// Statistics of a range
#[utoipa::path(
    get,
    path = "/v1/statistics",
    operation_id = "get_statistics",
    params(StatisticsQuery, common::Read),
    responses((status = 200, body = api::Statistics), (status = 500)),
    security(("bearer" = ["viewer"])),
)]
pub async fn query(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Query(mut query): Query<StatisticsQuery>,
    read: Read,
) -> Result<Response, Failure> {
    let now = clock::now_ms();
    let view = view(&api, &read, &[WatchTopic::Statistics]).await?;
    query.settle(&view.state);
    let mut asked = understood(query.clone(), now)?;
    let state = view.state.clone();
    let from_leader = match asked.fit_to_retention(&state, query.step.is_some()) {
        Ok(()) if asked.needs_leader() => last_minutes::ask(&api, &query).await.map(Some),
        fits => fits.map(|()| None).map_err(bad_range),
    };
    let from_leader = match from_leader {
        // Whoever takes old data gets minutes instead.
        Err(_) if read.is_stale() && asked.step_ms < MINUTE_MS => {
            asked.step_ms = MINUTE_MS;
            None
        }
        known => known?,
    };
    let body = match from_leader {
        Some(body) => body,
        None => {
            // Whoever asks for one row draws the fleet alone.
            let in_detail = asked.step_ms < MINUTE_MS && asked.top != Some(1);
            let work = move || shown(&state, &asked, &query_statistics(&state, &asked), now);
            match (blocking(work).await?, in_detail) {
                (body, true) => last_minutes::add_rows(&api, &query, body).await,
                (body, false) => body,
            }
        }
    };
    Ok(answer(&view, body))
}

/// Figures of the newest samples over the fleet: rate, errors, latency.
pub fn live(
    state: &ClusterState,
    fleet: &FleetName,
    now: u64,
) -> (Option<f64>, Option<f64>, LatencySketch) {
    live_of(state, fleet, None, now)
}

fn live_of(
    state: &ClusterState,
    fleet: &FleetName,
    only: Option<NodeId>,
    now: u64,
) -> (Option<f64>, Option<f64>, LatencySketch) {
    let (mut requests, mut errors, mut any) = (0.0, 0.0, false);
    let mut sketch = LatencySketch::default();
    let newest = state
        .nodes()
        .filter(|node| node.fleet == *fleet && node.state == NodeState::Active)
        .filter(|node| only.is_none_or(|only| only == node.id))
        .filter_map(|node| state.recent_samples(node.id)?.back())
        .filter(|sample: &&SampleSummary| now.saturating_sub(sample.end_ms) < LIVE_WITHIN_MS);
    for sample in newest {
        let seconds = sample.end_ms.saturating_sub(sample.start_ms).max(1) as f64 / 1000.0;
        requests += sample.requests as f64 / seconds;
        errors += sample.errors as f64 / seconds;
        sketch.merge(&sample.latency.decode());
        any = true;
    }
    (any.then_some(requests), any.then_some(errors), sketch)
}

pub(super) fn shown(
    state: &ClusterState,
    asked: &Asked,
    found: &StatisticsResult,
    now: u64,
) -> api::Statistics {
    let (now_requests_per_s, now_errors_per_s, now_sketch) =
        live_of(state, &asked.fleet, asked.node, now);
    let reported = Reported::of(state, asked);
    let counted = match asked.node {
        Some(node) => counts_timeouts(state, node),
        None => state.counts_timeouts(&asked.fleet),
    };
    let process = found.process.iter().map(|(start, it)| api::ProcessPoint {
        start: rfc3339(*start),
        cpu_percent: Some(it.cpu_percent),
        memory_bytes: (it.memory_bytes > 0).then_some(it.memory_bytes),
        connections: Some(it.connections),
        restarts: u32::try_from(it.restarts).unwrap_or(u32::MAX),
    });
    let errors = found.top_errors.iter().map(|row| api::ErrorTotals {
        status: u16::try_from(row.status).unwrap_or(0),
        endpoint: row.endpoint.clone(),
        method: row.method.clone(),
        requests: row.requests,
    });
    api::Statistics {
        fleet: asked.fleet.to_string(),
        from: rfc3339(asked.from_ms),
        to: rfc3339(asked.to_ms),
        now_requests_per_s,
        now_errors_per_s,
        now_latency: latency(&now_sketch),
        totals: totals(&found.total),
        latency: merged_latency(&found.total),
        points: (found.steps.iter())
            .map(|(start, step)| point(&reported, *start, found.step_ms, step, now))
            .collect(),
        endpoints: found.endpoints.iter().map(endpoint).collect(),
        backends: (found.backends.iter())
            .map(|row| api::BackendTotals {
                points: points_of(row, &found.backend_series),
                ..backend(row, counted)
            })
            .collect(),
        backend_points: (found.backend_steps.iter())
            .map(|(start, merged)| backend_point(*start, merged, counted))
            .collect(),
        nodes: (found.nodes.iter())
            .filter_map(|row| node(state, row, (asked.from_ms, asked.to_ms.min(now))))
            .collect(),
        step_ms: found.step_ms,
        endpoint_series: found.endpoint_series.iter().map(series).collect(),
        top_errors: errors.collect(),
        process: process.collect(),
        detail: api::StatisticsDetail {
            series_step_ms: found.series_step_ms,
            endpoints_from: found.detail_from_ms.map(rfc3339),
            other: found.has_other,
            endpoints: found.counts[0] as u64,
            backends: found.counts[1] as u64,
        },
    }
}

/// The percentiles that are told.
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
    }
}

fn endpoint(row: &TotalsRow) -> api::EndpointTotals {
    api::EndpointTotals {
        endpoint: row.first.clone(),
        method: row.second.clone(),
        totals: totals(&row.merged),
        latency: merged_latency(&row.merged),
    }
}

/// A node that is not known any more is not known to count them.
fn counts_timeouts(state: &ClusterState, node: NodeId) -> bool {
    state
        .node(node)
        .is_some_and(|node| node.gateway.counts_timeouts())
}

fn backend(row: &TotalsRow, counted: bool) -> api::BackendTotals {
    api::BackendTotals {
        host: row.first.clone(),
        url_pattern: row.second.clone(),
        calls: row.merged.counter(PackedSeries::CALLS),
        errors: row.merged.counter(PackedSeries::ERRORS),
        timeouts: row.merged.timeouts(counted),
        latency: merged_latency(&row.merged),
        points: Vec::new(),
    }
}

/// The row over time, if it is among those of which that is told.
fn points_of(row: &TotalsRow, series: &[TimeSeriesRow]) -> Vec<api::SeriesPoint> {
    let names = (&row.first, &row.second);
    let found = series.iter().find(|it| (&it.first, &it.second) == names);
    let steps = found.into_iter().flat_map(|it| &it.steps);
    let point = |(start, merged): (&u64, &MergedSeries)| api::SeriesPoint {
        start: rfc3339(*start),
        requests: merged.counter(PackedSeries::CALLS),
        errors: merged.counter(PackedSeries::ERRORS),
        latency: merged_latency(merged),
    };
    steps.map(point).collect()
}

fn backend_point(start_ms: u64, merged: &MergedSeries, counted: bool) -> api::BackendPoint {
    api::BackendPoint {
        start: rfc3339(start_ms),
        calls: merged.counter(PackedSeries::CALLS),
        errors: merged.counter(PackedSeries::ERRORS),
        timeouts: merged.timeouts(counted),
        latency: merged_latency(merged),
    }
}

fn series(row: &TimeSeriesRow) -> api::EndpointSeries {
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

/// When the nodes that should report joined, and up to when they have reported.
struct Reported(Vec<(u64, u64)>);

impl Reported {
    fn of(state: &ClusterState, asked: &Asked) -> Self {
        let nodes = state.nodes();
        let nodes = nodes.filter(|node| {
            node.fleet == asked.fleet
                && node.state == NodeState::Active
                && asked.node.is_none_or(|only| only == node.id)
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

fn point(
    reported: &Reported,
    start_ms: u64,
    step_ms: u64,
    step: &StepTotals,
    now: u64,
) -> api::StatisticsPoint {
    let end_ms = start_ms + step_ms;
    let totals = totals(&step.merged);
    let late = reported.is_late(end_ms);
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
        gap: now > end_ms + LIVE_WITHIN_MS / 2 && late,
    }
}

fn node(state: &ClusterState, row: &NodeRow, (from, to): (u64, u64)) -> Option<api::NodeTotals> {
    let id = row.id?;
    let record = state.node(id);
    let reported = record.and_then(|record| record.reported_until_ms);
    // Between joining and its newest report a node should have covered everything; what it did not is a gap.
    let begin = record.map_or(from, |record| record.joined_ms.max(from));
    let end = reported.map_or(begin, |reported| reported.min(to));
    let missing_ms = end.saturating_sub(begin).saturating_sub(row.covered_ms);
    Some(api::NodeTotals {
        node_id: id.to_string(),
        name: state.node_name(id).map(Into::into),
        totals: totals(&row.merged),
        latency: merged_latency(&row.merged),
        endpoints: row.endpoints.iter().map(endpoint).collect(),
        backends: (row.backends.iter())
            .map(|row| backend(row, counts_timeouts(state, id)))
            .collect(),
        missing_ms,
        reported_until: reported.map(rfc3339),
        requests_over_time: Some(row.buckets.iter().map(rate).collect()),
    })
}

/// Requests per second, to a tenth.
fn rate((requests, covered_ms): &(u64, u64)) -> Option<f64> {
    (*covered_ms > 0).then(|| (requests * 10_000 / covered_ms) as f64 / 10.0)
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, RowSortOrder};

    use super::*;
    use crate::tested::{Group, NODE, START};

    /// The backend's time-outs: of the fleet, over time, of the node beside it, and of the node that is asked for alone.
    fn timeouts(gateway: GatewayKind) -> Vec<Option<u64>> {
        let mut group = Group::begun(gateway);
        let from_ms = START - START % MINUTE_MS;
        group.record(1, from_ms, 10);
        let answered = |node| {
            let asked = Asked {
                fleet: FleetName::default_fleet(),
                node,
                endpoint: None,
                method: None,
                backend: Some("http://b".into()),
                from_ms,
                to_ms: from_ms + MINUTE_MS,
                step_ms: MINUTE_MS,
                top: None,
                order: RowSortOrder::Requests,
            };
            let found = query_statistics(&group.state, &asked);
            shown(&group.state, &asked, &found, group.now)
        };
        let (fleet, alone) = (answered(None), answered(Some(NODE)));
        let of_nodes = fleet.nodes.iter().flat_map(|node| &node.backends);
        let all = fleet.backends.iter().chain(of_nodes).chain(&alone.backends);
        let over_time = fleet.backend_points.iter().map(|point| point.timeouts);
        over_time.chain(all.map(|row| row.timeouts)).collect()
    }

    #[test]
    fn time_outs_that_nobody_counts_are_absent_and_not_zero() {
        assert_eq!(timeouts(GatewayKind::Krakend), [None; 4]);
        assert_eq!(timeouts(GatewayKind::Embedded), [Some(0); 4]);
    }
}
