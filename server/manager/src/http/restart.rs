//! The restart of a node's gateway, once for an Idempotency-Key.

use std::{sync::Arc, time::Duration};

use axum::{
    Json,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, EventKind, NodeId};
use krakend_proto::node::{Restart, question::Question};

use super::{
    Api,
    access::{Caller, Operator},
    nodes::parse_id,
    openapi::common,
    operations::known,
    problem::Failure,
    write,
};
use crate::{nodes::ask_node, relay::AskNodeError};

/// A restart waits until the new gateway is healthy.
const WITHIN: Duration = Duration::from_secs(45);

/// Start a node's gateway anew without losing a request
///
/// Answers when the new gateway serves.
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/restart",
    operation_id = "restart_gateway",
    params(common::Node, common::Write),
    responses((status = 200, body = api::NodeRestart, description = "It serves"), (status = 410)),
    security(("bearer" = ["operator"])),
)]
pub async fn restart(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let node_id = parse_id(&id)?;
    write::check(&caller, &headers)?;
    let subject = node_id.0.to_string();
    if let Some(first) = write::first(&api, &caller, &headers, &request(&subject)).await {
        let first = first.map_err(Failure::from)?;
        let restarted = restarted_at(&api, node_id, first.index)?;
        return Ok(first.label(Json(restarted).into_response()));
    }
    known(&api, &id).await?;
    caller.may_change_node(&api.group.stale().state, node_id)?;
    // Not in the caller's task: one that hangs up must not come between the restart and the entry that tells of it.
    let done = tokio::spawn(restart_and_tell(api, caller, headers, node_id)).await;
    let took_ms = done.map_err(|error| {
        let kind = "unexpected";
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, kind, error.to_string())
    })??;
    let restarted = api::NodeRestart {
        node_id: subject,
        took_ms: Some(took_ms),
    };
    Ok(Json(restarted).into_response())
}

fn request(subject: &str) -> [&[u8]; 2] {
    [b"POST restart", subject.as_bytes()]
}

/// How long it took, in milliseconds.
async fn restart_and_tell(
    api: Arc<Api>,
    caller: Caller,
    mut headers: HeaderMap,
    node_id: NodeId,
) -> Result<u64, Failure> {
    let asked = ask_node(&api.nodes, node_id, Question::Restart(Restart {}), WITHIN).await;
    let problem = match &asked {
        Ok(answer) => (!answer.problem.is_empty()).then(|| answer.problem.clone()),
        Err(error) => Some(error.to_string()),
    };
    if asked.as_ref().is_err_and(|error| !may_have_begun(error)) {
        // The key is not used up: a retry is to restart it.
        headers.remove("idempotency-key");
    }
    tell(&api, node_id, &caller, &headers, problem.clone()).await;
    let answer = asked?;
    match problem {
        None => Ok(answer.took_ms),
        Some(problem) => Err(not_restarted(format!(
            "the gateway was not restarted, and serves as before: {problem}"
        ))),
    }
}

fn may_have_begun(error: &AskNodeError) -> bool {
    match error {
        AskNodeError::Ended | AskNodeError::Late(_) => true,
        AskNodeError::NoSession | AskNodeError::Busy | AskNodeError::Leader(_) => false,
    }
}

fn not_restarted(detail: String) -> Failure {
    Failure::new(StatusCode::CONFLICT, "not-restarted", detail)
}

/// The event. It says what happened already: when it cannot be written, the log has it.
async fn tell(
    api: &Api,
    node_id: NodeId,
    caller: &Caller,
    headers: &HeaderMap,
    problem: Option<String>,
) {
    let by = caller.name.clone();
    let problem = problem.map(|text| text.chars().take(1_000).collect());
    let command = Command::ReportRestart {
        node_id,
        by: by.clone(),
        problem,
    };
    let id = node_id.0.to_string();
    let written = write::propose(api, caller, headers, &request(&id), command).await;
    if let Err(failure) = written {
        let reason = &failure.0.detail;
        tracing::warn!(
            "{by} restarted the gateway of {id}, but the event was not recorded: {reason}"
        );
    }
}

/// What came of the restart that the entry at `index` tells of.
fn restarted_at(api: &Api, node_id: NodeId, index: u64) -> Result<api::NodeRestart, Failure> {
    let told = api.group.inspect(|state| {
        let mut told = state
            .events_after((index - 1, u32::MAX))
            .take_while(|it| it.index == index);
        told.find_map(|it| match it.kind {
            EventKind::GatewayRestarted => Some(Ok(())),
            EventKind::GatewayRestartFailed => Some(Err(it.message.clone())),
            _ => None,
        })
    });
    match told {
        Some(Ok(())) => Ok(api::NodeRestart {
            node_id: node_id.0.to_string(),
            took_ms: None,
        }),
        Some(Err(message)) => Err(not_restarted(format!(
            "the first request with this Idempotency-Key failed, so retry with a new key: {message}"
        ))),
        None => Err(Failure::new(
            StatusCode::GONE,
            "events-gone",
            format!("this was done at index {index}; its result is no longer kept"),
        )),
    }
}
