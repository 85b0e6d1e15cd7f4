//! Extracts and caches the endpoints of versions and the impacts of their changes, so that documents are not parsed repeatedly.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{ChangeImpact, Digest, EndpointSet, RolloutChange, VersionRecord};
use krakend_gateway::coerce_like_krakend;
use serde::Deserialize;

use crate::document::parse_document;

/// Maximum number of cached documents. The least recently used one is evicted first.
const MAX_CACHE_ENTRIES: usize = 256;
/// Beyond this many endpoints, of about 400 bytes each, idle documents are evicted. Those in use stay, or they would be parsed again
/// every few seconds.
const MAX_CACHED_ENDPOINTS: usize = 10_000;
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_CACHED_IMPACTS: usize = 64;

/// An LRU cache of endpoints by document digest. An unreadable document is cached as `None`.
#[derive(Debug, Default)]
pub struct EndpointCache {
    by_digest: BTreeMap<Digest, CachedEndpoints>,
    /// By the digests of the old and the new document. It is emptied when it is full.
    impacts: BTreeMap<[Digest; 2], Arc<ChangeImpact>>,
}

#[derive(Debug)]
struct CachedEndpoints {
    endpoints: Option<Arc<EndpointSet>>,
    last_used: Instant,
}

#[derive(Deserialize)]
struct EndpointsDocument {
    #[serde(default)]
    endpoints: Vec<EndpointDefinition>,
}

#[derive(Deserialize)]
struct EndpointDefinition {
    endpoint: String,
    #[serde(default)]
    method: String,
}

impl EndpointCache {
    pub fn get(&mut self, version: &VersionRecord) -> Option<Arc<EndpointSet>> {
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
        while let Some(digest) = self.next_to_evict(now) {
            self.by_digest.remove(&digest);
        }
        endpoints
    }

    fn next_to_evict(&self, now: Instant) -> Option<Digest> {
        let (digest, oldest) = self
            .by_digest
            .iter()
            .min_by_key(|(_, cached)| cached.last_used)?;
        let sets = self.by_digest.values().flat_map(|cached| &cached.endpoints);
        let is_large = sets.map(|set| set.len()).sum::<usize>() > MAX_CACHED_ENDPOINTS;
        let is_idle = now - oldest.last_used >= IDLE_TIMEOUT;
        if self.by_digest.len() > MAX_CACHE_ENTRIES || (is_large && is_idle) {
            return Some(*digest);
        }
        None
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
fn parse_endpoints(version: &VersionRecord) -> Option<Arc<EndpointSet>> {
    let document = parse_document(version).ok()?;
    let document = coerce_like_krakend(&document);
    let document = EndpointsDocument::deserialize(&*document).ok()?;
    let mut endpoints = EndpointSet::new();
    for it in document.endpoints {
        let method = match it.method.as_str() {
            "" => "GET".to_owned(),
            method => method.to_uppercase(),
        };
        endpoints.entry(it.endpoint).or_default().insert(method);
    }
    Some(Arc::new(endpoints))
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
        }
    }

    #[test]
    fn a_large_document_is_evicted_once_it_is_idle() {
        let endpoint = |number| serde_json::json!({"endpoint": format!("/{number}")});
        let endpoints: Vec<_> = (0..=MAX_CACHED_ENDPOINTS).map(endpoint).collect();
        let large = version(&serde_json::json!({"endpoints": endpoints}).to_string());
        let mut cache = EndpointCache::default();
        cache.get(&large).unwrap();
        let last_used = cache.by_digest[&large.digest].last_used;
        assert_eq!(cache.next_to_evict(last_used), None);
        assert_eq!(
            cache.next_to_evict(last_used + IDLE_TIMEOUT),
            Some(large.digest)
        );
    }

    #[test]
    fn endpoints_have_the_names_that_nodes_count_them_under() {
        let document = r#"{"version": 3, "endpoints": [
            {"endpoint": "/a/{id}", "backend": [{"host": ["http://b"]}]},
            {"endpoint": "/a/{id}", "method": "post"}]}"#;
        let found = parse_endpoints(&version(document)).expect("endpoints");
        let methods: Vec<_> = found["/a/{id}"].iter().map(String::as_str).collect();
        assert_eq!((found.len(), methods), (1, vec!["GET", "POST"]));
        assert_eq!(parse_endpoints(&version(r#"{"endpoints": 3}"#)), None);
    }
}
