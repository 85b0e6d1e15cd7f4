//! Handlers that list, create and revoke API tokens.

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
    ClusterState, Command, CommandError, CommandOutput, Grant, GrantSet, IdentityCommand, NewToken,
    TokenRecord, TokenScope, WatchTopic,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};
use uuid::Uuid;

use super::{join_tokens, sign_in::identity_command};
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::{authenticate::token_digest, caller::ApiCaller},
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        page::IdCursorQuery,
        path::parse_fleet_name,
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        resource::WriteRequest,
        to_api,
        write::{self, CommittedWrite},
    },
    sign_in,
};

const MAX_TTL_S: u64 = 366 * 86_400;

/// Maximum number of fleets that a token can be restricted to.
const MAX_SCOPE_FLEETS: usize = 100;
const MAX_GRANTS: usize = 100;

/// The new token's name, role and optional restrictions
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct CreateTokenRequest {
    #[schema(min_length = 1, max_length = 100)]
    name: String,
    role: Option<api::Role>,
    /// Replaces `role`
    grant: Option<api::Grant>,
    /// Replaces `role`, `grant`, `team` and `fleets`. The grants add up
    #[serde(default)]
    #[schema(max_items = 100)]
    grants: Vec<api::ScopedGrant>,
    /// The only team for which the token acts. Takes no `role`; `grant` defaults to `publish`
    #[schema(pattern = "^[a-z0-9][a-z0-9-]{0,62}$")]
    team: Option<String>,
    /// Lifetime of the token, in seconds; if absent, the token is valid until revoked
    #[schema(minimum = 1, maximum = 31622400)]
    ttl_s: Option<u64>,
    /// The only fleets that the token may read and change; empty means all
    #[serde(default)]
    #[schema(max_items = 100, pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleets: Vec<String>,
    /// Has no effect: a token with `fleets` sees no other fleet
    #[serde(default)]
    isolated: bool,
    /// Maximum requests per second, per manager
    #[schema(minimum = 1, maximum = 1000000)]
    requests_per_s: Option<u32>,
    /// Maximum concurrent requests, per manager
    #[schema(minimum = 1, maximum = 100000)]
    concurrent: Option<u32>,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct OriginQuery {
    /// Only the tokens that came from signing in, or only the others
    exchanged: Option<bool>,
}

/// List API tokens
#[utoipa::path(
    get,
    path = "/v1/tokens",
    operation_id = "get_tokens",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before", format = "uuid"),
        OriginQuery,
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::TokenList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<IdCursorQuery>,
    Query(origin): Query<OriginQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let selected = view.state.tokens().filter(|token| {
        let is_exchanged = view.state.token_details(token.id).is_exchanged();
        origin.exchanged.is_none_or(|wanted| wanted == is_exchanged)
    });
    let (page, next_cursor) = query.page(selected, |token| token.id);
    let tokens = page.into_iter();
    let tokens = tokens.map(|token| to_api_token(&view.state, token));
    let body = api::TokenList {
        tokens: tokens.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get an API token, without its text
#[utoipa::path(
    get,
    path = "/v1/tokens/{id}",
    operation_id = "get_token",
    params(("id" = String, Path, format = "uuid"), common::Read),
    responses((status = 200, body = api::Token)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<Uuid>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let token = view.state.token(id).ok_or(CommandError::NoSuchToken)?;
    Ok(json_response(&view, to_api_token(&view.state, token)))
}

pub fn to_api_token(state: &ClusterState, token: &TokenRecord) -> api::Token {
    let scope = state.token_scope(token.id).cloned().unwrap_or_default();
    let details = state.token_details(token.id);
    api::Token {
        id: token.id.to_string(),
        name: token.name.clone(),
        role: to_api::role(token.role),
        created_by: token.created_by.clone(),
        expires_at: token.expires_ms.map(rfc3339),
        fleets: scope.fleets.iter().map(ToString::to_string).collect(),
        requests_per_s: scope.requests_per_s,
        concurrent: scope.concurrent,
        isolated: !scope.fleets.is_empty(),
        grant: details.grant.map(to_api::grant),
        teams: details.teams.names().map(Into::into).collect(),
        grants: state
            .grants_of(token)
            .iter()
            .map(to_api::scoped_grant)
            .collect(),
        created_at: details.created_ms.map(rfc3339),
        last_used_at: details.last_used_ms.map(rfc3339),
        exchanged: details.is_exchanged(),
        token: None,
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

fn parse_grants(params: &CreateTokenRequest) -> Result<GrantSet, ApiError> {
    let malformed = |detail: String| ApiError::bad_request("malformed", detail);
    let to_grant = |kind, team: &Option<String>, fleets: &[String]| {
        let fleets = fleets.iter().map(|name| parse_fleet_name(name));
        Ok(Grant {
            kind,
            team: team.clone(),
            fleets: fleets.collect::<Result<_, ApiError>>()?,
        })
    };
    if params.grants.is_empty() {
        let kind = sign_in::released_kind(params.role, params.grant, params.team.as_deref());
        let kind = kind.map_err(|error| malformed(error.to_string()))?;
        return [to_grant(kind, &params.team, &params.fleets)]
            .into_iter()
            .collect();
    }
    if params.role.is_some()
        || params.grant.is_some()
        || params.team.is_some()
        || !params.fleets.is_empty()
    {
        return Err(malformed(
            "`grants` replaces `role`, `grant`, `team` and `fleets`: leave those out".into(),
        ));
    }
    if params.grants.len() > MAX_GRANTS
        || params
            .grants
            .iter()
            .any(|grant| grant.fleets.len() > MAX_SCOPE_FLEETS)
    {
        let detail = format!(
            "a token has at most {MAX_GRANTS} grants, each with at most {MAX_SCOPE_FLEETS} fleets"
        );
        return Err(ApiError::bad_request("bad-limits", detail));
    }
    let grants = params.grants.iter().map(|grant| {
        let kind = sign_in::parse_kind(&grant.kind, grant.team.as_deref());
        to_grant(
            kind.map_err(|error| malformed(error.to_string()))?,
            &grant.team,
            &grant.fleets,
        )
    });
    grants.collect()
}

fn require_teams(state: &ClusterState, grants: &GrantSet) -> Result<(), ApiError> {
    for team in grants.iter().filter_map(|grant| grant.team.as_ref()) {
        if state
            .fleets()
            .all(|fleet| state.team(&fleet.name, team).is_none())
        {
            let detail = format!("no fleet has a team {team:?}: add it first with `teams set`");
            return Err(ApiError::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "bad-team",
                detail,
            ));
        }
    }
    Ok(())
}

/// Create an API token
#[utoipa::path(
    post,
    path = "/v1/tokens",
    operation_id = "post_tokens",
    params(common::Write),
    request_body(content = inline(CreateTokenRequest)),
    responses((status = 201, body = api::Token), (status = 404)),
)]
pub async fn create(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: CreateTokenRequest = parse_json(
        &body,
        "{\"name\", \"role\": viewer|operator|admin or \"grant\": check|publish or \"grants\", \"team\"?, \"ttl_s\"?, \"fleets\"?, \"requests_per_s\"?, \"concurrent\"?}",
    )?;
    if !(1..=100).contains(&params.name.chars().count()) {
        return Err(ApiError::bad_request(
            "bad-name",
            "a name must have 1 to 100 characters",
        ));
    }
    let scope = parse_scope(&params)?;
    let grants = parse_grants(&params)?;
    api.group.inspect(|state| require_teams(state, &grants))?;
    let level = api.group.inspect(|state| state.meta().feature_level);
    // Managers of 0.4.0 hide other fleets only from a token that has details.
    let has_details = !params.fleets.is_empty()
        || !params.grants.is_empty()
        || grants.iter().any(|grant| !grant.kind.is_role());
    if params.isolated && params.fleets.is_empty() && params.grants.is_empty() {
        return Err(ApiError::bad_request(
            "bad-limits",
            "an isolated token needs `fleets`",
        ));
    }
    let id = Uuid::new_v4();
    let ring = api.trust.ring();
    let text = ring.in_use().token_text(id, level);
    let mut record = TokenRecord {
        id,
        name: params.name,
        role: grants.single_role().role,
        sha256: token_digest(&text),
        created_by: caller.name.clone(),
        expires_ms: params
            .ttl_s
            .map(|ttl_s| expiry_from_ttl(&api, ttl_s))
            .transpose()?,
    };
    let command = match scope {
        scope if has_details => {
            let token = NewToken::with_grants(record.clone(), scope.unwrap_or_default(), &grants);
            identity_command(IdentityCommand::create_token(token, grants))
        }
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
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    let response = api::Token {
        token: Some(text),
        // A retry gets the first response.
        last_used_at: None,
        ..to_api_token(&state, &record)
    };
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
    let texts = ring.all().flat_map(|keys| keys.possible_token_texts(id));
    texts
        .into_iter()
        .find(|text| Some(token_digest(text)) == stored_sha256)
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
)]
pub async fn revoke(Path(id): Path<Uuid>, write: WriteRequest) -> Result<Response, ApiError> {
    if write.caller.is_bound_to_fleets() {
        let state = write.view().await?.state;
        write
            .caller
            .require_in_scope(state.join_token(id).and_then(join_tokens::fleet_of))?;
    }
    let is_provisioned =
        |it: &TokenRecord| it.id == id && it.created_by == crate::provision::TOKEN_AUTHOR;
    if write
        .api
        .group
        .inspect(|state| state.tokens().any(is_provisioned))
    {
        return Err(ApiError::bad_request(
            "token-provisioned",
            "this token comes from `fleet_token_file` and would be created again: remove it there on every manager, which revokes it",
        ));
    }
    if write
        .api
        .group
        .inspect(|state| state.restore_token().is_some_and(|token| token.id == id))
    {
        let detail = "this token reviews the restore, whose other tokens are suspended: run `snapshot review --confirm` first";
        return Err(ApiError::new(StatusCode::CONFLICT, "rejected", detail));
    }
    let command = Command::RevokeToken {
        id,
        by: write.author(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE token", id.as_bytes()];
    let written = write.propose(&fingerprint, command).await?;
    Ok(written.no_content())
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
