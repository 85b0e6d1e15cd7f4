//! Handlers for the API keys that the group manages.

use std::{collections::BTreeSet, sync::Arc};

use axum::{
    Json,
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    AccessChange, AccessList, AccessRecord, CommandError, Digest, FleetName, Millis, NewApiKey,
    WatchTopic, api_key_digest,
};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use super::validation;
use crate::{
    clock::{group_time_ms, rfc3339},
    diff::unknown_role_warnings,
    document::parse_document,
    http::{
        ApiContext,
        body::parse_json_object,
        handlers::tokens::created_token,
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
        server::workers::run_blocking,
        write::CommittedWrite,
    },
    publishing::require_fleet,
};

const DEFAULT_OVERLAP_S: u64 = 86_400;
const SUFFIX_CHARS: usize = 4;

fn now_ms(api: &ApiContext) -> Millis {
    api.group.inspect(group_time_ms)
}

pub(super) fn to_api(list: &AccessList, record: &AccessRecord, now: Millis) -> api::ApiKey {
    let (entry, usage) = (&record.entry, list.usage(&record.entry.digest));
    let name = entry.key_name().unwrap_or_default();
    let mut later = list
        .keys_from(name, record.id + 1)
        .take_while(|it| it.entry.key_name() == Some(name));
    api::ApiKey {
        id: record.id,
        name: name.into(),
        roles: entry.roles().to_vec(),
        status: match entry.cancelled_ms {
            Some(_) => api::ApiKeyStatus::Revoked,
            None if !entry.is_active(now) => api::ApiKeyStatus::Expired,
            None if later.any(|it| !it.is_recovered || it.entry.is_active(now)) => {
                api::ApiKeyStatus::Replaced
            }
            None => api::ApiKeyStatus::Active,
        },
        suffix: Some(record.suffix.clone()).filter(|it| !it.is_empty()),
        created_by: record.created_by.clone(),
        created_at: rfc3339(record.created_ms),
        expires_at: entry.expires_ms.map(rfc3339),
        revoked_at: entry.cancelled_ms.map(rfc3339),
        recovered: record.is_recovered,
        requests: usage.requests,
        errors: usage.errors,
        last_used_at: (usage.requests > 0).then(|| rfc3339(usage.last_used_ms)),
        recent: None,
    }
}

/// Returns the nonce of a new key, its digest and its suffix.
fn generate(api: &ApiContext) -> (Uuid, Digest, String) {
    let nonce = Uuid::new_v4();
    let text = api.trust.ring().in_use().api_key_text(nonce);
    (
        nonce,
        api_key_digest(text.as_bytes()),
        text[text.len() - SUFFIX_CHARS..].into(),
    )
}

async fn role_warnings(
    api: &ApiContext,
    fleet: &FleetName,
    roles: Vec<String>,
) -> Result<Vec<String>, ApiError> {
    let serving = api
        .group
        .inspect(|state| state.version(fleet, state.serving_version(fleet)).cloned());
    let Some(serving) = serving.filter(|_| !roles.is_empty()) else {
        return Ok(Vec::new());
    };
    let check =
        move || unknown_role_warnings(&parse_document(&serving).unwrap_or_default(), &roles);
    run_blocking(check).await
}

/// Derives the key from the nonce in the output, which for a repeated request is that of the first attempt.
fn new_key_response(
    api: &ApiContext,
    written: &CommittedWrite,
    list: &AccessList,
    warnings: Vec<String>,
) -> Result<Response, ApiError> {
    let ((nonce, _), ring) = (created_token(written)?, api.trust.ring());
    let mut texts = ring.all().map(|it| it.api_key_text(nonce));
    let found = texts.find_map(|text| Some((list.get(&api_key_digest(text.as_bytes()))?, text)));
    let (record, key) = found.ok_or_else(|| {
        let detail = "this request already created a key, which cannot be shown again because its group secret was removed; rotate it with a new Idempotency-Key";
        ApiError::new(StatusCode::CONFLICT, "token-text-gone", detail)
    })?;
    let body = api::NewApiKey {
        key,
        api_key: to_api(list, record, now_ms(api)),
        revision: list.meta().revision,
        warnings,
    };
    Ok(written.with_headers((StatusCode::CREATED, Json(body)).into_response()))
}

/// Create an API key
///
/// The key is in this response only; the group stores its hash.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/api-keys",
    operation_id = "create_api_key",
    params(common::Fleet, common::Write),
    request_body(content = api::ApiKeyRequest),
    responses((status = 201, body = api::NewApiKey)),
)]
pub async fn create(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: api::ApiKeyRequest =
        parse_json_object(&body, "{\"name\", \"roles\"?, \"ttl_s\"?}")?;
    let (nonce, digest, suffix) = generate(&write.api);
    let key = NewApiKey {
        name: validation::key_name(&request.name)?,
        digest,
        suffix,
        roles: validation::roles(&request.roles)?,
        expires_ms: validation::expiry(request.ttl_s, now_ms(&write.api))?,
    };
    let warnings = role_warnings(&write.api, &fleet, key.roles.clone()).await?;
    let (written, list) = write
        .change_access(
            &fleet,
            AccessChange::CreateKey { key, nonce },
            [b"create key", b"", &body],
        )
        .await?;
    new_key_response(&write.api, &written, &list, warnings)
}

/// Rotate an API key
///
/// Creates a key with the same name and roles. The previous one stays valid during the overlap.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/api-keys/{name}/rotate",
    operation_id = "rotate_api_key",
    params(common::Fleet, ("name" = String, Path, example = "acme"), common::Write),
    request_body(content = api::ApiKeyRotationRequest),
    responses((status = 201, body = api::NewApiKey)),
)]
pub async fn rotate(
    FleetItemPath(fleet, name): FleetItemPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: api::ApiKeyRotationRequest =
        parse_json_object(&body, "{\"overlap_s\"?, \"ttl_s\"?}")?;
    let (nonce, digest, suffix) = generate(&write.api);
    let change = AccessChange::RotateKey {
        name: validation::key_name(&name)?,
        digest,
        suffix,
        expires_ms: validation::expiry(request.ttl_s, now_ms(&write.api))?,
        overlap_ms: validation::duration_ms(
            "overlap_s",
            request.overlap_s.unwrap_or(DEFAULT_OVERLAP_S),
            0,
        )?,
        nonce,
    };
    let (written, list) = write
        .change_access(&fleet, change, [b"rotate key", name.as_bytes(), &body])
        .await?;
    new_key_response(&write.api, &written, &list, Vec::new())
}

/// Change an API key's roles
///
/// Changes all valid keys with this name. A stream or WebSocket is closed if its endpoint accepts none of the new roles.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/api-keys/{name}/roles",
    operation_id = "set_api_key_roles",
    params(common::Fleet, ("name" = String, Path, example = "acme"), common::Write),
    request_body(content = api::ApiKeyRolesRequest),
    responses((status = 200, body = api::AccessRevision)),
)]
pub async fn set_roles(
    FleetItemPath(fleet, name): FleetItemPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let request: api::ApiKeyRolesRequest = parse_json_object(&body, "{\"roles\"}")?;
    let roles = validation::roles(&request.roles)?;
    let warnings = role_warnings(&write.api, &fleet, roles.clone()).await?;
    let change = AccessChange::SetRoles {
        name: validation::key_name(&name)?,
        roles,
    };
    let (written, list) = write
        .change_access(&fleet, change, [b"set roles", name.as_bytes(), &body])
        .await?;
    let revision = list.meta().revision;
    Ok(written.with_headers(Json(api::AccessRevision { revision, warnings }).into_response()))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub struct RevokeKeyQuery {
    /// Revoke only the key with this id, such as the previous one of a rotation
    id: Option<u64>,
}

/// Revoke an API key
///
/// Revokes all keys with this name for good, and closes their WebSockets and streams.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/api-keys/{name}",
    operation_id = "revoke_api_key",
    params(common::Fleet, ("name" = String, Path, example = "acme"), RevokeKeyQuery, common::Write),
    responses((status = 200, body = api::AccessRevision)),
)]
pub async fn revoke(
    FleetItemPath(fleet, name): FleetItemPath,
    Query(RevokeKeyQuery { id }): Query<RevokeKeyQuery>,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let change = AccessChange::RevokeKey {
        name: validation::key_name(&name)?,
        id,
    };
    let request: [&[u8]; 3] = [
        b"revoke key",
        name.as_bytes(),
        &id.unwrap_or(0).to_be_bytes(),
    ];
    let (written, list) = write.change_access(&fleet, change, request).await?;
    let revision = list.meta().revision;
    Ok(written.with_headers(
        Json(api::AccessRevision {
            revision,
            warnings: Vec::new(),
        })
        .into_response(),
    ))
}

fn parse_import(body: &[u8], now: Millis) -> Result<Vec<NewApiKey>, ApiError> {
    const MAX_KEYS: usize = api::ApiKeyImportRequest::MAX_KEYS;
    // The parser's message may quote a key.
    let request: api::ApiKeyImportRequest = parse_json_object(body, "").map_err(|_| {
        let shape = "the body must be {\"keys\": [{\"name\", \"key\" or \"sha256\", \"roles\"?, \"ttl_s\"?}]}";
        ApiError::bad_request("malformed", shape)
    })?;
    if request.keys.len() > MAX_KEYS {
        return Err(validation::bad_key(format!(
            "import at most {MAX_KEYS} keys with one request"
        )));
    }
    let keys = request.keys.iter().enumerate().map(|(index, key)| {
        validation::imported_key(key, now).map_err(|mut error| {
            error.0.detail = format!(
                "key {}: {}; nothing was imported",
                index + 1,
                error.0.detail
            );
            error
        })
    });
    keys.collect()
}

/// Import API keys
///
/// Imports up to 100,000 keys, all or none. A key that the fleet has already is skipped, so a revoked one stays revoked.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/api-key-imports",
    operation_id = "import_api_keys",
    params(common::Fleet, common::Write),
    request_body(content = api::ApiKeyImportRequest),
    responses((status = 200, body = api::ApiKeyImportResult)),
)]
pub async fn import(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let now = now_ms(&write.api);
    let text = body.clone();
    let keys = run_blocking(move || parse_import(&text, now)).await??;
    let key_count = keys.len();
    let digests: BTreeSet<_> = keys.iter().map(|it| it.digest).collect();
    let known_through = write
        .api
        .group
        .inspect(|state| state.access_list(&fleet).meta().revision);
    let (written, list) = write
        .change_access(
            &fleet,
            AccessChange::ImportKeys(keys),
            [b"import keys", b"", &body],
        )
        .await?;
    let records = || digests.iter().filter_map(|it| list.get(it));
    let imported = records().filter(|it| it.id > known_through).count();
    let ended = records().filter(|it| it.id <= known_through && !it.entry.is_active(now));
    let body = api::ApiKeyImportResult {
        imported: imported as u32,
        skipped: (key_count - imported) as u32,
        ended: ended
            .filter_map(|it| it.entry.key_name())
            .map(Into::into)
            .collect(),
        revision: list.meta().revision,
    };
    Ok(written.with_headers(Json(body).into_response()))
}

/// Get the newest API key of a name, without its text
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/api-keys/{name}",
    operation_id = "get_api_key",
    params(common::Fleet, ("name" = String, Path, example = "acme"), common::Read),
    responses((status = 200, body = api::ApiKey)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, name): FleetItemPath,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Access]).await?;
    require_fleet(&view.state, &fleet)?;
    let list = view.state.access_list(&fleet);
    let newest = list.keys_named(&name).last();
    let newest = newest.ok_or_else(|| CommandError::NoSuchApiKey(name.clone()))?;
    Ok(json_response(
        &view,
        to_api(&list, newest, group_time_ms(&view.state)),
    ))
}
