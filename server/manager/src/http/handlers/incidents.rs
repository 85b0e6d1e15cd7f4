//! Handlers for listing, acknowledging and silencing incidents.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Command, FleetName, Incident, IncidentCommand, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::{
    alarm_rules::incident_view,
    clock::parse_rfc3339,
    group_metrics,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json_object,
        openapi::common,
        path::parse_fleet_name,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
};

const MAX_PAGE_SIZE: usize = 1_000;
const MAX_SILENCE_S: u64 = 366 * 86_400;

#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct IncidentQuery {
    /// Only return the incidents that are open (`true`), or that have ended (`false`)
    open: Option<bool>,
    /// Only return the incidents of this fleet, and those of the managers
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Only return incidents that lasted until this time or later
    #[param(format = DateTime)]
    from: Option<String>,
    /// Only return incidents that began before this time
    #[param(format = DateTime)]
    to: Option<String>,
    /// Only return the group of the incident with this id
    group: Option<u64>,
    /// Only return the incidents that have this `team` label
    team: Option<String>,
    #[param(ignore)]
    limit: Option<usize>,
    /// The `next_cursor` of the page before
    cursor: Option<u64>,
}

pub fn parse_time(name: &str, text: Option<&str>) -> Result<Option<u64>, ApiError> {
    let parse = |text| {
        let detail = || format!("{name} is {text:?}: expected a time like 2026-11-21T10:00:00Z");
        parse_rfc3339(text).ok_or_else(|| ApiError::bad_request("bad-time", detail()))
    };
    text.map(parse).transpose()
}

pub fn silence_duration_ms(duration_s: u64) -> Result<u64, ApiError> {
    if !(1..=MAX_SILENCE_S).contains(&duration_s) {
        return Err(ApiError::bad_request(
            "bad-ttl",
            "a silence lasts from one second to a year",
        ));
    }
    Ok(duration_s * 1_000)
}

pub fn parse_id(text: &str) -> Result<u64, ApiError> {
    let detail = || format!("the incident is {text:?}: expected its number");
    text.parse()
        .map_err(|_| ApiError::bad_request("bad-id", detail()))
}

/// List incidents, newest first
///
/// The first page also begins with the current problems that are not stored. The newest 3,000 incidents are retained, from feature
/// level 12 on.
#[utoipa::path(
    get,
    path = "/v1/incidents",
    operation_id = "list_incidents",
    params(IncidentQuery, common::Limit, common::Read),
    responses((status = 200, body = api::IncidentList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<IncidentQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = query.fleet.as_deref().map(parse_fleet_name).transpose()?;
    let from_ms = parse_time("from", query.from.as_deref())?.unwrap_or(0);
    let to_ms = parse_time("to", query.to.as_deref())?.unwrap_or(u64::MAX);
    let view = read_state(&api, &read, &[WatchTopic::Incidents]).await?;
    let matches = |it: &&Incident| {
        query.group.is_none_or(|group| {
            view.state.incident_group(group) == view.state.incident_group(it.id)
        }) && query.open.is_none_or(|open| open == it.is_open())
            && (fleet.is_none() || it.key.fleet.is_none() || it.key.fleet == fleet)
            && caller.sees(it.key.fleet.as_ref().map(FleetName::as_str))
            && it.overlaps(&(from_ms..to_ms))
            && (query.team.is_none()
                || krakend_alerting::incident_labels(&view.state, it).get("team")
                    == query.team.as_ref())
    };

    // Fetching the leader's metrics also refreshes the managers' alarms.
    group_metrics::current_metrics(&api.metrics).await;
    let incidents = incident_view(&api.alarms, &view);
    let limit = query.limit.unwrap_or(100).clamp(1, MAX_PAGE_SIZE);
    let stored = view.state.incidents().map(AsRef::as_ref);
    let stored = stored.filter(|it| query.cursor.is_none_or(|cursor| it.id < cursor));
    let mut page: Vec<_> = stored.filter(matches).take(limit + 1).collect();
    let next_cursor = (page.len() > limit).then(|| page[limit - 1].id.to_string());
    page.truncate(limit);
    let unstored = if query.cursor.is_none() {
        incidents.unstored()
    } else {
        Vec::new()
    };
    let all = unstored.iter().filter(matches).chain(page);
    let body = api::IncidentList {
        incidents: all.map(|it| incidents.to_api(it)).collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get an incident
#[utoipa::path(
    get,
    path = "/v1/incidents/{incident}",
    operation_id = "show_incident",
    params(("incident" = u64, Path, example = 1), common::Read),
    responses((status = 200, body = api::Incident)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let id = parse_id(&id)?;
    let view = read_state(&api, &read, &[WatchTopic::Incidents]).await?;
    let incident = incident_view(&api.alarms, &view).to_api(view.state.incident(id)?);
    Ok(json_response(&view, incident))
}

/// Acknowledge an incident
///
/// Records that somebody works on it and on all incidents with its cause, and notifies the destinations that know of them. A team's
/// member acknowledges only the team's. A rise in severity ends the acknowledgement.
/// An incident that has ended stays as it is.
#[utoipa::path(
    put,
    path = "/v1/incidents/{incident}/acknowledgement",
    operation_id = "acknowledge_incident",
    params(("incident" = u64, Path, example = 1), common::Write),
    responses((status = 200, body = api::Incident)),
)]
pub async fn acknowledge(
    Path(id): Path<String>,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = IncidentCommand::SetAcknowledged {
        id: parse_id(&id)?,
        is_acknowledged: true,
        by: write.author(),
    };
    change(&write, command).await
}

/// Withdraw an incident's acknowledgement
#[utoipa::path(
    delete,
    path = "/v1/incidents/{incident}/acknowledgement",
    operation_id = "unacknowledge_incident",
    params(("incident" = u64, Path, example = 1), common::Write),
    responses((status = 200, body = api::Incident)),
)]
pub async fn unacknowledge(
    Path(id): Path<String>,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let command = IncidentCommand::SetAcknowledged {
        id: parse_id(&id)?,
        is_acknowledged: false,
        by: write.author(),
    };
    change(&write, command).await
}

/// Silence an incident for a time
///
/// The silence also covers later incidents with the same kind, fleet and subject. They are still listed, but not notified.
/// It replaces the incident's previous silence, and a silence of its cause ends no later.
#[utoipa::path(
    put,
    path = "/v1/incidents/{incident}/silence",
    operation_id = "silence_incident",
    params(("incident" = u64, Path, example = 1), common::Write),
    request_body(content = api::SilenceRequest),
    responses((status = 200, body = api::Incident)),
)]
pub async fn silence(
    Path(id): Path<String>,
    write: WriteRequest,
    body: Bytes,
) -> Result<Response, ApiError> {
    let id = parse_id(&id)?;
    let request: api::SilenceRequest = parse_json_object(&body, "{\"duration_s\"}")?;
    let command = IncidentCommand::SetSilence {
        id,
        duration_ms: Some(silence_duration_ms(request.duration_s)?),
        by: write.author(),
    };
    change(&write, command).await
}

/// End an incident's silence
///
/// Also ends the silence of its cause. A wider one stays, and the response names it in `silence`.
#[utoipa::path(
    delete,
    path = "/v1/incidents/{incident}/silence",
    operation_id = "unsilence_incident",
    params(("incident" = u64, Path, example = 1), common::Write),
    responses((status = 200, body = api::Incident)),
)]
pub async fn unsilence(Path(id): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let command = IncidentCommand::SetSilence {
        id: parse_id(&id)?,
        duration_ms: None,
        by: write.author(),
    };
    change(&write, command).await
}

/// Proposes an operator's command, and responds with the changed incident.
async fn change(write: &WriteRequest, command: IncidentCommand) -> Result<Response, ApiError> {
    let id = command.operator_target().unwrap_or_default();
    if write.caller.is_team_member() {
        // An incident's labels never change, so this check cannot be outdated.
        let state = write.view().await?.state;
        let fleet = state.incident(id)?.key.fleet.as_ref();
        write
            .caller
            .require_owner(fleet, state.team_of_incident(id))?;
    }
    let fingerprint = postcard::to_vec(&command).unwrap_or_default();
    let command = Command::Incident(Box::new(command));
    let written = write.propose(&[b"incident", &fingerprint], command).await?;
    let view = write.view().await?;
    Ok(written.json(incident_view(&write.api.alarms, &view).to_api(view.state.incident(id)?)))
}
