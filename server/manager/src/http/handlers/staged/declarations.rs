//! Handlers for the rule that losses need a declaration.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, FleetName, ResourceKey, WatchTopic};

use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{configuration::parse_fleet_name, tokens::parse_json_object},
        openapi::common,
        precondition::{propose_update, resource_response},
        problem::ApiError,
        read::{ReadOptions, read_state},
    },
    publishing::require_fleet,
};

pub fn stored_rule(state: &ClusterState, fleet: &FleetName) -> api::DeclarationRule {
    api::DeclarationRule {
        required: state.requires_declarations(fleet),
    }
}

pub fn set_command(fleet: &FleetName, rule: api::DeclarationRule, by: &str) -> Command {
    Command::RequireDeclarations {
        fleet: fleet.clone(),
        is_required: rule.required,
        by: by.into(),
    }
}

/// Get whether losses need a declaration
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/policy/declarations",
    operation_id = "get_declarations",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::DeclarationRule)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(fleet): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Fleets]).await?;
    require_fleet(&view.state, &fleet)?;
    let rule = stored_rule(&view.state, &fleet);
    Ok(resource_response(
        &api,
        &view,
        &ResourceKey::Declarations(fleet),
        rule,
    ))
}

/// Set whether losses need a declaration
///
/// If they do, a publication gets 409 `undeclared-loss` unless its `expect` covers the `consequences` of its diff. Going back, and
/// `now`, need none. Needs feature level 14.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/declarations",
    operation_id = "set_declarations",
    params(common::Fleet, common::Update),
    request_body(content = api::DeclarationRule),
    responses((status = 204, description = "The rule is stored")),
)]
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fingerprint: [&[u8]; 3] = [b"PUT declarations", fleet.as_bytes(), &body];
    let fleet = parse_fleet_name(&fleet)?;
    let rule = parse_json_object(&body, "{\"required\": true}")?;
    let command = set_command(&fleet, rule, &caller.name);
    let resource = ResourceKey::Declarations(fleet);
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}
