//! Extracts and caches the endpoints of versions and the impacts of their changes, so that documents are not parsed repeatedly.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_alerting::{
    BackendOutline, ConfigurationOutline, ConfigurationReader, EndpointName, RECENT_VERSIONS,
};
use krakend_document::backends;
use krakend_domain::{ChangeImpact, Digest, RolloutChange, VersionRecord};
use krakend_gateway::{coerce_like_krakend, host_label};
use serde_json::Value;

use crate::document::parse_document;

/// A document in use is read at every evaluation, so it stays.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The memory of one endpoint's outline.
const ENDPOINT_BYTES: usize = 400;
const MAX_CACHED_IMPACTS: usize = RECENT_VERSIONS;

/// One fleet's endpoints by document digest. An unreadable document is cached as `None`.
#[derive(Debug, Default)]
pub struct EndpointCache {
    by_digest: BTreeMap<Digest, CachedEndpoints>,
    /// By the digests of the old and the new document. It is emptied when it is full.
    impacts: BTreeMap<[Digest; 2], Arc<ChangeImpact>>,
}

#[derive(Debug)]
struct CachedEndpoints {
    endpoints: Option<Arc<ConfigurationOutline>>,
    last_used: Instant,
}

/// Lends the cache to the alarm rules.
pub struct CachedConfigurations<'a>(pub RefCell<&'a mut EndpointCache>);

impl ConfigurationReader for CachedConfigurations<'_> {
    fn outline(&self, version: &VersionRecord) -> Option<Arc<ConfigurationOutline>> {
        self.0.borrow_mut().get(version)
    }

    fn impact(&self, old: &VersionRecord, new: &VersionRecord) -> Arc<ChangeImpact> {
        self.0.borrow_mut().impact(old, new)
    }
}

impl EndpointCache {
    pub fn get(&mut self, version: &VersionRecord) -> Option<Arc<ConfigurationOutline>> {
        let now = Instant::now();
        if let Some(cached) = self.by_digest.get_mut(&version.digest) {
            cached.last_used = now;
            return cached.endpoints.clone();
        }
        // Do not cache a failure for a pruned version: another version with the same digest may still have its document.
        if !version.has_document() {
            return None;
        }
        let endpoints = parse_endpoints(version);
        let cached = CachedEndpoints {
            endpoints: endpoints.clone(),
            last_used: now,
        };
        self.by_digest.insert(version.digest, cached);
        endpoints
    }

    pub fn evict_idle(&mut self, now: Instant) {
        self.by_digest
            .retain(|_, cached| now.saturating_duration_since(cached.last_used) < IDLE_TIMEOUT);
    }

    pub fn heap_bytes(&self) -> usize {
        let outlines = self.by_digest.values().flat_map(|cached| &cached.endpoints);
        outlines.map(|outline| outline.len() * ENDPOINT_BYTES).sum()
    }

    pub fn impact(&mut self, old: &VersionRecord, new: &VersionRecord) -> Arc<ChangeImpact> {
        if self.impacts.len() > MAX_CACHED_IMPACTS {
            self.impacts.clear();
        }
        let entry = self.impacts.entry([old.digest, new.digest]);
        (entry.or_insert_with(|| impact(old, new, RolloutChange::Version).into())).clone()
    }
}

/// Computes the impact of changing from `old` to `new`. Assumes that anything may have changed if a document cannot be read.
pub fn impact(old: &VersionRecord, new: &VersionRecord, change: RolloutChange) -> ChangeImpact {
    match (parse_document(old), parse_document(new)) {
        (Ok(old), Ok(new)) => crate::diff::impact(old, new, change),
        _ => ChangeImpact::default(),
    }
}

/// Parses a version's endpoints, named as nodes name them in their statistics.
pub fn parse_endpoints(version: &VersionRecord) -> Option<Arc<ConfigurationOutline>> {
    let document = parse_document(version).ok()?;
    let document = coerce_like_krakend(&document);
    let endpoints = match &document["endpoints"] {
        Value::Null => &[],
        listed => listed.as_array()?.as_slice(),
    };
    let outline = endpoints.iter().map(|endpoint| {
        let method = endpoint["method"]
            .as_str()
            .filter(|method| !method.is_empty());
        let name = EndpointName::new(
            &method.unwrap_or("GET").to_uppercase(),
            endpoint["endpoint"].as_str()?,
        );
        let backends = backends(endpoint).map(|backend| outline_backend(backend, &document));
        Some((name, backends.collect()))
    });
    outline.collect::<Option<_>>().map(Arc::new)
}

/// Hosts get the labels that they have in statistics, which hide credentials.
fn outline_backend(backend: &Value, document: &Value) -> BackendOutline {
    let lists = [backend, document].map(|level| level["host"].as_array());
    let listed = lists.into_iter().flatten().find(|hosts| !hosts.is_empty());
    let mut hosts: Vec<_> = listed
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .map(host_label)
        .collect();
    // An SRV record is no address.
    if backend["sd"] == "dns" {
        hosts.clear();
    }
    BackendOutline::new(
        hosts.iter().map(String::as_str),
        backend["url_pattern"].as_str().unwrap_or_default(),
    )
}

#[cfg(test)]
mod tests {
    use krakend_domain::FleetName;

    use super::*;
    use crate::document::compress;

    fn version(document: &str) -> VersionRecord {
        VersionRecord {
            fleet: FleetName::default_fleet(),
            number: 1,
            digest: Digest([1; 32]),
            parent: None,
            generation: 1,
            author: String::new(),
            message: String::new(),
            published_ms: 0,
            size_bytes: document.len() as u64,
            body: compress(document.as_bytes()).expect("compressed").into(),
            history: None,
            files: None,
            parts: Default::default(),
            teams: Vec::new(),
        }
    }

    #[test]
    fn a_document_is_evicted_once_it_is_idle() {
        let version = version(r#"{"endpoints": [{"endpoint": "/a"}]}"#);
        let mut cache = EndpointCache::default();
        cache.get(&version).unwrap();
        let last_used = cache.by_digest[&version.digest].last_used;
        cache.evict_idle(last_used);
        assert_eq!(cache.heap_bytes(), ENDPOINT_BYTES);
        cache.evict_idle(last_used + IDLE_TIMEOUT);
        assert_eq!(cache.heap_bytes(), 0);
    }

    #[test]
    fn endpoints_have_the_names_that_nodes_count_them_under() {
        let document = r#"{"version": 3, "endpoints": [
            {"endpoint": "/a/{id}", "backend": [{"host": ["http://b"]}]},
            {"endpoint": "/a/{id}", "method": "post"}]}"#;
        let found = parse_endpoints(&version(document)).expect("endpoints");
        let expected = [
            (
                EndpointName::new("GET", "/a/{id}"),
                vec![BackendOutline::new(["b"], "")],
            ),
            (EndpointName::new("POST", "/a/{id}"), Vec::new()),
        ];
        assert_eq!(*found, expected.into());
        assert_eq!(parse_endpoints(&version(r#"{"endpoints": 3}"#)), None);
    }
}
