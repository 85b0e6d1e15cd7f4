//! Fine-grained statistics of the last few minutes, by node, endpoint and backend. The leader holds them in memory, and other
//! managers query the leader.

use std::{sync::Arc, time::Duration};

use axum::http::StatusCode;
use krakend_api::Statistics;
use krakend_domain::{ClusterState, StatisticsQuery};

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

/// Whether the leader's response has all requests of the range. It lacks those from before the leader's election.
pub fn covers_range(
    state: &ClusterState,
    params: &StatisticsParams,
    query: &StatisticsQuery,
    response: &Statistics,
) -> bool {
    // The query's start is rounded down to a minute.
    let requested_ms = params.from.as_deref().and_then(parse_rfc3339);
    parse_rfc3339(&response.from).is_some_and(|from_ms| {
        Some(from_ms) <= requested_ms || !query.has_requests_before(state, from_ms)
    })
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
    let backends = Arc::clone(&api.shared.endpoint_backends);
    let running = STATISTICS_QUEUE.run(move || {
        parsed.endpoint_backends = backends.filter(&state, &parsed);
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
