//! The stored part of alerting: objectives, the causes and labels of incidents, silences that match
//! labels, and the routing of destinations. `krakend-alerting` has the rules that use them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{DestinationConfig, EndpointPattern, FleetName, IncidentObservation, Millis};

pub const MAX_OBJECTIVES_PER_FLEET: usize = 200;

pub type IncidentLabels = BTreeMap<String, String>;

/// A target for the share of good requests to some endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objective {
    /// Empty for all endpoints of the fleet.
    pub endpoints: Vec<EndpointPattern>,
    pub target_ppm: u32,
    /// If set, the target also applies to the share of requests that are this fast.
    pub slower_than_ms: Option<u32>,
    pub bad: BTreeSet<BadResponse>,
    /// The least number of requests to expect in five minutes.
    pub min_requests: Option<u32>,
    pub labels: IncidentLabels,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BadResponse {
    ServerError,
    Abandoned,
    Unauthorized,
    ClientError,
    Limited,
    Incomplete,
    Redirected,
}

/// The origin of an incident. It names parts of the installation, and never a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentCause {
    pub kind: CauseKind,
    /// Identifies the cause among those of its kind, such as `orders:8000` or `v7`.
    pub name: String,
    /// For example, `orders:8000 refuses connections`.
    pub summary: String,
    /// The failing replicas of one backend, if the cause is a host.
    pub hosts: Vec<String>,
}

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CauseKind {
    Host,
    /// So many hosts fail together that the network or DNS is more likely at fault.
    Network,
    Node,
    Version,
    /// The gateway rejects the requests itself.
    Gateway,
    Certificate,
    Revocation,
}

/// The level at which a problem is over. It is fixed when the incident opens, because the traffic
/// that was usual before it leaves the recent statistics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RecoveryLevel {
    BadShareBelow { ppm: u32 },
    RequestsAbove { per_minute: u64 },
}

/// The fields that the released [`crate::Incident`] cannot gain. They never change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentDetails {
    /// The id of the first incident with this cause. `apply` sets it.
    pub group: u64,
    pub cause: Option<IncidentCause>,
    pub labels: IncidentLabels,
    pub recovery: Option<RecoveryLevel>,
}

/// Required values by label. A value that ends with `*` matches any with that prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelMatchers(pub BTreeMap<String, String>);

/// Suppresses the notifications of the incidents with matching labels for a period.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelSilence {
    pub matchers: LabelMatchers,
    pub starts_ms: Millis,
    pub ends_ms: Millis,
    pub by: String,
    pub comment: String,
}

/// The fields that the released [`DestinationConfig`] cannot gain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DestinationRouting {
    /// Whether the destination gets one notification for all incidents with one cause.
    pub is_grouped: bool,
    pub matchers: LabelMatchers,
}

/// Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum AlertingCommand {
    /// Opens an incident, in the open group with its cause if there is one.
    OpenIncident {
        observation: IncidentObservation,
        details: IncidentDetails,
    },
    /// Adds or replaces an objective, or removes it (`None`).
    SetObjective {
        fleet: FleetName,
        name: String,
        objective: Option<Objective>,
    },
    /// The silence's id is the index of the log entry.
    AddSilence(LabelSilence),
    EndSilence {
        id: u64,
    },
    SetDestination {
        name: String,
        config: DestinationConfig,
        routing: DestinationRouting,
    },
}

impl Objective {
    pub fn covers(&self, method: &str, path: &str) -> bool {
        // `(no route)` and `(other)` are no endpoints.
        let mut patterns = self.endpoints.iter();
        !path.starts_with('(')
            && (self.endpoints.is_empty() || patterns.any(|pattern| pattern.matches(method, path)))
    }

    pub fn target_percent(&self) -> f64 {
        f64::from(self.target_ppm) / 10_000.0
    }

    /// The share of requests that may be bad, from 0 to 1.
    pub fn budget(&self) -> f64 {
        1.0 - f64::from(self.target_ppm) / 1_000_000.0
    }
}

impl BadResponse {
    pub const ALL: [Self; 7] = [
        Self::ServerError,
        Self::Abandoned,
        Self::Unauthorized,
        Self::ClientError,
        Self::Limited,
        Self::Incomplete,
        Self::Redirected,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::ServerError => "5xx",
            Self::Abandoned => "abandoned",
            Self::Unauthorized => "401",
            Self::ClientError => "4xx",
            Self::Limited => "limited",
            Self::Incomplete => "incomplete",
            Self::Redirected => "3xx",
        }
    }
}

impl CauseKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Network => "network",
            Self::Node => "node",
            Self::Version => "version",
            Self::Gateway => "gateway",
            Self::Certificate => "certificate",
            Self::Revocation => "revocation",
        }
    }
}

impl IncidentCause {
    pub fn new(kind: CauseKind, name: impl Into<String>, summary: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.into(),
            summary: summary.into(),
            hosts: Vec::new(),
        }
    }

    /// Whether `other` is this cause, or some of its hosts.
    pub fn includes(&self, other: &Self) -> bool {
        let has_hosts =
            !other.hosts.is_empty() && other.hosts.iter().all(|host| self.hosts.contains(host));
        self.kind == other.kind && (self.name == other.name || has_hosts)
    }
}

impl LabelMatchers {
    pub fn matches(&self, labels: &IncidentLabels) -> bool {
        self.0.iter().all(|(name, wanted)| {
            labels
                .get(name)
                .is_some_and(|value| match wanted.strip_suffix('*') {
                    Some(prefix) => value.starts_with(prefix),
                    None => value == wanted,
                })
        })
    }

    /// The value that the label `team` must have.
    pub fn team(&self) -> Option<&str> {
        self.0.get("team").map(String::as_str)
    }

    /// The only fleet that can match.
    pub fn fleet(&self) -> Option<FleetName> {
        self.0.get("fleet")?.parse().ok()
    }
}

impl std::fmt::Display for LabelMatchers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let pairs = self.0.iter().map(|(name, value)| format!("{name}={value}"));
        f.write_str(&pairs.collect::<Vec<_>>().join(" "))
    }
}

impl DestinationRouting {
    /// The routing of a destination without a record, as all are below level 13.
    /// Programs that read JSON expect each incident, and an Alertmanager groups by itself.
    pub fn implied_by(config: &DestinationConfig) -> Self {
        use crate::NotificationFormat::{MicrosoftTeams, PagerDuty, Slack};
        Self {
            is_grouped: matches!(config.format, Slack | PagerDuty | MicrosoftTeams),
            matchers: LabelMatchers::default(),
        }
    }
}
