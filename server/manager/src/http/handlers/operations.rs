//! Handlers for operations on individual nodes, and for the logs of nodes and of this manager.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Extension, Json,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, NodeId};
use krakend_log::LogCursor;
use krakend_proto::node::{ReadDocument, ReadLog, ReadLogLevel, SetLogLevel, question::Question};
use serde::Deserialize;
use utoipa::IntoParams;

use super::nodes::parse_node_id;
use crate::{
    clock,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets},
        openapi::common,
        problem::ApiError,
        read, write,
    },
    nodes::call_node,
    relay::NodeRequestError,
};

const NODE_REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
const MAX_LOG_LINES: u32 = 2_000;

/// Query parameters for reading log lines.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// Number of most recent lines to return, at most 2,000
    #[param(default = 200)]
    lines: Option<u32>,
    /// The `last` value of an earlier response; returns the lines that follow it, up to `lines`
    #[param(pattern = r"^[0-9]{1,19}\.[0-9]{1,19}$")]
    after: Option<String>,
}

impl LogQuery {
    fn lines(&self) -> u32 {
        self.lines.unwrap_or(200).min(MAX_LOG_LINES)
    }

    fn after(&self) -> Result<Option<LogCursor>, ApiError> {
        let after = self.after.as_deref().map(str::parse).transpose();
        after.map_err(|error: krakend_log::ParseCursorError| {
            ApiError::bad_request("bad-cursor", format!("after is {error}"))
        })
    }
}

impl From<NodeRequestError> for ApiError {
    fn from(error: NodeRequestError) -> Self {
        let (status, kind) = match &error {
            NodeRequestError::NoSession => (StatusCode::CONFLICT, "node-silent"),
            NodeRequestError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "node-busy"),
            NodeRequestError::Leader(_) => (StatusCode::SERVICE_UNAVAILABLE, "no-leader"),
            NodeRequestError::SessionEnded | NodeRequestError::TimedOut(_) => {
                (StatusCode::GATEWAY_TIMEOUT, "indeterminate")
            }
        };
        let mut api_error = Self::new(status, kind, error.to_string());
        api_error.0.indeterminate = status == StatusCode::GATEWAY_TIMEOUT;
        api_error
    }
}

/// Drain a node: its health path returns 503, and it keeps its seat
///
/// Needs feature level 5. The node stays drained until `undrain`, even across restarts.
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/drain",
    operation_id = "drain_node",
    params(common::Node, common::Write),
    responses((status = 204)),
)]
pub async fn drain(
    state: State<Arc<ApiContext>>,
    caller: ApiCaller,
    path: Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    set_draining(state, caller, path, headers, true).await
}

/// Put a drained node back into traffic
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/undrain",
    operation_id = "undrain_node",
    params(common::Node, common::Write),
    responses((status = 204)),
)]
pub async fn undrain(
    state: State<Arc<ApiContext>>,
    caller: ApiCaller,
    path: Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    set_draining(state, caller, path, headers, false).await
}

async fn set_draining(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(id): Path<String>,
    headers: HeaderMap,
    draining: bool,
) -> Result<Response, ApiError> {
    let command = Command::DrainNode {
        node_id: parse_node_id(&id)?,
        draining,
        by: caller.name.clone(),
    };
    let action: &[u8] = if draining { b"drain" } else { b"undrain" };
    let fingerprint: [&[u8]; 3] = [b"POST node", id.as_bytes(), action];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    Ok(written.no_content())
}

/// Get the most recent log lines of a node and its gateway
///
/// The lines are fetched from the node over its session.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/log",
    operation_id = "get_node_log",
    params(common::Node, LogQuery),
    responses(
        (status = 200, body = api::NodeLog, description = "The node's log lines, oldest first"),
        (status = 409),
        (status = 504),
    ),
)]
pub async fn log(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<String>,
    Query(query): Query<LogQuery>,
) -> Result<Json<api::NodeLog>, ApiError> {
    let node_id = require_node(&api, &id).await?;
    let after = query.after()?;
    let request = Question::ReadLog(ReadLog {
        lines: query.lines(),
        after: after.map_or_else(String::new, |it| it.to_string()),
    });
    let response = call_node(&api.nodes, node_id, request, NODE_REQUEST_TIMEOUT).await?;
    if !response.problem.is_empty() {
        return Err(node_rejection_error(&response.problem));
    }
    let gateway = api
        .group
        .inspect(|state| state.node(node_id).map(|node| node.gateway));
    let apply_progress = gateway.and_then(|it| super::apply_steps::progress(&response.lines, it));
    let lines = response.lines.into_iter().map(|line| api::NodeLogLine {
        time: clock::rfc3339(line.time_ms),
        level: line.level,
        source: line.source,
        message: line.message,
    });
    Ok(Json(api::NodeLog {
        node_id: node_id.0.to_string(),
        lines: lines.collect(),
        last: (!response.log_place.is_empty()).then_some(response.log_place),
        missed: response.missed_lines,
        apply_progress,
    }))
}

/// Get a node's local configuration that its fleet does not have
///
/// This is the node's manually edited file, or its own configuration if the fleet has no version yet. It can be published as is, or
/// reviewed first.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/document",
    operation_id = "node_document",
    params(common::Node, common::Timeout),
    responses(
        (status = 200, body = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
        (status = 409),
    ),
)]
pub async fn document(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<String>,
) -> Result<Response, ApiError> {
    let node_id = require_node(&api, &id).await?;
    let request = Question::ReadDocument(ReadDocument {});
    let response = call_node(&api.nodes, node_id, request, NODE_REQUEST_TIMEOUT).await?;
    if !response.problem.is_empty() {
        return Err(node_rejection_error(&response.problem));
    }
    if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&response.document) {
        return Err(node_rejection_error(&format!(
            "the node's file is not JSON: {error}"
        )));
    }
    let json = [(CONTENT_TYPE, "application/json")];
    Ok((json, Extension(RevealsSecrets), response.document).into_response())
}

/// Get a node's log level
///
/// The level is fetched from the node over its session.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/log-level",
    operation_id = "get_node_log_level",
    params(common::Node),
    responses(
        (status = 200, body = api::LogLevel, description = "The current log level"),
        (status = 409),
        (status = 504),
    ),
)]
pub async fn node_log_level(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<String>,
) -> Result<Json<api::LogLevel>, ApiError> {
    let node_id = require_node(&api, &id).await?;
    let request = Question::ReadLogLevel(ReadLogLevel {});
    let response = call_node(&api.nodes, node_id, request, NODE_REQUEST_TIMEOUT).await?;
    if !response.problem.is_empty() {
        return Err(node_rejection_error(&response.problem));
    }
    let level = Some(response.level);
    Ok(Json(api::LogLevel { level }))
}

/// Set a node's log level until its next restart
#[utoipa::path(
    put,
    path = "/v1/nodes/{id}/log-level",
    operation_id = "set_node_log_level",
    params(common::Node),
    request_body(content = api::LogLevel, description = "The log level"),
    responses(
        (status = 200, body = api::LogLevel, description = "The new log level"),
        (status = 409),
        (status = 415),
        (status = 504),
    ),
)]
pub async fn set_node_log_level(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(params): Json<api::LogLevel>,
) -> Result<Json<api::LogLevel>, ApiError> {
    let node_id = require_node(&api, &id).await?;
    let state = api.group.stale().state;
    let name = state.node(node_id).map_or(id, |node| node.name.clone());
    let level = params.level.unwrap_or_default();
    let request = Question::SetLogLevel(SetLogLevel { level });
    let response = call_node(&api.nodes, node_id, request, NODE_REQUEST_TIMEOUT).await?;
    if !response.problem.is_empty() {
        return Err(ApiError::bad_request("bad-log-level", response.problem));
    }
    let level = response.level;
    tracing::info!("{} set the log level of {name} to {level}", caller.name);
    audit_log_level(&api, &caller, &headers, name, &level).await;
    Ok(Json(api::LogLevel { level: Some(level) }))
}

/// Get the most recent log lines of the responding manager
#[utoipa::path(
    get,
    path = "/v1/log",
    operation_id = "get_log",
    params(LogQuery),
    responses((status = 200, body = api::ManagerLog, description = "The manager's log lines, oldest first")),
)]
pub async fn manager_log(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<LogQuery>,
) -> Result<Json<api::ManagerLog>, ApiError> {
    let page = krakend_log::read(query.after()?, query.lines() as usize);
    let lines = page.lines.into_iter().map(|line| api::NodeLogLine {
        time: clock::rfc3339(line.time_ms),
        level: line.level.into(),
        source: line.source.into(),
        message: line.message,
    });
    Ok(Json(api::ManagerLog {
        manager: api.settings.name.clone(),
        lines: lines.collect(),
        last: Some(page.cursor.to_string()),
        missed: page.missed,
    }))
}

/// Get the responding manager's log level
#[utoipa::path(
    get,
    path = "/v1/log-level",
    operation_id = "get_log_level",
    responses((status = 200, body = api::LogLevel, description = "The log level")),
)]
pub async fn log_level() -> Json<api::LogLevel> {
    let level = Some(krakend_log::level());
    Json(api::LogLevel { level })
}

/// Set the responding manager's log level until its next restart
#[utoipa::path(
    put,
    path = "/v1/log-level",
    operation_id = "set_log_level",
    request_body(content = api::LogLevel, description = "The log level"),
    responses((status = 200, body = api::LogLevel, description = "The new log level"), (status = 415)),
)]
pub async fn set_log_level(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    Json(params): Json<api::LogLevel>,
) -> Result<Json<api::LogLevel>, ApiError> {
    let level = krakend_log::set_level(&params.level.unwrap_or_default())
        .map_err(|error| ApiError::bad_request("bad-log-level", error.to_string()))?;
    tracing::info!("{} set the log level to {level}", caller.name);
    let manager = api.settings.name.clone();
    audit_log_level(&api, &caller, &headers, manager, &level).await;
    Ok(Json(api::LogLevel { level: Some(level) }))
}

/// Records a log level change in the audit trail. A failure to do so does not fail the request: the level is already set, and
/// levels are mostly changed during incidents.
async fn audit_log_level(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    subject: String,
    level: &str,
) {
    if let Err(api_error) = write::audit_action(
        api,
        caller,
        headers,
        "set-log-level",
        subject.clone(),
        Some(level.to_owned()),
    )
    .await
    {
        let reason = &api_error.0.detail;
        tracing::warn!(
            "set the log level of {subject} to {level}, but cannot record it in the audit trail: {reason}"
        );
    }
}

fn node_rejection_error(problem: &str) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "node-refuses", problem)
}

/// Parses a node id, and fails with 404 if the group has no such node.
pub async fn require_node(api: &ApiContext, id: &str) -> Result<NodeId, ApiError> {
    let node_id = parse_node_id(id)?;
    let deadline = Instant::now() + NODE_REQUEST_TIMEOUT;
    let found = read::find(api, deadline, |state| {
        state.node(node_id).map(|node| node.id)
    })
    .await?;
    found.ok_or_else(|| {
        ApiError::new(
            StatusCode::NOT_FOUND,
            "no-such-node",
            format!("there is no node {id}"),
        )
    })
}
