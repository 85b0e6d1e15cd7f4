//! The body of the API's error responses (RFC 9457 problem details).

use serde::{Deserialize, Serialize};

use crate::{Finding, FindingSummary};

/// Content type of every error response (RFC 9457).
pub const PROBLEM_CONTENT_TYPE: &str = "application/problem+json";

/// With the value `true`, this request header accepts the `consequences` of a removal.
pub const CONFIRM_REMOVAL_HEADER: &str = "x-confirm-removal";

/// An error answer (RFC 9457).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// Stable: `urn:krakend-cluster-manager:problem:<kebab-case>`.
    #[serde(rename = "type")]
    pub kind: String,
    pub title: String,
    pub status: u16,
    /// What, where, and what to do.
    pub detail: String,
    /// Only what and where, if `detail` advises the command line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub cause: Option<String>,
    /// True when the write may have happened: read before you repeat it, or repeat it with the same Idempotency-Key.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required))]
    pub indeterminate: bool,
    /// Events gone: the oldest log index after which none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub oldest_index: Option<u64>,
    /// 429: seconds after which to try again, as the header Retry-After says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub retry_after_s: Option<u64>,
    /// Unconfirmed removal: what would be lost, and what depends on it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<String>,
    /// What a check found, with line and column.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// The same by kind, each with the number of its places.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub summary: Vec<FindingSummary>,
    /// Stale parent: the fleet's newest version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub current: Option<crate::VersionSummary>,
    /// Stale parent: what the newer version changed, as a unified diff of the canonical documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub diff: Option<String>,
    /// Stale parent: the same by endpoint and backend.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<crate::ConfigurationChange>,
}
