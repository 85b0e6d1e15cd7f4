//! Fine-grained statistics of the last few minutes, by node, endpoint and backend. The leader holds them in memory, and other
//! managers query the leader.

use std::time::Duration;

use axum::http::StatusCode;
use krakend_api::Statistics;
use krakend_domain::MINUTE_MS;

use super::{StatisticsParams, bad_range, parse_query, to_api_statistics};
use crate::{
    clock::{self, parse_rfc3339},
    http::{ApiContext, problem::ApiError, read},
    memory::STATISTICS_QUEUE,
    relay,
};

const LEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the query on the leader, relaying it if this manager is not the leader.
pub async fn query_leader(
    api: &ApiContext,
    query: &StatisticsParams,
) -> Result<Statistics, ApiError> {
    if api.group.leadership().borrow().is_me {
        return query_local(api, query.clone()).await;
    }
    let request = serde_json::to_vec(query).unwrap_or_default();
    let response =
        relay::call_leader(&api.group, relay::LIVE_STATISTICS, request, LEADER_TIMEOUT).await;
    let response = response.and_then(|it| serde_json::from_slice(&it).ok());
    response.ok_or_else(no_leader_error)
}

/// Adds the leader's endpoint and backend series, because the replicated state has ten-second windows only for the fleet as a
/// whole.
pub async fn add_leader_series(
    api: &ApiContext,
    query: &StatisticsParams,
    body: Statistics,
) -> Statistics {
    match query_leader(api, query).await {
        Ok(from_leader) => merge_series(body, from_leader),
        Err(_) => body,
    }
}

/// Uses the leader's finer series only if they cover the whole range. After a recent leader change they do not, and the series
/// keep their one-minute steps.
fn merge_series(mut body: Statistics, from_leader: Statistics) -> Statistics {
    let first = body.points.first();
    let first = first.and_then(|point| parse_rfc3339(&point.start));
    let since = from_leader.detail.endpoints_from.as_deref();
    // Allow a minute of slack: a new group's first samples may slightly predate the leader's first complete step.
    if since.and_then(parse_rfc3339) <= first.map(|at| at + MINUTE_MS) {
        body.detail.series_step_ms = from_leader.detail.series_step_ms;
        body.endpoint_series = from_leader.endpoint_series;
        body.backends = from_leader.backends;
    }
    body
}

/// Handles a query that another manager relayed to this leader. An empty response means failure.
pub async fn handle_request(api: &ApiContext, request: &[u8]) -> Vec<u8> {
    let Ok(query) = serde_json::from_slice(request) else {
        return Vec::new();
    };
    let response = query_local(api, query).await.ok();
    response.map_or_else(Vec::new, |it| serde_json::to_vec(&it).unwrap_or_default())
}

async fn query_local(api: &ApiContext, query: StatisticsParams) -> Result<Statistics, ApiError> {
    let now = clock::now_ms();
    let state = read::local_view(api)?.state;
    let mut parsed = parse_query(query, &state, now)?;
    parsed.fit_to_retention(&state, true).map_err(bad_range)?;
    let steps = api.nodes.sessions.live_statistics.steps(&parsed);
    let steps = steps.ok_or_else(no_leader_error)?;
    let running = STATISTICS_QUEUE.run(move || {
        let result = steps.run_query(&state, &mut parsed);
        to_api_statistics(&state, &parsed, &result, now)
    });
    Ok(running.await?)
}

fn no_leader_error() -> ApiError {
    ApiError::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "no-leader",
        "only the leader has steps below 60s for a node, endpoint or backend, and no leader answers: retry in a few seconds, or use `step=60s`",
    )
}

#[cfg(test)]
mod tests {
    use krakend_api::{StatisticsDetail, StatisticsPoint};

    use super::*;

    #[test]
    fn endpoint_series_use_ten_second_steps_once_the_leader_covers_the_whole_range() {
        let series_step = |first: &str, since: &str| {
            let point = StatisticsPoint {
                start: first.into(),
                ..Default::default()
            };
            let detail = |series_step_ms, since: Option<&str>| StatisticsDetail {
                series_step_ms,
                endpoints_from: since.map(Into::into),
                ..Default::default()
            };
            let body = Statistics {
                points: vec![point],
                detail: detail(60_000, None),
                ..Default::default()
            };
            let from_leader = Statistics {
                detail: detail(10_000, Some(since)),
                ..Default::default()
            };
            merge_series(body, from_leader).detail.series_step_ms
        };
        let since = "2026-11-17T13:02:10Z";
        assert_eq!(series_step("2026-11-17T13:02:00Z", since), 10_000);
        assert_eq!(series_step("2026-11-17T12:55:00Z", since), 60_000);
    }
}
