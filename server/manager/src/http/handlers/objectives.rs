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
use krakend_domain::{ClusterState, Edit, FleetName, Objective, ResourceKey, WatchTopic};

use super::teams::TeamFilter;
use crate::{
    alarm_rules::health,
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json_object,
        kind::{FLEET, Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        openapi::common,
        page::IdCursorQuery,
        path::FleetPath,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
    },
    incidents::{
        objectives::{
            label_that_pages_others, owning_team, parse_objective, to_api_budget,
            to_api_definition, unmatched_patterns,
        },
        to_api_severity,
    },
    publishing::require_fleet,
};

pub struct ObjectiveKind;

impl Kind for ObjectiveKind {
    type Spec = api::ObjectiveDefinition;
    type View = api::Objective;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "objectives", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &["team"],
        edits: |state, id, view| Ok(vec![Self::edit(state, id, view.definition)?]),
    });
    const HAS_SLOW_VIEW: bool = true;

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Objective(id.fleet, id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        Some(to_api_definition(state.objective(&id.fleet, &id.name)?))
    }

    fn edit(_: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        id.check_name("bad-objective")?;
        Ok(Edit::Objective(id.fleet, id.name, parse(spec)?))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        let objective = state.objective(&id.fleet, &id.name)?;
        Some(to_api(&context.api, state, &id.fleet, &id.name, objective))
    }

    /// A team's member changes only objectives of that team's endpoints, which page nobody else.
    fn authorize(
        caller: &mut ApiCaller,
        state: &ClusterState,
        edit: &Edit,
    ) -> Result<(), ApiError> {
        if !caller.is_team_member() {
            return Ok(());
        }
        let ResourceId { fleet, name } = &ResourceId::of(&edit.resource());
        let new = match edit {
            Edit::Objective(_, _, objective) => Some(objective),
            _ => None,
        };
        let stored = state.objective(fleet, name).map(AsRef::as_ref);
        for objective in stored.into_iter().chain(new) {
            let team = owning_team(state, fleet, objective);
            caller.narrow_to_owner(Some(fleet), team).map_err(|mut error| {
            error.0.detail += ". A team's objective lists only endpoints under its prefixes, and has no other `team` label";
            error
        })?;
        }
        if let Some(new) = new
            && let Some(label) = label_that_pages_others(state, fleet, name, new)
        {
            let detail = format!(
                "a destination that is not the team's selects incidents by the label `{label}` of this objective: change that label, or ask an operator"
            );
            return Err(ApiError::new(StatusCode::FORBIDDEN, "outside-team", detail));
        }
        Ok(())
    }
}

fn bad_objective(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-objective", detail)
}

fn parse(definition: api::ObjectiveDefinition) -> Result<Objective, ApiError> {
    parse_objective(definition).map_err(|error| bad_objective(error.to_string()))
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

fn to_api(
    api: &ApiContext,
    state: &ClusterState,
    fleet: &FleetName,
    name: &str,
    objective: &Objective,
) -> api::Objective {
    let team = objective.labels.get("team");
    api::Objective {
        name: name.into(),
        team: team
            .or_else(|| state.team_of_objective(fleet, objective))
            .cloned(),
        definition: to_api_definition(objective),
        budget: to_api_budget(health::objective_budget(&api.alarms, state, fleet, name)),
        unmatched: unmatched(api, state, fleet, objective),
    }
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
        let described =
            selected.map(|(name, objective)| to_api(&api, &state, &fleet, name, objective));
        described.collect()
    })
    .await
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
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<ObjectiveKind>().await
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
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<ObjectiveKind>(&body).await
}

/// Remove an objective
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/objectives/{name}",
    operation_id = "remove_objective",
    params(common::Fleet, ("name" = String, Path, example = "checkout"), common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The objective is removed")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<ObjectiveKind>().await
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
    let objective = parse(parse_json_object(
        &body,
        "an objective such as {\"target\": 99.9}",
    )?)?;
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
