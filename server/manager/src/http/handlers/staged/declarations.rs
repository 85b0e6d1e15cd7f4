//! Handlers for the rule that losses need a declaration.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, FleetName, ResourceKey};

use crate::http::{
    body::parse_json_object,
    openapi::common,
    path::FleetPath,
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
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
pub async fn show(FleetPath(fleet): FleetPath, read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::Declarations(fleet.clone()), |state| {
        Some(stored_rule(state, &fleet))
    })
    .await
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
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let rule = parse_json_object(&body, "{\"required\": true}")?;
    let command = set_command(&fleet, rule, &write.caller.name);
    let written = write
        .set(ResourceKey::Declarations(fleet), &body, command)
        .await?;
    Ok(written.no_content())
}
