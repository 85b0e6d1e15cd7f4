//! Handlers that return a whole fleet to an old version, or undo one owner's last change.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ChangeEffect, ChangeId, ChangeKind, ChangeRequest, Digest, FleetName, Owner};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{created, find_change, parse_change_id, state_after};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json,
        handlers::configuration::{self, HttpPublishContext, to_api_report},
        openapi::common,
        path::FleetPath,
        problem::ApiError,
    },
    propose::CommittedWrite,
    publishing::{self, Receipt},
};

/// Query parameters for rolling back.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RollbackQuery {
    /// Marks the request as made interactively by a user, so that a freeze does not block it. Always true for a browser session
    attended: Option<bool>,
    /// An admin's reason for overriding the fleet's enforced policy
    #[param(min_length = 1, max_length = 120)]
    #[serde(rename = "override")]
    override_reason: Option<String>,
}

/// Publish an old version's content as the next version
///
/// Returns 409 `already-newest` if there is nothing to roll back, 409 `stale-parent` if `If-Match` or `parent` is given and is not
/// the newest version, and 422 if the content does not pass the current checks. A version that was completed is sent to all nodes
/// at once, regardless of any policy, freeze or rollout. Under an enforced policy that holds only for the previous version.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollback",
    operation_id = "rollback",
    params(common::Fleet, RollbackQuery, common::IfMatch, common::Write),
    request_body(content = api::RollbackRequest),
    responses((status = 201, body = api::Published, description = "Published"), (status = 410), (status = 500)),
)]
pub async fn rollback(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(query): Query<RollbackQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: api::RollbackRequest =
        parse_json(&body, "{\"to\": number, \"message\"?, \"parent\"?}")?;
    configuration::check_message_length(&params.message)?;
    let fingerprint: [&[u8]; 3] = [b"POST rollback", fleet.as_str().as_bytes(), &body];
    let caller = caller
        .with_action("rollback")
        .with_override(query.override_reason.as_deref())?;
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let mut request = ChangeRequest::new(ChangeKind::Restore(params.to), &caller.name);
    request.message.clone_from(&params.message);
    request.options.attended = caller.is_attended(query.attended);
    let parent = expected_parent(&headers, &params)?;
    let result = publishing::restore(&context, &fleet, &request, parent).await;
    configuration::publication_response(&api, fleet, result).await
}

/// The version that the caller believes to be the newest. It comes from `If-Match`, as in any publication, or from the body.
fn expected_parent(
    headers: &HeaderMap,
    params: &api::RollbackRequest,
) -> Result<Option<Digest>, ApiError> {
    let header = configuration::parse_if_match(headers)?;
    let Some(text) = &params.parent else {
        return Ok(header);
    };
    let body: Digest = text.parse().map_err(|error: krakend_domain::DigestError| {
        ApiError::bad_request("bad-parent", format!("parent {text:?}: {error}"))
    })?;
    if header.is_some_and(|header| header != body) {
        Err(ApiError::bad_request(
            "bad-precondition",
            "`If-Match` and `parent` name different versions: send one of them",
        ))
    } else {
        Ok(Some(body))
    }
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct UndoQuery {
    /// Description of the rollback
    #[serde(default)]
    #[param(max_length = 500)]
    message: String,
    /// The serving change to undo, if that is not the owner's last
    #[param(pattern = "^p?[0-9]{1,18}$")]
    change: Option<String>,
}

/// Undo the platform's last change at once
///
/// The teams' endpoints stay. If the change is pending, it ends.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/platform/rollback",
    operation_id = "roll_back_platform",
    params(common::Fleet, UndoQuery, common::Write),
    responses((status = 201, body = api::Undone), (status = 410), (status = 500)),
)]
pub async fn undo_platform(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(query): Query<UndoQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let receipt = undo(&api, &caller, &headers, &fleet, &Owner::Platform, query).await?;
    let state = state_after(&api, &headers, receipt.write.as_ref()).await?;
    let warnings = to_api_report(&receipt.warnings);
    let body = api::Undone {
        change: find_change(
            &state,
            &fleet,
            receipt.change.change.unwrap_or(ChangeId::Platform(0)),
        )?,
        version: receipt.change.version.map_or(0, |(number, _)| number),
        was_pending: receipt.change.effect == ChangeEffect::Withdrawn,
        warnings: warnings.findings,
        summary: warnings.summary,
    };
    Ok(created(receipt.write, body))
}

pub(super) async fn undo(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fleet: &FleetName,
    owner: &Owner,
    UndoQuery { message, change }: UndoQuery,
) -> Result<Receipt<CommittedWrite>, ApiError> {
    caller.require_owner(Some(fleet), owner.team())?;
    configuration::check_message_length(&message)?;
    let named = change.as_deref().map(parse_change_id).transpose()?;
    let mut request = ChangeRequest {
        message,
        ..ChangeRequest::new(ChangeKind::Undo(owner.clone(), named), &caller.name)
    };
    request.options.attended = caller.is_attended(None);
    let mut fingerprint = vec![caller.origin.request.as_bytes(), request.message.as_bytes()];
    fingerprint.extend(change.as_deref().map(str::as_bytes));
    let context = HttpPublishContext::new(api, caller, headers).with_writer(&fingerprint);
    // Each undo outdates the versions that the others are composing, so all but one would begin again.
    let _turn = api.shared.undos.lock(fleet).await;
    Ok(publishing::undo(&context, fleet, &request).await?)
}
