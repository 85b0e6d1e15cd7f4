//! Plans the commands that bring a fleet's catalogue up to date.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{CatalogCommand, CatalogProgress, EndpointRecord, FleetTraffic};
use crate::{
    ClusterState, CountedEndpoint, Digest, EndpointRoute, FleetName, HOUR_MS, Millis,
    NewEpochReason, VersionRecord,
};

/// The endpoints of one command, which keeps applying it short.
const MAX_ENDPOINTS_PER_COMMAND: usize = 500;
/// An endpoint without a request for this long has fallen idle.
const IDLE_MS: u64 = 2 * HOUR_MS;
/// The stored last request of an endpoint in use may be this old.
const MAX_LAG_MS: u64 = 12 * HOUR_MS;

impl ClusterState {
    pub fn catalog_progress(&self, fleet: &FleetName) -> CatalogProgress {
        self.catalog_progress
            .get(fleet)
            .copied()
            .unwrap_or_default()
    }

    pub fn endpoint_record(
        &self,
        fleet: &FleetName,
        endpoint: &CountedEndpoint,
    ) -> Option<&EndpointRecord> {
        self.endpoints.get(fleet, endpoint).map(Arc::as_ref)
    }

    /// Includes removed endpoints.
    pub fn endpoint_records(
        &self,
        fleet: &FleetName,
    ) -> impl Iterator<Item = &Arc<EndpointRecord>> + use<'_> {
        self.endpoints.of(fleet)
    }

    /// The time since which the catalogue has seen every request. A restore loses those after its
    /// backup.
    pub fn requests_known_since(&self, fleet: &FleetName) -> Option<Millis> {
        let since_ms = self.catalog_progress(fleet).requests_since_ms?;
        Some(since_ms.max(self.last_restore_ms().unwrap_or(0)))
    }

    pub fn last_restore_ms(&self) -> Option<Millis> {
        let groups = self.lineage.iter();
        let restores = groups.filter(|group| group.cause == NewEpochReason::Restored);
        restores.map(|group| group.ended_ms).max()
    }

    /// The stored last request of each route, which may have come under other names of its parameters.
    pub fn stored_last_requests(&self, fleet: &FleetName) -> BTreeMap<EndpointRoute, Millis> {
        let mut routes = BTreeMap::new();
        for record in self.endpoints.of(fleet) {
            if let Some(time_ms) = record.last_request_ms {
                let last_ms = routes.entry(record.endpoint.route()).or_insert(time_ms);
                *last_ms = time_ms.max(*last_ms);
            }
        }
        routes
    }

    /// The oldest version on the way to the serving one that the catalogue lacks and can read.
    pub fn next_version_to_index(&self, fleet: &FleetName) -> Option<&Arc<VersionRecord>> {
        let indexed = self.catalog_progress(fleet).version;
        let mut next = None;
        let mut number = self.serving_version(fleet);
        while number != indexed
            && let Some(version) = self.version(fleet, number)
            && version.has_document()
        {
            next = Some(version);
            // The fleet has gone back to this version, so its own past is in the catalogue already.
            if number < indexed {
                break;
            }
            number = self.replaced_version(fleet, number).min(number - 1);
        }
        next
    }

    /// The commands that give the catalogue the endpoints of this version.
    pub fn plan_index(
        &self,
        fleet: &FleetName,
        version: u64,
        digests: &BTreeMap<CountedEndpoint, Digest>,
    ) -> Vec<CatalogCommand> {
        let mut edits = Vec::new();
        for (endpoint, digest) in digests {
            let record = self.endpoint_record(fleet, endpoint);
            if record.and_then(|record| record.digest) != Some(*digest) {
                edits.push((endpoint.clone(), Some(*digest)));
            }
        }
        for record in self.endpoints.of(fleet) {
            if record.digest.is_some() && !digests.contains_key(&record.endpoint) {
                edits.push((record.endpoint.clone(), None));
            }
        }
        let previous = self.catalog_progress(fleet).version;
        in_batches(&edits, |endpoints, is_last| CatalogCommand::Index {
            previous,
            version,
            endpoints,
            is_last,
        })
    }

    /// The commands that store the last requests in `traffic`. Readers also look at the last day's
    /// statistics, so an endpoint in use is written only twice a day, and once more when it falls idle.
    pub fn plan_last_requests(
        &self,
        fleet: &FleetName,
        traffic: &FleetTraffic,
        now: Millis,
    ) -> Vec<CatalogCommand> {
        let mut last_requests = Vec::new();
        for record in self.endpoints.of(fleet) {
            let Some(last_ms) = traffic.of(&record.endpoint).last_ms else {
                continue;
            };
            let lag_ms = last_ms.saturating_sub(record.last_request_ms.unwrap_or(0));
            let is_idle = last_ms + IDLE_MS <= now;
            if lag_ms >= MAX_LAG_MS || (is_idle && lag_ms > 0) {
                last_requests.push((record.endpoint.clone(), last_ms));
            }
        }
        let stored_since_ms = self.catalog_progress(fleet).requests_since_ms;
        let complete_since_ms = match stored_since_ms {
            Some(since_ms) => since_ms.max(traffic.summed_until_ms),
            None => traffic.complete_since_ms(),
        };
        if last_requests.is_empty() && stored_since_ms == Some(complete_since_ms) {
            return Vec::new();
        }
        // The start is stored last, so that a new leader repeats a first scan that was interrupted.
        in_batches(&last_requests, |last_requests, is_last| {
            CatalogCommand::RecordRequests {
                last_requests,
                complete_since_ms: is_last.then_some(complete_since_ms),
            }
        })
    }
}

/// Makes at least one command, and tells `command` whether it is the last.
fn in_batches<T: Clone>(
    items: &[T],
    command: impl Fn(Vec<T>, bool) -> CatalogCommand,
) -> Vec<CatalogCommand> {
    let mut batches = Vec::from_iter(items.chunks(MAX_ENDPOINTS_PER_COMMAND));
    let last = batches.pop().unwrap_or_default();
    let earlier = batches
        .into_iter()
        .map(|batch| command(batch.into(), false));
    earlier.chain([command(last.into(), true)]).collect()
}
