//! Handlers for revoked tokens.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    AccessChange, AccessRecord, AccessSubject, CommandError, Millis, WatchTopic, revocation_digest,
};

use super::{AccessListQuery, bad_cursor, validation};
use crate::{
    clock::{group_time_ms, rfc3339},
    http::{
        ApiContext,
        body::parse_json_object,
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
    publishing::require_fleet,
};

fn to_api(record: &AccessRecord, now: Millis) -> Option<api::Revocation> {
    let AccessSubject::Revocation { claim, value } = record.entry.subject.clone() else {
        return None;
    };
    Some(api::Revocation {
        id: record.entry.digest.to_string(),
        claim,
        value,
        active: record.entry.is_active(now),
        created_by: record.created_by.clone(),
        created_at: rfc3339(record.created_ms),
        expires_at: record.entry.expires_ms.map(rfc3339),
        recovered: record.is_recovered,
    })
}

/// List a fleet's revocations
///
/// Their values may be personal data, so a token that is restricted to fleets can list only those.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/revocations",
    operation_id = "list_revocations",
    params(common::Fleet, AccessListQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::RevocationList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<AccessListQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let before = query
        .cursor
        .as_deref()
        .map_or(Ok(u64::MAX), str::parse)
        .map_err(|_| bad_cursor())?;
    let view = read_state(&api, &read, &[WatchTopic::Access]).await?;
    require_fleet(&view.state, &fleet)?;
    let (list, now) = (view.state.access_list(&fleet), group_time_ms(&view.state));
    let matching = list
        .revocations_before(before)
        .filter(|it| match &it.entry.subject {
            AccessSubject::Revocation { claim, value } => {
                query.matches(it.entry.is_active(now), [claim.as_str(), value].into_iter())
            }
            AccessSubject::ApiKey { .. } => false,
        });
    let (page, next_cursor) = query.page(matching, |it| it.id.to_string());
    let revocations = page.into_iter().filter_map(|it| to_api(it, now)).collect();
    Ok(json_response(
        &view,
        api::RevocationList {
            revocations,
            next_cursor,
        },
    ))
}

/// Revoke the tokens whose claim has a value
///
/// Every endpoint with `auth/validator` rejects them, and their WebSockets and streams are closed. Adding a revocation again can
/// extend it, but never shortens it.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/revocations",
    operation_id = "add_revocation",
    params(common::Fleet, common::Write),
    request_body(content = api::RevocationRequest),
    responses((status = 201, body = api::NewRevocation)),
)]
pub async fn add(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: api::RevocationRequest =
        parse_json_object(&body, "{\"claim\", \"value\", \"ttl_s\"?}")?;
    let ((claim, value), now) = (
        validation::revocation(&request)?,
        write.api.group.inspect(group_time_ms),
    );
    let (digest, expires_ms) = (
        revocation_digest(&claim, &value),
        validation::expiry(request.ttl_s, now)?,
    );
    let change = AccessChange::AddRevocation {
        claim,
        value,
        expires_ms,
    };
    let (written, list) = write
        .change_access(&fleet, change, [b"add revocation", b"", &body])
        .await?;
    let body = api::NewRevocation {
        revocation: list
            .get(&digest)
            .and_then(|it| to_api(it, now))
            .ok_or(CommandError::NoSuchRevocation)?,
        revision: list.meta().revision,
    };
    Ok(written.with_headers((StatusCode::CREATED, Json(body)).into_response()))
}

/// Remove a revocation
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/revocations/{revocation}",
    operation_id = "remove_revocation",
    params(common::Fleet, ("revocation" = String, Path, description = "The revocation's `id`"), common::Write),
    responses((status = 200, body = api::AccessRevision)),
)]
pub async fn remove(
    FleetItemPath(fleet, id): FleetItemPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let change =
        AccessChange::RemoveRevocation(id.parse().map_err(|_| CommandError::NoSuchRevocation)?);
    let (written, list) = write
        .change_access(&fleet, change, [b"remove revocation", id.as_bytes(), b""])
        .await?;
    let revision = list.meta().revision;
    Ok(written.with_headers(
        Json(api::AccessRevision {
            revision,
            warnings: Vec::new(),
        })
        .into_response(),
    ))
}

/// Get a revocation
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/revocations/{revocation}",
    operation_id = "get_revocation",
    params(common::Fleet, ("revocation" = String, Path, description = "The revocation's `id`"), common::Read),
    responses((status = 200, body = api::Revocation)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, id): FleetItemPath,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Access]).await?;
    require_fleet(&view.state, &fleet)?;
    let list = view.state.access_list(&fleet);
    let record = id.parse().ok().and_then(|digest| list.get(&digest));
    let revocation = record.and_then(|record| to_api(record, group_time_ms(&view.state)));
    Ok(json_response(
        &view,
        revocation.ok_or(CommandError::NoSuchRevocation)?,
    ))
}
