//! API types for sending one request through a document that is not published.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{BackendCall, GatewayRejection};

/// A draft, and the request to send through it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct TrialRequest {
    /// The text of a configuration, or of a team's endpoints.
    pub document: String,
    /// The team whose endpoints `document` has.
    #[serde(default)]
    pub team: Option<String>,
    /// A node's name. Default: any node of the fleet.
    #[serde(default)]
    pub node: Option<String>,
    pub method: String,
    /// The path with its query, such as `/orders/7?full=true`.
    pub target: String,
    #[serde(default)]
    pub headers: BTreeMap<String, String>,
    #[serde(default)]
    pub body: String,
    /// Must be true for a method that can change a backend's data.
    #[serde(default)]
    pub confirm_unsafe: bool,
}

impl TrialRequest {
    /// Whether the method only reads (RFC 9110).
    #[must_use]
    pub fn is_safe(&self) -> bool {
        let safe = ["GET", "HEAD", "OPTIONS", "TRACE"];
        safe.iter()
            .any(|method| self.method.eq_ignore_ascii_case(method))
    }
}

/// A response header.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrialHeader {
    pub name: String,
    pub value: String,
}

/// What a trial gateway responded. The node's secrets are replaced by their references.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrialResult {
    pub node: String,
    /// Null if no response arrived.
    pub status: Option<u16>,
    pub headers: Vec<TrialHeader>,
    /// The first 64 KiB, as UTF-8.
    pub body: String,
    pub body_truncated: bool,
    pub duration_ms: f64,
    /// Why the response is missing or incomplete.
    pub error: Option<String>,
    /// The endpoint that matched. Only the embedded gateway reports it, the calls and the rejection.
    pub endpoint: Option<String>,
    /// Every call to a backend, the failed ones first.
    pub backends: Vec<BackendCall>,
    pub rejection: Option<GatewayRejection>,
    /// The errors and warnings that a real KrakenD has logged.
    pub log: Vec<String>,
}

impl TrialResult {
    /// Whether the status is below 400, and nothing failed on the way.
    #[must_use]
    pub fn is_success(&self) -> bool {
        self.status.is_some_and(|status| status < 400)
            && self.error.is_none()
            && self.backends.iter().all(|call| call.failure.is_none())
    }
}
