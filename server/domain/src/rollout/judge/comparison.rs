//! The metrics and notes that are stored with a rollout, so that operators can see what was compared.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::Millis;
use crate::rollout::{FindingSubject, RequestRatio, RolloutReason};

/// Response counts and latency of either the switched nodes or a baseline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResponseMetrics {
    pub requests: u64,
    pub errors: u64,
    pub client_errors: u64,
    /// Responses with status 401, 403 or 429.
    pub rejections: u64,
    pub p99_us: Option<u64>,
}

/// One endpoint's metrics with and without the change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedEndpoint {
    pub method: String,
    pub path: String,
    pub new: ResponseMetrics,
    pub old: ResponseMetrics,
}

/// The metrics with and without the change over one verification window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrafficComparison {
    pub since_ms: Millis,
    pub until_ms: Millis,
    /// Set if the old nodes get too few requests. `old` then describes the switched nodes before their switch.
    pub against_history: bool,
    /// Whether the verification window was not judged, because the switched nodes or the baseline had too few requests.
    pub quiet: bool,
    pub new: ResponseMetrics,
    pub old: ResponseMetrics,
    pub endpoints: Vec<ComparedEndpoint>,
}

/// Extends a [`TrafficComparison`] with pre-switch metrics and notes. Stored from feature level 12 on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonDetails {
    /// The switched nodes' metrics before their switch, in total and for each of the comparison's endpoints.
    pub before: ResponseMetrics,
    pub endpoints_before: Vec<ResponseMetrics>,
    pub notes: Vec<JudgeNote>,
}

/// An observation that does not block the rollout. Append new variants at the end: their index is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum JudgeNote {
    /// A possible regression that may be due to chance. The verification window is extended to collect more samples.
    Suspected(RolloutReason),
    /// A finding that the publisher declared as expected, or that an operator accepted.
    Expected(RolloutReason),
    FailsAlike {
        subject: FindingSubject,
        new: RequestRatio,
        old: RequestRatio,
    },
    /// Some requests to this endpoint fail, and there is no baseline to compare them with.
    NoBaseline {
        subject: FindingSubject,
        new: RequestRatio,
    },
    CheckPassed {
        name: String,
        text: String,
    },
    /// The endpoint or backend has new failures but as many successes as usual, which points to a new client.
    AdditionalRequests {
        subject: FindingSubject,
        new: RequestRatio,
    },
    /// The changed endpoints that have had no request on a switched node, and the first of their names.
    Untested {
        names: Vec<String>,
        total: u64,
    },
}

impl TrafficComparison {
    /// Whether the verification window was not judged because the baseline had too few requests, although the switched nodes had
    /// enough.
    pub fn lacks_baseline(&self, min_requests: u64) -> bool {
        self.quiet && self.new.requests >= min_requests && self.old.requests < min_requests
    }
}

impl ComparisonDetails {
    /// The regression that the judge suspects but has not confirmed, if any.
    pub fn suspicion(&self) -> Option<&RolloutReason> {
        self.notes.iter().find_map(|note| match note {
            JudgeNote::Suspected(reason) => Some(reason),
            _ => None,
        })
    }
}

impl JudgeNote {
    /// A stable, machine-readable name for the kind of note.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Suspected(_) => "suspected",
            Self::Expected(_) => "expected",
            Self::FailsAlike { .. } => "fails-alike",
            Self::NoBaseline { .. } => "no-baseline",
            Self::CheckPassed { .. } => "check-passed",
            Self::AdditionalRequests { .. } => "additional-requests",
            Self::Untested { .. } => "untested",
        }
    }

    pub fn subject(&self) -> Option<&FindingSubject> {
        match self {
            Self::Suspected(reason) | Self::Expected(reason) => reason.subject(),
            Self::FailsAlike { subject, .. }
            | Self::NoBaseline { subject, .. }
            | Self::AdditionalRequests { subject, .. } => Some(subject),
            Self::CheckPassed { .. } | Self::Untested { .. } => None,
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
                    "expected: {reason}. No request succeeds any more: abort if some should"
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
            Self::Untested { names, total } => {
                write!(
                    f,
                    "no request has tested the change of {}",
                    names.join(", ")
                )?;
                match total - names.len() as u64 {
                    0 => Ok(()),
                    more => write!(f, " and {more} more"),
                }
            }
            Self::CheckPassed { name, text } => write!(f, "check {name} passed: {text}"),
            Self::AdditionalRequests { subject, new } => write!(
                f,
                "{subject}: {new} fail, but as many succeed as before, which points to a new client and does not block"
            ),
        }
    }
}
