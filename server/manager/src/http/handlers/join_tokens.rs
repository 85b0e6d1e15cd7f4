//! Handlers for join tokens, with which nodes join a fleet and managers join the group.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, CommandError, FleetName, JoinRole, JoinTokenRecord, Millis, WatchTopic,
};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::tokens::{created_token, expiry_from_ttl, token_text_gone_error};
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        page::IdCursorQuery,
        path::parse_fleet_name,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        write::{self, CommittedWrite},
    },
    trust::JoinToken,
};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateJoinTokenRequest {
    #[serde(default = "default_fleet")]
    #[schema(pattern = "^[a-z][a-z0-9-]{0,62}$", default = "default")]
    fleet: String,
    /// Lifetime of the token, in seconds
    #[serde(default = "default_ttl")]
    #[schema(minimum = 1, maximum = 31622400, default = 3600)]
    ttl_s: u64,
    /// Maximum number of nodes that may join with the token
    #[serde(default = "default_uses")]
    #[schema(minimum = 1, maximum = 100000, default = 1)]
    max_uses: u32,
}

fn default_fleet() -> String {
    "default".into()
}

/// The default lifetime of a join token, in seconds.
pub fn default_ttl() -> u64 {
    3_600
}

fn default_uses() -> u32 {
    1
}

/// Create a join token for nodes
#[utoipa::path(
    post,
    path = "/v1/join-tokens",
    operation_id = "post_join_tokens",
    params(common::Write),
    request_body(content = inline(CreateJoinTokenRequest), description = "The token's fleet, lifetime and maximum number of uses"),
    responses((status = 201, body = api::NewJoinToken), (status = 404)),
)]
pub async fn create(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: CreateJoinTokenRequest =
        parse_json(&body, "{\"fleet\"?, \"ttl_s\"?, \"max_uses\"?}")?;
    let fleet = parse_fleet_name(&params.fleet)?;
    caller.require_in_scope(Some(&fleet))?;
    if !(1..=100_000).contains(&params.max_uses) {
        return Err(ApiError::bad_request(
            "bad-max-uses",
            "max_uses must be 1 to 100000",
        ));
    }
    let spec = JoinTokenSpec {
        role: JoinRole::Node,
        fleet,
        ttl_s: params.ttl_s,
        max_uses: params.max_uses,
    };
    let fingerprint: [&[u8]; 2] = [b"POST join token", &body];
    let issued = issue(&api, &caller, &headers, &fingerprint, &spec).await?;
    let response = api::NewJoinToken {
        id: issued.token.id.to_string(),
        token: issued.token.text(spec.role, &spec.fleet, Vec::new()),
        fleet: spec.fleet.to_string(),
        expires_at: issued.expires_at,
        max_uses: spec.max_uses,
    };
    let response = (StatusCode::CREATED, Json(response)).into_response();
    Ok(issued.written.with_headers(response))
}

/// The role, fleet and limits of a join token to be issued.
pub struct JoinTokenSpec {
    pub role: JoinRole,
    /// The fleet that nodes join with this token.
    pub fleet: FleetName,
    pub ttl_s: u64,
    pub max_uses: u32,
}

/// A join token issued by this request, or by an earlier one with the same idempotency key.
pub struct IssuedJoinToken {
    pub token: JoinToken,
    pub expires_at: String,
    pub written: CommittedWrite,
}

/// Issues a join token. See [`write::propose`] for `fingerprint`.
///
/// # Errors
/// Fails like any write, or if an earlier request issued the token and its text can no longer be derived.
pub async fn issue(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
    spec: &JoinTokenSpec,
) -> Result<IssuedJoinToken, ApiError> {
    let token = api.trust.ring().in_use().join_token(Uuid::new_v4());
    let command = Command::CreateJoinToken(JoinTokenRecord {
        id: token.id,
        fleet: spec.fleet.clone(),
        secret_sha256: token.secret_sha256(),
        created_by: caller.name.clone(),
        expires_ms: expiry_from_ttl(api, spec.ttl_s)?,
        max_uses: spec.max_uses,
        uses: 0,
        role: spec.role,
    });
    let written = write::propose(api, caller, headers, fingerprint, command).await?;
    let (id, expires_ms) = created_token(&written)?;
    let token = if token.id == id {
        token
    } else {
        rederive_token(api, headers, id).await?
    };
    Ok(IssuedJoinToken {
        token,
        expires_at: rfc3339(expires_ms.unwrap_or(u64::MAX)),
        written,
    })
}

/// Derives the token that an earlier request issued. This works only while the manager still holds the group secret that the
/// token was derived from.
async fn rederive_token(
    api: &ApiContext,
    headers: &HeaderMap,
    id: Uuid,
) -> Result<JoinToken, ApiError> {
    let view = api.group.linearizable(request_deadline(headers)?).await?;
    let stored_sha256 = view.state.join_token(id).map(|token| token.secret_sha256);
    let ring = api.trust.ring();
    let mut tokens = ring.all().map(|keys| keys.join_token(id));
    let matching = tokens.find(|token| Some(token.secret_sha256()) == stored_sha256);
    matching.ok_or_else(|| token_text_gone_error(id))
}

/// List join tokens with their creator, purpose and state
///
/// Revoke one with `DELETE /v1/tokens/{id}`.
#[utoipa::path(
    get,
    path = "/v1/join-tokens",
    operation_id = "get_join_tokens",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before", format = "uuid"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::JoinTokenList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<IdCursorQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let now_ms = clock::group_time_ms(&view.state);
    let created = creation_times(&view.state);
    let visible = view
        .state
        .join_tokens()
        .filter(|token| caller.require_in_scope(fleet_of(token)).is_ok());
    let (page, next_cursor) = query.page(visible, |token| token.id);
    let tokens = page
        .into_iter()
        .map(|it| to_api_join_token(it, &created, now_ms));
    let body = api::JoinTokenList {
        join_tokens: tokens.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get a join token, without its text
#[utoipa::path(
    get,
    path = "/v1/join-tokens/{id}",
    operation_id = "get_join_token",
    params(("id" = String, Path, format = "uuid"), common::Read),
    responses((status = 200, body = api::JoinToken)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(id): Path<Uuid>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let token = view.state.join_token(id);
    caller.require_in_scope(token.and_then(fleet_of))?;
    let token = token.ok_or(CommandError::NoSuchToken)?;
    let now_ms = clock::group_time_ms(&view.state);
    Ok(json_response(
        &view,
        to_api_join_token(token, &creation_times(&view.state), now_ms),
    ))
}

/// The fleet that a token lets nodes join. A token for a manager belongs to none.
pub fn fleet_of(token: &JoinTokenRecord) -> Option<&FleetName> {
    match token.role {
        JoinRole::Node => Some(&token.fleet),
        JoinRole::Manager => None,
    }
}

/// The creation time of each join token, by id. Token records do not store it, so it comes from the audit trail, as far back as
/// that reaches.
fn creation_times(state: &ClusterState) -> BTreeMap<&str, Millis> {
    let records = state.audit();
    let creations =
        records.filter(|it| matches!(it.action.as_str(), "create-join-token" | "invite-manager"));
    creations
        .map(|it| (it.subject.as_str(), it.time_ms))
        .collect()
}

fn to_api_join_token(
    token: &JoinTokenRecord,
    created: &BTreeMap<&str, Millis>,
    now_ms: Millis,
) -> api::JoinToken {
    let id = token.id.to_string();
    api::JoinToken {
        role: match token.role {
            JoinRole::Node => api::JoinRole::Node,
            JoinRole::Manager => api::JoinRole::Manager,
        },
        fleet: fleet_of(token).map(ToString::to_string),
        created_by: token.created_by.clone(),
        created_at: created.get(id.as_str()).copied().map(rfc3339),
        expires_at: rfc3339(token.expires_ms),
        max_uses: token.max_uses,
        uses_left: token.max_uses.saturating_sub(token.uses),
        usable: token.is_usable(now_ms),
        id,
    }
}
