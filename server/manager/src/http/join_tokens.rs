//! Tokens by which nodes join a fleet, and managers the group.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    body::Bytes,
    extract::{Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, FleetName, JoinRole, JoinTokenRecord, Millis, WatchTopic,
};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    Api,
    access::{Admin, Caller},
    configuration::fleet_name,
    deadline::deadline,
    openapi::common,
    problem::Failure,
    read::{Read, answer, view},
    tokens::{ListQuery, created, expiry, parse, text_gone},
    write::{self, Written},
};
use crate::{
    clock::{self, rfc3339},
    trust::JoinToken,
};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Create {
    #[serde(default = "default_fleet")]
    #[schema(pattern = "^[a-z][a-z0-9-]{0,62}$", default = "default")]
    fleet: String,
    /// Seconds for which the token is good
    #[serde(default = "default_ttl")]
    #[schema(minimum = 1, maximum = 31622400, default = 3600)]
    ttl_s: u64,
    /// Nodes that may join by it
    #[serde(default = "default_uses")]
    #[schema(minimum = 1, maximum = 100000, default = 1)]
    max_uses: u32,
}

fn default_fleet() -> String {
    "default".into()
}

/// Seconds for which a join token is good where nothing is said.
pub fn default_ttl() -> u64 {
    3_600
}

fn default_uses() -> u32 {
    1
}

/// Make a join token for nodes
#[utoipa::path(
    post,
    path = "/v1/join-tokens",
    operation_id = "post_join_tokens",
    params(common::Write),
    request_body(content = inline(Create), description = "Fleet, lifetime, uses"),
    responses((status = 201, body = api::NewJoinToken), (status = 404)),
    security(("bearer" = ["admin"])),
)]
pub async fn create(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: Create = parse(&body, "{\"fleet\"?, \"ttl_s\"?, \"max_uses\"?}")?;
    let fleet = fleet_name(&asked.fleet)?;
    if !(1..=100_000).contains(&asked.max_uses) {
        return Err(Failure::bad_request(
            "bad-max-uses",
            "max_uses must be 1 to 100000",
        ));
    }
    let wanted = Wanted {
        role: JoinRole::Node,
        fleet,
        ttl_s: asked.ttl_s,
        max_uses: asked.max_uses,
    };
    let request: [&[u8]; 2] = [b"POST join token", &body];
    let made = make(&api, &caller, &headers, &request, &wanted).await?;
    let answer = api::NewJoinToken {
        id: made.token.id.to_string(),
        token: made.token.text(wanted.role, &wanted.fleet, Vec::new()),
        fleet: wanted.fleet.to_string(),
        expires_at: made.expires_at,
        max_uses: wanted.max_uses,
    };
    let answer = (StatusCode::CREATED, Json(answer)).into_response();
    Ok(made.written.label(answer))
}

/// Whom a join token is to let in, and for how long.
pub struct Wanted {
    pub role: JoinRole,
    /// The fleet that nodes join by it.
    pub fleet: FleetName,
    pub ttl_s: u64,
    pub max_uses: u32,
}

/// A join token that was made by this request, or by an earlier one under the same key.
pub struct Made {
    pub token: JoinToken,
    pub expires_at: String,
    pub written: Written,
}

/// Makes a join token. `request` is what [`write::propose`] takes.
///
/// # Errors
/// As any write; and where an earlier request made the token and its text cannot be had again.
pub async fn make(
    api: &Api,
    caller: &Caller,
    headers: &HeaderMap,
    request: &[&[u8]],
    wanted: &Wanted,
) -> Result<Made, Failure> {
    let token = api.trust.ring().in_use().join_token(Uuid::new_v4());
    let command = Command::CreateJoinToken(JoinTokenRecord {
        id: token.id,
        fleet: wanted.fleet.clone(),
        secret_sha256: token.secret_sha256(),
        created_by: caller.name.clone(),
        expires_ms: expiry(api, wanted.ttl_s)?,
        max_uses: wanted.max_uses,
        uses: 0,
        role: wanted.role,
    });
    let written = write::propose(api, caller, headers, request, command).await?;
    let (id, expires_ms) = created(&written)?;
    let token = match token.id == id {
        true => token,
        false => made_before(api, headers, id).await?,
    };
    Ok(Made {
        token,
        expires_at: rfc3339(expires_ms.unwrap_or(u64::MAX)),
        written,
    })
}

/// The token that an earlier request made: whichever secret it derives from, that one is still held or not.
async fn made_before(api: &Api, headers: &HeaderMap, id: Uuid) -> Result<JoinToken, Failure> {
    let view = api.group.linearizable(deadline(headers)?).await?;
    let kept = view.state.join_token(id).map(|token| token.secret_sha256);
    let ring = api.trust.ring();
    let mut tokens = ring.all().map(|held| held.join_token(id));
    let same = tokens.find(|token| Some(token.secret_sha256()) == kept);
    same.ok_or_else(|| text_gone(id))
}

/// Join tokens: who made them, for what, and whether they can be used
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
    security(("bearer" = ["admin"])),
)]
pub async fn list(
    State(api): State<Arc<Api>>,
    Admin(_): Admin,
    Query(query): Query<ListQuery>,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &[WatchTopic::Tokens]).await?;
    let now_ms = clock::decide_ms(&view.state);
    let created = created_ms(&view.state);
    let (page, next_cursor) = query.page(view.state.join_tokens(), |token| token.id);
    let shown = page.into_iter().map(|it| shown(it, &created, now_ms));
    let body = api::JoinTokenList {
        join_tokens: shown.collect(),
        next_cursor,
    };
    Ok(answer(&view, body))
}

/// When each was made, by its id. Its record does not say; the audit trail does, as far as it reaches back.
fn created_ms(state: &ClusterState) -> BTreeMap<&str, Millis> {
    let records = state.audit();
    let made =
        records.filter(|it| matches!(it.action.as_str(), "create-join-token" | "invite-manager"));
    made.map(|it| (it.subject.as_str(), it.time_ms)).collect()
}

fn shown(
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
        fleet: (token.role == JoinRole::Node).then(|| token.fleet.to_string()),
        created_by: token.created_by.clone(),
        created_at: created.get(id.as_str()).copied().map(rfc3339),
        expires_at: rfc3339(token.expires_ms),
        max_uses: token.max_uses,
        uses_left: token.max_uses.saturating_sub(token.uses),
        usable: token.is_usable(now_ms),
        id,
    }
}
