//! Finds the backends that an endpoint had in a period, from the versions that may have served then.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use krakend_alerting::BackendOutline;
use krakend_domain::{BackendFilter, ClusterState, Digest, StatisticsQuery, VersionRecord};
use parking_lot::Mutex;

use crate::endpoints::parse_endpoints;

const MAX_CACHED_ENTRIES: usize = 10_000;

/// The backends of one path in one document, each with its endpoint's method.
type PathBackends = Arc<[(String, BackendOutline)]>;

/// A dashboard repeats its query, and a long period has many documents. It is emptied when it is full.
#[derive(Debug, Default)]
pub struct EndpointBackendCache(Mutex<HashMap<(Digest, String), PathBackends>>);

#[derive(Debug)]
struct EndpointBackends(Vec<BackendOutline>);

impl BackendFilter for EndpointBackends {
    fn matches(&self, host: &str, url_pattern: &str) -> bool {
        let mut backends = self.0.iter();
        backends.any(|backend| backend.is_counted_as(host, url_pattern))
    }
}

impl EndpointBackendCache {
    /// Returns `None` if the query selects no endpoint, names a backend itself, or covers a version whose document is gone.
    /// May parse documents, so it belongs on a blocking thread.
    pub fn filter(
        &self,
        state: &ClusterState,
        query: &StatisticsQuery,
    ) -> Option<Arc<dyn BackendFilter>> {
        let (Some(path), None) = (&query.endpoint, &query.backend) else {
            return None;
        };
        let mut backends = Vec::new();
        for version in versions_in_range(state, query) {
            for (method, backend) in self.get(version, path)?.iter() {
                let is_selected = query.method.as_ref().is_none_or(|wanted| wanted == method);
                if is_selected && !backends.contains(backend) {
                    backends.push(backend.clone());
                }
            }
        }
        Some(Arc::new(EndpointBackends(backends)))
    }

    fn get(&self, version: &VersionRecord, path: &str) -> Option<PathBackends> {
        let key = (version.digest, path.to_owned());
        if let Some(backends) = self.0.lock().get(&key) {
            return Some(backends.clone());
        }
        let mut backends = Vec::new();
        for (name, own) in parse_endpoints(version)?.iter() {
            if name.path == path {
                backends.extend(
                    own.iter()
                        .map(|backend| (name.method.clone(), backend.clone())),
                );
            }
        }
        let mut cache = self.0.lock();
        if cache.len() >= MAX_CACHED_ENTRIES {
            cache.clear();
        }
        Some(cache.entry(key).or_insert(backends.into()).clone())
    }
}

/// The versions that were published in the range, and the earlier ones that nodes may have served in it.
fn versions_in_range<'a>(
    state: &'a ClusterState,
    query: &'a StatisticsQuery,
) -> impl Iterator<Item = &'a Arc<VersionRecord>> {
    let fleet = &query.fleet;
    let mut earlier = BTreeSet::from([state.serving_version(fleet)]);
    let before = state.versions(fleet);
    let before = before.filter(|version| version.published_ms < query.from_ms);
    earlier.extend(before.map(|version| version.number).max());
    for rollout in state.rollouts(fleet) {
        if rollout.ended_ms.is_none_or(|ended| ended >= query.from_ms) {
            earlier.extend([rollout.from, rollout.version]);
        }
    }
    let applied = state
        .nodes_of(fleet)
        .filter_map(|node| node.applied.as_ref());
    earlier.extend(applied.map(|applied| applied.number));
    state.versions(fleet).filter(move |version| {
        version.published_ms < query.to_ms
            && (version.published_ms >= query.from_ms || earlier.contains(&version.number))
    })
}
