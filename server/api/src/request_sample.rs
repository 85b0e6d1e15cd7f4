//! API types for the samples of failed and slow requests, and for their causes.

use serde::{Deserialize, Serialize};

/// A failed or slow call to a backend.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackendCall {
    /// The base URL. Null if no host was chosen, or KrakenD's log names none.
    pub host: Option<String>,
    /// Null if KrakenD's log names none.
    pub url_pattern: Option<String>,
    /// `refused`, `timeout`, `dns`, `tls`, `reset`, `status`, `undecodable`, `breaker-open` or `other`. Later releases add kinds.
    /// Null for a call that was only slow.
    pub failure: Option<String>,
    /// The status of the backend's response, if it is known.
    pub status: Option<u16>,
    /// One short line for people.
    pub title: String,
    /// Details for people.
    pub error: Option<String>,
    /// Null for a call that is known from KrakenD's log.
    pub duration_ms: Option<f64>,
}

impl BackendCall {
    /// The host and URL pattern, as far as they are known.
    #[must_use]
    pub fn backend_name(&self) -> String {
        self.host
            .iter()
            .chain(&self.url_pattern)
            .map(String::as_str)
            .collect()
    }
}

/// Why the gateway itself rejected a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct GatewayRejection {
    /// Such as `token-expired`, `rate-limit` or `max-connections`; the handbook lists all. Later releases add reasons.
    pub reason: String,
    /// One short line for people.
    pub title: String,
}

/// One failed or slow request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RequestSample {
    /// When the request ended, by the node's clock.
    pub time: String,
    pub node_id: String,
    pub node_name: String,
    /// Null if the node served a local configuration, or none.
    pub version: Option<u64>,
    pub method: String,
    /// As in the statistics.
    pub endpoint: String,
    /// Without the query. Null if the node keeps only routes.
    pub path: Option<String>,
    /// As in the statistics: 499 means that the client left, and a response that was cut off has 502 or 504.
    pub status: u16,
    /// Whether the status is 400 or above, or the response is incomplete because a backend failed.
    pub failed: bool,
    /// Whether the response had status 200, but lacked some backend's data.
    pub incomplete: bool,
    /// Whether the duration reached the node's `slow_request_ms`.
    pub slow: bool,
    pub duration_ms: f64,
    /// The client's IP address. Null if the node keeps only routes.
    pub client: Option<String>,
    pub request_id: Option<String>,
    pub trace_id: Option<String>,
    /// The name of the request's API key, also if that has ended or lacks a role.
    #[serde(default)]
    pub key_name: Option<String>,
    /// The failed calls, then the slow ones; at most four.
    pub backends: Vec<BackendCall>,
    /// Null if a backend is to blame, or the gateway did not reject the request.
    #[serde(default)]
    pub rejection: Option<GatewayRejection>,
}

/// A node that contributed nothing to a search. Its id is all zeros if the search names an unknown node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SkippedNode {
    pub node_id: String,
    pub node_name: String,
    /// Why, for people.
    pub reason: String,
}

/// Response of `GET /v1/requests`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RequestSearchResult {
    /// Newest first.
    pub requests: Vec<RequestSample>,
    /// Whether older requests match too. Narrow the search, or set `to`.
    pub has_more: bool,
    pub skipped_nodes: Vec<SkippedNode>,
    /// Set if the result is incomplete before this time: nodes and the leader hold a day in memory, and a restart can lose it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub complete_from: Option<String>,
    /// Whether the caller may see only the samples of its teams' endpoints.
    #[serde(default)]
    pub is_confined_to_teams: bool,
}

/// The calls of one endpoint to one backend that failed in the same way.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackendFailure {
    pub endpoint: String,
    /// The newest of the calls.
    pub call: BackendCall,
    /// The number of calls in the minutes that overlap the time range.
    pub count: u64,
    /// The number of nodes on which the calls failed.
    pub nodes: u64,
    pub last_at: String,
}

/// The requests to one endpoint that the gateway itself rejected in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RejectedRequests {
    pub endpoint: String,
    pub status: u16,
    pub rejection: GatewayRejection,
    /// The number of requests in the minutes that overlap the time range.
    pub count: u64,
    /// The number of nodes that rejected them.
    pub nodes: u64,
    pub last_at: String,
}

/// Response of `GET /v1/failures`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BackendFailureReport {
    /// The most frequent first; at most 1,000.
    pub failures: Vec<BackendFailure>,
    /// Those with 5xx first, then the most frequent; at most 1,000. Empty if the search names a host.
    #[serde(default)]
    pub rejections: Vec<RejectedRequests>,
    pub skipped_nodes: Vec<SkippedNode>,
    /// Set if the result is incomplete before this time: nodes and the leader hold a day in memory, and a restart can lose it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub complete_from: Option<String>,
}
