//! The routes with which clients of release 0.4.0 require declarations, which every fleet does.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{EditBatch, ResourceKey};

use super::options::bad_policy;
use crate::http::{
    body::parse_json_object,
    openapi::common,
    path::FleetPath,
    precondition::{read_preconditions, resource_response},
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};
use crate::publishing::require_fleet;

pub fn check_rule(rule: api::DeclarationRule) -> Result<(), &'static str> {
    if !rule.required {
        return Err("losses always need a declaration: pass `--expect` with each publication");
    }
    Ok(())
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
    let rule = api::DeclarationRule { required: true };
    read.show(ResourceKey::Declarations(fleet), |_| Some(rule))
        .await
}

/// Confirm that losses need a declaration
///
/// They always do, so nothing is stored, and `false` gets 422.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/policy/declarations",
    operation_id = "set_declarations",
    params(common::Fleet, common::Update),
    request_body(content = api::DeclarationRule),
    responses((status = 200, body = api::DeclarationRule)),
)]
pub async fn set(
    FleetPath(fleet): FleetPath,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let rule = parse_json_object(&body, "{\"required\": true}")?;
    check_rule(rule).map_err(bad_policy)?;
    let view = write.view().await?;
    require_fleet(&view.state, &fleet)?;
    let resource = ResourceKey::Declarations(fleet);
    let batch = EditBatch {
        preconditions: read_preconditions(&write.api, &write.headers, &view.state, &resource)?,
        ..EditBatch::default()
    };
    write
        .commit_edits(&view, &[b"PUT declarations"], batch)
        .await?;
    Ok(resource_response(&write.api, &view, &resource, rule))
}
