//! A team's request to replace its endpoints, from its submission to its outcome.

use serde::{Deserialize, Serialize};

use crate::{
    Approval, Change, ChangeId, ChangeKind, ChangeRequest, ChangeStatus, ContentDigests, Digest,
    ExpectedFinding, Identity, Millis, Owner, Submitter, TeamContent,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TeamPublication {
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

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum TeamPublicationStatus {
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

pub(in crate::state) fn describe(change: &Change) -> String {
    TeamPublication::from(change).describe()
}

impl From<TeamPublication> for Change {
    fn from(publication: TeamPublication) -> Self {
        use TeamPublicationStatus as Old;
        let owner = Owner::Team(publication.team);
        let kind = if publication.is_rollback {
            ChangeKind::Undo(owner, None)
        } else {
            ChangeKind::Publish(owner)
        };
        let mut request = ChangeRequest::new(kind, &publication.author);
        request.digests = ContentDigests::of_whole(publication.digest);
        request.message = publication.message;
        request.judge.expected = publication.expected;
        request.options.attended = publication.attended;
        let submitter = Submitter {
            identity: publication.identity,
            ..Submitter::default()
        };
        Self {
            approval: publication.approved_by.map(|by| Approval {
                by,
                is_by_author: false,
            }),
            endpoints: publication.content,
            is_barred: matches!(
                publication.status,
                Old::Failed {
                    is_judgement: true,
                    ..
                } | Old::Reverted { .. }
            ),
            status: match publication.status {
                Old::AwaitingApproval => ChangeStatus::AwaitingApproval,
                Old::Queued => ChangeStatus::Queued,
                Old::RollingOut => ChangeStatus::RollingOut,
                Old::Served => ChangeStatus::Served,
                Old::Failed { reason, .. } => ChangeStatus::Failed { reason },
                Old::Superseded { by } => ChangeStatus::Superseded {
                    by: ChangeId::Team(by),
                },
                Old::Cancelled { by } => ChangeStatus::Cancelled { by },
                Old::Reverted { version } => ChangeStatus::Reverted { version },
            },
            status_since_ms: publication.status_since_ms,
            version: publication.version,
            requeue_reason: publication.requeue_reason,
            group: publication.group,
            ..Self::new(
                ChangeId::Team(publication.id),
                request,
                submitter,
                publication.submitted_ms,
            )
        }
    }
}

impl From<&Change> for TeamPublication {
    fn from(change: &Change) -> Self {
        use TeamPublicationStatus as Old;
        let request = &change.request;
        Self {
            id: change.id.number(),
            team: change.owner().team().unwrap_or_default().into(),
            digest: request.digests.part,
            content: change.endpoints.clone(),
            author: request.author.clone(),
            identity: change.submitter.identity.clone(),
            approved_by: change.approval.as_ref().map(|approval| approval.by.clone()),
            message: request.message.clone(),
            expected: request.judge.expected.clone(),
            attended: request.options.attended,
            is_rollback: request.kind.is_rollback(),
            submitted_ms: change.submitted_ms,
            status: match change.status.clone() {
                ChangeStatus::AwaitingApproval => Old::AwaitingApproval,
                ChangeStatus::Queued => Old::Queued,
                ChangeStatus::RollingOut => Old::RollingOut,
                ChangeStatus::Served => Old::Served,
                ChangeStatus::Failed { reason } => Old::Failed {
                    reason,
                    is_judgement: change.is_barred,
                },
                ChangeStatus::Superseded { by } => Old::Superseded { by: by.number() },
                ChangeStatus::Cancelled { by }
                | ChangeStatus::Withdrawn { by }
                | ChangeStatus::Rejected { by, .. } => Old::Cancelled { by },
                ChangeStatus::Reverted { version } => Old::Reverted { version },
            },
            status_since_ms: change.status_since_ms,
            version: change.version,
            requeue_reason: change.requeue_reason.clone(),
            group: change.group,
        }
    }
}
