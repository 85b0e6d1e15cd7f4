//! The catalogue of a fleet's endpoints: the changes that touched each one, and its last request.
//!
//! Documents are pruned and statistics expire, so both are copied here while they exist. `apply`
//! parses no document. The leader does, one served version after the other, and proposes the result.

mod plan;
#[cfg(test)]
mod tests;
mod traffic;

use serde::{Deserialize, Serialize};

use crate::{ChangeId, Command, CountedEndpoint, Digest, FleetName, Millis};

pub use traffic::{EndpointTraffic, FleetTraffic};

/// An endpoint retains this many of its newest changes.
pub const MAX_ENDPOINT_REVISIONS: usize = 10;
/// A fleet retains the records of this many removed endpoints.
pub const MAX_REMOVED_ENDPOINTS: usize = 2_000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointRecord {
    pub endpoint: CountedEndpoint,
    /// Identifies its definition. `None` once it is removed.
    pub digest: Option<Digest>,
    /// The start of the hour or minute. It lags while the endpoint is in use; see
    /// [`crate::ClusterState::plan_last_requests`].
    pub last_request_ms: Option<Millis>,
    /// Oldest first.
    pub revisions: Vec<EndpointRevision>,
}

/// A served version in which an endpoint differs from the one before.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointRevision {
    pub kind: RevisionKind,
    pub version: u64,
    pub time_ms: Millis,
    /// `None` if the fleet has gone back to an earlier version without a change.
    pub origin: Option<RevisionOrigin>,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevisionKind {
    Added,
    Changed,
    Removed,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevisionOrigin {
    pub change: Option<ChangeId>,
    pub author: String,
    pub commit: Option<String>,
    pub message: String,
}

/// How far a fleet's catalogue has got, and how far back it knows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogProgress {
    /// The version whose endpoints the records have.
    pub version: u64,
    /// The changes after this version are known. It is 0 if all are.
    pub changes_after: u64,
    pub requests_since_ms: Option<Millis>,
}

/// Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum CatalogCommand {
    /// Sets the digests of some endpoints of a version, or removes them (`None`).
    Index {
        /// The command does nothing unless [`CatalogProgress::version`] is this one.
        previous: u64,
        version: u64,
        endpoints: Vec<(CountedEndpoint, Option<Digest>)>,
        is_last: bool,
    },
    RecordRequests {
        last_requests: Vec<(CountedEndpoint, Millis)>,
        /// An endpoint may have had requests before this time that were not seen.
        complete_since_ms: Option<Millis>,
    },
}

impl CatalogCommand {
    pub fn in_fleet(self, fleet: &FleetName) -> Command {
        Command::Catalog {
            fleet: fleet.clone(),
            command: Box::new(self),
        }
    }
}

impl EndpointRecord {
    /// When the endpoint was last added, if that is among its retained changes.
    pub fn added_ms(&self) -> Option<Millis> {
        let mut newest_first = self.revisions.iter().rev();
        let added = newest_first.find(|revision| revision.kind == RevisionKind::Added)?;
        Some(added.time_ms)
    }

    pub(crate) fn estimate_bytes(&self) -> usize {
        400 + self.revisions.len() * 350
    }
}
