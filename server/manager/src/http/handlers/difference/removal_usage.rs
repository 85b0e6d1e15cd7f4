//! Adds to a diff how its removed endpoints are used, so that every client shows the same.

use std::collections::BTreeSet;

use krakend_api::{ChangeKind, ConfigurationChange};
use krakend_bundle::has_reference;
use krakend_domain::{ClusterState, CountedEndpoint, DAY_MS, FleetName};
use serde_json::Value;

use crate::{clock, diff::counted_endpoint, http::handlers::access::usage::describe_callers};

/// The endpoint's own page has the other callers.
const MAX_NAMED_CALLERS: usize = 20;

pub(super) struct RemovalUsage<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    pub names_callers: bool,
}

impl RemovalUsage<'_> {
    /// Reads a day of statistics if `changes`, which lead from `old` to `new`, remove a route.
    pub fn add_to(&self, changes: &mut [ConfigurationChange], old: &Value, new: &Value) {
        let added = changes
            .iter()
            .filter_map(|change| endpoint_of(change, ChangeKind::Added, new));
        let added_routes = BTreeSet::from_iter(added.map(|endpoint| endpoint.route()));
        let mut removals = Vec::new();
        for change in changes {
            if let Some(endpoint) = endpoint_of(change, ChangeKind::Removed, old)
                && !added_routes.contains(&endpoint.route())
            {
                removals.push((endpoint, change));
            }
        }
        if removals.is_empty() {
            return;
        }
        let now = clock::group_time_ms(self.state);
        let traffic = self
            .state
            .fleet_traffic(self.fleet, now.saturating_sub(DAY_MS), now);
        let mut named = Vec::new();
        if self.names_callers {
            named.extend(removals.iter().map(|(endpoint, _)| endpoint.clone()));
        }
        let mut callers = describe_callers(self.state, self.fleet, &named, MAX_NAMED_CALLERS);
        for (endpoint, change) in removals {
            let requests = traffic.of(&endpoint).requests;
            let has_variable = change.endpoint.as_deref().is_some_and(has_reference);
            let may_be_elsewhere = has_variable || traffic.has_summed_endpoints();
            if requests > 0 || !may_be_elsewhere {
                change.requests = Some(requests);
            }
            change.callers = callers.remove(&endpoint);
        }
    }
}

fn endpoint_of(
    change: &ConfigurationChange,
    kind: ChangeKind,
    document: &Value,
) -> Option<CountedEndpoint> {
    if change.kind != kind {
        return None;
    }
    let method = change.method.as_ref()?;
    Some(counted_endpoint(
        document,
        method,
        change.endpoint.as_ref()?,
    ))
}
