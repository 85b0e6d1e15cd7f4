//! Handlers for the catalogue of a fleet's endpoints.

mod catalog;
mod query;

use std::sync::Arc;

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_alerting::BackendOutline;
use krakend_api as api;
use krakend_domain::{CountedEndpoint, Incident, IncidentSubject, Objective, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{access::usage::describe_callers, objectives};
use crate::{
    alarm_rules::incident_view,
    clock::{self, rfc3339},
    diff::successor_of,
    http::{
        ApiContext,
        openapi::common,
        page::offset_page,
        path::FleetPath,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
    memory::STATISTICS_QUEUE,
    publishing::require_fleet,
};
pub use catalog::CatalogCache;
use catalog::{CatalogEntry, FleetCatalog, to_api_change};
use query::EndpointQuery;

const TOPICS: [WatchTopic; 3] = [
    WatchTopic::Fleets,
    WatchTopic::Versions,
    WatchTopic::Statistics,
];
const MAX_INCIDENTS: usize = 10;
const MAX_CALLERS: usize = 1_000;

/// List the endpoints that a fleet serves
///
/// Includes those without requests.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/endpoints",
    operation_id = "list_endpoints",
    params(common::Fleet, EndpointQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::EndpointList), (status = 413), (status = 500)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<EndpointQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    let state = view.state.clone();
    require_fleet(&state, &fleet)?;
    if let Some(team) = &query.team {
        state.require_team(&fleet, team)?;
    }
    let list = move || -> Result<_, ApiError> {
        let catalog = FleetCatalog::load(&api, &state, &fleet)?;
        let entries = catalog
            .definitions
            .keys()
            .map(|endpoint| catalog.entry(endpoint));
        let selected = query.select(entries, clock::group_time_ms(&state));
        let (page, next_cursor) = offset_page(&selected, query.cursor, query.limit);
        Ok(api::EndpointList {
            fleet: fleet.to_string(),
            version: state.serving_version(&fleet),
            total: catalog.definitions.len() as u64,
            matching: selected.len() as u64,
            requests_known_since: rfc3339(catalog.requests_known_since()),
            nodes_on_other_versions: catalog.nodes_on_other_versions(),
            endpoints: page.iter().copied().map(CatalogEntry::to_api).collect(),
            next_cursor,
        })
    };
    Ok(json_response(&view, STATISTICS_QUEUE.run(list).await??))
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EndpointSelector {
    /// Its path as configured, after its method if the path has several
    #[param(example = "GET /orders/{id}")]
    endpoint: String,
}

impl EndpointSelector {
    /// Prefers an endpoint that serves to a removed one.
    fn find(&self, catalog: &FleetCatalog<'_>) -> Result<CountedEndpoint, ApiError> {
        let text = self.endpoint.trim();
        let (method, path) = match text.split_once(' ') {
            Some((method, path)) if !method.contains('/') => {
                (Some(method.to_uppercase()), path.trim())
            }
            _ => (None, text),
        };
        let is_selected = |endpoint: &&CountedEndpoint| {
            endpoint.path == path
                && method
                    .as_ref()
                    .is_none_or(|method| CountedEndpoint::new(method, path) == **endpoint)
        };
        let mut found = Vec::from_iter(catalog.definitions.keys().filter(is_selected));
        if found.is_empty() {
            let records = catalog.state.endpoint_records(catalog.fleet);
            found.extend(records.map(|record| &record.endpoint).filter(is_selected));
        }
        match found.as_slice() {
            [endpoint] => Ok((*endpoint).clone()),
            [] => Err(ApiError::not_found(format!(
                "fleet {} has no endpoint {text}: write its path as it is configured, such as /orders/{{id}}, or search the list of endpoints",
                catalog.fleet
            ))),
            [first, ..] => {
                let methods = Vec::from_iter(found.iter().map(|endpoint| endpoint.method.as_str()));
                let detail = format!(
                    "{path} has the methods {}: name one, as in \"{first}\"",
                    methods.join(", ")
                );
                Err(ApiError::new(
                    axum::http::StatusCode::CONFLICT,
                    "ambiguous-name",
                    detail,
                ))
            }
        }
    }
}

/// Get an endpoint, with its backends, objectives, incidents, callers and changes
///
/// Also finds one of the last 2,000 removed endpoints. `/v1/statistics` has its traffic over time.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/endpoint",
    operation_id = "get_endpoint",
    params(common::Fleet, EndpointSelector, common::Read),
    responses((status = 200, body = api::EndpointDetails), (status = 409), (status = 413), (status = 500)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(selector): Query<EndpointSelector>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&view.state, &fleet)?;
    let load = {
        let api = api.clone();
        let state = view.state.clone();
        let fleet = fleet.clone();
        move || -> Result<_, ApiError> {
            let catalog = FleetCatalog::load(&api, &state, &fleet)?;
            let endpoint = selector.find(&catalog)?;
            Ok(describe(&catalog, &endpoint))
        }
    };
    let mut details = STATISTICS_QUEUE.run(load).await??;
    let covering = view.state.objectives(&fleet);
    let covering = covering.filter(|(_, objective)| covers(objective, &details.summary));
    let names = covering.map(|(name, _)| name.clone()).collect();
    details.objectives = objectives::describe(&api, &view.state, &fleet, Some(names)).await?;
    let incidents = incident_view(&api.alarms, &view);
    let own = view.state.incidents().filter(|incident| {
        incident.key.fleet.as_ref() == Some(&fleet) && concerns(incident, &details)
    });
    details.incidents = own
        .take(MAX_INCIDENTS)
        .map(|incident| incidents.to_api(incident))
        .collect();
    Ok(json_response(&view, details))
}

/// Leaves out objectives and incidents, which need the alarm rules.
fn describe(catalog: &FleetCatalog<'_>, endpoint: &CountedEndpoint) -> api::EndpointDetails {
    let entry = catalog.entry(endpoint);
    let endpoints = [endpoint.clone()];
    let callers =
        describe_callers(catalog.state, catalog.fleet, &endpoints, MAX_CALLERS).remove(endpoint);
    let changes_after = catalog.state.catalog_progress(catalog.fleet).changes_after;
    api::EndpointDetails {
        fleet: catalog.fleet.to_string(),
        summary: entry.to_api(),
        requests_known_since: rfc3339(catalog.requests_known_since()),
        nodes_on_other_versions: catalog.nodes_on_other_versions(),
        successor: successor_of(endpoint, &catalog.definitions).map(|route| route.to_string()),
        backends: entry.backends().to_vec(),
        objectives: Vec::new(),
        incidents: Vec::new(),
        callers,
        changes: entry.revisions().iter().rev().map(to_api_change).collect(),
        changes_unknown_through: Some(changes_after).filter(|version| *version > 0),
    }
}

fn covers(objective: &Objective, endpoint: &api::Endpoint) -> bool {
    let mut patterns = objective.endpoints.iter();
    objective.endpoints.is_empty()
        || patterns.any(|pattern| pattern.matches(&endpoint.method, &endpoint.endpoint))
}

fn concerns(incident: &Incident, details: &api::EndpointDetails) -> bool {
    let summary = &details.summary;
    match &incident.key.subject {
        IncidentSubject::Endpoint { method, path } => {
            CountedEndpoint::new(method, path)
                == CountedEndpoint::new(&summary.method, &summary.endpoint)
        }
        IncidentSubject::Backend { host, url_pattern } => details.backends.iter().any(|backend| {
            let hosts = backend.hosts.iter().map(String::as_str);
            BackendOutline::new(hosts, &backend.url_pattern).is_counted_as(host, url_pattern)
        }),
        IncidentSubject::Objective(name) => details
            .objectives
            .iter()
            .any(|objective| objective.name == *name),
        _ => false,
    }
}
