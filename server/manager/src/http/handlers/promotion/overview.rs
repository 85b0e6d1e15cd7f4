//! The overview of owners against fleets: what serves, what waits, and what can be promoted.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api::{self as api, PromotionReadiness};
use krakend_domain::{
    ClusterState, FleetName, Millis, Owner, SourceRecord, UnprovenSource, format_duration,
};

use super::rule::stored_rule;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            changes::{QueueView, to_api_verification},
            teams::{TOPICS, TeamFilter},
        },
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
    },
    publishing::FleetComposer,
};

/// List each owner's sources in all fleets
///
/// Has the commit that serves in each fleet, the pending change, and whether a newer source can be promoted.
#[utoipa::path(
    get,
    path = "/v1/sources",
    operation_id = "list_sources",
    params(TeamFilter, common::Read),
    responses((status = 200, body = api::SourceOverview)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(TeamFilter { team }): Query<TeamFilter>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    let state = view.state.clone();
    let describe = move || {
        let names = state.fleets().map(|fleet| &fleet.name);
        let overview = Overview {
            state: &state,
            visible: names.filter(|name| caller.sees_fleet(name)).collect(),
            now: clock::group_time_ms(&state),
        };
        overview.to_api(team.as_deref())
    };
    Ok(json_response(&view, run_blocking(describe).await?))
}

struct Overview<'s> {
    state: &'s ClusterState,
    visible: BTreeSet<&'s FleetName>,
    now: Millis,
}

impl Overview<'_> {
    fn to_api(&self, team: Option<&str>) -> api::SourceOverview {
        let state = self.state;
        let mut fleets = Vec::from_iter(self.visible.iter().copied().filter(|fleet| {
            state.serving_version(fleet) > 0
                || state.has_teams(fleet)
                || state.promotion_rule(fleet).is_some()
        }));
        fleets.sort_by_cached_key(|fleet| self.route_to(fleet));
        let mut owners: BTreeMap<Owner, BTreeMap<String, api::SourceStatus>> = BTreeMap::new();
        for fleet in &fleets {
            let queue = QueueView::new(state, fleet);
            let teams = state
                .teams(fleet)
                .map(|(name, _)| Owner::Team(name.clone()));
            for owner in teams.chain([Owner::Platform]) {
                if team.is_some() && owner.team() != team {
                    continue;
                }
                let serving = state.serving_source(fleet, &owner);
                let pending = state.pending_change(fleet, &owner);
                let status = api::SourceStatus {
                    serving: serving.map(|source| self.to_api_source(fleet, source)),
                    pending: pending.map(|change| queue.to_api(change)),
                    promotion: self.promotion(fleet, &owner),
                };
                owners
                    .entry(owner)
                    .or_default()
                    .insert(fleet.to_string(), status);
            }
        }
        let fleets = fleets.into_iter().map(|fleet| api::SourceFleet {
            name: fleet.to_string(),
            rule: stored_rule(state, fleet),
        });
        let owners = owners.into_iter().map(|(owner, fleets)| api::OwnerSources {
            team: owner.team().map(Into::into),
            fleets,
        });
        api::SourceOverview {
            fleets: fleets.collect(),
            owners: owners.collect(),
        }
    }

    /// The fleets that a source passes, ending with this one. Sorting by it keeps a pipeline together.
    fn route_to(&self, fleet: &FleetName) -> Vec<FleetName> {
        let mut route = Vec::new();
        let mut next = Some(fleet);
        // Without rules, fleets can promote to each other in a circle.
        while let Some(fleet) = next.filter(|fleet| !route.contains(*fleet)) {
            route.insert(0, fleet.clone());
            let of_rule = self.state.promotion_rule(fleet).map(|rule| &rule.from);
            let mut sources = self.state.serving_sources(fleet);
            next = of_rule.or_else(|| sources.find_map(|source| source.origin.as_ref()));
        }
        route
    }

    fn to_api_source(&self, fleet: &FleetName, source: &SourceRecord) -> api::ServingSource {
        let rollback = self
            .state
            .find_rollback(fleet, &source.owner, source.digest);
        api::ServingSource {
            source_digest: source.digest.to_string(),
            commit: self.state.commit_of(fleet, source).map(Into::into),
            change: source.change.to_string(),
            since: rfc3339(source.serving_since_ms.unwrap_or_default()),
            verification: to_api_verification(source.verification),
            rolled_back_in: rollback.map(|rollback| rollback.fleet.to_string()),
            outdated_variables: FleetComposer::new(self.state, fleet)
                .outdated_variables(&source.owner),
        }
    }

    fn promotion(&self, fleet: &FleetName, owner: &Owner) -> Option<api::PromotionStatus> {
        let state = self.state;
        let from = match state.promotion_rule(fleet) {
            Some(rule) => &rule.from,
            None => state.serving_source(fleet, owner)?.origin.as_ref()?,
        };
        if !self.visible.contains(from) {
            return None;
        }
        let (readiness, description) = self.readiness(fleet, state.serving_source(from, owner)?);
        Some(api::PromotionStatus {
            from: from.to_string(),
            readiness,
            description,
        })
    }

    fn readiness(&self, fleet: &FleetName, source: &SourceRecord) -> (PromotionReadiness, String) {
        use PromotionReadiness::{Ready, Refused, TooSoon, UpToDate};
        let SourceRecord { owner, digest, .. } = source;
        let own = self.state.source(fleet, owner, *digest);
        let is_next = match self.state.pending_change(fleet, owner) {
            Some(pending) => pending.request.digests.source == Some(*digest),
            None => own.is_some_and(|own| own.is_serving()),
        };
        if is_next {
            return (UpToDate, "up to date".into());
        }
        if own.is_some_and(|own| own.rolled_back_ms.is_some()) {
            return (Refused, format!("rolled back in {fleet}"));
        }
        match self
            .state
            .check_source(fleet, owner, Some(*digest), self.now)
        {
            Ok(()) => (Ready, "can be promoted".into()),
            Err(UnprovenSource::TooSoon { remaining_ms, .. }) => {
                let remaining = format_duration(remaining_ms);
                (TooSoon, format!("can be promoted in {remaining}"))
            }
            Err(UnprovenSource::RolledBack(origin)) => {
                (Refused, format!("rolled back in {origin}"))
            }
            Err(UnprovenSource::Blamed(id)) => (Refused, format!("blamed by incident {id}")),
            Err(UnprovenSource::Regressed) => (Refused, "serves worse since its rollout".into()),
            Err(UnprovenSource::NoNode) => (Refused, "no node serves it".into()),
            Err(_) => (Refused, "not judged".into()),
        }
    }
}
