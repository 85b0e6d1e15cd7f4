//! The handler that lists what a fleet would lose by changing to KrakenD.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use krakend_api as api;
use krakend_domain::WatchTopic;

use crate::{
    document::raw_document,
    http::{
        ApiContext,
        openapi::common,
        path::FleetPath,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
    },
    publishing::require_fleet,
};

/// List the features of the serving version that KrakenD CE lacks
///
/// A change of the fleet's engine to KrakenD CE turns them off, or fails.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/embedded-features",
    operation_id = "get_embedded_features",
    params(common::Fleet, common::Read),
    responses((status = 200, body = api::EmbeddedFeatures), (status = 500)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Versions]).await?;
    require_fleet(&view.state, &fleet)?;
    let version = view.state.serving_version(&fleet);
    let document = view
        .state
        .version(&fleet, version)
        .map(|it| raw_document(it))
        .transpose()?;
    let features =
        run_blocking(move || document.map(|it| krakend_gateway::embedded_only_features(&it)));
    let features = features.await?.unwrap_or_default();
    Ok(json_response(
        &view,
        api::EmbeddedFeatures { version, features },
    ))
}
