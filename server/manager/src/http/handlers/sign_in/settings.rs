//! Handlers for the group-wide settings of tokens.

use axum::{body::Bytes, response::Response};
use krakend_api as api;
use krakend_domain::{AccessSettings, Command, IdentityCommand, ResourceKey};

use super::identity_command;
use crate::http::{
    body::parse_json_object,
    openapi::common,
    problem::ApiError,
    resource::{ResourceRead, WriteRequest},
};

pub fn to_api_settings(settings: AccessSettings) -> api::AccessSettings {
    api::AccessSettings {
        isolate_fleet_tokens: settings.isolates_fleet_tokens,
    }
}

pub fn set_command(settings: api::AccessSettings) -> Command {
    identity_command(IdentityCommand::SetAccessSettings(AccessSettings {
        isolates_fleet_tokens: settings.isolate_fleet_tokens,
    }))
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
    read.show(ResourceKey::AccessSettings, |state| {
        Some(to_api_settings(state.access_settings()))
    })
    .await
}

/// Replace the group-wide settings for tokens
///
/// They apply to existing tokens at once. Needs feature level 13.
#[utoipa::path(
    put,
    path = "/v1/access-settings",
    operation_id = "set_access_settings",
    params(common::Update),
    request_body(content = api::AccessSettings),
    responses((status = 204, description = "The settings are stored")),
)]
pub async fn set(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let command = set_command(parse_json_object(&body, "{\"isolate_fleet_tokens\"}")?);
    let written = write
        .set(ResourceKey::AccessSettings, &body, command)
        .await?;
    Ok(written.no_content())
}
