//! Handlers for a fleet's objectives.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Query, State},
    http::StatusCode,
    response::Response,
};
use krakend_alerting::preview_objective;
use krakend_api as api;
use krakend_domain::{
    AlertingCommand, ClusterState, Command, FleetName, Objective, ResourceKey, WatchTopic,
    is_label_key,
};

use super::teams::TeamFilter;
use crate::{
    alarm_rules::health,
    clock::{self, rfc3339},
    http::{
        ApiContext,
        body::parse_json_object,
        openapi::common,
        page::IdCursorQuery,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::{ResourceRead, WriteRequest, not_found},
        server::workers::run_blocking,
    },
    incidents::{
        objectives::{
            label_that_pages_others, owning_team, parse_objective, to_api_budget,
            to_api_definition, unmatched_patterns,
        },
        to_api_severity,
    },
    propose::Precondition,
    publishing::require_fleet,
};

fn bad_objective(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-objective", detail)
}

fn parse_body(body: &[u8]) -> Result<Objective, ApiError> {
    let definition = parse_json_object(
        body,
        "{\"target\", \"endpoints\"?, \"slower_than_ms\"?, \"labels\"?}",
    )?;
    parse_objective(definition).map_err(|error| bad_objective(error.to_string()))
}

pub fn set_command(fleet: &FleetName, name: &str, objective: Option<Objective>) -> Command {
    Command::Alerting(Box::new(AlertingCommand::SetObjective {
        fleet: fleet.clone(),
        name: name.into(),
        objective,
    }))
}

/// A team's member changes only objectives of that team's endpoints, which page nobody else.
async fn confine_to_team(
    write: &mut WriteRequest,
    fleet: &FleetName,
    name: &str,
    new: Option<&Objective>,
) -> Result<(), ApiError> {
    if !write.caller.is_team_member() {
        return Ok(());
    }
    let state = write.view().await?.state;
    let stored = state.objective(fleet, name).map(AsRef::as_ref);
    for objective in stored.into_iter().chain(new) {
        let team = owning_team(&state, fleet, objective);
        write.caller.narrow_to_owner(Some(fleet), team).map_err(|mut error| {
            error.0.detail += ". A team's objective lists only endpoints under its prefixes, and has no other `team` label";
            error
        })?;
    }
    if let Some(new) = new
        && let Some(label) = label_that_pages_others(&state, fleet, name, new)
    {
        let detail = format!(
            "a destination that is not the team's selects incidents by the label `{label}` of this objective: change that label, or ask an operator"
        );
        return Err(ApiError::new(StatusCode::FORBIDDEN, "outside-team", detail));
    }
    let resource = ResourceKey::Objective(fleet.clone(), name.into());
    write.based_on = Some(Precondition {
        revision: state.revision(&resource),
        resource,
    });
    Ok(())
}

fn unmatched(
    api: &ApiContext,
    state: &ClusterState,
    fleet: &FleetName,
    objective: &Objective,
) -> Vec<String> {
    let serving = state.version(fleet, state.serving_version(fleet));
    let outline = serving
        .and_then(|version| health::with_endpoints(&api.alarms, fleet, |cache| cache.get(version)));
    unmatched_patterns(objective, outline.as_deref())
}

/// Runs on the blocking pool, because the first budget after a change reads 30 days of statistics.
pub async fn describe(
    api: &Arc<ApiContext>,
    state: &ClusterState,
    fleet: &FleetName,
    only: Option<Vec<String>>,
) -> Result<Vec<api::Objective>, ApiError> {
    let api = api.clone();
    let state = state.clone();
    let fleet = fleet.clone();
    run_blocking(move || {
        let selected = state
            .objectives(&fleet)
            .filter(|(name, _)| only.as_ref().is_none_or(|only| only.contains(name)));
        let described = selected.map(|(name, objective)| api::Objective {
            name: name.clone(),
            team: objective
                .labels
                .get("team")
                .or_else(|| state.team_of_objective(&fleet, objective))
                .cloned(),
            definition: to_api_definition(objective),
            budget: to_api_budget(health::objective_budget(&api.alarms, &state, &fleet, name)),
            unmatched: unmatched(&api, &state, &fleet, objective),
        });
        described.collect()
    })
    .await
}

async fn describe_one(
    api: &Arc<ApiContext>,
    state: &ClusterState,
    fleet: &FleetName,
    name: &str,
) -> Result<api::Objective, ApiError> {
    let found = describe(api, state, fleet, Some(vec![name.into()]))
        .await?
        .pop();
    found.ok_or_else(|| not_found(ResourceKey::Objective(fleet.clone(), name.into())))
}

/// List a fleet's objectives, with their remaining budgets
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/objectives",
    operation_id = "list_objectives",
    params(
        common::Fleet,
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        TeamFilter,
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::ObjectiveList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<IdCursorQuery<String>>,
    Query(TeamFilter { team }): Query<TeamFilter>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Incidents]).await?;
    require_fleet(&view.state, &fleet)?;
    let mut objectives = describe(&api, &view.state, &fleet, None).await?;
    objectives.retain(|objective| team.is_none() || objective.team == team);
    let (objectives, next_cursor) =
        query.page(objectives.into_iter(), |objective| objective.name.clone());
    Ok(json_response(
        &view,
        api::ObjectiveList {
            objectives,
            next_cursor,
        },
    ))
}

/// Get an objective, with its remaining budget
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/objectives/{name}",
    operation_id = "get_objective",
    params(common::Fleet, ("name" = String, Path, example = "checkout"), common::Read),
    responses((status = 200, body = api::Objective)),
)]
pub async fn show(
    FleetItemPath(fleet, name): FleetItemPath,
    read: ResourceRead,
) -> Result<Response, ApiError> {
    let resource = ResourceKey::Objective(fleet.clone(), name.clone());
    let view = read.view(&resource).await?;
    let body = describe_one(&read.api, &view.state, &fleet, &name).await?;
    Ok(read.respond(&view, &resource, body))
}

/// Add or replace an objective
///
/// It applies at once, also to the requests before it.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/objectives/{name}",
    operation_id = "set_objective",
    params(common::Fleet, ("name" = String, Path, example = "checkout"), common::Update),
    request_body(content = api::ObjectiveDefinition),
    responses((status = 200, body = api::Objective)),
)]
pub async fn set(
    FleetItemPath(fleet, name): FleetItemPath,
    mut write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    if !is_label_key(&name) {
        return Err(bad_objective(
            "an objective's name has 1 to 63 letters, digits, dots, hyphens or underscores",
        ));
    }
    let objective = parse_body(&body)?;
    confine_to_team(&mut write, &fleet, &name, Some(&objective)).await?;
    let command = set_command(&fleet, &name, Some(objective));
    let resource = ResourceKey::Objective(fleet.clone(), name.clone());
    let written = write.set(resource, &body, command).await?;
    let state = write.view().await?.state;
    Ok(written.json(describe_one(&write.api, &state, &fleet, &name).await?))
}

/// Remove an objective
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/objectives/{name}",
    operation_id = "remove_objective",
    params(common::Fleet, ("name" = String, Path, example = "checkout"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The objective is removed")),
)]
pub async fn remove(
    FleetItemPath(fleet, name): FleetItemPath,
    mut write: WriteRequest,
) -> Result<Response, ApiError> {
    confine_to_team(&mut write, &fleet, &name, None).await?;
    let command = set_command(&fleet, &name, None);
    write
        .remove(ResourceKey::Objective(fleet, name), command)
        .await
}

/// Preview when an objective would have paged in the last 24 hours
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/objective-preview",
    operation_id = "preview_objective",
    params(common::Fleet),
    request_body(content = api::ObjectiveDefinition),
    responses((status = 200, body = api::ObjectivePreview)),
)]
pub async fn preview(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    body: Bytes,
) -> Result<Json<api::ObjectivePreview>, ApiError> {
    let objective = parse_body(&body)?;
    let state = api.group.stale().state;
    require_fleet(&state, &fleet)?;
    let preview = run_blocking(move || {
        let (budget, periods) = preview_objective(
            &state,
            &fleet,
            &objective,
            &api.settings.health,
            clock::now_ms(),
        );
        let alarms = periods.into_iter().map(|paged| api::PreviewedAlarm {
            kind: paged.kind.name().into(),
            severity: to_api_severity(paged.severity),
            from: rfc3339(paged.period.start),
            to: rfc3339(paged.period.end),
        });
        api::ObjectivePreview {
            budget: to_api_budget(budget),
            alarms: alarms.collect(),
            unmatched: unmatched(&api, &state, &fleet, &objective),
        }
    });
    Ok(Json(preview.await?))
}
