//! Converts objectives to and from their API form.

use krakend_alerting::{BudgetUse, ConfigurationOutline, ObjectiveBudget};
use krakend_api as api;
use krakend_domain::{BadResponse, ClusterState, FleetName, LabelMatchers, Objective, PolicyError};

use super::labels::{InvalidLabelError, parse_labels};
use crate::clock::rfc3339;

const MAX_PATTERNS: usize = 100;
const MAX_LATENCY_MS: u32 = 3_600_000;
const DEFAULT_BAD: [BadResponse; 2] = [BadResponse::ServerError, BadResponse::Abandoned];

#[derive(Debug, thiserror::Error)]
pub enum InvalidObjectiveError {
    #[error("`target` is a percentage from 50 to 99.999, such as 99.9")]
    Target,
    #[error("the latency limit must be between 1 ms and an hour")]
    Latency,
    #[error("`min_requests` must be at least 1; leave it out to expect no traffic")]
    MinRequests,
    #[error("an objective has at most {MAX_PATTERNS} endpoints: use patterns such as /orders/*")]
    TooManyEndpoints,
    #[error("`bad` lists 5xx, abandoned, 401, 4xx, limited, incomplete or 3xx, and not {0:?}")]
    Bad(String),
    #[error("`endpoints`: {0}")]
    Endpoint(#[from] PolicyError),
    #[error(transparent)]
    Label(#[from] InvalidLabelError),
}

pub fn parse_objective(
    definition: api::ObjectiveDefinition,
) -> Result<Objective, InvalidObjectiveError> {
    if !(50.0..=99.999).contains(&definition.target) {
        return Err(InvalidObjectiveError::Target);
    }
    if definition
        .slower_than_ms
        .is_some_and(|limit_ms| !(1..=MAX_LATENCY_MS).contains(&limit_ms))
    {
        return Err(InvalidObjectiveError::Latency);
    }
    if definition.min_requests == Some(0) {
        return Err(InvalidObjectiveError::MinRequests);
    }
    if definition.endpoints.len() > MAX_PATTERNS {
        return Err(InvalidObjectiveError::TooManyEndpoints);
    }
    let bad = definition.bad.iter().map(|name| {
        let name = if name.trim() == "499" {
            "abandoned"
        } else {
            name.trim()
        };
        let response = BadResponse::ALL
            .into_iter()
            .find(|response| response.name().eq_ignore_ascii_case(name));
        response.ok_or_else(|| InvalidObjectiveError::Bad(name.chars().take(40).collect()))
    });
    Ok(Objective {
        endpoints: definition
            .endpoints
            .iter()
            .map(|pattern| pattern.parse())
            .collect::<Result<_, _>>()?,
        target_ppm: (definition.target * 10_000.0).round() as u32,
        slower_than_ms: definition.slower_than_ms,
        bad: if definition.bad.is_empty() {
            DEFAULT_BAD.into()
        } else {
            bad.collect::<Result<_, _>>()?
        },
        min_requests: definition.min_requests,
        labels: parse_labels(definition.labels)?,
    })
}

pub fn to_api_definition(objective: &Objective) -> api::ObjectiveDefinition {
    api::ObjectiveDefinition {
        endpoints: objective
            .endpoints
            .iter()
            .map(ToString::to_string)
            .collect(),
        target: objective.target_percent(),
        slower_than_ms: objective.slower_than_ms,
        bad: objective
            .bad
            .iter()
            .map(|response| response.name().into())
            .collect(),
        min_requests: objective.min_requests,
        labels: objective.labels.clone(),
    }
}

pub fn to_api_budget(budget: ObjectiveBudget) -> api::ObjectiveBudget {
    let to_api = |used: BudgetUse| api::BudgetUse {
        requests: used.requests,
        bad: used.bad,
        remaining_percent: (used.remaining * 1_000.0).round() / 10.0,
    };
    api::ObjectiveBudget {
        since: budget.since_ms.map(rfc3339),
        errors: to_api(budget.errors),
        latency: budget.latency.map(to_api),
    }
}

/// The patterns that match none of these endpoints, as after a typing error or a rename.
pub fn unmatched_patterns(
    objective: &Objective,
    outline: Option<&ConfigurationOutline>,
) -> Vec<String> {
    let unmatched = objective.endpoints.iter().filter(|pattern| {
        let mut endpoints = outline.into_iter().flat_map(|outline| outline.keys());
        !endpoints.any(|endpoint| pattern.matches(&endpoint.method, &endpoint.path))
    });
    unmatched.map(ToString::to_string).collect()
}

/// The team that owns all of an objective's endpoints, unless its label names another.
pub fn owning_team<'s>(
    state: &'s ClusterState,
    fleet: &'s FleetName,
    objective: &Objective,
) -> Option<&'s str> {
    let team = state.team_of_objective(fleet, objective)?;
    let label = objective.labels.get("team");
    label.is_none_or(|label| label == team).then_some(team)
}

/// A label by which a team's objective would reach a destination that is not limited to that team.
/// The labels that the stored objective has already do not count.
pub fn label_that_pages_others(
    state: &ClusterState,
    fleet: &FleetName,
    name: &str,
    objective: &Objective,
) -> Option<String> {
    let mut added = objective.labels.clone();
    added.remove("team");
    match state.objective(fleet, name) {
        Some(stored) => added.retain(|label, value| stored.labels.get(label) != Some(value)),
        None => drop(added.insert("objective".into(), name.into())),
    }
    let routings = state
        .destinations()
        .filter_map(|(name, _)| state.destination_routing(name));
    // A destination that names a team gets this objective's incidents only if that is its own.
    let foreign = routings.filter(|routing| {
        routing
            .matchers
            .team()
            .is_none_or(|team| team.ends_with('*'))
    });
    let mut matchers = foreign.flat_map(|routing| routing.matchers.0);
    let (label, _) =
        matchers.find(|matcher| LabelMatchers([matcher.clone()].into()).matches(&added))?;
    Some(label)
}
