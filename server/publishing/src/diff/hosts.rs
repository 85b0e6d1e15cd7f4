//! Finds the hosts that a change adds to an endpoint.

use std::collections::BTreeSet;

use krakend_bundle::has_reference;
use krakend_document::backends;
use krakend_gateway::{host_label, sanitize_host};
use serde_json::Value;

use super::normalized::NormalizedDocument;

/// The hosts of one backend, as statistics label them.
pub(super) type HostSet = BTreeSet<String>;

/// The hosts of each of the endpoint's backends. A backend that lists none uses the hosts of `root`.
pub(super) fn host_sets(endpoint: &Value, root: &Value) -> Vec<HostSet> {
    let hosts_of = |backend: &Value| {
        let lists = [backend, root].map(|level| level["host"].as_array());
        let listed = lists.into_iter().flatten().find(|hosts| !hosts.is_empty());
        let listed = listed.into_iter().flatten().filter_map(Value::as_str);
        listed.map(label).collect()
    };
    backends(endpoint).map(hosts_of).collect()
}

fn label(host: &str) -> String {
    match sanitize_host(host) {
        Some(sanitized) if !has_reference(host) && !host.contains('@') => host_label(&sanitized),
        _ => host_label(host),
    }
}

/// The lists of hosts that a document's backends use.
pub(super) struct KnownHostSets(BTreeSet<HostSet>);

impl KnownHostSets {
    pub fn of(document: &NormalizedDocument) -> Self {
        let endpoints = document.endpoints.values();
        let sets = endpoints.flat_map(|endpoint| host_sets(endpoint, &document.root));
        Self(sets.collect())
    }

    pub fn contains(&self, host: &str) -> bool {
        self.0.iter().any(|hosts| hosts.contains(host))
    }

    /// The hosts in `after` that are not in `before`. A list that is in use already adds none: its author named a service, and
    /// did not choose each replica.
    pub fn added(&self, before: &[HostSet], after: &[HostSet]) -> Vec<String> {
        let new_sets = after.iter().filter(|hosts| !self.0.contains(*hosts));
        let is_added = |host: &&String| !before.iter().any(|hosts| hosts.contains(*host));
        let added = BTreeSet::from_iter(new_sets.flatten().filter(is_added));
        added.into_iter().cloned().collect()
    }
}
