//! Handlers for a fleet's teams and their grants.

use std::sync::Arc;

use axum::{
    Extension,
    body::Bytes,
    extract::{Path, Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{ClusterState, Edit, FleetName, Owner, ResourceKey, Team, WatchTopic};
use krakend_redact::{placeholder, redact_configuration};
use krakend_teams::{is_team_name, normalize_team};
use serde::Deserialize;
use serde_json::Value;
use utoipa::IntoParams;

use crate::{
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets},
        kind::{FLEET, Kind, KindRead, KindWrite, NAME, ResourceId, ViewContext, WriteBack},
        openapi::common,
        page::IdCursorQuery,
        path::{FleetPath, parse_fleet_name},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
    },
    publishing::{ComposeError, FleetComposer, endpoints_base, require_fleet},
};

pub const TOPICS: [WatchTopic; 2] = [WatchTopic::Fleets, WatchTopic::Versions];

pub struct TeamKind;

impl Kind for TeamKind {
    type Spec = api::TeamGrant;
    type View = api::Team;

    const PLACE: &'static [&'static str] = &["fleets", FLEET, "teams", NAME];
    const WRITE_BACK: Option<WriteBack<Self::View>> = Some(WriteBack {
        marker: "name",
        fixed: &[],
        edits: |state, id, view| Ok(vec![Self::edit(state, id, view.grant)?]),
    });

    fn key(id: ResourceId) -> ResourceKey {
        ResourceKey::Team(id.fleet, id.name)
    }

    fn stored(state: &ClusterState, id: &ResourceId) -> Option<Self::Spec> {
        Some(to_api_grant(state.team(&id.fleet, &id.name)?))
    }

    fn edit(state: &ClusterState, id: ResourceId, spec: Self::Spec) -> Result<Edit, ApiError> {
        let team = parse_grant(state, &id, spec)?;
        Ok(Edit::Team(id.fleet, id.name, Box::new(team)))
    }

    fn view(context: &ViewContext) -> Option<Self::View> {
        let ViewContext { state, id, .. } = context;
        let team = state.team(&id.fleet, &id.name)?;
        Some(to_api_team(
            state,
            &context.caller,
            &id.fleet,
            &id.name,
            team,
        ))
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
pub struct TeamPath {
    #[param(example = "default", pattern = "^[a-z][a-z0-9-]{0,62}$")]
    pub fleet: String,
    #[param(example = "orders", pattern = "^[a-z0-9][a-z0-9-]{0,62}$")]
    pub team: String,
}

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TeamFilter {
    /// Only those of this team
    pub team: Option<String>,
}

fn bad_team(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-team", detail)
}

fn parse_grant(
    state: &ClusterState,
    id: &ResourceId,
    grant: api::TeamGrant,
) -> Result<Team, ApiError> {
    let ResourceId { fleet, name } = id;
    if !is_team_name(name) {
        return Err(bad_team(
            "a team's name has 1 to 63 lower-case letters, digits or hyphens",
        ));
    }
    if name == "platform" && state.team(fleet, name).is_none() {
        return Err(bad_team(
            "`platform` names the owner of what no team owns: choose another name",
        ));
    }
    let exempt = grant.exempt.iter().map(|pattern| pattern.parse());
    let exempt = exempt.collect::<Result<_, _>>();
    let required = grant
        .required
        .into_iter()
        .map(|(namespace, options)| match options {
            // YAML gives null for a key without a value.
            Value::Null => (namespace, "{}".to_owned()),
            options => (namespace, options.to_string()),
        });
    let team = normalize_team(Team {
        prefixes: grant.prefixes.into_iter().collect(),
        hosts: grant.hosts.into_iter().collect(),
        secrets: grant.secrets.into_iter().collect(),
        required: required.collect(),
        exempt: exempt.map_err(|error| bad_team(format!("exempt: {error}")))?,
        namespaces: grant.namespaces.into_iter().collect(),
    });
    team.map_err(|error| bad_team(error.to_string()))
}

fn to_api_grant(team: &Team) -> api::TeamGrant {
    let required = team.required.iter().map(|(namespace, options)| {
        (
            namespace.clone(),
            serde_json::from_str(options).unwrap_or_default(),
        )
    });
    api::TeamGrant {
        prefixes: team.prefixes.iter().cloned().collect(),
        hosts: team.hosts.iter().cloned().collect(),
        secrets: team.secrets.iter().cloned().collect(),
        required: required.collect(),
        exempt: team.exempt.iter().map(ToString::to_string).collect(),
        namespaces: team.namespaces.iter().cloned().collect(),
    }
}

fn to_api_team(
    state: &ClusterState,
    caller: &ApiCaller,
    fleet: &FleetName,
    name: &str,
    team: &Team,
) -> api::Team {
    let owner = Owner::Team(name.into());
    let mut grant = to_api_grant(team);
    if !caller.may_inspect_team(fleet, name) {
        // A namespace's name decides which of its options hold credentials.
        let mut required = Value::from_iter(grant.required);
        redact_configuration(&mut required, &mut |_| placeholder(None));
        grant.required = serde_json::from_value(required).unwrap_or_default();
    }
    api::Team {
        name: name.into(),
        grant,
        serving_publication: state
            .serving_change(fleet, &owner)
            .map(|change| change.id.number()),
        roll_back_to: state.previous_part(fleet, &owner),
    }
}

/// List a fleet's teams
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/teams",
    operation_id = "list_teams",
    params(
        common::Fleet,
        ("cursor" = Option<String>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::TeamList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(query): Query<IdCursorQuery<String>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&view.state, &fleet)?;
    let (page, next_cursor) = query.page(view.state.teams(&fleet), |(name, _)| String::clone(name));
    let teams = page
        .into_iter()
        .map(|(name, team)| to_api_team(&view.state, &caller, &fleet, name, team));
    let body = api::TeamList {
        teams: teams.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get a team
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/teams/{team}",
    operation_id = "get_team",
    params(TeamPath, common::Read),
    responses((status = 200, body = api::Team)),
)]
pub async fn show(read: KindRead) -> Result<Response, ApiError> {
    read.show::<TeamKind>().await
}

/// Add a team, or replace its grant
///
/// The team adopts the endpoints that the fleet serves under its prefixes. Nothing is published. Dropping a prefix needs a confirmation.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/teams/{team}",
    operation_id = "set_team",
    params(TeamPath, common::Update, common::ConfirmRemoval),
    request_body(content = api::TeamGrant),
    responses((status = 200, body = api::Team), (status = 404)),
)]
pub async fn set(write: KindWrite, body: Bytes) -> Result<Response, ApiError> {
    write.set::<TeamKind>(&body).await
}

/// Remove a team
///
/// Its endpoints keep serving, and belong to the platform again.
#[utoipa::path(
    delete,
    path = "/v1/fleets/{fleet}/teams/{team}",
    operation_id = "remove_team",
    params(TeamPath, common::Update, common::ConfirmRemoval),
    responses((status = 204, description = "The team is removed")),
)]
pub async fn remove(write: KindWrite) -> Result<Response, ApiError> {
    write.remove::<TeamKind>().await
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EndpointsQuery {
    /// The endpoints in this version, instead of the newest
    #[param(minimum = 1)]
    version: Option<u64>,
}

/// Get a team's endpoints, to edit them
///
/// They have their variables, as the team has written them.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/teams/{team}/endpoints",
    operation_id = "get_team_endpoints",
    params(TeamPath, EndpointsQuery, common::Read),
    responses((status = 200, body = api::TeamEndpoints), (status = 409), (status = 410), (status = 500)),
)]
pub async fn endpoints(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(EndpointsQuery { version }): Query<EndpointsQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&path.fleet)?;
    let view = read_state(&api, &read, &TOPICS).await?;
    if let Some(number) = version {
        super::difference::version(&view.state, &fleet, number)?;
    }
    let shows_secrets = caller.may_inspect_team(&fleet, &path.team);
    let composer = FleetComposer::new(&view.state, &fleet);
    let mut body = run_blocking(move || to_api_endpoints(&composer, &path.team, version)).await??;
    if !shows_secrets {
        redact_configuration(&mut body.document, &mut |_| placeholder(None));
    }
    let audit_marker = shows_secrets.then_some(Extension(RevealsSecrets));
    Ok((audit_marker, json_response(&view, body)).into_response())
}

fn to_api_endpoints(
    composer: &FleetComposer,
    team: &str,
    version: Option<u64>,
) -> Result<api::TeamEndpoints, ComposeError> {
    let FleetComposer { state, fleet } = composer;
    state.require_team(fleet, team)?;
    let serving = composer.serving()?;
    let (endpoints, pending) = match version {
        Some(number) => (composer.endpoints_in(number, team)?, None),
        None => (
            composer.newest_endpoints(team)?,
            state.pending_change(fleet, &Owner::Team(team.into())),
        ),
    };
    let violations = composer.violations(team, &endpoints, &serving)?;
    Ok(api::TeamEndpoints {
        document: composer.team_source(team, version, &endpoints)?,
        base: endpoints_base(&endpoints)?,
        pending: pending.map(|change| change.id.number()),
        violations: violations
            .into_iter()
            .map(|violation| violation.message)
            .collect(),
    })
}
