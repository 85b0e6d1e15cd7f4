//! The figures and notes that are stored with a rollout, so that operators see what was compared.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::rollout::{Reason, Share, Subject};

/// The responses of one side.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Figures {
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
    pub new: Figures,
    pub old: Figures,
}

/// What was compared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub since_ms: Millis,
    pub until_ms: Millis,
    /// No old node gets requests: `old` is the switched nodes before their switch.
    pub against_before: bool,
    /// The window is not judged, for lack of requests or of a baseline.
    pub quiet: bool,
    pub new: Figures,
    pub old: Figures,
    pub endpoints: Vec<ComparedEndpoint>,
}

/// The additional parts of a comparison from [`crate::JUDGE_LEVEL`] on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonDetails {
    /// The switched nodes before their switch, in total and for each of the comparison's endpoints.
    pub before: Figures,
    pub endpoints_before: Vec<Figures>,
    pub notes: Vec<Note>,
}

/// An observation that stops nothing. Append at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Note {
    /// A difference that may be chance, for which the window is extended.
    Suspected(Reason),
    /// A finding that was declared or accepted.
    Expected(Reason),
    FailsAlike {
        of: Subject,
        new: Share,
        old: Share,
    },
    /// Some of its requests fail, and there is nothing to compare them with.
    NoBaseline {
        of: Subject,
        new: Share,
    },
    CheckPassed {
        name: String,
        text: String,
    },
    /// Its new failures come on top of its usual successes.
    AdditionalRequests {
        of: Subject,
        new: Share,
    },
}

impl Comparison {
    /// Whether a quiet window lacks a baseline rather than requests.
    pub fn lacks_baseline(&self, min_requests: u64) -> bool {
        self.quiet && self.new.requests >= min_requests && self.old.requests < min_requests
    }
}

impl Note {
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

    pub fn subject(&self) -> Option<&Subject> {
        match self {
            Self::Suspected(reason) | Self::Expected(reason) => reason.subject(),
            Self::FailsAlike { of, .. }
            | Self::NoBaseline { of, .. }
            | Self::AdditionalRequests { of, .. } => Some(of),
            Self::CheckPassed { .. } => None,
        }
    }
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Suspected(reason) => write!(f, "may be chance: {reason}"),
            Self::Expected(reason @ Reason::ClientErrors { new, .. }) if new.some == new.all => {
                write!(
                    f,
                    "expected: {reason}. No request succeeds any more: if one with valid credentials fails too, abort"
                )
            }
            Self::Expected(reason) => write!(f, "expected: {reason}"),
            Self::FailsAlike { of, new, old } => write!(
                f,
                "{of} fails with the change ({new}) and without it ({old}), which does not block"
            ),
            Self::NoBaseline { of, new } => write!(
                f,
                "{of} is not judged: {new} fail, and there are no requests to compare with"
            ),
            Self::CheckPassed { name, text } => write!(f, "check {name} passed: {text}"),
            Self::AdditionalRequests { of, new } => write!(
                f,
                "{of}: {new} fail, but as many succeed as before, which points to a new client and does not block"
            ),
        }
    }
}
