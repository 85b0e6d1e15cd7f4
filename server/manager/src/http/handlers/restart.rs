//! Restarts a node's gateway, once per Idempotency-Key.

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

use super::{nodes::parse_node_id, operations::require_node};
use crate::{
    http::{ApiContext, auth::caller::ApiCaller, openapi::common, problem::ApiError, write},
    nodes::call_node,
    relay::NodeRequestError,
};

/// Timeout for a restart, which includes waiting until the new gateway is healthy.
const RESTART_TIMEOUT: Duration = Duration::from_secs(45);

/// Restart a node's gateway without losing a request
///
/// Responds once the new gateway is serving.
#[utoipa::path(
    post,
    path = "/v1/nodes/{id}/restart",
    operation_id = "restart_gateway",
    params(common::Node, common::Write),
    responses((status = 200, body = api::NodeRestart, description = "The new gateway is serving"), (status = 410)),
)]
pub async fn restart(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let node_id = parse_node_id(&id)?;
    write::validate_headers(&caller, &headers)?;
    let subject = node_id.0.to_string();
    if let Some(replayed) =
        write::previous_result(&api, &caller, &headers, &fingerprint(&subject)).await
    {
        let replayed = replayed.map_err(ApiError::from)?;
        let restarted = restart_result_at(&api, node_id, replayed.index)?;
        return Ok(replayed.with_headers(Json(restarted).into_response()));
    }
    require_node(&api, &id).await?;
    // Runs in its own task, so that a client disconnect cannot cancel it between the restart and the entry that records it.
    let result = tokio::spawn(restart_and_record(api, caller, headers, node_id)).await;
    let took_ms = result.map_err(|error| {
        let kind = "unexpected";
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, kind, error.to_string())
    })??;
    let restarted = api::NodeRestart {
        node_id: subject,
        took_ms: Some(took_ms),
    };
    Ok(Json(restarted).into_response())
}

fn fingerprint(subject: &str) -> [&[u8]; 2] {
    [b"POST restart", subject.as_bytes()]
}

/// Restarts the gateway and records the result. Returns the restart's duration in milliseconds.
async fn restart_and_record(
    api: Arc<ApiContext>,
    caller: ApiCaller,
    mut headers: HeaderMap,
    node_id: NodeId,
) -> Result<u64, ApiError> {
    let result = call_node(
        &api.nodes,
        node_id,
        Question::Restart(Restart {}),
        RESTART_TIMEOUT,
    )
    .await;
    let problem = match &result {
        Ok(response) => (!response.problem.is_empty()).then(|| response.problem.clone()),
        Err(error) => Some(error.to_string()),
    };
    if result.as_ref().is_err_and(|error| !may_have_started(error)) {
        // The restart never started, so leave the idempotency key unused and let a retry perform it.
        headers.remove("idempotency-key");
    }
    record_restart(&api, node_id, &caller, &headers, problem.clone()).await;
    let response = result?;
    match problem {
        None => Ok(response.took_ms),
        Some(problem) => Err(not_restarted_error(format!(
            "the gateway was not restarted, and serves as before: {problem}"
        ))),
    }
}

fn may_have_started(error: &NodeRequestError) -> bool {
    match error {
        NodeRequestError::SessionEnded | NodeRequestError::TimedOut(_) => true,
        NodeRequestError::NoSession | NodeRequestError::Busy | NodeRequestError::Leader(_) => false,
    }
}

fn not_restarted_error(detail: String) -> ApiError {
    ApiError::new(StatusCode::CONFLICT, "not-restarted", detail)
}

/// Records the restart as an event. The restart has already happened, so a failure to record it is only logged.
async fn record_restart(
    api: &ApiContext,
    node_id: NodeId,
    caller: &ApiCaller,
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
    let written = write::propose(api, caller, headers, &fingerprint(&id), command).await;
    if let Err(error) = written {
        let reason = &error.0.detail;
        tracing::warn!(
            "{by} restarted the gateway of {id}, but the event was not recorded: {reason}"
        );
    }
}

/// Looks up the result of the restart recorded at log index `index`.
fn restart_result_at(
    api: &ApiContext,
    node_id: NodeId,
    index: u64,
) -> Result<api::NodeRestart, ApiError> {
    let recorded = api.group.inspect(|state| {
        let mut recorded = state
            .events_after((index - 1, u32::MAX))
            .take_while(|it| it.index == index);
        recorded.find_map(|it| match it.kind {
            EventKind::GatewayRestarted => Some(Ok(())),
            EventKind::GatewayRestartFailed => Some(Err(it.message.clone())),
            _ => None,
        })
    });
    match recorded {
        Some(Ok(())) => Ok(api::NodeRestart {
            node_id: node_id.0.to_string(),
            took_ms: None,
        }),
        Some(Err(message)) => Err(not_restarted_error(format!(
            "the first request with this Idempotency-Key failed, so retry with a new key: {message}"
        ))),
        None => Err(ApiError::new(
            StatusCode::GONE,
            "events-gone",
            format!("this was done at index {index}; its result is no longer kept"),
        )),
    }
}
