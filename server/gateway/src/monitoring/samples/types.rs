//! The records of failed and slow requests. Nodes send them to managers as JSON, so a field may be added if it has a default.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use super::RejectionReason;

pub(super) const MINUTE_MS: u64 = 60_000;

/// Why a call to a backend failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureKind {
    /// The host refused the connection, or is unreachable.
    Refused,
    Timeout,
    Dns,
    Tls,
    /// The connection broke before the response was complete.
    Reset,
    /// The backend responded with a status that the gateway treats as an error.
    Status,
    Undecodable,
    BreakerOpen,
    /// The backend holds too much of the node's connections, files or buffers, so the request was not admitted.
    Shed,
    /// The host had as many calls as `krakend-node/concurrency` allows.
    ConcurrencyLimit,
    #[serde(other)]
    Other,
}

impl FailureKind {
    /// All kinds, in the order of their discriminants.
    pub const ALL: [Self; 11] = [
        Self::Refused,
        Self::Timeout,
        Self::Dns,
        Self::Tls,
        Self::Reset,
        Self::Status,
        Self::Undecodable,
        Self::BreakerOpen,
        Self::Shed,
        Self::ConcurrencyLimit,
        Self::Other,
    ];

    /// The name in the API and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Self::Refused => "refused",
            Self::Timeout => "timeout",
            Self::Dns => "dns",
            Self::Tls => "tls",
            Self::Reset => "reset",
            Self::Status => "status",
            Self::Undecodable => "undecodable",
            Self::BreakerOpen => "breaker-open",
            Self::Shed => "shed",
            Self::ConcurrencyLimit => "concurrency-limit",
            Self::Other => "other",
        }
    }
}

/// A failed or slow call to a backend. It contains nothing from the client's request, and nothing from the response's body.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendCall {
    /// The base URL. Empty if no host was chosen, or KrakenD's log names none.
    pub host: String,
    /// The configured pattern. Empty if KrakenD's log names none.
    pub url_pattern: String,
    /// The status of the backend's response, if it is known.
    pub status: Option<u16>,
    /// `None` for a call that was only slow.
    pub failure: Option<FailureKind>,
    /// Details of the failure. May be empty.
    pub error: String,
    /// `None` for a call that is known from KrakenD's log.
    pub duration_us: Option<u64>,
}

/// One failed or slow request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RequestSample {
    /// When the request ended, by the node's wall clock.
    pub time_ms: u64,
    /// The fleet's version that served the request.
    pub version: Option<u64>,
    /// The HTTP method.
    pub method: String,
    /// The endpoint's label in the statistics.
    pub endpoint: String,
    /// The path without its query. `None` unless samples are kept in full.
    pub path: Option<String>,
    /// The status in the statistics.
    pub status: u16,
    /// Whether the response had status 200, but lacked some backend's data.
    pub is_incomplete: bool,
    /// Whether the duration reached the node's threshold.
    pub is_slow: bool,
    /// The latency in the statistics.
    pub duration_us: u64,
    /// `None` unless samples are kept in full.
    pub client: Option<IpAddr>,
    /// From the request's headers, or else from the response's.
    pub request_id: Option<String>,
    /// From the gateway's span, or else from the request's headers.
    pub trace_id: Option<String>,
    /// The name of the request's API key, also if that has ended or lacks a role.
    pub key_name: Option<String>,
    /// The failed calls, then the slow ones.
    pub backends: Vec<BackendCall>,
    /// Why the gateway itself rejected the request. `None` if a backend is to blame.
    pub rejection: Option<RejectionReason>,
}

impl RequestSample {
    /// Whether the client got an error, or a partial response because of one. An empty response is incomplete too, but no failure.
    pub fn is_failed(&self) -> bool {
        self.status >= 400 || (self.is_incomplete && self.failure().is_some())
    }

    pub(super) fn failure(&self) -> Option<FailureKind> {
        self.backends.iter().find_map(|it| it.failure)
    }
}

/// Returns at most `max_bytes` of the text, with each control character replaced, so that it is safe to print.
pub(crate) fn printable(text: &str, max_bytes: usize) -> String {
    let end = (0..=max_bytes.min(text.len()))
        .rev()
        .find(|it| text.is_char_boundary(*it));
    text[..end.unwrap_or(0)].replace(char::is_control, " ")
}
