//! API types for the catalogue of a fleet's endpoints.

use serde::{Deserialize, Serialize};

use crate::{ChangeKind, EndpointCallers, EndpointProtection, Incident, Objective};

/// An endpoint, with its owner and its use.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Endpoint {
    /// `*` for the catch-all endpoint.
    pub method: String,
    /// The path, such as `/orders/{id}`.
    pub endpoint: String,
    /// Null if the platform owns it.
    pub team: Option<String>,
    /// Includes the checks of the whole service. Null if the endpoint is removed.
    pub protection: Option<EndpointProtection>,
    /// The hosts of its backends, without credentials.
    pub hosts: Vec<String>,
    /// False if its path has a variable. The requests of nodes with their own value are then missing, and it is never listed as unused.
    pub is_counted: bool,
    /// Since the start of this hour yesterday.
    pub requests: u64,
    /// Of `requests`, those with a status of 500 or above.
    pub errors: u64,
    /// The start of the minute, or of the hour if that is over an hour ago. Null if none is known.
    pub last_request_at: Option<String>,
    /// Null if it is older than the retained history.
    pub added_at: Option<String>,
    pub last_change: Option<EndpointChange>,
}

/// Response of `GET /v1/fleets/{fleet}/endpoints`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointList {
    pub fleet: String,
    /// The serving version, or 0 if there is none.
    pub version: u64,
    /// The number of its endpoints.
    pub total: u64,
    /// The number of those that match the filters.
    pub matching: u64,
    /// Every request since this time is known. An endpoint that counts as unused may have had earlier ones.
    pub requests_known_since: String,
    /// The running nodes that serve another version, such as canaries and those that refuse this one.
    pub nodes_on_other_versions: u64,
    pub endpoints: Vec<Endpoint>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Response of `GET /v1/fleets/{fleet}/endpoint`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointDetails {
    pub fleet: String,
    pub summary: Endpoint,
    /// Every request since this time is known.
    pub requests_known_since: String,
    /// The running nodes that serve another version, such as canaries and those that refuse the serving one.
    pub nodes_on_other_versions: u64,
    /// The method and path of the endpoint that now gets and counts the requests of this removed one, if any does.
    pub successor: Option<String>,
    pub backends: Vec<EndpointBackend>,
    /// The objectives that cover it.
    pub objectives: Vec<Objective>,
    /// The newest ten of the endpoint, its backends and its objectives.
    pub incidents: Vec<Incident>,
    /// Null for a token that may not read the fleet's API keys.
    pub callers: Option<EndpointCallers>,
    /// The newest ten, newest first.
    pub changes: Vec<EndpointChange>,
    /// The changes up to this version are unknown, because their documents were pruned before they were read.
    pub changes_unknown_through: Option<u64>,
}

/// A backend, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointBackend {
    pub method: String,
    pub url_pattern: String,
    pub hosts: Vec<String>,
}

/// A served version that added, changed or removed an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EndpointChange {
    pub kind: ChangeKind,
    pub version: u64,
    pub time: String,
    /// The id of the change, such as `7` or `p7`, if it is known.
    pub change: Option<String>,
    /// Null if the fleet went back to this version by itself.
    pub author: Option<String>,
    pub commit: Option<String>,
    /// Its first 120 characters.
    pub message: String,
}

impl EndpointDetails {
    /// Explains why a removed endpoint may look unused while its requests still arrive.
    #[must_use]
    pub fn describe_successor(&self) -> Option<String> {
        let successor = self.successor.as_ref()?;
        Some(format!(
            "{successor} now gets its requests, and counts them"
        ))
    }
}

impl Endpoint {
    /// Such as `GET /orders/{id}`.
    #[must_use]
    pub fn route(&self) -> String {
        format!("{} {}", self.method, self.endpoint)
    }

    /// Whether it serves, and nothing checks who calls it.
    #[must_use]
    pub fn is_open(&self) -> bool {
        let protection = self.protection.as_ref();
        protection.is_some_and(|protection| protection.access.is_empty())
    }
}

/// Warns that the catalogue does not describe these nodes. `None` if there are none.
#[must_use]
pub fn describe_nodes_on_other_versions(count: u64) -> Option<String> {
    let subject = match count {
        0 => return None,
        1 => "1 node serves".to_owned(),
        _ => format!("{count} nodes serve"),
    };
    Some(format!(
        "{subject} another version, whose endpoints and protections may differ"
    ))
}

impl ChangeKind {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Added => "added",
            Self::Changed => "changed",
            Self::Removed => "removed",
        }
    }
}
