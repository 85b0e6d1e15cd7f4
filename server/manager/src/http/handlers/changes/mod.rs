//! Handlers that list, show, approve, reject and cancel a fleet's changes.

pub mod publications;
mod request;
pub mod review;
pub mod rollback;
pub mod team;
mod view;

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Change, ChangeCommand, ChangeId, ClusterState, FleetName, Owner};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::{
    configuration::{HistoryPageQuery, check_message_length},
    teams::{TOPICS, TeamFilter},
};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        path::{FleetPath, parse_fleet_name},
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        write,
    },
    propose::CommittedWrite,
    publishing::require_fleet,
};

pub use request::{ChangeQuery, RequestQueries};
pub use view::{QueueView, to_api_verification};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct ChangePath {
    #[param(example = "default", pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: String,
    #[param(example = "p1", pattern = "^p?[0-9]{1,18}$")]
    change: String,
}

impl ChangePath {
    fn parse(&self) -> Result<(FleetName, ChangeId), ApiError> {
        Ok((
            parse_fleet_name(&self.fleet)?,
            parse_change_id(&self.change)?,
        ))
    }
}

fn parse_change_id(text: &str) -> Result<ChangeId, ApiError> {
    text.parse().map_err(|_| {
        let detail = format!("{text:?} names no change: a team's is a number such as 7, and the platform's looks like p7");
        ApiError::bad_request("bad-query", detail)
    })
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PendingFilter {
    /// Only those that have no outcome yet, or only the others
    pending: Option<bool>,
}

/// The fleet's changes that pass the filters, in the order of their ids.
fn select<'s>(
    state: &'s ClusterState,
    fleet: &FleetName,
    TeamFilter { team }: &TeamFilter,
    PendingFilter { pending }: &PendingFilter,
) -> Result<Vec<&'s Arc<Change>>, ApiError> {
    require_fleet(state, fleet)?;
    if let Some(team) = team {
        state.require_team(fleet, team)?;
    }
    let selected = state.changes(fleet).filter(|change| {
        (team.is_none() || team.as_deref() == change.owner().team())
            && pending.is_none_or(|pending| pending == change.status.is_pending())
    });
    Ok(selected.collect())
}

/// Orders changes by their submission, and tells apart those of one millisecond.
fn page_key(change: &Change) -> u64 {
    let is_team = matches!(change.id, ChangeId::Team(_));
    (change.submitted_ms << 11) | ((change.id.number() % 1024) << 1) | u64::from(is_team)
}

/// List changes, newest first
///
/// Each owner retains its newest 20 that have an outcome.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/changes",
    operation_id = "list_changes",
    params(common::Fleet, TeamFilter, PendingFilter, HistoryPageQuery, common::Limit, common::Read),
    responses((status = 200, body = api::ChangeList)),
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
    selected.sort_by_key(|change| page_key(change));
    let (page, next_cursor) = query.page(selected.into_iter().rev(), |change| page_key(change));
    let queue = QueueView::new(&view.state, &fleet);
    let body = api::ChangeList {
        changes: page.iter().map(|change| queue.to_api(change)).collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

pub fn find_change(
    state: &ClusterState,
    fleet: &FleetName,
    id: ChangeId,
) -> Result<api::Change, ApiError> {
    Ok(QueueView::new(state, fleet).to_api(state.change(fleet, id)?))
}

/// Get a change, with its place in the queue or its outcome
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/changes/{change}",
    operation_id = "get_change",
    params(ChangePath, common::Read),
    responses((status = 200, body = api::Change)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(path): Path<ChangePath>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let (fleet, id) = path.parse()?;
    let view = read_state(&api, &read, &TOPICS).await?;
    Ok(json_response(&view, find_change(&view.state, &fleet, id)?))
}

/// Get an owner's last commit and serving change
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/owner",
    operation_id = "get_owner",
    params(
        common::Fleet,
        ("team" = Option<String>, Query, description = "This team, instead of the platform"),
        common::Read,
    ),
    responses((status = 200, body = api::Owner), (status = 409)),
)]
pub async fn owner(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(TeamFilter { team }): Query<TeamFilter>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    let state = &view.state;
    let owner = Owner::from(team.clone());
    state.ensure_owner(&fleet, &owner)?;
    let id_of = |change: &Arc<Change>| change.id.to_string();
    let body = api::Owner {
        team,
        last_commit: state.last_commit(&fleet, &owner).map(Into::into),
        serving_change: state.serving_change(&fleet, &owner).map(id_of),
        newest_change: state.changes_of(&fleet, &owner).next().map(id_of),
        roll_back_to: state.previous_part(&fleet, &owner),
    };
    Ok(json_response(&view, body))
}

/// Approve a change, which then starts or enters the queue
///
/// Only an operator approves their own change, and not under an enforced policy.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/changes/{change}/approve",
    operation_id = "approve_change",
    params(ChangePath, common::Write),
    responses((status = 200, body = api::Change)),
)]
pub async fn approve(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<ChangePath>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let decision = |id, by| ChangeCommand::Approve { id, by };
    decide(
        &api,
        &caller,
        &headers,
        path.parse()?,
        decision,
        find_change,
    )
    .await
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Rejection {
    /// The explanation for the author
    #[schema(min_length = 1, max_length = 500)]
    reason: String,
}

/// Reject a change that awaits approval
///
/// Its content is then refused until it is published with `retry`.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/changes/{change}/reject",
    operation_id = "reject_change",
    params(ChangePath, common::Write),
    request_body(content = inline(Rejection)),
    responses((status = 200, body = api::Change)),
)]
pub async fn reject(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<ChangePath>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let Rejection { reason } = parse_json(&body, "{\"reason\": text}")?;
    let reason = reason.trim().to_owned();
    check_message_length(&reason)?;
    if reason.is_empty() {
        let detail = "`reason` must tell the author why";
        return Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "malformed",
            detail,
        ));
    }
    let decision = |id, by| ChangeCommand::Reject { id, by, reason };
    decide(
        &api,
        &caller,
        &headers,
        path.parse()?,
        decision,
        find_change,
    )
    .await
}

/// Cancel a pending change
///
/// If it is rolling out, the nodes go back, and other owners' changes in that rollout are queued again.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/changes/{change}/cancel",
    operation_id = "cancel_change",
    params(ChangePath, common::Write),
    responses((status = 200, body = api::Change)),
)]
pub async fn cancel(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<ChangePath>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let decision = |id, by| ChangeCommand::Cancel { id, by };
    decide(
        &api,
        &caller,
        &headers,
        path.parse()?,
        decision,
        find_change,
    )
    .await
}

/// Proposes the caller's decision about a change, and responds with what `present` makes of it.
async fn decide<Body: serde::Serialize>(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    (fleet, id): (FleetName, ChangeId),
    decision: impl FnOnce(ChangeId, String) -> ChangeCommand,
    present: fn(&ClusterState, &FleetName, ChangeId) -> Result<Body, ApiError>,
) -> Result<Response, ApiError> {
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    caller.require_owner(Some(&fleet), state.change(&fleet, id)?.owner().team())?;
    let command = decision(id, caller.name.clone()).in_fleet(&fleet);
    let fingerprint = [caller.origin.request.as_bytes()];
    let written = write::propose(api, caller, headers, &fingerprint, command).await?;
    let body = present(
        &state_after(api, headers, Some(&written)).await?,
        &fleet,
        id,
    )?;
    Ok(written.with_headers(Json(body).into_response()))
}

/// If the read after a write fails, the error must not suggest that nothing was written.
pub async fn state_after(
    api: &ApiContext,
    headers: &HeaderMap,
    write: Option<&CommittedWrite>,
) -> Result<ClusterState, ApiError> {
    let local = api.group.stale();
    if write.is_none_or(|write| local.applied_index >= write.index) {
        return Ok(local.state);
    }
    let latest = linearizable(api, request_deadline(headers)?).await;
    latest.map(|view| view.state).map_err(|error| {
        let detail = format!(
            "the change is stored, but cannot be read yet: {}",
            error.0.detail
        );
        let mut error = ApiError::new(StatusCode::GATEWAY_TIMEOUT, "indeterminate", detail);
        error.0.indeterminate = true;
        error
    })
}

pub fn created(write: Option<CommittedWrite>, body: impl serde::Serialize) -> Response {
    let response = (StatusCode::CREATED, Json(body)).into_response();
    match write {
        Some(write) => write.with_headers(response),
        None => response,
    }
}
