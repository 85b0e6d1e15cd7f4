//! The released routes for teams' changes, which translate to and from those of all changes.

use std::sync::Arc;

use axum::{
    extract::{Path, Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Change, ChangeCommand, ChangeId, ClusterState, CommandError, FleetName};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{PendingFilter, QueueView, decide, review, select};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::HistoryPageQuery,
            teams::{TOPICS, TeamFilter},
        },
        openapi::common,
        path::{FleetPath, parse_fleet_name},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
    publishing::FleetComposer,
};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct PublicationPath {
    #[param(example = "default", pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: String,
    #[param(example = 1)]
    publication: u64,
}

impl PublicationPath {
    fn parse(&self) -> Result<(FleetName, ChangeId), ApiError> {
        Ok((
            parse_fleet_name(&self.fleet)?,
            ChangeId::Team(self.publication),
        ))
    }
}

fn to_api_publication(queue: &QueueView<'_>, change: &Change) -> api::Publication {
    let shown = queue.to_api(change);
    api::Publication {
        id: change.id.number(),
        team: shown.team.unwrap_or_default(),
        digest: change.request.digests.part.to_string(),
        author: shown.author,
        approved_by: shown.approved_by,
        message: shown.message,
        is_rollback: change.request.kind.is_rollback(),
        submitted_at: shown.submitted_at,
        status: shown.status,
        status_since: shown.status_since,
        description: shown.description,
        version: shown.version,
        position: shown.position,
        waits_for: shown.waits_for,
    }
}

pub(super) fn find_publication(
    state: &ClusterState,
    fleet: &FleetName,
    id: ChangeId,
) -> Result<api::Publication, ApiError> {
    Ok(to_api_publication(
        &QueueView::new(state, fleet),
        state.change(fleet, id)?,
    ))
}

/// List teams' changes, newest first
///
/// `changes` also has the platform's.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/publications",
    operation_id = "list_publications",
    params(common::Fleet, TeamFilter, PendingFilter, HistoryPageQuery, common::Limit, common::Read),
    responses((status = 200, body = api::PublicationList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(team): Query<TeamFilter>,
    Query(pending): Query<PendingFilter>,
    Query(query): Query<HistoryPageQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    let mut selected = select(&view.state, &fleet, &team, &pending)?;
    selected.retain(|change| change.owner().team().is_some());
    let (page, next_cursor) = query.page(selected.into_iter().rev(), |change| change.id.number());
    let queue = QueueView::new(&view.state, &fleet);
    let publications = page.iter().map(|change| to_api_publication(&queue, change));
    let body = api::PublicationList {
        publications: publications.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get a team's change
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/publications/{publication}",
    operation_id = "get_publication",
    params(PublicationPath, common::Read),
    responses((status = 200, body = api::Publication)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(path): Path<PublicationPath>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let (fleet, id) = path.parse()?;
    let view = read_state(&api, &read, &TOPICS).await?;
    Ok(json_response(
        &view,
        find_publication(&view.state, &fleet, id)?,
    ))
}

/// Compare a team's pending change with the serving version
///
/// Secrets are hidden. `to` in the response is 0.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/publications/{publication}/diff",
    operation_id = "diff_publication",
    params(PublicationPath, common::Read),
    responses((status = 200, body = api::ConfigurationDiff), (status = 409), (status = 413), (status = 500)),
)]
pub async fn diff(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<PublicationPath>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let (fleet, id) = path.parse()?;
    let view = read_state(&api, &read, &TOPICS).await?;
    let change = view.state.change(&fleet, id)?;
    if !change.status.is_pending() {
        let detail = format!("{}, so only versions can be compared", change.describe());
        return Err(CommandError::TeamState(detail).into());
    }
    let composer = FleetComposer::new(&view.state, &fleet);
    let diff = review::compare(&api, &caller, composer, change.clone(), None).await?;
    Ok(json_response(&view, diff))
}

/// Approve a team's change
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/publications/{publication}/approve",
    operation_id = "approve_publication",
    params(PublicationPath, common::Write),
    responses((status = 200, body = api::Publication)),
)]
pub async fn approve(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<PublicationPath>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let decision = |id, by| ChangeCommand::Approve { id, by };
    decide(
        &api,
        &caller,
        &headers,
        path.parse()?,
        decision,
        find_publication,
    )
    .await
}

/// Cancel a team's pending change
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/publications/{publication}/cancel",
    operation_id = "cancel_publication",
    params(PublicationPath, common::Write),
    responses((status = 200, body = api::Publication)),
)]
pub async fn cancel(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<PublicationPath>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let decision = |id, by| ChangeCommand::Cancel { id, by };
    decide(
        &api,
        &caller,
        &headers,
        path.parse()?,
        decision,
        find_publication,
    )
    .await
}
