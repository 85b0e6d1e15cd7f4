//! Handlers that enforce a fleet's policy.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{Command, FleetName, PolicyEnforcement, ResourceKey};

use crate::http::{
    body::parse_json_object,
    openapi::common,
    path::FleetPath,
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};

pub fn to_api_enforcement(enforcement: PolicyEnforcement) -> api::Enforcement {
    api::Enforcement {
        second_person: enforcement.needs_second_person,
        allow_trials: enforcement.allows_trials,
    }
}

pub fn set_command(fleet: &FleetName, enforcement: Option<api::Enforcement>, by: &str) -> Command {
    Command::SetEnforcement {
        fleet: fleet.clone(),
        enforcement: enforcement.map(|enforcement| PolicyEnforcement {
            needs_second_person: enforcement.second_person,
            allows_trials: enforcement.allow_trials,
        }),
        by: by.into(),
    }
}

/// Get how a fleet's policy is enforced
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "get_enforcement",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::Enforcement)),
)]
pub async fn show(FleetPath(fleet): FleetPath, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::Enforcement(fleet.clone()), |state| {
        state.enforcement(&fleet).map(to_api_enforcement)
    })
    .await
}

/// Enforce a fleet's policy
///
/// A request that would weaken the policy then gets 403 `policy-enforced`, unless an admin gives a reason in `override`. Aborting,
/// and rolling back to the previous version, always work at once.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "set_enforcement",
    params(common::Fleet, common::Update),
    request_body(content = api::Enforcement),
    responses((status = 204, description = "The policy is enforced")),
)]
pub async fn set(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let enforcement = parse_json_object(&body, "{\"second_person\"?}")?;
    let command = set_command(&fleet, Some(enforcement), &write.caller.name);
    let written = write
        .set(ResourceKey::Enforcement(fleet), &body, command)
        .await?;
    Ok(written.no_content())
}

/// Stop enforcing a fleet's policy
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "remove_enforcement",
    params(common::Fleet, common::Update),
    responses((status = 204, description = "The policy is not enforced")),
)]
pub async fn remove(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = set_command(&fleet, None, &write.caller.name);
    write.remove(ResourceKey::Enforcement(fleet), command).await
}
