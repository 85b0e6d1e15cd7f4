//! Incidents: the problems that need an operator, each with a stable identity, a start and an end.
//!
//! `krakend-alerting` decides when they open and end. They are part of the replicated state, so a new leader continues them.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{DeliveredState, FleetName, Millis, NodeId};

/// Further problems are shown, but neither stored nor notified.
pub const MAX_OPEN_INCIDENTS: usize = 1_000;
/// Beyond this number of incidents, the oldest one that has ended is pruned.
pub const MAX_INCIDENTS: usize = 3_000;
// The kinds that the judge of rollouts and promotion rules look for. `krakend_alerting::AlarmKind` has all.
pub const REQUESTS_REFUSED_KIND: &str = "requests-refused";
pub const GATEWAY_CERTIFICATE_KIND: &str = "gateway-certificate-expiring";
pub const ENDPOINTS_GONE_KIND: &str = "endpoints-gone";
pub const TRAFFIC_FALLEN_KIND: &str = "traffic-fallen";

/// The order of the variants is both their rank and the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IncidentSeverity {
    /// Nothing is wrong, but an operator's decision is awaited.
    Info,
    Warning,
    /// Clients are affected, or the group accepts no changes.
    Critical,
}

impl IncidentSeverity {
    pub fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// The thing that an incident is about. Append variants at the end: the position is the stored format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum IncidentSubject {
    Group,
    Fleet,
    /// A manager, by name, because it gets a new id when it repairs its files.
    Manager(String),
    Node(NodeId),
    Endpoint {
        method: String,
        path: String,
    },
    Backend {
        host: String,
        url_pattern: String,
    },
    Rollout(u64),
    /// A destination of notifications, by name.
    Destination(String),
    /// An objective of the fleet, by name, from feature level 13 on.
    Objective(String),
    /// An API key of the fleet, by name, from feature level 13 on.
    ApiKey(String),
    /// A team of the fleet, by name, from feature level 13 on.
    Team(String),
    /// A team's change, from feature level 14 on, so that each one is notified.
    TeamChange {
        team: String,
        number: u64,
    },
}

/// The identity of a problem. At most one incident with a given key is open.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IncidentKey {
    pub kind: String,
    pub fleet: Option<FleetName>,
    pub subject: IncidentSubject,
}

/// The extent of a problem: the number of affected requests, calls or nodes, or the number of restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentValue {
    pub count: u64,
    /// Set if `count` is a share of a total.
    pub total: Option<u64>,
}

impl IncidentValue {
    pub fn share(count: u64, total: u64) -> Self {
        Self {
            count,
            total: Some(total),
        }
    }

    pub fn count(count: u64) -> Self {
        Self { count, total: None }
    }

    /// Compares shares in steps of 0.1 %, so that small fluctuations cause no log entries.
    pub fn is_worse_than(self, other: Self) -> bool {
        let rank = |it: Self| match it.total {
            Some(total) => (u128::from(it.count) * 2_000 / u128::from(total.max(1))).div_ceil(2),
            None => u128::from(it.count),
        };
        rank(self) > rank(other)
    }
}

/// A problem as an alarm rule sees it at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentObservation {
    pub key: IncidentKey,
    pub severity: IncidentSeverity,
    pub since_ms: Millis,
    pub value: Option<IncidentValue>,
    /// The version with which the problem began.
    pub version: Option<u64>,
    /// The details that have no typed field, such as the error of a disk.
    pub description: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Increases with each incident, from 1. It is 0 for an incident that is not stored.
    pub id: u64,
    pub key: IncidentKey,
    /// The highest severity so far.
    pub severity: IncidentSeverity,
    /// When the problem began, which may be before it was detected.
    pub started_ms: Millis,
    /// When the problem was detected.
    pub opened_ms: Millis,
    pub status: IncidentStatus,
    /// Whether an incident with the same key ended shortly before this one opened. It then stays open longer after a recovery.
    pub is_recurrence: bool,
    pub worst: Option<IncidentValue>,
    pub version: Option<u64>,
    /// The description at the time of the worst value.
    pub description: String,
    pub acknowledgement: Option<IncidentAcknowledgement>,
    /// The state that each destination has received, by name.
    pub delivered: BTreeMap<String, DeliveredState>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IncidentStatus {
    Active,
    /// The problem is gone, but the incident stays open in case it returns.
    Recovering {
        since_ms: Millis,
    },
    Ended {
        at_ms: Millis,
        /// A destination that never learned of a silenced incident is not notified after the silence either.
        was_silenced: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentAcknowledgement {
    pub by: String,
    pub at_ms: Millis,
}

/// Suppresses the notifications of all incidents with one key, up to a severity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentSilence {
    pub by: String,
    pub until_ms: Millis,
    /// The severity of the incident that was silenced. Silencing one dead node must not hide the loss of the whole fleet.
    pub max_severity: IncidentSeverity,
}

/// A change of the stored incidents. Append variants at the end: the position is the wire format.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum IncidentCommand {
    /// Opens an incident, or updates the open one with the same key.
    Observe(IncidentObservation),
    BeginRecovery {
        id: u64,
    },
    End {
        id: u64,
    },
    /// Stores a period without a leader after its end, with the destinations that the manager notified by itself.
    RecordLeaderless {
        observation: IncidentObservation,
        ended_ms: Millis,
        notified: Vec<String>,
    },
    SetAcknowledged {
        id: u64,
        is_acknowledged: bool,
        by: String,
    },
    /// Silences the incident's key for a time, or ends its silence (`None`).
    SetSilence {
        id: u64,
        duration_ms: Option<u64>,
        by: String,
    },
}

impl IncidentCommand {
    /// The incident that an operator's command changes.
    pub fn operator_target(&self) -> Option<u64> {
        match self {
            Self::SetAcknowledged { id, .. } | Self::SetSilence { id, .. } => Some(*id),
            _ => None,
        }
    }
}

impl Incident {
    /// An active incident that is not stored yet.
    pub fn from_observation(observation: &IncidentObservation, now: Millis) -> Self {
        Self {
            id: 0,
            key: observation.key.clone(),
            severity: observation.severity,
            started_ms: observation.since_ms.min(now),
            opened_ms: now,
            status: IncidentStatus::Active,
            is_recurrence: false,
            worst: observation.value,
            version: observation.version,
            description: observation.description.clone(),
            acknowledgement: None,
            delivered: BTreeMap::new(),
        }
    }

    pub fn ended_ms(&self) -> Option<Millis> {
        match self.status {
            IncidentStatus::Ended { at_ms, .. } => Some(at_ms),
            _ => None,
        }
    }

    /// When the problem was gone, or `None` while the incident is active.
    pub fn recovered_ms(&self) -> Option<Millis> {
        match self.status {
            IncidentStatus::Active => None,
            IncidentStatus::Recovering { since_ms: at_ms }
            | IncidentStatus::Ended { at_ms, .. } => Some(at_ms),
        }
    }

    pub fn overlaps(&self, range: &Range<Millis>) -> bool {
        self.started_ms < range.end && self.ended_ms().is_none_or(|it| it >= range.start)
    }

    /// Whether the incident had been detected by then, and had not ended.
    pub fn was_open_at(&self, time_ms: Millis) -> bool {
        self.opened_ms <= time_ms && self.overlaps(&(time_ms..time_ms + 1))
    }

    pub fn is_open(&self) -> bool {
        self.ended_ms().is_none()
    }

    /// Returns the incident after a further observation, or `None` if that changes nothing.
    pub fn updated(&self, observation: &IncidentObservation) -> Option<Self> {
        let is_escalation = observation.severity > self.severity;
        let is_worse = observation
            .value
            .is_some_and(|value| self.worst.is_none_or(|worst| value.is_worse_than(worst)));
        let version = self.version.max(observation.version);
        if self.status == IncidentStatus::Active
            && !is_escalation
            && !is_worse
            && version == self.version
        {
            return None;
        }
        let mut updated = Self {
            status: IncidentStatus::Active,
            version,
            ..self.clone()
        };
        if is_worse {
            updated.worst = observation.value;
        }
        if is_worse || is_escalation {
            updated.description.clone_from(&observation.description);
        }
        if is_escalation {
            // The operator acknowledged a lesser problem.
            updated.severity = observation.severity;
            updated.acknowledgement = None;
        }
        Some(updated)
    }
}
