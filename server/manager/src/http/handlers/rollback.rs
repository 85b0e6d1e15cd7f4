//! The handler that publishes an old version's content again.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ChangeKind, ChangeRequest, Digest};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    configuration::{self, HttpPublishContext, parse_fleet_name},
    tokens::parse_json,
};
use crate::{
    http::{ApiContext, auth::caller::ApiCaller, openapi::common, problem::ApiError},
    publishing,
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
    Path(fleet): Path<String>,
    Query(query): Query<RollbackQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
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
