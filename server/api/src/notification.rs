//! API types for the destinations of notifications, and for the body of a generic webhook.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{Incident, Severity};

/// Body of `PUT /v1/notifications/{name}`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct DestinationRequest {
    /// `json` (the default), `slack`, `msteams`, `pagerduty`, `alertmanager` or `heartbeat`.
    pub format: Option<String>,
    /// A secret. Required, except for `pagerduty`.
    pub url: Option<String>,
    /// A secret: PagerDuty's routing key, or the key that signs `json` (`whsec_` and Base64). Without one, `json` keeps its key or
    /// gets a new one.
    pub key: Option<String>,
    /// A secret: a bearer token, or the whole value of the `Authorization` header. Without one, a destination keeps its own
    /// while its URL stays the same.
    pub authorization: Option<String>,
    /// CA certificates (PEM) to trust instead of the system's.
    pub ca_pem: Option<String>,
    /// The dashboard's address, for links in notifications.
    pub dashboard_url: Option<String>,
    /// If not empty, only the incidents of these fleets are sent, and none of the managers.
    pub fleets: Vec<String>,
    /// The lowest severity that is sent. The default is `info`.
    pub severity: Option<Severity>,
    /// If not empty, only the incidents with all of these labels are sent. A value that ends with `*` matches any with that prefix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// `cause` sends one notification for all incidents with one cause, and `none` one for each. Without it, a destination keeps its
    /// own, and a new one has `cause`; `alertmanager` always has `none`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grouping: Option<String>,
}

/// A receiver of notifications, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Destination {
    pub name: String,
    pub format: String,
    /// The URL's scheme. Admins also see its host and port.
    pub origin: String,
    pub dashboard_url: Option<String>,
    pub fleets: Vec<String>,
    pub severity: Severity,
    /// The number of incidents with a notification that is not delivered yet.
    pub pending: u32,
    /// When the destination last accepted a notification about an incident.
    pub last_delivery_at: Option<String>,
    /// Set from a failed request until the next successful one.
    pub failing_since: Option<String>,
    pub last_error: Option<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// `cause` or `none`. Null in the responses of older managers, which do not group.
    #[serde(default)]
    pub grouping: Option<String>,
}

/// Response of `PUT /v1/notifications/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StoredDestination {
    pub destination: Destination,
    /// The key that signs a `json` destination's requests, if this request generated it.
    pub signing_key: Option<String>,
}

/// Response of `GET /v1/notifications`, sorted by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DestinationList {
    pub destinations: Vec<Destination>,
    /// Pass as `cursor` for the next page; absent on the last.
    pub next_cursor: Option<String>,
}

/// Response of `POST /v1/notifications/{name}/test`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NotificationTestResult {
    pub delivered: bool,
    /// The name of the manager that sent the test.
    pub manager: String,
    pub error: Option<String>,
}

/// The body that a `json` destination receives.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The same for each repetition of this notification, and also sent as the header `webhook-id`.
    pub id: String,
    /// `incident.opened`, `incident.escalated`, `incident.acknowledged` or `incident.resolved`.
    #[serde(rename = "type")]
    pub kind: String,
    pub timestamp: String,
    pub group_id: String,
    /// The same for all notifications about one incident, even if it has no id yet.
    pub incident_uid: String,
    /// The incident's page, if the destination has a `dashboard_url`.
    pub url: Option<String>,
    /// The runbook of the incident's kind, if the destination has a `dashboard_url`.
    #[serde(default)]
    pub runbook_url: Option<String>,
    /// The review of the change that awaits approval, if the destination has a `dashboard_url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub review_url: Option<String>,
    /// The incident at the time of the request. For a destination that groups, it is the lead of its `group`.
    pub incident: Incident,
}
