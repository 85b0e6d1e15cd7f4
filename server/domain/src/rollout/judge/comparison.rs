//! The figures and notes that are stored with a rollout, so that operators see what was compared.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::rollout::{FindingSubject, RequestShare, RolloutReason};

/// The responses of one side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseMetrics {
    pub requests: u64,
    pub errors: u64,
    pub client_errors: u64,
    /// 401, 403 and 429.
    pub rejections: u64,
    pub p99_us: Option<u64>,
}

/// One endpoint on both sides.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedEndpoint {
    pub method: String,
    pub path: String,
    pub new: ResponseMetrics,
    pub old: ResponseMetrics,
}

/// What was compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficComparison {
    pub since_ms: Millis,
    pub until_ms: Millis,
    /// No old node gets requests: `old` is the switched nodes before their switch.
    pub against_history: bool,
    /// The window is not judged, for lack of requests or of a baseline.
    pub quiet: bool,
    pub new: ResponseMetrics,
    pub old: ResponseMetrics,
    pub endpoints: Vec<ComparedEndpoint>,
}

/// The additional parts of a comparison from [`crate::JUDGE_LEVEL`] on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonDetails {
    /// The switched nodes before their switch, in total and for each of the comparison's endpoints.
    pub before: ResponseMetrics,
    pub endpoints_before: Vec<ResponseMetrics>,
    pub notes: Vec<JudgeNote>,
}

/// An observation that stops nothing. Append at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JudgeNote {
    /// A difference that may be chance, for which the window is extended.
    Suspected(RolloutReason),
    /// A finding that was declared or accepted.
    Expected(RolloutReason),
    FailsAlike {
        subject: FindingSubject,
        new: RequestShare,
        old: RequestShare,
    },
    /// Some of its requests fail, and there is nothing to compare them with.
    NoBaseline {
        subject: FindingSubject,
        new: RequestShare,
    },
    CheckPassed {
        name: String,
        text: String,
    },
    /// Its new failures come on top of its usual successes.
    AdditionalRequests {
        subject: FindingSubject,
        new: RequestShare,
    },
}

impl TrafficComparison {
    /// Whether a quiet window lacks a baseline rather than requests.
    pub fn lacks_baseline(&self, min_requests: u64) -> bool {
        self.quiet && self.new.requests >= min_requests && self.old.requests < min_requests
    }
}

impl JudgeNote {
    /// Stable, for programs.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Suspected(_) => "suspected",
            Self::Expected(_) => "expected",
            Self::FailsAlike { .. } => "fails-alike",
            Self::NoBaseline { .. } => "no-baseline",
            Self::CheckPassed { .. } => "check-passed",
            Self::AdditionalRequests { .. } => "additional-requests",
        }
    }

    pub fn subject(&self) -> Option<&FindingSubject> {
        match self {
            Self::Suspected(reason) | Self::Expected(reason) => reason.subject(),
            Self::FailsAlike { subject, .. }
            | Self::NoBaseline { subject, .. }
            | Self::AdditionalRequests { subject, .. } => Some(subject),
            Self::CheckPassed { .. } => None,
        }
    }
}

impl fmt::Display for JudgeNote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspected(reason) => write!(f, "may be chance: {reason}"),
            Self::Expected(reason @ RolloutReason::ClientErrors { new, .. })
                if new.count == new.total =>
            {
                write!(
                    f,
                    "expected: {reason}. No request succeeds any more: if one with valid credentials fails too, abort"
                )
            }
            Self::Expected(reason) => write!(f, "expected: {reason}"),
            Self::FailsAlike { subject, new, old } => write!(
                f,
                "{subject} fails with the change ({new}) and without it ({old}), which does not block"
            ),
            Self::NoBaseline { subject, new } => write!(
                f,
                "{subject} is not judged: {new} fail, and there are no requests to compare with"
            ),
            Self::CheckPassed { name, text } => write!(f, "check {name} passed: {text}"),
            Self::AdditionalRequests { subject, new } => write!(
                f,
                "{subject}: {new} fail, but as many succeed as before, which points to a new client and does not block"
            ),
        }
    }
}
