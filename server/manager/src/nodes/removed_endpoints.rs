//! Sends each node the endpoints that recent versions have removed. A node that never served them could otherwise not count their
//! requests, which is how `endpoints-gone` is detected.

use krakend_alerting::RECENT_VERSIONS;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, OnceLock},
};

use krakend_domain::{ClusterState, Digest, FleetName, VersionRecord};
use krakend_proto::node as wire;
use parking_lot::Mutex;

use crate::endpoints::EndpointCache;

/// Bounds the message that each session sends.
const MAX_SENT_ENDPOINTS: usize = 10_000;
/// Empty until the documents are parsed.
type PendingList = Arc<OnceLock<wire::RemovedEndpoints>>;

/// The versions from which a fleet's list is built.
#[derive(PartialEq)]
struct ListKey {
    newest: u64,
    newest_digest: Digest,
    serving: u64,
}

/// Each fleet's list, shared by its sessions. Parsing runs in the background, so that it delays no order.
#[derive(Default)]
pub(super) struct RemovedEndpointsCache {
    lists: Mutex<BTreeMap<FleetName, (ListKey, PendingList)>>,
    endpoints: Arc<Mutex<EndpointCache>>,
}

impl RemovedEndpointsCache {
    fn get(&self, state: &ClusterState, fleet: &FleetName) -> Option<PendingList> {
        let newest = state.newest_version(fleet)?;
        let key = ListKey {
            newest: newest.number,
            newest_digest: newest.digest,
            serving: state.serving_version(fleet),
        };
        let mut lists = self.lists.lock();
        if let Some((_, list)) = lists.get(fleet).filter(|it| it.0 == key) {
            return Some(list.clone());
        }
        let versions = state.versions(fleet).take(RECENT_VERSIONS);
        let versions: Vec<_> = versions.cloned().collect();
        let (list, served) = (PendingList::default(), [key.newest, key.serving]);
        lists.retain(|name, _| state.newest_version(name).is_some());
        lists.insert(fleet.clone(), (key, list.clone()));
        let (endpoints, pending) = (self.endpoints.clone(), list.clone());
        tokio::task::spawn_blocking(move || {
            let mut endpoints = endpoints.lock();
            pending.get_or_init(|| list_removed(&versions, &served, &mut endpoints));
        });
        Some(list)
    }
}

/// The endpoints of `versions`, which are newest first, that any of the `served` versions lacks.
fn list_removed(
    versions: &[Arc<VersionRecord>],
    served: &[u64],
    cache: &mut EndpointCache,
) -> wire::RemovedEndpoints {
    let sets: Vec<_> = versions
        .iter()
        .filter_map(|it| Some((it.number, cache.get(it)?)))
        .collect();
    let all = sets.iter().flat_map(|(_, outline)| outline.keys());
    let mut seen = BTreeSet::new();
    let removed = all.filter(|endpoint| {
        let mut served = sets.iter().filter(|(number, _)| served.contains(number));
        served.any(|(_, outline)| !outline.contains_key(endpoint)) && seen.insert(*endpoint)
    });
    let endpoints = removed.map(|endpoint| wire::RemovedEndpoint {
        method: endpoint.method.clone(),
        path: endpoint.path.clone(),
    });
    wire::RemovedEndpoints {
        endpoints: endpoints.take(MAX_SENT_ENDPOINTS).collect(),
    }
}

/// Tracks what one session has sent.
#[derive(Default)]
pub(super) struct RemovedEndpointsSender {
    sent: PendingList,
}

impl RemovedEndpointsSender {
    pub fn next(
        &mut self,
        cache: &RemovedEndpointsCache,
        state: &ClusterState,
        fleet: &FleetName,
    ) -> Option<wire::RemovedEndpoints> {
        let current = cache.get(state, fleet)?;
        let list = current.get()?;
        let previous = std::mem::replace(&mut self.sent, current.clone());
        let is_known = Arc::ptr_eq(&previous, &current) || previous.get() == Some(list);
        (!is_known && !list.endpoints.is_empty()).then(|| list.clone())
    }
}
