//! The reasons for which a rollout pauses, fails or raises an alarm.

use serde::{Deserialize, Serialize};

use super::{EndpointPattern, ExpectedFinding, FindingKind};
use crate::NodeId;

/// The node that a reason is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRef {
    pub id: NodeId,
    pub name: String,
}

/// The endpoints or backends that a finding is about. Append new variants at the end: their index is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FindingSubject {
    AllEndpoints,
    Endpoint {
        method: String,
        path: String,
    },
    AllBackends,
    /// A backend, identified by its URL pattern alone, because the change may replace its host.
    Backend(String),
}

/// A proportion: `count` out of `total` requests or backend calls.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestRatio {
    pub count: u64,
    pub total: u64,
}

/// Why a rollout has paused, failed or raised an alarm. Append new variants at the end: their index is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutReason {
    /// A node failed to prepare the change, before it switched.
    NotPrepared {
        node: NodeRef,
        text: String,
    },
    Refused {
        node: NodeRef,
        text: String,
    },
    Late {
        node: NodeRef,
        deadline_s: u64,
    },
    /// A node became unreachable after it was instructed to apply the change.
    Lost {
        node: NodeRef,
    },
    /// An increase in 5xx responses or in failed backend calls.
    Errors {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// An increase in 4xx responses.
    ClientErrors {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// Responses with 401, 403 or 429 have disappeared.
    RejectionsGone {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    Slow {
        subject: FindingSubject,
        new_p99_ms: u64,
        old_p99_ms: u64,
    },
    Restarts {
        node: NodeRef,
        restarts: u64,
    },
    Memory {
        node: NodeRef,
        from_mib: u64,
        to_mib: u64,
        old_mib: u64,
    },
    NoTraffic {
        node: NodeRef,
        others: u64,
    },
    NoStatistics,
    /// Nodes without the change fail as often as nodes with it, which points to a backend outage.
    Backend {
        new: RequestRatio,
        old: RequestRatio,
    },
    Paused {
        by: String,
    },
    Aborted {
        by: String,
    },
    /// Like `Slow`, but for a percentile below the p99.
    SlowPercentile {
        subject: FindingSubject,
        percentile: u8,
        new_ms: u64,
        old_ms: u64,
    },
    CheckFailed {
        name: String,
        text: String,
    },
    CheckUnreachable {
        name: String,
        text: String,
    },
    /// An increase in 3xx responses other than 304.
    Redirects {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// The old nodes still serve requests for an endpoint that the change removes.
    RemovedInUse {
        subject: FindingSubject,
        requests: u64,
    },
    /// The switched nodes call a backend more often, and since their switch the old nodes' calls to it fail or are slow.
    Overload {
        subject: FindingSubject,
        /// The switched nodes' calls per request, as a percentage of the baseline's.
        calls_percent: u64,
        /// The latency limit that `now` and `before` refer to. `None` if they count failed calls.
        slower_than_ms: Option<u64>,
        now: RequestRatio,
        before: RequestRatio,
    },
    /// Like `ClientErrors`, when most of them are 499: the clients gave up waiting.
    Abandoned {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// An increase in responses that are 5xx or lack some backend's data.
    Incomplete {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// A host that the change adds fails its calls, while the backend's other hosts serve the clients.
    DeadHost {
        subject: FindingSubject,
        host: String,
        calls: RequestRatio,
    },
    /// An increase in successful responses of this kind.
    Content {
        subject: FindingSubject,
        /// Completes "responses are …".
        description: String,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// The switched nodes get far fewer requests for an endpoint than their baselines predict.
    MissingRequests {
        subject: FindingSubject,
        received: u64,
        expected: u64,
    },
    /// A critical incident blames the version. It is named by the id of its group.
    Incident {
        id: u64,
    },
}

impl RolloutReason {
    /// A stable, machine-readable name for the kind of reason.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::NotPrepared { .. } => "not-prepared",
            Self::Refused { .. } => "refused",
            Self::Late { .. } => "late",
            Self::Lost { .. } => "lost",
            Self::Errors { .. } | Self::Incomplete { .. } | Self::DeadHost { .. } => "errors",
            Self::Overload { slower_than_ms, .. } => slower_than_ms.map_or("errors", |_| "slow"),
            Self::ClientErrors { .. } | Self::Abandoned { .. } => "client-errors",
            Self::Redirects { .. } => "redirects",
            Self::RemovedInUse { .. } => "removed",
            Self::RejectionsGone { .. } => "rejections-gone",
            Self::Slow { .. } | Self::SlowPercentile { .. } => "slow",
            Self::CheckFailed { .. } => "check-failed",
            Self::CheckUnreachable { .. } => "check-unreachable",
            Self::Restarts { .. } => "restarts",
            Self::Memory { .. } => "memory",
            Self::NoTraffic { .. } => "no-traffic",
            Self::NoStatistics => "no-statistics",
            Self::Backend { .. } => "backend",
            Self::Paused { .. } => "paused",
            Self::Aborted { .. } => "aborted",
            Self::Content { .. } => "content",
            Self::MissingRequests { .. } => "missing-requests",
            Self::Incident { .. } => "incident",
        }
    }

    pub fn node(&self) -> Option<&NodeRef> {
        match self {
            Self::NotPrepared { node, .. }
            | Self::Refused { node, .. }
            | Self::Late { node, .. }
            | Self::Lost { node }
            | Self::Restarts { node, .. }
            | Self::Memory { node, .. }
            | Self::NoTraffic { node, .. } => Some(node),
            _ => None,
        }
    }

    pub fn subject(&self) -> Option<&FindingSubject> {
        match self {
            Self::Errors { subject, .. }
            | Self::ClientErrors { subject, .. }
            | Self::Redirects { subject, .. }
            | Self::RemovedInUse { subject, .. }
            | Self::Overload { subject, .. }
            | Self::Incomplete { subject, .. }
            | Self::DeadHost { subject, .. }
            | Self::Content { subject, .. }
            | Self::MissingRequests { subject, .. }
            | Self::Abandoned { subject, .. }
            | Self::RejectionsGone { subject, .. }
            | Self::Slow { subject, .. }
            | Self::SlowPercentile { subject, .. } => Some(subject),
            _ => None,
        }
    }

    /// The kind of finding, if a publisher can declare this reason as expected.
    pub fn finding_kind(&self) -> Option<FindingKind> {
        FindingKind::ALL
            .into_iter()
            .find(|it| it.name() == self.kind())
    }

    /// The [`ExpectedFinding`] that a publisher would declare to tolerate exactly this finding, if there is one.
    pub fn expectation(&self) -> Option<ExpectedFinding> {
        let endpoint = match self.subject() {
            None | Some(FindingSubject::AllEndpoints) => None,
            Some(FindingSubject::Endpoint { method, path }) if path.starts_with('/') => {
                Some(EndpointPattern {
                    method: Some(method.clone()),
                    path: path.clone(),
                })
            }
            Some(_) => return None,
        };
        let kind = self.finding_kind()?;
        Some(ExpectedFinding { kind, endpoint })
    }

    /// Whether the rollout resumes automatically when the cause is gone.
    pub fn is_temporary(&self) -> bool {
        matches!(
            self,
            Self::Backend { .. } | Self::CheckUnreachable { .. } | Self::Incident { .. }
        )
    }

    /// Whether the reason shows that the published configuration is faulty, rather than that something happened to a machine or a
    /// deployment pipeline.
    pub fn is_judgement(&self) -> bool {
        self.finding_kind().is_some() || matches!(self, Self::CheckFailed { .. })
    }

    fn check_name(&self) -> Option<&str> {
        match self {
            Self::CheckFailed { name, .. } | Self::CheckUnreachable { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Whether the reason is a problem that clients of the switched nodes notice: a finding about responses, a crash, or an
    /// unreachable node.
    pub fn affects_clients(&self) -> bool {
        self.subject().is_some() || matches!(self, Self::Restarts { .. } | Self::Lost { .. })
    }

    /// Whether a failure for this reason blocks the same configuration from being published again. Used only below feature level
    /// level 12, where an abort or an unreachable node blocks it too.
    pub(crate) fn bars_content(&self) -> bool {
        !matches!(
            self,
            Self::NotPrepared { .. }
                | Self::Refused { .. }
                | Self::Late { .. }
                | Self::NoStatistics
        )
    }

    /// Whether the reason is about a node that did not switch, as opposed to how the switched nodes serve.
    pub(crate) fn is_switch_failure(&self) -> bool {
        matches!(
            self,
            Self::Refused { .. } | Self::Late { .. } | Self::Lost { .. }
        )
    }

    /// Whether both are the same finding, ignoring the measured values.
    pub(super) fn is_same_finding(&self, other: &Self) -> bool {
        (self.kind(), self.subject(), self.check_name())
            == (other.kind(), other.subject(), other.check_name())
    }
}
