//! Handlers for the rules that give signed-in people and workloads their rights.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Edit, GrantKind, GrantSet, ResourceKey, SignInRule, WatchTopic,
};

use super::check_name;
use crate::{
    http::{
        ApiContext,
        kind::{Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::not_found,
        to_api,
    },
    sign_in::validate_rule,
};

pub struct RuleKind;

impl Kind for RuleKind {
    type Spec = api::SignInRuleRequest;
    type View = api::SignInRule;

    const PLACE: &'static [&'static str] = &["sign_in_rules", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["role", "grant"],
        edits: |state, id, view| Ok(vec![Self::edit(state, id, to_spec(view))?]),
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::SignInRule(id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        let rule = state.sign_in_rule(&id.name)?;
        let mut spec = to_spec(to_api_rule(&id.name, rule));
        // Where the shorter form says the same, people write that.
        if let Some(grant) = rule.released_grant() {
            spec.grants.clear();
            spec.grant = GrantKind::released_grant(grant.kind).map(to_api::grant);
            if grant.kind.is_role() {
                spec.role = Some(to_api::role(grant.kind.role()));
            }
        }
        Some(spec)
    }

    fn edit(state: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        check_name(&id.name)?;
        let Some(provider) = state.sign_in_provider(&spec.provider) else {
            return Err(not_found(ResourceKey::SignInProvider(spec.provider)));
        };
        Ok(Edit::SignInRule(
            id.name,
            Box::new(validate_rule(spec, provider)?),
        ))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        Some(to_api_rule(&id.name, state.sign_in_rule(&id.name)?))
    }
}

fn to_spec(view: api::SignInRule) -> api::SignInRuleRequest {
    let claims = view
        .claims
        .into_iter()
        .map(|(claim, values)| match values.as_slice() {
            [value] => (claim, value.as_str().into()),
            values => (claim, values.into()),
        });
    api::SignInRuleRequest {
        provider: view.provider,
        claims: claims.collect(),
        role: None,
        grant: None,
        grants: view.grants,
        team: view.team,
        fleets: view.fleets,
        ttl_s: view.ttl_s,
    }
}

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
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<RuleKind>().await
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
    responses((status = 200, body = api::SignInRule), (status = 404)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<RuleKind>(&body).await
}

/// Remove a sign-in rule, and end its tokens
#[utoipa::path(
    delete,
    path = "/v1/sign-in/rules/{name}",
    operation_id = "remove_sign_in_rule",
    params(("name" = String, Path, example = "orders-team", pattern = "^[A-Za-z0-9._-]{1,63}$"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The rule is removed")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<RuleKind>().await
}
