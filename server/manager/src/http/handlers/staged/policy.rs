//! Handlers for a fleet's rollout policy, and for freezing and unfreezing the fleet.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, FleetName, ResourceKey, RolloutChange, RolloutOptions, USAGE_LEVEL,
    WatchTopic, plan_batches,
};

use super::{
    checks::to_api_check, declarations::stored_rule, enforcement::to_api_enforcement,
    judge::to_api_settings, options, rollout_view,
};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::{MAX_MESSAGE_CHARS, parse_fleet_name},
            tokens::parse_json,
        },
        middleware::deadline::request_deadline,
        openapi::common,
        precondition::{not_found, propose_update, resource_response},
        problem::ApiError,
        read::{ReadOptions, linearizable, read_state},
    },
    publishing::require_fleet,
};

fn fleet_policy(state: &ClusterState, fleet: &FleetName) -> api::FleetPolicy {
    let judge = state.fleet_judge(fleet);
    let checks = judge.checks.iter();
    let policy = state.policy(fleet);
    let plan = policy.map(|_| {
        plan_batches(
            state,
            fleet,
            RolloutChange::Version,
            &RolloutOptions::default(),
            &[],
        )
    });
    api::FleetPolicy {
        fleet: fleet.to_string(),
        policy: policy.map(options::to_api_policy),
        judge: Some(to_api_settings(&judge.settings)),
        checks: checks.map(|(name, it)| to_api_check(name, it)).collect(),
        enforcement: state.enforcement(fleet).map(to_api_enforcement),
        declarations: (state.meta().feature_level >= USAGE_LEVEL)
            .then(|| stored_rule(state, fleet)),
        freeze: state.freeze(fleet).map(rollout_view::freeze),
        preview: plan.map(|plan| api::RolloutPreview {
            rules: options::to_api_rules(&plan.rules),
            batches: plan
                .batches
                .iter()
                .map(|it| it.members.len() as u32)
                .collect(),
            duration_s: plan.duration_ms() / 1_000,
        }),
    }
}

/// Get a fleet's rollout policy, and the plan that a rollout would follow
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "show_policy",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::FleetPolicy)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(fleet): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Fleets, WatchTopic::Nodes]).await?;
    require_fleet(&view.state, &fleet)?;
    let body = fleet_policy(&view.state, &fleet);
    Ok(resource_response(
        &api,
        &view,
        &ResourceKey::Policy(fleet),
        body,
    ))
}

/// Replace a fleet's rollout policy
///
/// A rollout in progress keeps its rules. Needs feature level 11.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "set_policy",
    params(common::Fleet, common::Update),
    request_body(content = api::RolloutPolicy),
    responses((status = 200, body = api::FleetPolicy)),
)]
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let params = parse_json(&body, "a policy such as {\"recommended\": true}")?;
    let command = Command::SetPolicy {
        fleet: fleet.clone(),
        policy: Some(options::parse_policy(params)?),
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 3] = [b"PUT policy", fleet.as_str().as_bytes(), &body];
    let resource = ResourceKey::Policy(fleet.clone());
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    let view = linearizable(&api, request_deadline(&headers)?).await?;
    Ok(written.with_headers(Json(fleet_policy(&view.state, &fleet)).into_response()))
}

/// Remove a fleet's rollout policy
///
/// Versions are then sent to all nodes at once.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "remove_policy",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet now has no policy")),
)]
pub async fn remove(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let command = Command::SetPolicy {
        fleet: parse_fleet_name(&fleet)?,
        policy: None,
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE policy", fleet.as_bytes()];
    let resource = ResourceKey::Policy(parse_fleet_name(&fleet)?);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}

/// Freeze a fleet
///
/// Publications, restarts and gateway changes are rejected with 409 `frozen`, unless they come from a browser session or set
/// `attended` or `now`. Rollbacks are always allowed, and a rollout in progress continues. Needs feature level 11.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "freeze_fleet",
    params(common::Fleet, common::Update),
    request_body(content = api::FreezeRequest),
    responses((status = 204, description = "The fleet is frozen")),
)]
pub async fn freeze(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: api::FreezeRequest = parse_json(&body, "{\"reason\"?}")?;
    if params.reason.chars().count() > MAX_MESSAGE_CHARS {
        let text = format!("the reason is longer than {MAX_MESSAGE_CHARS} characters");
        return Err(ApiError::bad_request("message-too-long", text));
    }
    let command = Command::SetFreeze {
        fleet: parse_fleet_name(&fleet)?,
        reason: Some(params.reason.trim().into()),
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 3] = [b"PUT freeze", fleet.as_bytes(), &body];
    let resource = ResourceKey::Freeze(parse_fleet_name(&fleet)?);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}

/// Unfreeze a fleet
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "unfreeze_fleet",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet is not frozen")),
)]
pub async fn unfreeze(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let command = Command::SetFreeze {
        fleet: parse_fleet_name(&fleet)?,
        reason: None,
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE freeze", fleet.as_bytes()];
    let resource = ResourceKey::Freeze(parse_fleet_name(&fleet)?);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}

/// Get a fleet's freeze
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "get_freeze",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::Freeze)),
)]
pub async fn show_freeze(
    State(api): State<Arc<ApiContext>>,
    Path(fleet): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Fleets]).await?;
    require_fleet(&view.state, &fleet)?;
    let resource = ResourceKey::Freeze(fleet.clone());
    let Some(freeze) = view.state.freeze(&fleet) else {
        return Err(not_found(resource));
    };
    Ok(resource_response(
        &api,
        &view,
        &resource,
        rollout_view::freeze(freeze),
    ))
}
