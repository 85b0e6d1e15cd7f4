//! A fleet's rollout policy, and its freeze.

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

use super::{checks::shown_check, how, judge::shown_settings, shown};
use crate::http::{
    Api,
    access::{Operator, Viewer},
    configuration::{MAX_TEXT, existing, fleet_name},
    deadline::deadline,
    openapi::common,
    problem::Failure,
    read::{Read, answer, linearizable, view},
    tokens::parse,
    write,
};

fn of(state: &ClusterState, fleet: &FleetName) -> api::FleetPolicy {
    let judge = state.fleet_judge(fleet);
    let checks = judge.checks.iter();
    let policy = state.policy(fleet);
    let plan = policy.map(|_| {
        plan_batches(
            state,
            (fleet, RolloutChange::Version),
            &RolloutOptions::default(),
            &[],
        )
    });
    api::FleetPolicy {
        fleet: fleet.to_string(),
        policy: policy.map(how::shown_policy),
        judge: Some(shown_settings(&judge.settings)),
        checks: checks.map(|(name, it)| shown_check(name, it)).collect(),
        freeze: state.freeze(fleet).map(shown::freeze),
        preview: plan.map(|plan| api::RolloutPreview {
            rules: how::shown_rules(&plan.rules),
            batches: plan
                .batches
                .iter()
                .map(|it| it.members.len() as u32)
                .collect(),
            duration_s: plan.duration_ms() / 1_000,
        }),
    }
}

/// A fleet's rollout policy, and what a rollout would do
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "show_policy",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::FleetPolicy)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Path(fleet): Path<String>,
    read: Read,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let view = view(&api, &read, &[WatchTopic::Fleets, WatchTopic::Nodes]).await?;
    existing(&view.state, &fleet)?;
    Ok(answer(&view, of(&view.state, &fleet)))
}

/// Replace a fleet's rollout policy
///
/// A rollout that is under way keeps its rules. Needs feature level 11.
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
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let asked = parse(&body, "a policy such as {\"recommended\": true}")?;
    let command = Command::SetPolicy {
        fleet: fleet.clone(),
        policy: Some(how::policy(asked)?),
        by: caller.name.clone(),
    };
    let request: [&[u8]; 3] = [b"PUT policy", fleet.as_str().as_bytes(), &body];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    let view = linearizable(&api, deadline(&headers)?).await?;
    Ok(written.label(Json(of(&view.state, &fleet)).into_response()))
}

/// Remove a fleet's rollout policy
///
/// Versions then go to all nodes at once.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy",
    operation_id = "remove_policy",
    params(common::Fleet, common::Write),
    responses((status = 204, description = "It has none")),
    security(("bearer" = ["operator"])),
)]
pub async fn remove(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let command = Command::SetPolicy {
        fleet: fleet_name(&fleet)?,
        policy: None,
        by: caller.name.clone(),
    };
    let request: [&[u8]; 2] = [b"DELETE policy", fleet.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}

/// Freeze a fleet
///
/// Publications, restarts and gateway changes get 409 `frozen`, unless they come from a browser's session or say `attended` or `now`.
/// Going back is always possible, and a rollout that is under way goes on. Needs feature level 11.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "freeze_fleet",
    params(common::Fleet, common::Write),
    request_body(content = api::FreezeRequest),
    responses((status = 204, description = "Frozen")),
    security(("bearer" = ["operator"])),
)]
pub async fn freeze(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: api::FreezeRequest = parse(&body, "{\"reason\"?}")?;
    if asked.reason.chars().count() > MAX_TEXT {
        let text = format!("the reason is longer than {MAX_TEXT} characters");
        return Err(Failure::bad_request("message-too-long", text));
    }
    let command = Command::SetFreeze {
        fleet: fleet_name(&fleet)?,
        reason: Some(asked.reason.trim().into()),
        by: caller.name.clone(),
    };
    let request: [&[u8]; 3] = [b"PUT freeze", fleet.as_bytes(), &body];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}

/// End a fleet's freeze
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/freeze",
    operation_id = "unfreeze_fleet",
    params(common::Fleet, common::Write),
    responses((status = 204, description = "Not frozen")),
    security(("bearer" = ["operator"])),
)]
pub async fn unfreeze(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let command = Command::SetFreeze {
        fleet: fleet_name(&fleet)?,
        reason: None,
        by: caller.name.clone(),
    };
    let request: [&[u8]; 2] = [b"DELETE freeze", fleet.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}
