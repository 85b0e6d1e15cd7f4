//! The destinations of notifications, and the state of an incident that each has received.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, FleetName, Incident, IncidentSeverity, Millis};

pub const MAX_DESTINATIONS: usize = 100;

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationFormat {
    Json,
    Slack,
    PagerDuty,
    Alertmanager,
    /// Receives a request each minute while the group has a leader, and no incidents.
    Heartbeat,
    MicrosoftTeams,
}

impl NotificationFormat {
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::PagerDuty => "pagerduty",
            Self::Alertmanager => "alertmanager",
            Self::Heartbeat => "heartbeat",
            Self::MicrosoftTeams => "msteams",
        }
    }
}

/// A URL, key or token, which is redacted in logs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretText(pub String);

impl fmt::Debug for SecretText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(hidden)")
    }
}

/// The settings of a destination, as an admin gives them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationConfig {
    pub format: NotificationFormat,
    pub url: SecretText,
    /// The key that signs a generic webhook, or PagerDuty's routing key.
    pub key: Option<SecretText>,
    /// The value of an `Authorization` header.
    pub authorization: Option<SecretText>,
    /// The CA certificates to trust instead of the system's.
    pub ca_pem: Option<String>,
    /// The dashboard's address, for links in notifications.
    pub dashboard_url: Option<String>,
    /// If not empty, only the incidents of these fleets are sent, and none of the managers.
    pub fleets: BTreeSet<FleetName>,
    pub min_severity: IncidentSeverity,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub config: DestinationConfig,
    /// Incidents that ended before this time are not sent.
    pub configured_ms: Millis,
    /// The time of the last notification about an incident that the destination accepted.
    pub last_delivery_ms: Option<Millis>,
    /// Set from a failed request until the next successful one.
    pub failure: Option<DeliveryFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryFailure {
    pub since_ms: Millis,
    pub error: String,
}

/// The state of an incident as a destination knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeliveredState {
    Open {
        severity: IncidentSeverity,
        is_acknowledged: bool,
    },
    Resolved,
}

/// A change of the destinations. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum NotificationCommand {
    /// Adds or replaces a destination, or removes it (`None`).
    SetDestination {
        name: String,
        config: Option<DestinationConfig>,
    },
    /// Leaves the destination's failure in place, because it may still reject other notifications.
    RecordDelivery {
        name: String,
        incident: u64,
        state: DeliveredState,
    },
    /// Records the error of a destination's last request, or that nothing fails any more (`None`).
    RecordResult { name: String, error: Option<String> },
}

impl DestinationConfig {
    pub fn accepts(&self, incident: &Incident) -> bool {
        let is_of_fleet = incident
            .key
            .fleet
            .as_ref()
            .is_some_and(|it| self.fleets.contains(it));
        self.format != NotificationFormat::Heartbeat
            && incident.severity >= self.min_severity
            && (self.fleets.is_empty() || is_of_fleet)
    }
}

impl ClusterState {
    pub fn destinations(&self) -> impl Iterator<Item = (&String, &Arc<Destination>)> {
        self.destinations.iter()
    }

    pub fn destination(&self, name: &str) -> Option<&Arc<Destination>> {
        self.destinations.get(name)
    }
}
