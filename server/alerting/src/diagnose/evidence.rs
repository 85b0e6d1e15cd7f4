//! The causes that nodes count, and the wording of each kind of cause.

use krakend_domain::{CauseKind, IncidentCause, MINUTE_MS};

use crate::classify::{Outcome, Outcomes};
use crate::configuration::host_name;

/// Nodes count by the minute, so the evidence covers up to a minute more.
pub const EVIDENCE_PERIOD_MS: u64 = MINUTE_MS;
pub(super) const KEY_SERVER_REASONS: [&str; 2] = ["key-server", "token-key"];
const MAX_LISTED_NAMES: usize = 3;
const MAX_STORED_HOSTS: usize = 32;

/// The recent failures of one endpoint that had the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailureEvidence {
    /// Nodes count all methods of a path together.
    pub path: String,
    pub source: FailureSource,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureSource {
    Call {
        /// A real KrakenD does not always name it.
        host: Option<String>,
        failure: CallFailure,
    },
    /// The gateway responded by itself.
    Rejection {
        /// The reason's name in the API.
        reason: String,
        title: String,
        status: u16,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CallFailure {
    Refused,
    Dns,
    Tls,
    Timeout,
    /// The clients left first, which may be their impatience.
    Abandoned,
    Status(u16),
    Shed,
    ConcurrencyLimit,
    Other,
}

impl FailureSource {
    /// Whether both fail in the same way, at whichever host.
    pub(super) fn is_similar(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Call { failure, .. }, Self::Call { failure: other, .. }) => failure == other,
            _ => self == other,
        }
    }

    /// Whether requests that fail in this way can have one of these outcomes.
    pub(super) fn can_explain(&self, outcomes: Outcomes) -> bool {
        use Outcome::{Abandoned, BackendRejected, Incomplete, Limited, ServerError, Slow};
        let possible = match self {
            Self::Rejection {
                status: 503,
                reason,
                ..
            } if matches!(reason.as_str(), "rate-limit" | "krakend") => vec![Limited],
            Self::Rejection { status, .. } => vec![Outcome::of_status((*status).into())],
            Self::Call {
                failure: CallFailure::Status(status @ 400..500),
                ..
            } => {
                vec![
                    BackendRejected,
                    Incomplete,
                    Outcome::of_status((*status).into()),
                ]
            }
            Self::Call {
                failure: CallFailure::Timeout,
                ..
            } => vec![ServerError, Incomplete, Abandoned, Slow],
            Self::Call { .. } => vec![ServerError, Incomplete],
        };
        possible
            .into_iter()
            .any(|outcome| outcomes.contains(outcome))
    }
}

impl CallFailure {
    /// Whether the request never reached the host, so that only its address can be a version's fault.
    pub(super) fn is_unreachable(self) -> bool {
        matches!(self, Self::Refused | Self::Dns)
    }

    /// Completes a sentence about one host, or about several.
    pub(super) fn predicate(self, is_plural: bool) -> String {
        let (singular, plural) = match self {
            Self::Refused => ("refuses connections", "refuse connections"),
            Self::Dns => ("cannot be resolved", "cannot be resolved"),
            Self::Tls => ("fails in the TLS handshake", "fail in the TLS handshake"),
            Self::Timeout => ("does not respond in time", "do not respond in time"),
            Self::Abandoned => (
                "takes longer than the clients wait",
                "take longer than the clients wait",
            ),
            Self::Status(status) => return format!("responded with {status}"),
            Self::Shed => (
                "holds too many requests, so new ones are shed",
                "hold too many requests, so new ones are shed",
            ),
            Self::ConcurrencyLimit => (
                "is at its concurrency limit",
                "are at their concurrency limit",
            ),
            Self::Other => ("fails", "fail"),
        };
        if is_plural { plural } else { singular }.into()
    }
}

fn list(names: &[&str]) -> String {
    let listed = names[..names.len().min(MAX_LISTED_NAMES)].join(", ");
    match names.len().saturating_sub(MAX_LISTED_NAMES) {
        0 => listed,
        more => format!("{listed} and {more} more"),
    }
}

/// Several hosts are the replicas of one backend.
pub fn host_cause(hosts: &[&str], predicate: &str) -> IncidentCause {
    let mut names: Vec<_> = hosts.iter().map(|host| host_name(host)).collect();
    names.sort_unstable();
    names.dedup();
    let name = list(&names);
    let summary = format!("{name} {predicate}");
    IncidentCause {
        hosts: names
            .into_iter()
            .take(MAX_STORED_HOSTS)
            .map(Into::into)
            .collect(),
        ..IncidentCause::new(CauseKind::Host, name, summary)
    }
}

/// Nodes that fail together are one cause, whichever they are.
pub(crate) fn node_cause(names: &[&str], participle: &str) -> Option<IncidentCause> {
    Some(match names {
        [] => return None,
        [name] => IncidentCause::new(
            CauseKind::Node,
            *name,
            format!("node {name} is {participle}"),
        ),
        _ => IncidentCause::new(
            CauseKind::Node,
            "several nodes",
            format!("the nodes {} are {participle}", list(names)),
        ),
    })
}

pub fn version_cause(number: u64, detail: Option<&str>) -> IncidentCause {
    let summary = match detail {
        Some(detail) => format!("it began with v{number}: {detail}"),
        None => format!("it began with v{number}"),
    };
    IncidentCause::new(CauseKind::Version, format!("v{number}"), summary)
}

pub fn gateway_cause(reason: &str, title: &str) -> IncidentCause {
    match reason {
        _ if KEY_SERVER_REASONS.contains(&reason) => IncidentCause::new(
            CauseKind::Gateway,
            "key-server",
            "the key server (`jwk_url`) does not respond, or lacks the tokens' key",
        ),
        _ => IncidentCause::new(
            CauseKind::Gateway,
            reason,
            format!("the gateway rejects requests: {title}"),
        ),
    }
}
