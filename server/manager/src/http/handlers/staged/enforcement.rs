//! Handlers that enforce a fleet's policy.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Command, FleetName, PolicyEnforcement, ResourceKey, WatchTopic};

use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{configuration::parse_fleet_name, tokens::parse_json_object},
        openapi::common,
        precondition::{not_found, propose_update, resource_response},
        problem::ApiError,
        read::{ReadOptions, read_state},
    },
    publishing::require_fleet,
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
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(fleet): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Fleets]).await?;
    require_fleet(&view.state, &fleet)?;
    let resource = ResourceKey::Enforcement(fleet.clone());
    let Some(enforcement) = view.state.enforcement(&fleet) else {
        return Err(not_found(resource));
    };
    Ok(resource_response(
        &api,
        &view,
        &resource,
        to_api_enforcement(enforcement),
    ))
}

/// Enforce a fleet's policy
///
/// A request that would weaken the policy then gets 403 `policy-enforced`, unless an admin gives a reason in `override`. Aborting,
/// and rolling back to the previous version, always work at once. Needs feature level 13.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/enforcement",
    operation_id = "set_enforcement",
    params(common::Fleet, common::Update),
    request_body(content = api::Enforcement),
    responses((status = 204, description = "The policy is enforced")),
)]
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fingerprint: [&[u8]; 3] = [b"PUT enforcement", fleet.as_bytes(), &body];
    let fleet = parse_fleet_name(&fleet)?;
    let enforcement = parse_json_object(&body, "{\"second_person\"?}")?;
    let command = set_command(&fleet, Some(enforcement), &caller.name);
    let resource = ResourceKey::Enforcement(fleet);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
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
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let fingerprint: [&[u8]; 2] = [b"DELETE enforcement", fleet.as_bytes()];
    let fleet = parse_fleet_name(&fleet)?;
    let command = set_command(&fleet, None, &caller.name);
    let resource = ResourceKey::Enforcement(fleet);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}
