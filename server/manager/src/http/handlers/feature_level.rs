//! Handlers that show and raise the feature level, which determines the commands and formats that the group may use.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, WatchTopic};
use krakend_raft::supported_level;
use serde::Deserialize;
use utoipa::ToSchema;

use crate::http::{
    ApiContext,
    body::parse_json,
    openapi::common,
    problem::ApiError,
    read::{ReadOptions, json_response, read_state},
    removal,
    resource::WriteRequest,
};
use crate::{clock, peer_status::fetch_peer_status, plain_callers};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct RaiseFeatureLevelRequest {
    level: u32,
}

/// Get the feature level, which determines the commands and formats that the group may use, and the level that each manager
/// supports
#[utoipa::path(
    get,
    path = "/v1/feature-level",
    operation_id = "get_feature_level",
    params(common::Read),
    responses((status = 200, body = api::FeatureLevel)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Managers]).await?;
    let supported = fetch_peer_status(&api.group).await.levels;
    let members = api.group.status().members;
    let mut managers: Vec<_> = members
        .iter()
        .map(|member| api::ManagerFeatureLevel {
            id: member.id.to_string(),
            name: member.node.name.clone(),
            supported: supported.get(&member.id).copied(),
        })
        .collect();
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    let body = api::FeatureLevel {
        level: view.state.meta().feature_level,
        supported: supported_level(),
        managers,
    };
    Ok(json_response(&view, body))
}

/// Raise the feature level irreversibly; returns 409 while a voter does not support the level
// The leader also rejects the request while any voter has not reported its supported level.
#[utoipa::path(
    post,
    path = "/v1/feature-level",
    operation_id = "post_feature_level",
    params(common::Write, common::ConfirmRemoval),
    request_body(content = inline(RaiseFeatureLevelRequest)),
    responses((status = 200, body = api::FeatureLevelRaised)),
)]
pub async fn raise(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let params: RaiseFeatureLevelRequest = parse_json(&body, "{\"level\": NUMBER}")?;
    let state = write.api.group.stale().state;
    let cut_off = plain_callers::cut_off_by(&state, params.level, clock::group_time_ms(&state));
    removal::ensure_confirmed(&write.headers, cut_off.as_slice())?;
    let command = Command::RaiseFeatureLevel {
        level: params.level,
        by: write.author(),
    };
    let fingerprint: [&[u8]; 2] = [b"POST feature level", &body];
    let written = write.propose(&fingerprint, command).await?;
    // Requesting a level that the group has already reached changes nothing.
    let current = write.api.group.inspect(|state| state.meta().feature_level);
    let level = params.level.max(current);
    let body = api::FeatureLevelRaised { level };
    Ok(written.with_headers((StatusCode::OK, Json(body)).into_response()))
}
