//! Handlers that list, review, approve and cancel teams' publications.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, Query, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, CommandError, FleetName, TeamCommand, TeamPublication, TeamPublicationStatus,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{TOPICS, TeamFilter};
use crate::{
    clock::rfc3339,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::{HistoryPageQuery, parse_fleet_name},
            difference::DiffRequest,
        },
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        server::workers::run_blocking,
        write,
    },
    publishing::{FleetComposer, pending_endpoints, require_fleet},
};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct PublicationPath {
    #[param(example = "default", pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: String,
    #[param(example = 1)]
    publication: u64,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PendingFilter {
    /// Only the publications that have no outcome yet, or only the others
    pending: Option<bool>,
}

/// Presents publications with their places in one fleet's queue.
pub struct QueueView {
    /// The ids in each batch.
    batches: Vec<Vec<u64>>,
    blocker: Option<String>,
}

impl QueueView {
    pub fn new(state: &ClusterState, fleet: &FleetName) -> Self {
        let batches = state.queued_batches(fleet).into_iter();
        Self {
            batches: batches
                .map(|batch| batch.iter().map(|member| member.id).collect())
                .collect(),
            blocker: state
                .queue_blocker(fleet)
                .map(|blocker| blocker.to_string()),
        }
    }

    pub fn to_api(&self, publication: &TeamPublication) -> api::Publication {
        let batch = self
            .batches
            .iter()
            .position(|ids| ids.contains(&publication.id));
        let is_queued = publication.status == TeamPublicationStatus::Queued;
        api::Publication {
            id: publication.id,
            team: publication.team.clone(),
            digest: publication.digest.to_string(),
            author: publication.author.clone(),
            approved_by: publication.approved_by.clone(),
            message: publication.message.clone(),
            is_rollback: publication.is_rollback,
            submitted_at: rfc3339(publication.submitted_ms),
            status: to_api_status(&publication.status),
            status_since: rfc3339(publication.status_since_ms),
            description: publication.describe(),
            version: publication.version,
            position: batch.map(|index| index as u32 + 1),
            waits_for: if is_queued {
                self.blocker.clone()
            } else {
                None
            },
        }
    }
}

fn to_api_status(status: &TeamPublicationStatus) -> api::PublicationStatus {
    match status {
        TeamPublicationStatus::AwaitingApproval => api::PublicationStatus::AwaitingApproval,
        TeamPublicationStatus::Queued => api::PublicationStatus::Queued,
        TeamPublicationStatus::RollingOut => api::PublicationStatus::RollingOut,
        TeamPublicationStatus::Served => api::PublicationStatus::Served,
        TeamPublicationStatus::Failed { .. } => api::PublicationStatus::Failed,
        TeamPublicationStatus::Superseded { .. } => api::PublicationStatus::Superseded,
        TeamPublicationStatus::Cancelled { .. } => api::PublicationStatus::Cancelled,
        TeamPublicationStatus::Reverted { .. } => api::PublicationStatus::Reverted,
    }
}

pub fn find_publication(
    state: &ClusterState,
    fleet: &FleetName,
    id: u64,
) -> Result<api::Publication, ApiError> {
    Ok(QueueView::new(state, fleet).to_api(state.team_publication(fleet, id)?))
}

/// List teams' publications, newest first
///
/// Each team's newest 20 are retained.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/publications",
    operation_id = "list_publications",
    params(common::Fleet, TeamFilter, PendingFilter, HistoryPageQuery, common::Limit, common::Read),
    responses((status = 200, body = api::PublicationList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    Path(fleet): Path<String>,
    Query(TeamFilter { team }): Query<TeamFilter>,
    Query(PendingFilter { pending }): Query<PendingFilter>,
    Query(query): Query<HistoryPageQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&view.state, &fleet)?;
    if let Some(team) = &team {
        view.state.require_team(&fleet, team)?;
    }
    let selected = view
        .state
        .team_publications(&fleet)
        .rev()
        .filter(|publication| {
            team.as_ref().is_none_or(|team| *team == publication.team)
                && pending.is_none_or(|pending| pending == publication.status.is_pending())
        });
    let (page, next_cursor) = query.page(selected, |publication| publication.id);
    let queue = QueueView::new(&view.state, &fleet);
    let body = api::PublicationList {
        publications: page
            .iter()
            .map(|publication| queue.to_api(publication))
            .collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get a team's publication, with its place in the queue or its outcome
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
    let fleet = parse_fleet_name(&path.fleet)?;
    let view = read_state(&api, &read, &TOPICS).await?;
    let body = find_publication(&view.state, &fleet, path.publication)?;
    Ok(json_response(&view, body))
}

/// Compare a pending publication with the serving version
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
    let fleet = parse_fleet_name(&path.fleet)?;
    let view = read_state(&api, &read, &TOPICS).await?;
    let publication = view
        .state
        .team_publication(&fleet, path.publication)?
        .clone();
    if !publication.status.is_pending() {
        let detail = format!(
            "{}, so only versions can be compared",
            publication.describe()
        );
        return Err(CommandError::TeamState(detail).into());
    }
    let composer = FleetComposer::new(&view.state, &fleet);
    let request = DiffRequest::against_serving(&api, &caller, &composer);
    let compare = move || request.compare_team(&publication.team, pending_endpoints(&publication)?);
    Ok(json_response(&view, run_blocking(compare).await??))
}

/// Approve a team's publication, which then enters the queue
///
/// Under an enforced policy, its author cannot approve it.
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
    let command = TeamCommand::Approve {
        id: path.publication,
        by: caller.name.clone(),
    };
    act_on_publication(&api, &caller, &headers, &path, command).await
}

/// Cancel a pending publication
///
/// If it is rolling out, its batch is rolled back, and the other teams' publications are queued again.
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
    let command = TeamCommand::Cancel {
        id: path.publication,
        by: caller.name.clone(),
    };
    act_on_publication(&api, &caller, &headers, &path, command).await
}

async fn act_on_publication(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    path: &PublicationPath,
    command: TeamCommand,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&path.fleet)?;
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let team = &state.team_publication(&fleet, path.publication)?.team;
    caller.require_team(&fleet, Some(team))?;
    let fingerprint = [caller.origin.request.as_bytes()];
    let written =
        write::propose(api, caller, headers, &fingerprint, command.in_fleet(&fleet)).await?;
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let body = find_publication(&state, &fleet, path.publication)?;
    Ok(written.with_headers(Json(body).into_response()))
}
