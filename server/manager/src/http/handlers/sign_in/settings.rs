//! Handlers for the group-wide settings of tokens. Their one value is fixed.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{AccessSettings, IdentityCommand, ResourceKey};

use super::identity_command;
use crate::http::{
    body::parse_json_object,
    openapi::common,
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};

pub fn validate(settings: api::AccessSettings) -> Result<(), ApiError> {
    if settings.isolate_fleet_tokens {
        return Ok(());
    }
    let detail = "`isolate_fleet_tokens` cannot be false: to let a token read all fleets, give it the grant viewer for all";
    Err(ApiError::bad_request("bad-limits", detail))
}

/// Get the group-wide settings for tokens
#[utoipa::path(
    get,
    path = "/v1/access-settings",
    operation_id = "get_access_settings",
    params(common::Read),
    responses((status = 200, body = api::AccessSettings)),
)]
pub async fn show(read: ResourceRead) -> Result<Response, ApiError> {
    read.show(ResourceKey::AccessSettings, |_| {
        Some(api::AccessSettings {
            isolate_fleet_tokens: true,
        })
    })
    .await
}

/// Replace the group-wide settings for tokens
///
/// Only managers of 0.4.0 follow them.
#[utoipa::path(
    put,
    path = "/v1/access-settings",
    operation_id = "set_access_settings",
    params(common::Update),
    request_body(content = api::AccessSettings),
    responses((status = 204, description = "The settings are stored")),
)]
pub async fn set(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    validate(parse_json_object(&body, "{\"isolate_fleet_tokens\"}")?)?;
    let command = identity_command(IdentityCommand::SetAccessSettings(AccessSettings {
        isolates_fleet_tokens: true,
    }));
    let written = write
        .set(ResourceKey::AccessSettings, &body, command)
        .await?;
    Ok(written.no_content())
}
