//! Handlers that list, create and revoke API tokens, and helpers for pagination and JSON request bodies.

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
    Command, CommandOutput, Digest, TokenRecord, TokenRole, TokenScope, WatchTopic,
};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use sha2::Digest as _;
use utoipa::ToSchema;
use uuid::Uuid;

use super::configuration::parse_fleet_name;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::access::RequireAdmin,
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        to_api,
        write::{self, CommittedWrite},
    },
};

const MAX_TTL_S: u64 = 366 * 86_400;

/// Maximum number of fleets that a token can be restricted to.
const MAX_SCOPE_FLEETS: usize = 100;

/// The new token's name, role and optional restrictions
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateTokenRequest {
    #[schema(min_length = 1, max_length = 100)]
    name: String,
    role: api::Role,
    /// Lifetime of the token, in seconds; if absent, the token is valid until revoked
    #[schema(minimum = 1, maximum = 31622400)]
    ttl_s: Option<u64>,
    /// The only fleets that the token may change; empty means all
    #[serde(default)]
    #[schema(max_items = 100, pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleets: Vec<String>,
    /// Maximum requests per second, per manager
    #[schema(minimum = 1, maximum = 1000000)]
    requests_per_s: Option<u32>,
    /// Maximum concurrent requests, per manager
    #[schema(minimum = 1, maximum = 100000)]
    concurrent: Option<u32>,
}

/// Pagination parameters of a list that is sorted by ids of type `I`.
#[derive(Debug, Deserialize)]
pub struct IdCursorQuery<I = Uuid> {
    /// Id after which the page begins.
    cursor: Option<I>,
    limit: Option<usize>,
}

impl<I: PartialOrd + ToString> IdCursorQuery<I> {
    /// Returns one page of records, which must be sorted by id, and the cursor of the next page.
    pub fn page<R>(
        &self,
        records: impl Iterator<Item = R>,
        id: impl Fn(&R) -> I,
    ) -> (Vec<R>, Option<String>) {
        let limit = self.limit.unwrap_or(1_000).clamp(1, 1_000);
        let after = |it: &R| self.cursor.as_ref().is_none_or(|cursor| id(it) > *cursor);
        let mut page: Vec<_> = records.filter(after).take(limit + 1).collect();
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().filter(|_| more).map(|it| id(it).to_string());
        (page, next)
    }
}

/// List API tokens
#[utoipa::path(
    get,
    path = "/v1/tokens",
    operation_id = "get_tokens",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before", format = "uuid"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::TokenList)),
    security(("bearer" = ["admin"])),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    RequireAdmin(_): RequireAdmin,
    Query(query): Query<IdCursorQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let (page, next_cursor) = query.page(view.state.tokens(), |token| token.id);
    let tokens = page.into_iter();
    let tokens = tokens.map(|token| to_api_token(token, view.state.token_scope(token.id), None));
    let body = api::TokenList {
        tokens: tokens.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

fn to_api_token(
    token: &TokenRecord,
    scope: Option<&TokenScope>,
    text: Option<String>,
) -> api::Token {
    let scope = scope.cloned().unwrap_or_default();
    api::Token {
        id: token.id.to_string(),
        name: token.name.clone(),
        role: to_api::role(token.role),
        created_by: token.created_by.clone(),
        expires_at: token.expires_ms.map(rfc3339),
        fleets: scope.fleets.iter().map(ToString::to_string).collect(),
        requests_per_s: scope.requests_per_s,
        concurrent: scope.concurrent,
        token: text,
    }
}

/// Validates the requested fleet restrictions and rate limits. Returns `None` if there are none.
fn parse_scope(params: &CreateTokenRequest) -> Result<Option<TokenScope>, ApiError> {
    let limits = [params.requests_per_s, params.concurrent];
    if params.fleets.is_empty() && limits == [None, None] {
        return Ok(None);
    }
    if params.fleets.len() > MAX_SCOPE_FLEETS || limits.contains(&Some(0)) {
        return Err(ApiError::bad_request(
            "bad-limits",
            format!("a token has at most {MAX_SCOPE_FLEETS} fleets, and limits of at least 1"),
        ));
    }
    if limits[1].is_some_and(|it| it > 100_000) || limits[0].is_some_and(|it| it > 1_000_000) {
        return Err(ApiError::bad_request(
            "bad-limits",
            "requests_per_s is at most 1000000, concurrent at most 100000",
        ));
    }
    let fleets = params.fleets.iter().map(|name| parse_fleet_name(name));
    Ok(Some(TokenScope {
        fleets: fleets.collect::<Result<_, _>>()?,
        requests_per_s: params.requests_per_s,
        concurrent: params.concurrent,
    }))
}

/// Create an API token
#[utoipa::path(
    post,
    path = "/v1/tokens",
    operation_id = "post_tokens",
    params(common::Write),
    request_body(content = inline(CreateTokenRequest)),
    responses((status = 201, body = api::Token), (status = 404)),
    security(("bearer" = ["admin"])),
)]
pub async fn create(
    State(api): State<Arc<ApiContext>>,
    RequireAdmin(caller): RequireAdmin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: CreateTokenRequest = parse_json(
        &body,
        "{\"name\", \"role\": viewer|operator|admin, \"ttl_s\"?, \"fleets\"?, \"requests_per_s\"?, \"concurrent\"?}",
    )?;
    if !(1..=100).contains(&params.name.chars().count()) {
        return Err(ApiError::bad_request(
            "bad-name",
            "a name must have 1 to 100 characters",
        ));
    }
    let scope = parse_scope(&params)?;
    let id = Uuid::new_v4();
    let ring = api.trust.ring();
    let text = ring.in_use().token_text(id);
    let mut record = TokenRecord {
        id,
        name: params.name,
        role: match params.role {
            api::Role::Viewer => TokenRole::Viewer,
            api::Role::Operator => TokenRole::Operator,
            api::Role::Admin => TokenRole::Admin,
        },
        sha256: Digest(sha2::Sha256::digest(text.as_bytes()).into()),
        created_by: caller.name.clone(),
        expires_ms: params
            .ttl_s
            .map(|ttl_s| expiry_from_ttl(&api, ttl_s))
            .transpose()?,
    };
    let command = match scope.clone() {
        None => Command::CreateToken(record.clone()),
        Some(scope) => Command::CreateScopedToken {
            record: record.clone(),
            scope,
        },
    };
    let fingerprint: [&[u8]; 2] = [b"POST token", &body];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    let (created_id, expires_ms) = created_token(&written)?;
    let text = if created_id == id {
        text
    } else {
        rederive_token_text(&api, &headers, created_id).await?
    };
    (record.id, record.expires_ms) = (created_id, expires_ms);
    let response = to_api_token(&record, scope.as_ref(), Some(text));
    Ok(written.with_headers((StatusCode::CREATED, Json(response)).into_response()))
}

/// Derives the text of a token that an earlier request created. This works only while the manager still holds the group secret
/// that the token was derived from.
async fn rederive_token_text(
    api: &ApiContext,
    headers: &HeaderMap,
    id: Uuid,
) -> Result<String, ApiError> {
    let view = api.group.linearizable(request_deadline(headers)?).await?;
    let stored_sha256 = view.state.token(id).map(|token| token.sha256);
    let ring = api.trust.ring();
    let texts = ring.all().map(|keys| keys.token_text(id));
    let sha256 = |text: &String| Digest(sha2::Sha256::digest(text.as_bytes()).into());
    texts
        .into_iter()
        .find(|text| Some(sha256(text)) == stored_sha256)
        .ok_or_else(|| token_text_gone_error(id))
}

/// The error for a retried request whose token was created, but whose text can no longer be derived.
pub fn token_text_gone_error(id: Uuid) -> ApiError {
    ApiError::new(
        StatusCode::CONFLICT,
        "token-text-gone",
        format!(
            "this request already created token {id}, which cannot be shown again: it was revoked, or its group secret was removed; revoke it and retry with a new Idempotency-Key"
        ),
    )
}

/// The id and expiry of the created token. For a replayed request, they are those of the first attempt.
pub fn created_token(written: &CommittedWrite) -> Result<(Uuid, Option<u64>), ApiError> {
    match written.output {
        CommandOutput::TokenCreated { id, expires_ms } => Ok((id, expires_ms)),
        _ => Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            "unexpected result of creating a token",
        )),
    }
}

/// Revoke an API or join token
#[utoipa::path(
    delete,
    path = "/v1/tokens/{id}",
    operation_id = "delete_tokens_id",
    params(("id" = String, Path, format = "uuid"), common::Write),
    responses((status = 204)),
    security(("bearer" = ["admin"])),
)]
pub async fn revoke(
    State(api): State<Arc<ApiContext>>,
    RequireAdmin(caller): RequireAdmin,
    Path(id): Path<Uuid>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let is_provisioned =
        |it: &TokenRecord| it.id == id && it.created_by == crate::provision::TOKEN_AUTHOR;
    if api
        .group
        .inspect(|state| state.tokens().any(is_provisioned))
    {
        return Err(ApiError::bad_request(
            "token-provisioned",
            "this token comes from `fleet_token_file` and would be created again: remove it there on every manager, which revokes it",
        ));
    }
    let command = Command::RevokeToken {
        id,
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE token", id.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    Ok(written.no_content())
}

pub fn parse_json<T: DeserializeOwned>(body: &[u8], expected_shape: &str) -> Result<T, ApiError> {
    let parsed = serde_json::from_slice(body).or_else(|error| {
        let value = serde_json::from_slice(body).map(normalize_integers);
        value.and_then(serde_json::from_value).map_err(|_| error)
    });
    parsed.map_err(|error| {
        ApiError::bad_request(
            "malformed",
            format!("the body must be {expected_shape}: {error}"),
        )
    })
}

/// Like [`parse_json`], but rejects arrays. Use it for bodies whose fields are all optional, which serde would otherwise fill
/// from an array by position.
pub fn parse_json_object<T: DeserializeOwned>(
    body: &[u8],
    expected_shape: &str,
) -> Result<T, ApiError> {
    if body.trim_ascii_start().starts_with(b"[") {
        let text = format!("the body must be {expected_shape}, not an array");
        return Err(ApiError::bad_request("malformed", text));
    }
    parse_json(body, expected_shape)
}

/// Converts floats such as `60.0` to integers. JSON treats them as equal, and some languages serialize integers that way.
fn normalize_integers(value: Value) -> Value {
    /// Above 2^53, an `f64` cannot represent every integer.
    const MAX_EXACT_INTEGER: f64 = 9_007_199_254_740_992.0;
    let as_integer =
        |number: f64| (number.fract() == 0.0 && number.abs() < MAX_EXACT_INTEGER).then_some(number);
    match value {
        Value::Number(number) => match number.as_f64().and_then(as_integer) {
            Some(integer) if number.is_f64() => (integer as i64).into(),
            _ => Value::Number(number),
        },
        Value::Array(items) => items.into_iter().map(normalize_integers).collect(),
        Value::Object(map) => map
            .into_iter()
            .map(|(key, it)| (key, normalize_integers(it)))
            .collect(),
        other => other,
    }
}

pub fn expiry_from_ttl(api: &ApiContext, ttl_s: u64) -> Result<u64, ApiError> {
    if !(1..=MAX_TTL_S).contains(&ttl_s) {
        return Err(ApiError::bad_request(
            "bad-ttl",
            format!("ttl_s must be 1 to {MAX_TTL_S} seconds"),
        ));
    }
    Ok(clock::group_time_ms(&api.group.stale().state) + ttl_s * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_number_may_have_a_point_and_any_other_may_not() {
        let parse_ttl = |ttl: &str| {
            let body = format!("{{\"name\": \"a\", \"role\": \"viewer\", \"ttl_s\": {ttl}}}");
            parse_json::<CreateTokenRequest>(body.as_bytes(), "")
                .ok()?
                .ttl_s
        };
        assert_eq!((parse_ttl("60"), parse_ttl("60.0")), (Some(60), Some(60)));
        assert_eq!(parse_ttl("6e1"), Some(60));
        assert_eq!(
            (parse_ttl("60.5"), parse_ttl("-60.0"), parse_ttl("1e30")),
            (None, None, None)
        );
    }
}
