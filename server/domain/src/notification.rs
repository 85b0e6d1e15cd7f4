//! The destinations of notifications, and the notifications that each still has to receive.
//!
//! There is no queue. Each incident records the state that each destination has received, and the leader sends the difference to
//! the incident's current state. So a failover loses nothing, and at worst repeats the notification that was in flight.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{ClusterState, FleetName, HOUR_MS, Incident, IncidentSeverity, IncidentStatus, Millis};

pub const MAX_DESTINATIONS: usize = 100;
/// Notifications about an incident are given up this long after its end.
const MAX_DELIVERY_DELAY_MS: u64 = 24 * HOUR_MS;

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotificationFormat {
    Json,
    Slack,
    PagerDuty,
    Alertmanager,
    /// Receives a request each minute while the group has a leader, and no incidents.
    Heartbeat,
}

impl NotificationFormat {
    pub fn name(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Slack => "slack",
            Self::PagerDuty => "pagerduty",
            Self::Alertmanager => "alertmanager",
            Self::Heartbeat => "heartbeat",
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NotificationEvent {
    Opened,
    Escalated,
    Acknowledged,
    Resolved,
}

impl NotificationEvent {
    pub fn name(self) -> &'static str {
        match self {
            Self::Opened => "opened",
            Self::Escalated => "escalated",
            Self::Acknowledged => "acknowledged",
            Self::Resolved => "resolved",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingNotification {
    pub incident: Arc<Incident>,
    pub event: NotificationEvent,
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

impl PendingNotification {
    /// The state that the destination knows once it has accepted this notification.
    pub fn delivered_state(&self) -> DeliveredState {
        match self.event {
            NotificationEvent::Resolved => DeliveredState::Resolved,
            event => DeliveredState::Open {
                severity: self.incident.severity,
                is_acknowledged: event == NotificationEvent::Acknowledged,
            },
        }
    }
}

impl ClusterState {
    pub fn destinations(&self) -> impl Iterator<Item = (&String, &Arc<Destination>)> {
        self.destinations.iter()
    }

    pub fn destination(&self, name: &str) -> Option<&Arc<Destination>> {
        self.destinations.get(name)
    }

    /// The next notification of each incident that the destination does not know in its current state, oldest incident first.
    pub fn pending_notifications(&self, name: &str, now: Millis) -> Vec<PendingNotification> {
        let Some(destination) = self.destination(name) else {
            return Vec::new();
        };
        let pending = self.incidents().rev().filter_map(|incident| {
            let is_silenced = self.silence(incident, now).is_some();
            let is_wanted = match incident.status {
                IncidentStatus::Ended { at_ms, .. }
                    if now.saturating_sub(at_ms) > MAX_DELIVERY_DELAY_MS =>
                {
                    return None;
                }
                IncidentStatus::Ended {
                    at_ms,
                    was_silenced,
                } => !was_silenced && at_ms >= destination.configured_ms,
                _ => !is_silenced,
            };
            let is_wanted = is_wanted && destination.config.accepts(incident);
            let event = next_event(incident, incident.delivered.get(name), is_wanted)?;
            Some(PendingNotification {
                incident: incident.clone(),
                event,
            })
        });
        pending.collect()
    }
}

/// A destination that knows of an incident always learns of its end, whatever the silences and filters are by then.
fn next_event(
    incident: &Incident,
    delivered: Option<&DeliveredState>,
    is_wanted: bool,
) -> Option<NotificationEvent> {
    match delivered {
        None => is_wanted.then_some(NotificationEvent::Opened),
        Some(DeliveredState::Resolved) => None,
        Some(_) if !incident.is_open() => Some(NotificationEvent::Resolved),
        Some(DeliveredState::Open { severity, .. }) if *severity < incident.severity => {
            is_wanted.then_some(NotificationEvent::Escalated)
        }
        Some(DeliveredState::Open {
            is_acknowledged, ..
        }) => (!is_acknowledged && incident.acknowledgement.is_some())
            .then_some(NotificationEvent::Acknowledged),
    }
}
