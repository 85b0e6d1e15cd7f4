//! Handlers for a fleet's rollout policy, and for freezing and unfreezing the fleet.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, FleetName, ResourceKey, RolloutChange, RolloutOptions, RolloutPolicy,
    plan_batches,
};

use super::{
    checks::to_api_check, enforcement::to_api_enforcement, judge::to_api_settings, options,
    rollout_view,
};
use crate::http::{
    body::parse_json,
    handlers::configuration::MAX_MESSAGE_CHARS,
    openapi::common,
    path::FleetPath,
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};

fn fleet_policy(state: &ClusterState, fleet: &FleetName) -> api::FleetPolicy {
    let judge = state.fleet_judge(fleet);
    let checks = judge.checks.iter();
    let mut default_policy = None;
    if state.has_default_policy(fleet) {
        default_policy = Some(options::to_api_policy(&RolloutPolicy::fleet_default()));
    }
    let plan = state.current_policy(fleet).map(|_| {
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
        policy: state.policy(fleet).map(options::to_api_policy),
        default_policy,
        judge: Some(to_api_settings(&judge.settings)),
        checks: checks.map(|(name, it)| to_api_check(name, it)).collect(),
        enforcement: state.enforcement(fleet).map(to_api_enforcement),
        promotion: crate::http::handlers::promotion::rule::stored_rule(state, fleet),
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
pub async fn show(FleetPath(fleet): FleetPath, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::Policy(fleet.clone()), |state| {
        Some(fleet_policy(state, &fleet))
    })
    .await
}

/// Replace a fleet's rollout policy
///
/// `{"canary": "0", "batches": "rest", "verify_s": 0}` sends versions to all nodes at once. A rollout in progress keeps its rules.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "set_policy",
    params(common::Fleet, common::Update),
    request_body(content = api::RolloutPolicy),
    responses((status = 200, body = api::FleetPolicy)),
)]
pub async fn set(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params = parse_json(&body, "a policy such as {\"recommended\": true}")?;
    let command = Command::SetPolicy {
        fleet: fleet.clone(),
        policy: Some(options::parse_policy(params)?),
        by: write.author(),
    };
    let written = write
        .set(ResourceKey::Policy(fleet.clone()), &body, command)
        .await?;
    Ok(written.json(fleet_policy(&write.view().await?.state, &fleet)))
}

/// Remove a fleet's rollout policy
///
/// The default policy then applies: one canary for one minute. Below feature level 15, versions go to all nodes at once.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "remove_policy",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The fleet has no policy of its own")),
)]
pub async fn remove(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = Command::SetPolicy {
        fleet: fleet.clone(),
        policy: None,
        by: write.author(),
    };
    write.remove(ResourceKey::Policy(fleet), command).await
}

/// Freeze a fleet
///
/// Publications, restarts and gateway changes are rejected with 409 `frozen`, unless they come from a browser session or set
/// `attended` or `now`. Rollbacks are always allowed, and a rollout in progress continues.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "freeze_fleet",
    params(common::Fleet, common::Update),
    request_body(content = api::FreezeRequest),
    responses((status = 204, description = "The fleet is frozen")),
)]
pub async fn freeze(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: api::FreezeRequest = parse_json(&body, "{\"reason\"?}")?;
    if params.reason.chars().count() > MAX_MESSAGE_CHARS {
        let text = format!("the reason is longer than {MAX_MESSAGE_CHARS} characters");
        return Err(ApiError::bad_request("message-too-long", text));
    }
    let command = Command::SetFreeze {
        fleet: fleet.clone(),
        reason: Some(params.reason.trim().into()),
        by: write.author(),
    };
    let written = write
        .set(ResourceKey::Freeze(fleet), &body, command)
        .await?;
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
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = Command::SetFreeze {
        fleet: fleet.clone(),
        reason: None,
        by: write.author(),
    };
    write.remove(ResourceKey::Freeze(fleet), command).await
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
    FleetPath(fleet): FleetPath,
    read: ResourceRead,
) -> Result<Response, ApiError> {
    read.show(ResourceKey::Freeze(fleet.clone()), |state| {
        state.freeze(&fleet).map(rollout_view::freeze)
    })
    .await
}
