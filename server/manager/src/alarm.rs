//! The result of an alarm rule. It is listed as an alarm, and the leader turns it into an incident.

use std::sync::Arc;

use krakend_api as api;
use krakend_domain::{
    FleetName, IncidentKey, IncidentObservation, IncidentSeverity, IncidentSubject, IncidentValue,
    Millis,
};
use krakend_raft::StateView;

use crate::clock::rfc3339;

/// Stored texts are truncated, because they quote paths and errors of any length.
const MAX_STORED_CHARS: usize = 1_000;

/// The kinds that always affect clients or block changes. Other rules decide by themselves.
const CRITICAL_KINDS: [&str; 13] = [
    "disk-low-majority",
    "disk-stalled",
    "endpoint-failing",
    "endpoint-hanging",
    "endpoint-unauthorized",
    "epoch-behind",
    "foreign-nodes",
    "no-leader",
    "requests-refused",
    "state-diverged",
    "state-full",
    "states-differ",
    "traffic-fallen",
];

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveAlarm {
    pub observation: IncidentObservation,
    /// The end of the alarm's message, with its leading punctuation. An incident has typed remedies instead.
    advice: String,
}

impl ActiveAlarm {
    /// An alarm about the whole group.
    pub fn new(kind: &str, since_ms: Millis, description: impl Into<String>) -> Self {
        let alarm = Self {
            observation: IncidentObservation {
                key: IncidentKey {
                    kind: kind.into(),
                    fleet: None,
                    subject: IncidentSubject::Group,
                },
                severity: IncidentSeverity::Warning,
                since_ms,
                value: None,
                version: None,
                description: description.into(),
            },
            advice: String::new(),
        };
        alarm.critical_if(CRITICAL_KINDS.contains(&kind))
    }

    /// Makes the fleet the subject, until [`Self::subject`] sets a narrower one.
    pub fn fleet(mut self, fleet: &FleetName) -> Self {
        self.observation.key.fleet = Some(fleet.clone());
        self.subject(IncidentSubject::Fleet)
    }

    pub fn subject(mut self, subject: IncidentSubject) -> Self {
        self.observation.key.subject = subject;
        self
    }

    pub fn manager(self, name: &str) -> Self {
        self.subject(IncidentSubject::Manager(name.into()))
    }

    pub fn severity(mut self, severity: IncidentSeverity) -> Self {
        self.observation.severity = severity;
        self
    }

    pub fn critical_if(self, is_critical: bool) -> Self {
        if is_critical {
            self.severity(IncidentSeverity::Critical)
        } else {
            self
        }
    }

    pub fn value(mut self, value: IncidentValue) -> Self {
        self.observation.value = Some(value);
        self
    }

    pub fn version(mut self, version: Option<u64>) -> Self {
        self.observation.version = version;
        self
    }

    pub fn advice(mut self, advice: &str) -> Self {
        self.advice.push_str(advice);
        self
    }

    pub fn kind(&self) -> &str {
        &self.observation.key.kind
    }

    pub fn message(&self) -> String {
        format!("{}{}", self.observation.description, self.advice)
    }

    pub fn to_api(&self) -> api::Alarm {
        api::Alarm {
            kind: self.kind().into(),
            message: self.message(),
            since: rfc3339(self.observation.since_ms),
            fleet: self.observation.key.fleet.as_ref().map(ToString::to_string),
        }
    }

    pub fn into_observation(mut self) -> IncidentObservation {
        self.observation.description = truncate_for_storage(&self.observation.description);
        self.observation
    }
}

pub fn truncate_for_storage(text: &str) -> String {
    text.chars().take(MAX_STORED_CHARS).collect()
}

/// The results of all rules at one moment.
#[derive(Clone, Debug, Default)]
pub struct AlarmReport {
    pub alarms: Vec<ActiveAlarm>,
    /// Further problems, which the status reports in fields of their own and not as alarms.
    pub conditions: Vec<ActiveAlarm>,
}

/// Evaluates all rules, which can be slow.
pub type AlarmFinder = Arc<dyn Fn(&StateView) -> AlarmReport + Send + Sync>;

impl AlarmReport {
    pub fn into_observations(self) -> Vec<IncidentObservation> {
        let all = self.alarms.into_iter().chain(self.conditions);
        all.map(ActiveAlarm::into_observation).collect()
    }
}
