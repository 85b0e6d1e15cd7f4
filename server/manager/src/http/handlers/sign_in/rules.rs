//! Handlers for the rules that give signed-in people and workloads their rights.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Command, GrantSet, IdentityCommand, ResourceKey, SignInRule, WatchTopic};

use super::{check_name, identity_command};
use crate::{
    http::{
        ApiContext,
        body::parse_json_object,
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::{ResourceRead, WriteRequest, not_found},
        to_api,
    },
    sign_in::validate_rule,
};

pub fn to_api_rule(name: &str, rule: &SignInRule) -> api::SignInRule {
    let highest = GrantSet::from_iter(rule.grants()).single_role();
    api::SignInRule {
        name: name.into(),
        provider: rule.provider.clone(),
        claims: rule.claims.clone(),
        role: to_api::role(highest.role),
        grant: highest.grant.map(to_api::grant),
        grants: rule.kinds.iter().map(|kind| kind.name().into()).collect(),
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
pub async fn show(Path(name): Path<String>, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::SignInRule(name.clone()), |state| {
        Some(to_api_rule(&name, state.sign_in_rule(&name)?))
    })
    .await
}

/// Add or replace a sign-in rule
///
/// A change ends the tokens that were issued under it.
#[utoipa::path(
    put,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "set_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update),
    request_body(content = api::SignInRuleRequest),
    responses((status = 204, description = "The rule is stored"), (status = 404)),
)]
pub async fn set(
    Path(name): Path<String>,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    check_name(&name)?;
    let expected_shape = "{\"provider\", \"claims\", \"role\" or \"grant\" or \"grants\", \"team\"?, \"fleets\"?, \"ttl_s\"?}";
    let request: api::SignInRuleRequest = parse_json_object(&body, expected_shape)?;
    let state = write.view().await?.state;
    let Some(provider) = state.sign_in_provider(&request.provider) else {
        return Err(not_found(ResourceKey::SignInProvider(request.provider)));
    };
    let command = set_command(&name, Some(validate_rule(request, provider)?));
    let written = write
        .set(ResourceKey::SignInRule(name), &body, command)
        .await?;
    Ok(written.no_content())
}

/// Remove a sign-in rule, and end its tokens
#[utoipa::path(
    delete,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "remove_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The rule is removed")),
)]
pub async fn remove(Path(name): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let command = set_command(&name, None);
    write.remove(ResourceKey::SignInRule(name), command).await
}

pub fn set_command(name: &str, rule: Option<SignInRule>) -> Command {
    identity_command(IdentityCommand::set_rule(name, rule))
}
