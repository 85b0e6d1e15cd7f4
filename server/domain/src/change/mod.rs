//! A change of what a fleet serves, from its submission to its outcome, whoever owns it.
//!
//! [`Proposal::decide`] alone says whether a change may happen. It runs for a check, at the
//! submission, at an approval and again at the start. What differs between kinds of changes is in
//! [`Rules`].

mod gate;
mod history;
mod moved_prefixes;
mod queue;
mod request;
mod rules;

use serde::{Deserialize, Serialize};

use crate::{Digest, Identity, Millis, SourceDocument};

pub(crate) use gate::PolicyBinding;
pub use gate::{Decision, Proposal, Submitter};
pub use history::UndoTarget;
pub use moved_prefixes::{MovedPrefixes, PrefixSet};
pub(crate) use queue::{BatchProgress, culprit};
pub use queue::{QueueBlocker, QueueStep, STALL_TIMEOUT_MS};
pub use request::{
    ChangeCommand, ChangeContent, ChangeEffect, ChangeId, ChangeKind, ChangeReceipt, ChangeRequest,
    Commit, ComposedVersion, ContentDigests, Owner, Repetition, TeamContent,
};
pub use rules::Rules;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    pub id: ChangeId,
    pub request: ChangeRequest,
    pub submitter: Submitter,
    /// The identities that cannot approve it, which may include earlier submitters of its content.
    pub authors: Vec<Identity>,
    pub approval: Option<Approval>,
    /// A team's content, while it is pending. The platform's is in its version.
    pub endpoints: TeamContent,
    /// A team's source, while it is pending.
    pub source: Option<SourceDocument>,
    pub submitted_ms: Millis,
    pub status: ChangeStatus,
    pub status_since_ms: Millis,
    /// Read it through [`crate::ClusterState::is_barred`].
    pub(crate) is_barred: bool,
    /// The newest version that was composed with it.
    pub version: Option<u64>,
    /// Its newest rollout. A change that rolls out alone has one while it waits, too.
    pub rollout: Option<u64>,
    /// The version that has the owner's part from before this change.
    pub previous: Option<u64>,
    /// The serving change whose content it has sent out again. The owner's part stays that change's.
    pub repeats: Option<ChangeId>,
    pub moved: MovedPrefixes,
    /// Why it had to queue again, if it had to.
    pub requeue_reason: Option<String>,
    /// Only changes of the same group roll out together. New ones are in group 0, and a bisection
    /// names each half after its first member.
    pub group: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Approval {
    pub by: String,
    /// Such an approval counts only until a second person is required.
    pub is_by_author: bool,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeStatus {
    AwaitingApproval,
    Queued,
    RollingOut,
    /// The fleet serves it, or did until its owner's next change.
    Served,
    Failed {
        reason: String,
    },
    /// A later change of its owner replaced it before it served.
    Superseded {
        by: ChangeId,
    },
    /// A rollback, or a publication of what serves, took it back before it served.
    Withdrawn {
        by: String,
    },
    Cancelled {
        by: String,
    },
    Rejected {
        by: String,
        reason: String,
    },
    /// It served until a rollback made this version the serving one.
    Reverted {
        version: u64,
    },
}

/// An owner's last commit and inputs, which are retained when its changes are pruned.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct OwnerRecord {
    /// The commit of the last acknowledged publication that named one.
    pub commit: Option<String>,
    /// That publication's source.
    pub source_of_commit: Option<Digest>,
    /// Each author's last input, newest first.
    pub inputs: Vec<AuthorInput>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AuthorInput {
    pub author: String,
    pub digest: Digest,
    /// See [`ChangeRequest::options_digest`]. Lower levels have not recorded it.
    pub options: Option<Digest>,
    pub is_job: bool,
    pub change: Option<ChangeId>,
    pub version: Option<(u64, Digest)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ChangeCounters {
    pub last_of_platform: u64,
    pub last_of_teams: u64,
    /// The rollout numbers up to this one may have been used before a restore.
    pub last_lost_rollout: u64,
    /// The newest version at the last time that a team lost a prefix.
    pub released_at: u64,
}

impl ChangeStatus {
    pub fn is_pending(&self) -> bool {
        self.is_waiting() || *self == Self::RollingOut
    }

    pub fn is_waiting(&self) -> bool {
        matches!(self, Self::AwaitingApproval | Self::Queued)
    }
}

impl Change {
    /// A change that has no status of its own yet.
    pub(crate) fn new(
        id: ChangeId,
        request: ChangeRequest,
        submitter: Submitter,
        now: Millis,
    ) -> Self {
        Self {
            id,
            request,
            authors: Vec::from_iter(submitter.identity.clone()),
            submitter,
            approval: None,
            endpoints: TeamContent::default(),
            source: None,
            submitted_ms: now,
            status: ChangeStatus::RollingOut,
            status_since_ms: now,
            is_barred: false,
            version: None,
            rollout: None,
            previous: None,
            repeats: None,
            moved: MovedPrefixes::default(),
            requeue_reason: None,
            group: 0,
        }
    }

    pub fn owner(&self) -> &Owner {
        self.request.kind.owner()
    }

    pub fn rules(&self) -> Rules {
        Rules::of(&self.request.kind)
    }

    pub(crate) fn is_authored_by(&self, person: &Identity) -> bool {
        self.authors
            .iter()
            .any(|author| author.is_same_person(person))
    }

    /// Such as `change 7 of team orders`.
    pub fn subject(&self) -> String {
        format!("change {} of {}", self.id, self.owner())
    }

    /// One sentence about its status, for events, incidents and errors.
    pub fn describe(&self) -> String {
        let in_version = |preposition| {
            self.version
                .map_or(String::new(), |number| format!(" {preposition} v{number}"))
        };
        let status = match (&self.status, &self.requeue_reason) {
            (ChangeStatus::AwaitingApproval, _) => "awaits approval".into(),
            (ChangeStatus::Queued, None) => "is queued".into(),
            (ChangeStatus::Queued, Some(reason)) => format!("is queued again: {reason}"),
            (ChangeStatus::RollingOut, _) => format!("is rolling out{}", in_version("in")),
            (ChangeStatus::Served, _) => format!("serves{}", in_version("since")),
            (ChangeStatus::Failed { reason }, _) => format!("failed: {reason}"),
            (ChangeStatus::Superseded { by }, _) => format!("gave way to change {by}"),
            (ChangeStatus::Withdrawn { by }, _) => format!("was taken back by {by}"),
            (ChangeStatus::Cancelled { by }, _) => format!("was cancelled by {by}"),
            (ChangeStatus::Rejected { by, reason }, _) => format!("was rejected by {by}: {reason}"),
            (ChangeStatus::Reverted { version }, _) => {
                format!("was reverted by a rollback, in v{version}")
            }
        };
        format!("{} {status}", self.subject())
    }
}
