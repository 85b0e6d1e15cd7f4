//! Stores the catalogue of each fleet's endpoints.

use std::sync::Arc;

use super::{ApplyTransaction, ClusterState};
use crate::{
    CatalogCommand, CatalogProgress, Change, CommandError, CommandOutput, CountedEndpoint, Digest,
    EndpointRecord, EndpointRevision, FleetName, MAX_ENDPOINT_REVISIONS, MAX_REMOVED_ENDPOINTS,
    Millis, RevisionKind, RevisionOrigin, VersionRecord,
};

/// Every endpoint of a change stores its message.
const MAX_MESSAGE_CHARS: usize = 120;

/// The way in which the fleet has got from the catalogue's version to the next.
enum VersionStep {
    /// By these changes, unless they are pruned.
    Published(Vec<Arc<Change>>),
    WentBack,
    /// The documents in between are pruned, so a difference may come from any of them.
    Unknown,
}

impl ClusterState {
    fn version_step(&self, previous: u64, next: &VersionRecord) -> VersionStep {
        if next.number < previous {
            return VersionStep::WentBack;
        }
        if self.replaced_version(&next.fleet, next.number) != previous {
            return VersionStep::Unknown;
        }
        // A later restart or change of gateway names the version too.
        let changes = self
            .changes(&next.fleet)
            .filter(|change| change.version == Some(next.number) && change.rules().has_content);
        VersionStep::Published(changes.cloned().collect())
    }

    /// A version may hold the changes of several teams. If none is that of the endpoint's team, the
    /// platform has changed the endpoint, by a variable or a restore.
    fn revision_origin(
        &self,
        version: &VersionRecord,
        changes: &[Arc<Change>],
        path: &str,
    ) -> RevisionOrigin {
        let team = self.team_of_path(&version.fleet, path).map(String::as_str);
        let own = changes.iter().find(|change| change.owner().team() == team);
        let change = own.or(changes.first());
        let request = change.map(|change| &change.request);
        let message = request.map_or(&version.message, |request| &request.message);
        let commit = request.and_then(|request| request.commit.as_ref());
        RevisionOrigin {
            change: change.map(|change| change.id),
            author: request
                .map_or(&version.author, |request| &request.author)
                .clone(),
            commit: commit.map(|commit| commit.id.clone()),
            message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
        }
    }
}

impl ApplyTransaction<'_> {
    pub(super) fn apply_catalog_command(
        &mut self,
        fleet: &FleetName,
        command: &CatalogCommand,
    ) -> Result<CommandOutput, CommandError> {
        self.state.ensure_fleet(fleet)?;
        let mut progress = self.state.catalog_progress(fleet);
        match command {
            CatalogCommand::Index {
                previous,
                version,
                endpoints,
                is_last,
            } => {
                let version = self.state.version(fleet, *version).cloned();
                let Some(version) = version.filter(|_| progress.version == *previous) else {
                    return Ok(CommandOutput::Unchanged);
                };
                let step = self.state.version_step(*previous, &version);
                for (endpoint, digest) in endpoints {
                    self.index_endpoint(&version, &step, endpoint, *digest);
                }
                if *is_last {
                    progress.version = version.number;
                    if matches!(step, VersionStep::Unknown) {
                        progress.changes_after = version.number;
                    }
                    self.prune_removed_endpoints(fleet);
                }
            }
            CatalogCommand::RecordRequests {
                last_requests,
                complete_since_ms,
            } => {
                self.record_last_requests(fleet, last_requests);
                progress.requests_since_ms = complete_since_ms.or(progress.requests_since_ms);
            }
        }
        self.store_catalog_progress(fleet, progress);
        Ok(CommandOutput::Done)
    }

    fn store_catalog_progress(&mut self, fleet: &FleetName, progress: CatalogProgress) {
        if progress != self.state.catalog_progress(fleet) {
            self.state.catalog_progress.insert(fleet.clone(), progress);
        }
    }

    fn index_endpoint(
        &mut self,
        version: &VersionRecord,
        step: &VersionStep,
        endpoint: &CountedEndpoint,
        digest: Option<Digest>,
    ) {
        let stored = self.state.endpoint_record(&version.fleet, endpoint);
        let mut record = stored.cloned().unwrap_or_else(|| EndpointRecord {
            endpoint: endpoint.clone(),
            digest: None,
            last_request_ms: None,
            revisions: Vec::new(),
        });
        let kind = match (record.digest, digest) {
            (before, after) if before == after => return,
            (None, _) => RevisionKind::Added,
            (_, None) => RevisionKind::Removed,
            _ => RevisionKind::Changed,
        };
        let revision = |time_ms, origin| EndpointRevision {
            kind,
            version: version.number,
            time_ms,
            origin,
        };
        match step {
            VersionStep::Published(changes) => {
                let origin = self.state.revision_origin(version, changes, &endpoint.path);
                record
                    .revisions
                    .push(revision(version.published_ms, Some(origin)));
            }
            VersionStep::WentBack => record.revisions.push(revision(self.now, None)),
            VersionStep::Unknown => {}
        }
        if record.revisions.len() > MAX_ENDPOINT_REVISIONS {
            record.revisions.remove(0);
        }
        record.digest = digest;
        self.state
            .endpoints
            .insert(&version.fleet, endpoint.clone(), record);
    }

    fn record_last_requests(
        &mut self,
        fleet: &FleetName,
        last_requests: &[(CountedEndpoint, Millis)],
    ) {
        for (endpoint, time_ms) in last_requests {
            self.state.endpoints.update(fleet, endpoint, |record| {
                record.last_request_ms = record.last_request_ms.max(Some(*time_ms));
            });
        }
    }

    /// Drops the records beyond the limit that were removed first.
    fn prune_removed_endpoints(&mut self, fleet: &FleetName) {
        let records = self.state.endpoints.of(fleet);
        let mut removed = Vec::from_iter(records.filter(|record| record.digest.is_none()).cloned());
        removed.sort_by_key(|record| record.revisions.last().map(|revision| revision.time_ms));
        removed.truncate(removed.len().saturating_sub(MAX_REMOVED_ENDPOINTS));
        for record in removed {
            self.state.endpoints.remove(fleet, &record.endpoint);
        }
    }

    pub(super) fn remove_catalog(&mut self, fleet: &FleetName) {
        self.state.endpoints.remove_fleet(fleet);
        self.state.catalog_progress.remove(fleet);
    }
}
