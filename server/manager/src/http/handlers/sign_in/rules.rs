//! Handlers for the rules that give signed-in people and workloads their rights.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{IdentityCommand, ResourceKey, SignInRule, WatchTopic};

use super::{check_name, identity_command};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::tokens::{IdCursorQuery, parse_json_object},
        middleware::deadline::request_deadline,
        openapi::common,
        precondition::{not_found, propose_update, resource_response},
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        to_api,
    },
    sign_in::validate_rule,
};

pub fn to_api_rule(name: &str, rule: &SignInRule) -> api::SignInRule {
    api::SignInRule {
        name: name.into(),
        provider: rule.provider.clone(),
        claims: rule.claims.clone(),
        role: to_api::role(rule.role),
        grant: rule.grant.map(to_api::grant),
        fleets: rule.fleets.iter().map(ToString::to_string).collect(),
        ttl_s: rule.ttl_s,
        team: rule.team.clone(),
    }
}

/// List the sign-in rules
#[utoipa::path(
    get,
    path = "/v1/sign-in/rules",
    operation_id = "list_sign_in_rules",
    params(
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::SignInRuleList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    Query(query): Query<IdCursorQuery<String>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let (page, next_cursor) =
        query.page(view.state.sign_in_rules(), |(name, _)| String::clone(name));
    let rules = page
        .into_iter()
        .map(|(name, rule)| to_api_rule(name, rule))
        .collect();
    Ok(json_response(
        &view,
        api::SignInRuleList { rules, next_cursor },
    ))
}

/// Get a sign-in rule
#[utoipa::path(
    get,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "get_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Read),
    responses((status = 200, body = api::SignInRule)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(name): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let resource = ResourceKey::SignInRule(name.clone());
    let Some(rule) = view.state.sign_in_rule(&name) else {
        return Err(not_found(resource));
    };
    Ok(resource_response(
        &api,
        &view,
        &resource,
        to_api_rule(&name, rule),
    ))
}

/// Add or replace a sign-in rule
///
/// A change ends the tokens that were issued under it. Needs feature level 13.
#[utoipa::path(
    put,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "set_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update),
    request_body(content = api::SignInRuleRequest),
    responses((status = 204, description = "The rule is stored"), (status = 404)),
)]
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(name): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let expected_shape =
        "{\"provider\", \"claims\", \"role\" or \"grant\", \"team\"?, \"fleets\"?, \"ttl_s\"?}";
    let request: api::SignInRuleRequest = parse_json_object(&body, expected_shape)?;
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    let Some(provider) = state.sign_in_provider(&request.provider) else {
        return Err(not_found(ResourceKey::SignInProvider(request.provider)));
    };
    let rule = validate_rule(request, provider)?;
    let fingerprint: [&[u8]; 3] = [b"PUT sign-in rule", name.as_bytes(), &body];
    update(&api, &caller, &headers, &fingerprint, &name, Some(rule)).await
}

/// Remove a sign-in rule, and end its tokens
#[utoipa::path(
    delete,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "remove_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update),
    responses((status = 204, description = "The rule is removed")),
)]
pub async fn remove(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let fingerprint: [&[u8]; 2] = [b"DELETE sign-in rule", name.as_bytes()];
    update(&api, &caller, &headers, &fingerprint, &name, None).await
}

async fn update(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    fingerprint: &[&[u8]],
    name: &str,
    rule: Option<SignInRule>,
) -> Result<Response, ApiError> {
    let resource = ResourceKey::SignInRule(name.into());
    let command = identity_command(IdentityCommand::SetRule {
        name: name.into(),
        rule,
    });
    let written = propose_update(api, caller, headers, fingerprint, resource, command).await?;
    Ok(written.no_content())
}
