//! Handlers for what the nodes report to the leader: the changes that they have saved, and the clients that they limit.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Query, State},
};
use krakend_api as api;
use serde::Deserialize;
use utoipa::IntoParams;

use super::MAX_PAGE_SIZE;
use crate::{
    http::{ApiContext, openapi::common, path::FleetPath, problem::ApiError},
    nodes::{AccessQuery, query_access},
    publishing::require_fleet,
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct StatusQuery {
    /// The `revision` that a change has returned; defaults to the newest
    revision: Option<u64>,
}

/// Show which nodes have confirmed a change of API keys or revocations
///
/// A node confirms a revision once it enforces it and has saved it.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/access-status",
    operation_id = "get_access_status",
    params(common::Fleet, StatusQuery),
    responses((status = 200, body = api::AccessStatus)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(StatusQuery { revision }): Query<StatusQuery>,
) -> Result<Json<api::AccessStatus>, ApiError> {
    require_fleet(&api.group.stale().state, &fleet)?;
    Ok(Json(
        query_access(&api.nodes, &AccessQuery::Status { fleet, revision }).await?,
    ))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct LimitedClientsQuery {
    /// Maximum number of clients; at most 1,000 are returned
    #[param(default = 100)]
    limit: Option<u32>,
}

/// List the clients that rate limits have rejected in the last hour
///
/// Covers the limits that a fleet shares, tiers, and the limits of API keys. A new leader starts with an empty list. Clients may be
/// named by address, so a token that is restricted to fleets can list only those.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/limited-clients",
    operation_id = "list_limited_clients",
    params(common::Fleet, LimitedClientsQuery),
    responses((status = 200, body = api::LimitedClientReport)),
)]
pub async fn limited_clients(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<LimitedClientsQuery>,
) -> Result<Json<api::LimitedClientReport>, ApiError> {
    require_fleet(&api.group.stale().state, &fleet)?;
    let limit = (query.limit.unwrap_or(100) as usize).clamp(1, MAX_PAGE_SIZE);
    Ok(Json(
        query_access(&api.nodes, &AccessQuery::LimitedClients { fleet, limit }).await?,
    ))
}
