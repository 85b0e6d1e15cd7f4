//! Handlers with which a team publishes its endpoints, and rolls them back.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ChangeEffect, ChangeId, ChangeKind, ChangeRequest, ClusterState, FleetName, Owner, Repetition,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{TeamPath, queue::find_publication};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::{
                HttpPublishContext, check_document_size, check_message_length, parse_fleet_name,
                to_api_report,
            },
            staged::judge::parse_expectations,
        },
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::linearizable,
    },
    propose::CommittedWrite,
    publishing::{self, Draft, DraftBase, Receipt},
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct MessageQuery {
    /// Description of the change
    #[serde(default)]
    #[param(max_length = 500)]
    message: String,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct SubmissionQuery {
    /// The `base` of the endpoints that you have edited. If they have changed since, the response is 409
    base: Option<String>,
    /// Expected findings, separated by commas. They apply only to the team's endpoints
    expect: Option<String>,
    /// Confirms that endpoints are removed on purpose. An enforced policy ignores it
    confirm_removals: Option<bool>,
    /// Publish endpoints again that have failed a canary, or were reverted
    retry: Option<bool>,
    /// Publish nothing if the team's last publication had this content, whatever became of it
    if_changed: Option<bool>,
    /// Marks the request as made interactively by a user, so that a freeze does not block it
    attended: Option<bool>,
    /// An admin's reason for overriding the fleet's enforced policy, and for skipping approval
    #[param(min_length = 1, max_length = 120)]
    #[serde(rename = "override")]
    override_reason: Option<String>,
}

/// Queue a replacement of a team's endpoints
///
/// The body is `{"endpoints": [...]}`. Anything outside the team's grant gets 422. Follow the publication to see its outcome.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/publications",
    operation_id = "publish_team",
    params(TeamPath, MessageQuery, SubmissionQuery, common::Write),
    request_body(content = Object, description = "The team's endpoints"),
    responses((status = 201, body = api::PublicationReceipt), (status = 500)),
)]
pub async fn publish(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(MessageQuery { message }): Query<MessageQuery>,
    Query(query): Query<SubmissionQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let caller = caller.with_override(query.override_reason.as_deref())?;
    check_document_size(&api, &body)?;
    let fleet = parse_fleet_name(&path.fleet)?;
    caller.require_team(&fleet, Some(&path.team))?;
    check_message_length(&message)?;
    let expected = query.expect.as_deref().unwrap_or_default();
    let fingerprint = [
        caller.origin.request.as_bytes(),
        message.as_bytes(),
        expected.as_bytes(),
        &body,
    ];
    let mut request = ChangeRequest::new(ChangeKind::Publish(Owner::Team(path.team)), &caller.name);
    request.message.clone_from(&message);
    request.judge.expected = parse_expectations(query.expect.as_deref())?;
    request.options.attended = caller.is_attended(query.attended);
    // Clients confirm removals also when there are none, so an enforced policy ignores that.
    let is_enforced = api
        .group
        .inspect(|state| state.enforcement(&fleet).is_some())
        && caller.override_reason.is_none();
    request.options.removals_confirmed = query.confirm_removals == Some(true) && !is_enforced;
    request.is_retry = query.retry == Some(true);
    if query.if_changed == Some(true) {
        request.repetition = Repetition::IfChanged;
    }
    let draft = Draft {
        fleet: fleet.clone(),
        body: body.clone(),
        request,
        parent: None,
        base: query.base.clone().map(DraftBase::Endpoints),
        allow_warnings: false,
    };
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let receipt = publishing::publish(&context, &draft).await?;
    respond(&api, &headers, &fleet, receipt).await
}

/// Give all nodes a team's previous endpoints at once
///
/// No other endpoint changes. The team's pending publications end, and a batch in progress is queued again.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/rollback",
    operation_id = "roll_back_team",
    params(TeamPath, MessageQuery, common::Write),
    responses((status = 201, body = api::PublicationReceipt), (status = 410), (status = 500)),
)]
pub async fn roll_back(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(MessageQuery { message }): Query<MessageQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&path.fleet)?;
    caller.require_team(&fleet, Some(&path.team))?;
    check_message_length(&message)?;
    let fingerprint = [caller.origin.request.as_bytes(), message.as_bytes()];
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let mut request =
        ChangeRequest::new(ChangeKind::Undo(Owner::Team(path.team), None), &caller.name);
    request.message.clone_from(&message);
    let receipt = publishing::undo(&context, &fleet, &request, caller.is_team_member()).await?;
    respond(&api, &headers, &fleet, receipt).await
}

async fn respond(
    api: &ApiContext,
    headers: &HeaderMap,
    fleet: &FleetName,
    receipt: Receipt<CommittedWrite>,
) -> Result<Response, ApiError> {
    let state = state_after(api, headers, receipt.write.as_ref()).await?;
    let warnings = to_api_report(&receipt.warnings);
    let body = api::PublicationReceipt {
        publication: match receipt.change.change {
            Some(ChangeId::Team(id)) => Some(find_publication(&state, fleet, id)?),
            _ => None,
        },
        unchanged: receipt.change.effect == ChangeEffect::Unchanged,
        warnings: warnings.findings,
        summary: warnings.summary,
    };
    let response = (StatusCode::CREATED, Json(body)).into_response();
    Ok(match receipt.write {
        Some(write) => write.with_headers(response),
        None => response,
    })
}

/// If the read after a write fails, the error must not suggest that nothing was written.
async fn state_after(
    api: &ApiContext,
    headers: &HeaderMap,
    write: Option<&CommittedWrite>,
) -> Result<ClusterState, ApiError> {
    let local = api.group.stale();
    if write.is_none_or(|write| local.applied_index >= write.index) {
        return Ok(local.state);
    }
    let latest = linearizable(api, request_deadline(headers)?).await;
    latest.map(|view| view.state).map_err(|error| {
        let detail = format!(
            "the change is stored, but cannot be read yet: {}",
            error.0.detail
        );
        let mut error = ApiError::new(StatusCode::GATEWAY_TIMEOUT, "indeterminate", detail);
        error.0.indeterminate = true;
        error
    })
}
