//! Handlers for the group-wide settings of tokens.

use std::sync::Arc;

use axum::{body::Bytes, extract::State, http::HeaderMap, response::Response};
use krakend_api as api;
use krakend_domain::{AccessSettings, Command, IdentityCommand, ResourceKey, WatchTopic};

use super::identity_command;
use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    handlers::tokens::parse_json_object,
    openapi::common,
    precondition::{propose_update, resource_response},
    problem::ApiError,
    read::{ReadOptions, read_state},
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
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Tokens]).await?;
    let body = to_api_settings(view.state.access_settings());
    Ok(resource_response(
        &api,
        &view,
        &ResourceKey::AccessSettings,
        body,
    ))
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
pub async fn set(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let command = set_command(parse_json_object(&body, "{\"isolate_fleet_tokens\"}")?);
    let fingerprint: [&[u8]; 2] = [b"PUT access settings", &body];
    let resource = ResourceKey::AccessSettings;
    let written = propose_update(&api, &caller, &headers, &fingerprint, resource, command).await?;
    Ok(written.no_content())
}
