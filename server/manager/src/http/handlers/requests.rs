//! Handlers that search the nodes' samples of failed and slow requests, and their counts of causes.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
};
use krakend_api as api;
use krakend_domain::FleetName;
use krakend_gateway::samples::{
    BackendCall, FailureKind, RETENTION_MS, RejectionReason, RequestSample, SampleQuery,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::incidents::parse_time;
use crate::{
    clock::{self, rfc3339},
    http::{ApiContext, auth::caller::ApiCaller, path::parse_fleet_name, problem::ApiError},
    nodes::{FleetSearch, FleetSearchResult, SampleOrigin, search_requests},
    publishing::require_fleet,
};

const MAX_REQUESTS: u32 = 1_000;

/// The filters that both searches have.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ScopeQuery {
    /// Defaults to `default`
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Start of the time range; defaults to a day ago
    #[param(format = DateTime)]
    from: Option<String>,
    /// End of the time range, exclusive
    #[param(format = DateTime)]
    to: Option<String>,
    /// An endpoint's pattern, such as `/users/{id}`
    endpoint: Option<String>,
    /// The host of a failed or slow backend call, with or without its scheme
    host: Option<String>,
    /// A node's name or id
    node: Option<String>,
    /// Only this team's endpoints
    team: Option<String>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RequestQuery {
    /// Only return failed requests
    failed: Option<bool>,
    /// Only return slow requests
    slow: Option<bool>,
    method: Option<String>,
    #[param(maximum = 65_535)]
    status: Option<u16>,
    /// A request id or a trace id
    request_id: Option<String>,
    /// A part of the path, the endpoint or an id, or the client's whole address
    search: Option<String>,
    /// Maximum number of requests; at most 1,000 are returned
    #[param(default = 100)]
    limit: Option<u32>,
}

/// An empty filter is no filter, and pasted ids often come with spaces.
fn filter(text: Option<String>) -> Option<String> {
    text.map(|it| it.trim().to_owned())
        .filter(|it| !it.is_empty())
}

impl ScopeQuery {
    fn into_search(self, api: &ApiContext, query: SampleQuery) -> Result<FleetSearch, ApiError> {
        let fleet = self.fleet.as_deref().map(parse_fleet_name).transpose()?;
        let fleet = fleet.unwrap_or_else(FleetName::default_fleet);
        let from_ms = parse_time("from", self.from.as_deref())?;
        let to_ms = parse_time("to", self.to.as_deref())?;
        let state = api.group.stale().state;
        require_fleet(&state, &fleet)?;
        let mut prefixes = Vec::new();
        if let Some(team) = filter(self.team) {
            prefixes.extend(state.require_team(&fleet, &team)?.prefixes.iter().cloned());
        }
        if to_ms.is_some() && to_ms < from_ms {
            return Err(ApiError::bad_request(
                "bad-range",
                "`from` must not be after `to`",
            ));
        }
        Ok(FleetSearch {
            fleet,
            node: filter(self.node),
            query: SampleQuery {
                from_ms: from_ms.unwrap_or_else(|| clock::now_ms().saturating_sub(RETENTION_MS)),
                to_ms,
                endpoint: filter(self.endpoint).map(without_method),
                host: filter(self.host),
                prefixes,
                ..query
            },
        })
    }
}

/// Search the samples of failed and slow requests
///
/// The samples are fetched from the nodes over their sessions. They contain paths and client addresses, so a token that is
/// restricted to fleets can search only those, and a team's token finds only those of its own endpoints.
#[utoipa::path(
    get,
    path = "/v1/requests",
    operation_id = "list_requests",
    params(ScopeQuery, RequestQuery),
    responses((status = 200, body = api::RequestSearchResult), (status = 404)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(scope): Query<ScopeQuery>,
    Query(query): Query<RequestQuery>,
) -> Result<Json<api::RequestSearchResult>, ApiError> {
    let query = SampleQuery {
        only_failed: query.failed == Some(true),
        only_slow: query.slow == Some(true),
        method: filter(query.method),
        status: query.status,
        request_id: filter(query.request_id),
        text: filter(query.search),
        limit: query.limit.unwrap_or(100).clamp(1, MAX_REQUESTS) as usize,
        ..SampleQuery::default()
    };
    let team = filter(scope.team.clone());
    let mut search = scope.into_search(&api, query)?;
    if caller.is_team_member() {
        confine_to_teams(&api, &caller, team.as_deref(), &mut search)?;
    }
    let result = search_requests(&api.nodes, &search).await?;
    Ok(Json(api::RequestSearchResult {
        is_confined_to_teams: caller.is_team_member() && !search.query.prefixes.is_empty(),
        skipped_nodes: skipped_nodes(&result),
        complete_from: complete_from(&search, &result),
        has_more: result.has_more,
        requests: result
            .samples
            .into_iter()
            .map(|(origin, sample)| request_to_api(origin, sample))
            .collect(),
    }))
}

/// Without a named team, the search covers all of the caller's teams.
fn confine_to_teams(
    api: &ApiContext,
    caller: &ApiCaller,
    named: Option<&str>,
    search: &mut FleetSearch,
) -> Result<(), ApiError> {
    if named.is_none() {
        let state = api.group.stale().state;
        let own = state
            .teams(&search.fleet)
            .filter(|(name, _)| caller.may_inspect_team(&search.fleet, name));
        search.query.prefixes = own.flat_map(|(_, team)| team.prefixes.clone()).collect();
        if !search.query.prefixes.is_empty() {
            return Ok(());
        }
    }
    caller.require_owner(Some(&search.fleet), named)
}

/// Count the failed calls to backends, and the gateway's own rejections, by their cause
///
/// The counts are fetched from the nodes over their sessions.
#[utoipa::path(
    get,
    path = "/v1/failures",
    operation_id = "list_failures",
    params(ScopeQuery),
    responses((status = 200, body = api::BackendFailureReport), (status = 404)),
)]
pub async fn failures(
    State(api): State<Arc<ApiContext>>,
    Query(scope): Query<ScopeQuery>,
) -> Result<Json<api::BackendFailureReport>, ApiError> {
    let search = scope.into_search(&api, SampleQuery::default())?;
    let result = search_requests(&api.nodes, &search).await?;
    let skipped_nodes = skipped_nodes(&result);
    let complete_from = complete_from(&search, &result);
    let failures = result
        .failures
        .into_iter()
        .map(|(failure, nodes)| api::BackendFailure {
            endpoint: failure.endpoint,
            call: call_to_api(failure.cause),
            count: failure.count,
            nodes: nodes as u64,
            last_at: rfc3339(failure.last_ms),
        });
    let rejections = (result.rejections.into_iter()).map(|(it, nodes)| api::RejectedRequests {
        endpoint: it.endpoint,
        status: it.cause.status,
        rejection: rejection_to_api(it.cause.reason),
        count: it.count,
        nodes: nodes as u64,
        last_at: rfc3339(it.last_ms),
    });
    Ok(Json(api::BackendFailureReport {
        failures: failures.collect(),
        rejections: rejections.collect(),
        skipped_nodes,
        complete_from,
    }))
}

/// The time before which samples are missing, if the search begins earlier.
fn complete_from(search: &FleetSearch, result: &FleetSearchResult) -> Option<String> {
    /// A search of the last day has begun a moment ago.
    const SLACK_MS: u64 = 60_000;
    let oldest_ms = clock::now_ms().saturating_sub(RETENTION_MS);
    let from_ms = search.query.from_ms;
    if result.complete_from_ms > from_ms.max(oldest_ms) {
        return Some(rfc3339(result.complete_from_ms));
    }
    (from_ms + SLACK_MS < oldest_ms).then(|| rfc3339(oldest_ms))
}

fn skipped_nodes(result: &FleetSearchResult) -> Vec<api::SkippedNode> {
    let skipped = result
        .skipped
        .iter()
        .map(|(origin, reason)| api::SkippedNode {
            node_id: origin.id.to_string(),
            node_name: origin.name.clone(),
            reason: reason.clone(),
        });
    skipped.collect()
}

fn request_to_api(origin: SampleOrigin, sample: RequestSample) -> api::RequestSample {
    api::RequestSample {
        failed: sample.is_failed(),
        time: rfc3339(sample.time_ms),
        node_id: origin.id.to_string(),
        node_name: origin.name,
        version: sample.version,
        method: sample.method,
        endpoint: sample.endpoint,
        path: sample.path,
        status: sample.status,
        incomplete: sample.is_incomplete,
        slow: sample.is_slow,
        duration_ms: sample.duration_us as f64 / 1e3,
        client: sample.client.map(|it| it.to_string()),
        request_id: sample.request_id,
        trace_id: sample.trace_id,
        key_name: sample.key_name,
        backends: sample.backends.into_iter().map(call_to_api).collect(),
        rejection: sample.rejection.map(rejection_to_api),
    }
}

pub(super) fn rejection_to_api(reason: RejectionReason) -> api::GatewayRejection {
    api::GatewayRejection {
        reason: reason.name(),
        title: reason.title().to_owned(),
    }
}

pub(super) fn call_to_api(call: BackendCall) -> api::BackendCall {
    let non_empty = |text: String| Some(text).filter(|it| !it.is_empty());
    api::BackendCall {
        title: call_title(&call),
        host: non_empty(call.host),
        url_pattern: non_empty(call.url_pattern),
        failure: call.failure.map(|it| it.name().to_owned()),
        status: call.status,
        error: non_empty(call.error),
        duration_ms: call.duration_us.map(|it| it as f64 / 1e3),
    }
}

fn call_title(call: &BackendCall) -> String {
    let title = match (call.failure, call.status) {
        (Some(FailureKind::Status), Some(status)) => return format!("responded with {status}"),
        (Some(FailureKind::Status), None) => "responded with an error status",
        (Some(FailureKind::Refused), _) => "connection refused",
        (Some(FailureKind::Timeout), _) => "timed out",
        (Some(FailureKind::Dns), _) => "DNS lookup failed",
        (Some(FailureKind::Tls), _) => "TLS failed",
        (Some(FailureKind::Reset), _) => "connection broke",
        (Some(FailureKind::Undecodable), _) => "undecodable response",
        (Some(FailureKind::BreakerOpen), _) => "circuit breaker open",
        (Some(FailureKind::Shed), _) => "shed, because it holds too many requests",
        (Some(FailureKind::ConcurrencyLimit), _) => "at its concurrency limit",
        (Some(FailureKind::Other), _) => "failed",
        (None, _) => "slow",
    };
    title.to_owned()
}

/// Accepts an endpoint as incidents name it, such as `GET /users`. Samples are grouped by path alone.
fn without_method(endpoint: String) -> String {
    match endpoint.split_once(" /") {
        Some((method, path)) if method.bytes().all(|it| it.is_ascii_alphabetic()) => {
            format!("/{path}")
        }
        _ => endpoint,
    }
}
