//! A team's request to replace its endpoints, from its submission to its outcome.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{Digest, ExpectedFinding, Identity, Millis};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamPublication {
    /// Publications are numbered from 1 in each fleet.
    pub id: u64,
    pub team: String,
    /// The digest of the endpoints.
    pub digest: Digest,
    /// Empty once the publication has an outcome.
    pub content: TeamContent,
    pub author: String,
    pub identity: Option<Identity>,
    pub approved_by: Option<String>,
    pub message: String,
    /// The declared findings. Each names endpoints of the team.
    pub expected: Vec<ExpectedFinding>,
    /// Whether a person submitted it, so that a freeze does not hold it.
    pub attended: bool,
    pub is_rollback: bool,
    pub submitted_ms: Millis,
    pub status: TeamPublicationStatus,
    pub status_since_ms: Millis,
    /// The newest version that was composed with it.
    pub version: Option<u64>,
    /// Why it had to queue again, if it had to.
    pub requeue_reason: Option<String>,
    /// Only publications of the same group roll out together. New ones are in group 0, and a
    /// bisection names each half after its first member.
    pub group: u64,
}

/// The data from which the leader composes a version.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TeamContent {
    /// The endpoints and the list of specs, compressed with zstd.
    pub body: Bytes,
    /// The stored files of the specs.
    pub files: Vec<Digest>,
    /// The [`crate::backend_key`] of each backend, by which a finding is attributed.
    pub backends: BTreeSet<String>,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TeamPublicationStatus {
    AwaitingApproval,
    Queued,
    RollingOut,
    /// The fleet serves it, or did until the team published again.
    Served,
    Failed {
        reason: String,
        /// Whether the content is at fault, as opposed to a node or a deadline.
        is_judgement: bool,
    },
    /// A later publication of the team replaced it before it served.
    Superseded {
        by: u64,
    },
    Cancelled {
        by: String,
    },
    /// It served until a rollback made this version the serving one.
    Reverted {
        version: u64,
    },
}

impl TeamPublicationStatus {
    pub fn is_pending(&self) -> bool {
        matches!(
            self,
            Self::AwaitingApproval | Self::Queued | Self::RollingOut
        )
    }
}

impl TeamPublication {
    /// Such as `publication 7 of team orders`.
    pub fn subject(&self) -> String {
        format!("publication {} of team {}", self.id, self.team)
    }

    /// One sentence about its status, for events, incidents and errors.
    pub fn describe(&self) -> String {
        let version = self.version.unwrap_or_default();
        let status = match (&self.status, &self.requeue_reason) {
            (TeamPublicationStatus::AwaitingApproval, _) => "awaits approval".into(),
            (TeamPublicationStatus::Queued, None) => "is queued".into(),
            (TeamPublicationStatus::Queued, Some(reason)) => format!("is queued again: {reason}"),
            (TeamPublicationStatus::RollingOut, _) => format!("is rolling out in v{version}"),
            (TeamPublicationStatus::Served, _) => format!("serves since v{version}"),
            (TeamPublicationStatus::Failed { reason, .. }, _) => format!("failed: {reason}"),
            (TeamPublicationStatus::Superseded { by }, _) => {
                format!("gave way to the team's publication {by}")
            }
            (TeamPublicationStatus::Cancelled { by }, _) => format!("was cancelled by {by}"),
            (TeamPublicationStatus::Reverted { version }, _) => {
                format!("was reverted by a rollback, in v{version}")
            }
        };
        format!("{} {status}", self.subject())
    }
}
