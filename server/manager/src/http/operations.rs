//! What operators do with single nodes, and the logs of nodes and of this manager.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    Json,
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

use super::{
    Api,
    access::{Admin, Caller, Operator},
    nodes::parse_id,
    openapi::common,
    problem::Failure,
    read, write,
};
use crate::{clock, nodes::ask_node, relay::AskNodeError};

const ANSWER_WITHIN: Duration = Duration::from_secs(8);
const MAX_LINES: u32 = 2_000;

/// Query of a log.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LogQuery {
    /// The newest so many, at most 2,000
    #[param(default = 200)]
    lines: Option<u32>,
    /// `last` of an earlier answer: the first lines that were written after it, `lines` at most
    #[param(pattern = r"^[0-9]{1,19}\.[0-9]{1,19}$")]
    after: Option<String>,
}

impl LogQuery {
    fn lines(&self) -> u32 {
        self.lines.unwrap_or(200).min(MAX_LINES)
    }

    fn after(&self) -> Result<Option<LogCursor>, Failure> {
        let after = self.after.as_deref().map(str::parse).transpose();
        after.map_err(|error: krakend_log::ParseCursorError| {
            Failure::bad_request("bad-cursor", format!("after is {error}"))
        })
    }
}

impl From<AskNodeError> for Failure {
    fn from(error: AskNodeError) -> Self {
        let (status, kind) = match &error {
            AskNodeError::NoSession => (StatusCode::CONFLICT, "node-silent"),
            AskNodeError::Busy => (StatusCode::SERVICE_UNAVAILABLE, "node-busy"),
            AskNodeError::Leader(_) => (StatusCode::SERVICE_UNAVAILABLE, "no-leader"),
            AskNodeError::Ended | AskNodeError::Late(_) => {
                (StatusCode::GATEWAY_TIMEOUT, "indeterminate")
            }
        };
        let mut failure = Self::new(status, kind, error.to_string());
        failure.0.indeterminate = status == StatusCode::GATEWAY_TIMEOUT;
        failure
    }
}

/// Take a node out of traffic: its health path answers 503, it keeps its seat
///
/// Needs feature level 5. Lasts until `undrain`, also over restarts of the node.
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/drain",
    operation_id = "drain_node",
    params(common::Node, common::Write),
    responses((status = 204)),
    security(("bearer" = ["operator"])),
)]
pub async fn drain(
    state: State<Arc<Api>>,
    caller: Operator,
    path: Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    set_draining(state, caller, path, headers, true).await
}

/// Put a drained node back into traffic
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/undrain",
    operation_id = "undrain_node",
    params(common::Node, common::Write),
    responses((status = 204)),
    security(("bearer" = ["operator"])),
)]
pub async fn undrain(
    state: State<Arc<Api>>,
    caller: Operator,
    path: Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    set_draining(state, caller, path, headers, false).await
}

async fn set_draining(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(id): Path<String>,
    headers: HeaderMap,
    draining: bool,
) -> Result<Response, Failure> {
    let command = Command::DrainNode {
        node_id: parse_id(&id)?,
        draining,
        by: caller.name.clone(),
    };
    let what: &[u8] = if draining { b"drain" } else { b"undrain" };
    let request: [&[u8]; 3] = [b"POST node", id.as_bytes(), what];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}

/// The newest log lines of a node and its gateway
///
/// Asked of the node over its session.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/log",
    operation_id = "get_node_log",
    params(common::Node, LogQuery),
    responses(
        (status = 200, body = api::NodeLog, description = "NodeLog, oldest first"),
        (status = 409),
        (status = 504),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn log(
    State(api): State<Arc<Api>>,
    Operator(_): Operator,
    Path(id): Path<String>,
    Query(query): Query<LogQuery>,
) -> Result<Json<api::NodeLog>, Failure> {
    let node_id = known(&api, &id).await?;
    let after = query.after()?;
    let question = Question::ReadLog(ReadLog {
        lines: query.lines(),
        after: after.map_or_else(String::new, |it| it.to_string()),
    });
    let answer = ask_node(&api.nodes, node_id, question, ANSWER_WITHIN).await?;
    if !answer.problem.is_empty() {
        return Err(refused(&answer.problem));
    }
    let lines = answer.lines.into_iter().map(|line| api::NodeLogLine {
        time: clock::rfc3339(line.time_ms),
        level: line.level,
        source: line.source,
        message: line.message,
    });
    Ok(Json(api::NodeLog {
        node_id: node_id.0.to_string(),
        lines: lines.collect(),
        last: (!answer.log_place.is_empty()).then_some(answer.log_place),
        missed: answer.missed_lines,
    }))
}

/// The configuration that a node has and its fleet has not
///
/// Its file where somebody changed it by hand, its own before the fleet's first version; to be published as it is, or
/// after a look.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/document",
    operation_id = "node_document",
    params(common::Node, common::Timeout),
    responses(
        (status = 200, body = inline(common::Configuration), description = "A KrakenD configuration, version 3 or 4"),
        (status = 409),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn document(
    State(api): State<Arc<Api>>,
    Operator(_): Operator,
    Path(id): Path<String>,
) -> Result<Response, Failure> {
    let node_id = known(&api, &id).await?;
    let question = Question::ReadDocument(ReadDocument {});
    let answer = ask_node(&api.nodes, node_id, question, ANSWER_WITHIN).await?;
    if !answer.problem.is_empty() {
        return Err(refused(&answer.problem));
    }
    if let Err(error) = serde_json::from_slice::<serde::de::IgnoredAny>(&answer.document) {
        return Err(refused(&format!("the node's file is not JSON: {error}")));
    }
    let json = [(CONTENT_TYPE, "application/json")];
    Ok((json, answer.document).into_response())
}

/// What a node logs
///
/// Asked of the node over its session.
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}/log-level",
    operation_id = "get_node_log_level",
    params(common::Node),
    responses(
        (status = 200, body = api::LogLevel, description = "What is logged at the moment"),
        (status = 409),
        (status = 504),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn node_log_level(
    State(api): State<Arc<Api>>,
    Operator(_): Operator,
    Path(id): Path<String>,
) -> Result<Json<api::LogLevel>, Failure> {
    let node_id = known(&api, &id).await?;
    let question = Question::ReadLogLevel(ReadLogLevel {});
    let answer = ask_node(&api.nodes, node_id, question, ANSWER_WITHIN).await?;
    if !answer.problem.is_empty() {
        return Err(refused(&answer.problem));
    }
    let level = Some(answer.level);
    Ok(Json(api::LogLevel { level }))
}

/// Change what a node logs, until its next start
#[utoipa::path(
    put,
    path = "/v1/nodes/{id}/log-level",
    operation_id = "set_node_log_level",
    params(common::Node),
    request_body(content = api::LogLevel, description = "The level"),
    responses(
        (status = 200, body = api::LogLevel, description = "What is logged from now on"),
        (status = 409),
        (status = 415),
        (status = 504),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn set_node_log_level(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(id): Path<String>,
    headers: HeaderMap,
    Json(wanted): Json<api::LogLevel>,
) -> Result<Json<api::LogLevel>, Failure> {
    let node_id = known(&api, &id).await?;
    let state = api.group.stale().state;
    caller.may_change_node(&state, node_id)?;
    let name = state.node(node_id).map_or(id, |node| node.name.clone());
    let level = wanted.level.unwrap_or_default();
    let question = Question::SetLogLevel(SetLogLevel { level });
    let answer = ask_node(&api.nodes, node_id, question, ANSWER_WITHIN).await?;
    if !answer.problem.is_empty() {
        return Err(Failure::bad_request("bad-log-level", answer.problem));
    }
    let level = answer.level;
    tracing::info!("{} set the log level of {name} to {level}", caller.name);
    note_level(&api, &caller, &headers, (name, &level)).await;
    Ok(Json(api::LogLevel { level: Some(level) }))
}

/// The newest log lines of the manager that answers
#[utoipa::path(
    get,
    path = "/v1/log",
    operation_id = "get_log",
    params(LogQuery),
    responses((status = 200, body = api::ManagerLog, description = "ManagerLog, oldest first")),
    security(("bearer" = ["operator"])),
)]
pub async fn manager_log(
    State(api): State<Arc<Api>>,
    Operator(_): Operator,
    Query(query): Query<LogQuery>,
) -> Result<Json<api::ManagerLog>, Failure> {
    let part = krakend_log::read(query.after()?, query.lines() as usize);
    let lines = part.lines.into_iter().map(|line| api::NodeLogLine {
        time: clock::rfc3339(line.time_ms),
        level: line.level.into(),
        source: line.source.into(),
        message: line.message,
    });
    Ok(Json(api::ManagerLog {
        manager: api.settings.name.clone(),
        lines: lines.collect(),
        last: Some(part.cursor.to_string()),
        missed: part.missed,
    }))
}

/// What the manager that answers logs
#[utoipa::path(
    get,
    path = "/v1/log-level",
    operation_id = "get_log_level",
    responses((status = 200, body = api::LogLevel, description = "The level")),
    security(("bearer" = ["operator"])),
)]
pub async fn log_level(Operator(_): Operator) -> Json<api::LogLevel> {
    let level = Some(krakend_log::level());
    Json(api::LogLevel { level })
}

/// Change what the manager that answers logs, until its next start
#[utoipa::path(
    put,
    path = "/v1/log-level",
    operation_id = "set_log_level",
    request_body(content = api::LogLevel, description = "The level"),
    responses((status = 200, body = api::LogLevel, description = "What is logged from now on"), (status = 415)),
    security(("bearer" = ["admin"])),
)]
pub async fn set_log_level(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    Json(wanted): Json<api::LogLevel>,
) -> Result<Json<api::LogLevel>, Failure> {
    caller.may_change_managers()?;
    let level = krakend_log::set_level(&wanted.level.unwrap_or_default())
        .map_err(|error| Failure::bad_request("bad-log-level", error.to_string()))?;
    tracing::info!("{} set the log level to {level}", caller.name);
    let manager = api.settings.name.clone();
    note_level(&api, &caller, &headers, (manager, &level)).await;
    Ok(Json(api::LogLevel { level: Some(level) }))
}

/// It is set already, so a trail that cannot be written now does not fail the request: levels are changed above all
/// while something is wrong.
async fn note_level(api: &Api, caller: &Caller, headers: &HeaderMap, (of, level): (String, &str)) {
    let what = ("set-log-level", of.clone(), Some(level.to_owned()));
    if let Err(failure) = write::note(api, caller, headers, what).await {
        let reason = &failure.0.detail;
        tracing::warn!(
            "set the log level of {of} to {level}, but cannot record it in the audit trail: {reason}"
        );
    }
}

fn refused(problem: &str) -> Failure {
    Failure::new(StatusCode::CONFLICT, "node-refuses", problem)
}

/// A node that the group knows.
pub(super) async fn known(api: &Api, id: &str) -> Result<NodeId, Failure> {
    let node_id = parse_id(id)?;
    let until = Instant::now() + ANSWER_WITHIN;
    let found = read::find(api, until, |state| state.node(node_id).map(|node| node.id)).await?;
    found.ok_or_else(|| {
        Failure::new(
            StatusCode::NOT_FOUND,
            "no-such-node",
            format!("there is no node {id}"),
        )
    })
}
