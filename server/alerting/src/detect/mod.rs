//! Finds problems in a fleet's statistics and nodes. Of incidents and silences, a detector knows only [`PastMaintenance`].

mod certificates;
mod collapse;
mod crash_loops;
mod endpoints;
mod fleet;
mod nodes;
pub(crate) mod objectives;
mod removed_endpoints;
pub(crate) mod series_limit;
mod served_endpoint;
pub(crate) mod signals;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use krakend_domain::{
    BadResponse, ClusterState, FleetName, HOUR_MS, IncidentSubject, MINUTE_MS, Millis, NodeState,
    RecoveryLevel, TieredWindowKey, WindowTier, align_down,
};
use krakend_format::integer;

use crate::classify::{FleetTraffic, HISTORY_MINUTES, OutcomeCounts, Outcomes, Period};
use crate::configuration::ServedOutlines;
use crate::maintenance::PastMaintenance;
use crate::{ActiveAlarm, AlarmKind, EndpointName, FleetContext};
pub use certificates::describe_validity;
pub use nodes::SILENCE_TIMEOUT_MS;
use served_endpoint::ServedEndpoint;
use signals::Onset;

/// A node whose last sample is older than this is late.
const MAX_SAMPLE_AGE_MS: u64 = 40_000;

/// The `alarm_*` settings. `None` or 0 disables a check.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AlarmLimits {
    /// The share (0 to 1) of a fleet's requests that may fail.
    pub fleet_error_rate: Option<f64>,
    /// The same for one endpoint, node or backend.
    pub individual_error_rate: Option<f64>,
    /// Fewer failures than this are noise.
    pub min_errors: u64,
    /// The number of one gateway's restarts, or of successive crashes of ephemeral nodes, in ten
    /// minutes.
    pub restarts: u64,
}

impl Default for AlarmLimits {
    fn default() -> Self {
        Self {
            fleet_error_rate: Some(0.05),
            individual_error_rate: Some(0.25),
            min_errors: 10,
            restarts: 3,
        }
    }
}

/// An alarm without its cause.
pub(crate) struct Finding {
    pub alarm: ActiveAlarm,
    /// `None` if the rule knows the cause itself.
    pub symptom: Option<Symptom>,
}

/// The facts by which a cause is found.
pub(crate) struct Symptom {
    pub outcomes: Outcomes,
    /// The endpoint with the most of the new failures. `None` if requests are missing.
    pub endpoint: Option<EndpointName>,
    pub onset: Range<Millis>,
    /// Whether the newest requests fail, as opposed to those of a long window.
    pub is_acute: bool,
    pub certainty: Certainty,
}

/// Whether a symptom is a problem if no version explains it. With a version it is critical.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Certainty {
    /// The rule's severity holds in any case.
    Certain,
    /// Clients can cause it too, so it is a warning.
    Suspicious,
    /// It is nothing.
    Ordinary,
}

/// The newest requests of each subject, by which the tracker tells whether a problem is over.
#[derive(Default)]
pub(crate) struct Levels {
    /// Only of the subjects that have bad requests, or none served.
    pub newest: BTreeMap<(AlarmKind, IncidentSubject), Period>,
    /// The fleet, or the nodes, whose samples are missing.
    pub unsampled: Vec<IncidentSubject>,
}

pub(crate) struct Detection<'a> {
    pub findings: Vec<Finding>,
    pub levels: Levels,
    pub context: FleetContext<'a>,
    pub traffic: &'a FleetTraffic,
    pub served: ServedOutlines,
    pub maintenance: PastMaintenance,
    pub endpoints: BTreeMap<&'a EndpointName, ServedEndpoint<'a>>,
    /// Whether every running node has reported, so that missing requests mean something.
    has_all_samples: bool,
}

pub(crate) fn detect<'a>(context: FleetContext<'a>, traffic: &'a FleetTraffic) -> Detection<'a> {
    let mut detection = Detection {
        findings: Vec::new(),
        levels: Levels::default(),
        context,
        traffic,
        served: ServedOutlines::new(context),
        maintenance: PastMaintenance::of(context),
        endpoints: BTreeMap::new(),
        has_all_samples: true,
    };
    detection.select_endpoints();
    if detection.check_samples() {
        endpoints::check(&mut detection);
        fleet::check(&mut detection);
        objectives::check(&mut detection);
    }
    removed_endpoints::check(&mut detection);
    nodes::check(&mut detection);
    crash_loops::check(&mut detection);
    certificates::check(&mut detection);
    detection
}

/// Whether the fleet had requests in the five minutes before `time_ms`.
pub fn had_traffic_before(state: &ClusterState, fleet: &FleetName, time_ms: Millis) -> bool {
    let mut has_requests = false;
    for age in 0..5 {
        let start_ms = align_down(time_ms, MINUTE_MS).saturating_sub(age * MINUTE_MS);
        let key = TieredWindowKey::for_fleet(WindowTier::FleetMinute, start_ms, fleet);
        state.for_each_series(&key, |series| {
            has_requests |= OutcomeCounts::classify(series).total() > 0
        });
    }
    has_requests
}

impl<'a> Detection<'a> {
    fn select_endpoints(&mut self) {
        let context = self.context;
        let traffic = self.traffic;
        let span = &traffic.minutes.span;
        // Each recent version, with the time at which its successor replaced it.
        let mut replaced = Vec::new();
        for (successor, version) in context
            .served_versions()
            .zip(context.served_versions().skip(1))
        {
            if successor.published_ms + HOUR_MS > context.now {
                replaced.extend(
                    context
                        .configurations
                        .outline(version)
                        .zip(Some(context.arrival(successor).end)),
                );
            }
        }
        for (name, counted) in &traffic.minutes.endpoints {
            if !self.served.contains(name) {
                continue;
            }
            let lacking = replaced
                .iter()
                .find(|(outline, _)| !name.is_pseudo() && !outline.contains_key(name));
            let counts_abandoned = self
                .objectives_of(name)
                .map(|objective| objective.bad.contains(&BadResponse::Abandoned));
            let is_long_polling = counts_abandoned.max() == Some(false);
            let lacking_from_age = lacking.and_then(|(_, until_ms)| {
                (0..HISTORY_MINUTES).find(|age| span.start_ms(*age) < until_ms + MAX_SAMPLE_AGE_MS)
            });
            let endpoint = ServedEndpoint {
                span,
                counted,
                lacking_from_age,
                is_long_polling,
            };
            self.endpoints.insert(name, endpoint);
        }
    }

    fn objectives_of<'s>(
        &'s self,
        name: &'s EndpointName,
    ) -> impl Iterator<Item = &'s krakend_domain::Objective> {
        let objectives = self
            .traffic
            .objectives
            .iter()
            .map(|(_, objective)| objective.as_ref());
        objectives.filter(|objective| objective.covers(&name.method, &name.path))
    }

    /// Returns whether any node has reported lately.
    fn check_samples(&mut self) -> bool {
        let mut has_samples = false;
        for node in self.context.state.nodes_of(self.context.fleet) {
            let reported_ms = node.reported_until_ms.unwrap_or(0);
            if self.context.now < reported_ms + MAX_SAMPLE_AGE_MS {
                has_samples = true;
            } else if node.state != NodeState::Removed && node.reported_until_ms.is_some() {
                self.has_all_samples = false;
                self.levels.unsampled.push(IncidentSubject::Node(node.id));
            }
        }
        if !has_samples {
            self.levels.unsampled.push(IncidentSubject::Fleet);
        }
        has_samples
    }

    pub fn periods(&self, history: &[OutcomeCounts], bad: Outcomes) -> Vec<Period> {
        self.traffic.minutes.span.periods(history, bad)
    }

    pub fn endpoint_symptoms(&self) -> impl Iterator<Item = (&Finding, &Symptom)> {
        let of_endpoints = self.findings.iter().filter(|finding| {
            matches!(
                finding.alarm.observation.key.subject,
                IncidentSubject::Endpoint { .. }
            )
        });
        of_endpoints.filter_map(|finding| Some((finding, finding.symptom.as_ref()?)))
    }

    fn record_level(&mut self, kind: AlarmKind, subject: &IncidentSubject, newest: Period) {
        if newest.bad > 0 || (newest.served == 0 && newest.total > 0) {
            let level = self
                .levels
                .newest
                .entry((kind, subject.clone()))
                .or_insert(newest);
            if newest.share() > level.share() {
                *level = newest;
            }
        }
    }

    fn alarm(&self, kind: AlarmKind, since_ms: Millis, description: String) -> ActiveAlarm {
        ActiveAlarm::new(kind, since_ms, description).fleet(self.context.fleet)
    }

    fn add_alarm(&mut self, alarm: ActiveAlarm) {
        self.findings.push(Finding {
            alarm,
            symptom: None,
        });
    }

    /// Adds a finding about bad requests. Several may have one kind and subject.
    fn add_failures(&mut self, failures: Failures<'_>) -> &mut Finding {
        let onset = Onset::find(failures.periods);
        let newest = signals::newest(failures.periods);
        let mut alarm = self
            .alarm(failures.kind, onset.since_ms, String::new())
            .subject(failures.subject)
            .value(newest.value());
        let subject = crate::subject_name(self.context.state, &alarm.observation.key);
        let share = format!("{} of {}", integer(newest.bad), integer(newest.total));
        alarm.observation.description = match alarm.observation.key.subject {
            IncidentSubject::Fleet => format!("fleet {subject}: {share} {}", failures.text),
            _ => format!(
                "{subject}: {share} {}, in fleet {}",
                failures.text, self.context.fleet
            ),
        };
        alarm.recovery = failures.recovery;
        let symptom = Symptom {
            outcomes: failures.outcomes,
            endpoint: failures.endpoint,
            onset: onset.range,
            is_acute: newest.share() >= 0.25,
            certainty: failures.certainty,
        };
        self.findings.push_mut(Finding {
            alarm,
            symptom: Some(symptom),
        })
    }

    /// The selected endpoint whose bad requests exceed its usual ones most, of those with a finding if
    /// there are any.
    fn worst_endpoint(
        &self,
        bad: Outcomes,
        is_selected: impl Fn(&EndpointName) -> bool,
    ) -> Option<EndpointName> {
        let symptoms = self.endpoint_symptoms().filter(|(_, symptom)| {
            symptom.outcomes.overlaps(bad) && symptom.certainty != Certainty::Ordinary
        });
        let found: BTreeSet<_> = symptoms
            .flat_map(|(_, symptom)| &symptom.endpoint)
            .filter(|name| is_selected(name))
            .collect();
        let selected = self.endpoints.iter().filter(|(name, _)| {
            if found.is_empty() {
                is_selected(name)
            } else {
                found.contains(*name)
            }
        });
        let scored = selected.map(|(name, endpoint)| {
            let periods = self.periods(&endpoint.history(), bad);
            let recent = Period::sum(signals::window(&periods, 1.0, 0));
            let all = Period::sum(&periods);
            let excess = recent.bad as f64 - 0.9 * all.bad as f64 * recent.minutes / all.minutes;
            (if all.bad > 0 { excess } else { f64::MIN }, name)
        });
        let (_, worst) = scored.max_by(|a, b| a.0.total_cmp(&b.0))?;
        Some((*worst).clone())
    }
}

/// The parts of a finding about bad requests.
struct Failures<'p> {
    kind: AlarmKind,
    subject: IncidentSubject,
    outcomes: Outcomes,
    periods: &'p [Period],
    endpoint: Option<EndpointName>,
    recovery: Option<RecoveryLevel>,
    certainty: Certainty,
    /// Completes "12 of 20 …".
    text: &'p str,
}
