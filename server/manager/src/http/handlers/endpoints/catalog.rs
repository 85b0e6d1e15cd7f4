//! Joins a fleet's serving version, its last day of traffic and its stored history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

use krakend_api as api;
use krakend_domain::{
    ClusterState, CountedEndpoint, DAY_MS, Digest, EndpointRecord, EndpointRevision, EndpointRoute,
    FleetName, FleetTraffic, Millis, NodeState, RevisionKind,
};
use parking_lot::Mutex;

use crate::{
    clock::{self, rfc3339},
    diff::{EndpointDefinition, EndpointDefinitions, endpoint_definitions},
    document::{parse_text, raw_document},
    http::{ApiContext, handlers::configuration::check_document_memory, problem::ApiError},
};

/// The cache is emptied when it has this many fleets.
const MAX_CACHED_FLEETS: usize = 8;
/// A sum of traffic is reused for this many times as long as it took. So a small fleet's is always
/// fresh, and typing into a large fleet's filter costs one.
const REUSE_FACTOR: u32 = 50;

#[derive(Debug, Default)]
pub struct CatalogCache(Mutex<BTreeMap<FleetName, CachedFleet>>);

#[derive(Clone, Debug)]
struct CachedFleet {
    digest: Option<Digest>,
    definitions: Arc<EndpointDefinitions>,
    traffic: Arc<FleetTraffic>,
    traffic_expiry: Instant,
}

pub struct FleetCatalog<'a> {
    pub state: &'a ClusterState,
    pub fleet: &'a FleetName,
    pub definitions: Arc<EndpointDefinitions>,
    traffic: Arc<FleetTraffic>,
    stored_last_requests: BTreeMap<EndpointRoute, Millis>,
}

impl<'a> FleetCatalog<'a> {
    /// May parse a document and read a day of statistics, so it belongs on a blocking thread.
    pub fn load(
        api: &ApiContext,
        state: &'a ClusterState,
        fleet: &'a FleetName,
    ) -> Result<Self, ApiError> {
        let cached = api.shared.catalog.0.lock().get(fleet).cloned();
        let serving = state.version(fleet, state.serving_version(fleet));
        let digest = serving.map(|version| version.digest);
        let definitions = match (&cached, serving) {
            (Some(cached), _) if cached.digest == digest => cached.definitions.clone(),
            (_, None) => Arc::default(),
            (_, Some(version)) => {
                let text = raw_document(version)?;
                check_document_memory(&api.settings, &text)?;
                Arc::new(endpoint_definitions(parse_text(&text)?))
            }
        };
        let started = Instant::now();
        let current = match cached {
            Some(cached) if started < cached.traffic_expiry => CachedFleet {
                digest,
                definitions,
                ..cached
            },
            _ => {
                let now = clock::group_time_ms(state);
                let traffic = state.fleet_traffic(fleet, now.saturating_sub(DAY_MS), now);
                CachedFleet {
                    digest,
                    definitions,
                    traffic: traffic.into(),
                    traffic_expiry: started + started.elapsed() * REUSE_FACTOR,
                }
            }
        };
        api.shared.catalog.insert(fleet, current.clone());
        Ok(Self {
            state,
            fleet,
            definitions: current.definitions,
            traffic: current.traffic,
            stored_last_requests: state.stored_last_requests(fleet),
        })
    }

    pub fn requests_known_since(&self) -> Millis {
        let stored = self.state.requests_known_since(self.fleet);
        stored.unwrap_or_else(|| self.traffic.complete_since_ms())
    }

    /// A node that has lost contact still serves, as far as anybody knows.
    pub fn nodes_on_other_versions(&self) -> u64 {
        let serving = self
            .state
            .version(self.fleet, self.state.serving_version(self.fleet));
        let serving_digest = serving.map(|version| version.digest);
        let nodes = self.state.nodes_of(self.fleet);
        let running =
            nodes.filter(|node| matches!(node.state, NodeState::Active | NodeState::Unreachable));
        let digests = running.filter_map(|node| Some(node.applied.as_ref()?.digest));
        digests
            .filter(|digest| Some(*digest) != serving_digest)
            .count() as u64
    }

    pub fn entry<'e>(&'e self, endpoint: &'e CountedEndpoint) -> CatalogEntry<'e> {
        let record = self.state.endpoint_record(self.fleet, endpoint);
        let traffic = self.traffic.of(endpoint);
        CatalogEntry {
            endpoint,
            definition: self.definitions.get(endpoint),
            record,
            team: self.state.team_of_path(self.fleet, &endpoint.path),
            requests: traffic.requests,
            errors: traffic.errors,
            last_request_ms: traffic
                .last_ms
                .max(self.stored_last_requests.get(&endpoint.route()).copied()),
        }
    }
}

impl CatalogCache {
    fn insert(&self, fleet: &FleetName, cached: CachedFleet) {
        let mut fleets = self.0.lock();
        if fleets.len() >= MAX_CACHED_FLEETS && !fleets.contains_key(fleet) {
            fleets.clear();
        }
        fleets.insert(fleet.clone(), cached);
    }
}

/// One endpoint, with all that lists filter and sort by.
#[derive(Clone, Copy)]
pub struct CatalogEntry<'a> {
    pub endpoint: &'a CountedEndpoint,
    /// `None` if the serving version lacks the endpoint.
    pub definition: Option<&'a EndpointDefinition>,
    pub record: Option<&'a EndpointRecord>,
    pub team: Option<&'a String>,
    pub requests: u64,
    pub errors: u64,
    pub last_request_ms: Option<Millis>,
}

impl<'a> CatalogEntry<'a> {
    pub fn backends(&self) -> &'a [api::EndpointBackend] {
        self.definition
            .map_or(&[], |definition| &definition.backends)
    }

    pub fn hosts(&self) -> impl Iterator<Item = &'a String> + use<'a> {
        self.backends().iter().flat_map(|backend| &backend.hosts)
    }

    pub fn is_counted(&self) -> bool {
        self.definition
            .is_none_or(|definition| !definition.has_variable_path)
    }

    pub fn revisions(&self) -> &'a [EndpointRevision] {
        self.record.map_or(&[], |record| &record.revisions)
    }

    pub fn to_api(self) -> api::Endpoint {
        api::Endpoint {
            method: self.endpoint.method.clone(),
            endpoint: self.endpoint.path.clone(),
            team: self.team.cloned(),
            protection: self
                .definition
                .map(|definition| definition.protection.clone()),
            hosts: BTreeSet::from_iter(self.hosts())
                .into_iter()
                .cloned()
                .collect(),
            is_counted: self.is_counted(),
            requests: self.requests,
            errors: self.errors,
            last_request_at: self.last_request_ms.map(rfc3339),
            added_at: self.record.and_then(EndpointRecord::added_ms).map(rfc3339),
            last_change: self.revisions().last().map(to_api_change),
        }
    }
}

pub fn to_api_change(revision: &EndpointRevision) -> api::EndpointChange {
    let origin = revision.origin.as_ref();
    api::EndpointChange {
        kind: match revision.kind {
            RevisionKind::Added => api::ChangeKind::Added,
            RevisionKind::Changed => api::ChangeKind::Changed,
            RevisionKind::Removed => api::ChangeKind::Removed,
        },
        version: revision.version,
        time: rfc3339(revision.time_ms),
        change: origin
            .and_then(|origin| origin.change)
            .map(|id| id.to_string()),
        author: origin.map(|origin| origin.author.clone()),
        commit: origin.and_then(|origin| origin.commit.clone()),
        message: origin
            .map(|origin| origin.message.clone())
            .unwrap_or_default(),
    }
}
