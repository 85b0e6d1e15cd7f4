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
    ClusterState, Command, FleetName, RolloutChange, RolloutOptions, WatchTopic, plan_batches,
};

use super::{checks::to_api_check, judge::to_api_settings, options, rollout_view};
use crate::{
    http::{
        ApiContext,
        auth::access::{RequireOperator, RequireViewer},
        handlers::{
            configuration::{MAX_MESSAGE_CHARS, parse_fleet_name},
            tokens::parse_json,
        },
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        write,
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
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    RequireViewer(_): RequireViewer,
    Path(fleet): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Fleets, WatchTopic::Nodes]).await?;
    require_fleet(&view.state, &fleet)?;
    Ok(json_response(&view, fleet_policy(&view.state, &fleet)))
}

/// Replace a fleet's rollout policy
///
/// A rollout in progress keeps its rules. Needs feature level 11.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "set_policy",
    params(common::Fleet, common::Write),
    request_body(content = api::RolloutPolicy),
    responses((status = 200, body = api::FleetPolicy)),
    security(("bearer" = ["operator"])),
)]
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(caller): RequireOperator,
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
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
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
    params(common::Fleet, common::Write),
    responses((status = 204, description = "The fleet now has no policy")),
    security(("bearer" = ["operator"])),
)]
pub async fn remove(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(caller): RequireOperator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let command = Command::SetPolicy {
        fleet: parse_fleet_name(&fleet)?,
        policy: None,
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE policy", fleet.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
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
    params(common::Fleet, common::Write),
    request_body(content = api::FreezeRequest),
    responses((status = 204, description = "The fleet is frozen")),
    security(("bearer" = ["operator"])),
)]
pub async fn freeze(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(caller): RequireOperator,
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
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    Ok(written.no_content())
}

/// Unfreeze a fleet
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "unfreeze_fleet",
    params(common::Fleet, common::Write),
    responses((status = 204, description = "The fleet is not frozen")),
    security(("bearer" = ["operator"])),
)]
pub async fn unfreeze(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(caller): RequireOperator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let command = Command::SetFreeze {
        fleet: parse_fleet_name(&fleet)?,
        reason: None,
        by: caller.name.clone(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE freeze", fleet.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    Ok(written.no_content())
}
