//! Finds the cause of each finding. The first of these that explains it wins: a revocation, a
//! version, an invalid certificate, a node, the gateway's own rejection, a backend's host.

mod blame;
mod evidence;
mod explanation;
mod hosts;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use krakend_domain::{
    CauseKind, FindingKind, IncidentCause, IncidentSeverity, IncidentSubject, MINUTE_MS, Millis,
};

use crate::classify::{Outcome, Outcomes};
use crate::configuration::host_name;
use crate::detect::{Certainty, Detection, Finding, Symptom};
use crate::{ActiveAlarm, AlarmKind, EndpointName, FleetContext};
pub(crate) use evidence::node_cause;
pub use evidence::{
    CallFailure, EVIDENCE_PERIOD_MS, FailureEvidence, FailureSource, gateway_cause, host_cause,
    version_cause,
};
use explanation::{Explainer, Explanation};

/// From this many backends that begin to fail together, they are one cause.
const MIN_NETWORK_BACKENDS: usize = 4;
/// One fault of a host reaches its quiet endpoints within this time of its busy ones.
const MAX_ONSET_GAP_MS: u64 = 5 * MINUTE_MS;

pub(crate) fn diagnose(context: FleetContext<'_>, detection: &Detection<'_>) -> Vec<ActiveAlarm> {
    let explainer = Explainer::new(detection);
    let of_endpoints = explain_endpoints(&explainer, detection);
    let mut alarms = Vec::new();
    for finding in &detection.findings {
        let Some(symptom) = &finding.symptom else {
            alarms.push(finding.alarm.clone());
            continue;
        };
        let subject = &finding.alarm.observation.key.subject;
        // The finding of a fleet, an objective, a backend or a node has its endpoint's cause.
        let leading = of_endpoints.iter().find(|(leader, explanation)| {
            let is_same = leader.symptom.as_ref().is_some_and(|own| {
                own.endpoint == symptom.endpoint && own.outcomes.overlaps(symptom.outcomes)
            });
            match subject {
                IncidentSubject::Endpoint { .. } => std::ptr::eq(*leader, finding),
                IncidentSubject::Backend { host, .. } => {
                    explanation.may_concern(host_name(host))
                        && leader
                            .symptom
                            .as_ref()
                            .is_some_and(|own| own.endpoint == symptom.endpoint)
                }
                _ => is_same,
            }
        });
        let mut explanation = leading.map_or_else(
            || explainer.explain(symptom),
            |(_, explanation)| explanation.clone(),
        );
        explanation.restrict_to(subject);
        alarms.extend(
            to_alarm(context, finding, symptom, explanation).map(|mut alarm| {
                alarm.leader = leading
                    .map(|(leader, _)| leader.alarm.observation.key.subject.clone())
                    .filter(|leader| leader != subject);
                alarm
            }),
        );
    }
    alarms.sort_by_key(|alarm| Reverse(alarm.observation.severity));
    let mut keys = BTreeSet::new();
    alarms.retain(|alarm| keys.insert(alarm.observation.key.clone()));
    share_causes(&mut alarms);
    alarms
}

/// Finds the present causes at endpoints whose problem no rule finds any more.
pub(crate) struct CauseReviewer<'a>(Explainer<'a>);

impl<'a> CauseReviewer<'a> {
    pub fn new(detection: &'a Detection<'a>) -> Self {
        Self(Explainer::new(detection))
    }

    pub fn failing_hosts(&self, endpoint: EndpointName) -> Vec<IncidentCause> {
        let symptom = Symptom {
            outcomes: Outcomes::of(&[Outcome::ServerError, Outcome::Incomplete]),
            endpoint: Some(endpoint),
            onset: 0..0,
            is_acute: true,
            certainty: Certainty::Certain,
        };
        let mut causes = self.0.explain(&symptom).observed;
        causes.retain(|cause| cause.kind == CauseKind::Host);
        causes
    }
}

/// A version is not to blame for a host that, at the same time, begins to fail endpoints which the
/// version leaves alone.
fn explain_endpoints<'d>(
    explainer: &Explainer<'_>,
    detection: &'d Detection<'_>,
) -> Vec<(&'d Finding, Explanation)> {
    let explained = detection
        .endpoint_symptoms()
        .map(|(finding, symptom)| (finding, explainer.explain(symptom)));
    let mut explained: Vec<_> = explained.collect();
    let mut onsets_by_host = BTreeMap::<String, Vec<&Range<Millis>>>::new();
    for (finding, explanation) in &explained {
        if let Some(symptom) = &finding.symptom
            && symptom.certainty != Certainty::Ordinary
            && explanation.version.is_none()
        {
            for host in explanation.hosts() {
                let onsets = onsets_by_host.entry(host.into()).or_default();
                onsets.push(&symptom.onset);
            }
        }
    }
    for (finding, explanation) in &mut explained {
        let start_ms = finding.alarm.observation.since_ms;
        let is_independent = explanation
            .hosts()
            .filter_map(|host| onsets_by_host.get(host))
            .flatten()
            .any(|onset| onset.end + MAX_ONSET_GAP_MS >= start_ms);
        if is_independent {
            explanation.version = None;
        }
    }
    explained
}

fn to_alarm(
    context: FleetContext<'_>,
    finding: &Finding,
    symptom: &Symptom,
    explanation: Explanation,
) -> Option<ActiveAlarm> {
    let Explanation {
        observed,
        guess,
        version,
        revocation,
    } = explanation;
    let mut alarm = finding.alarm.clone().version(version);
    match (symptom.certainty, version) {
        (_, Some(number)) if is_declared(context, number, symptom) => return None,
        (Certainty::Ordinary, None) => return None,
        (Certainty::Suspicious, None) => alarm = alarm.severity(IncidentSeverity::Warning),
        (Certainty::Ordinary | Certainty::Suspicious, Some(_)) => alarm = alarm.critical_if(true),
        (Certainty::Certain, _) => {}
    }
    if let Some(revocation) = revocation {
        alarm = alarm
            .severity(IncidentSeverity::Warning)
            .cause(Some(revocation));
    } else if let Some(number) = version {
        let detail = observed.first().map(|cause| cause.summary.as_str());
        alarm = alarm.cause(Some(version_cause(number, detail)));
        if AlarmKind::EndpointClientErrors.is_kind_of(&alarm.observation.key) {
            alarm.observation.key.kind = AlarmKind::EndpointRefusing.name().into();
        }
    } else if observed.is_empty() {
        alarm = alarm.cause(guess);
    } else {
        alarm.causes.clone_from(&observed);
    }
    if symptom.is_acute && !observed.is_empty() {
        alarm.supported_causes = [alarm.causes.clone(), observed].concat();
    }
    Some(alarm)
}

/// Whether the publisher has declared these responses as intended.
fn is_declared(context: FleetContext<'_>, version: u64, symptom: &Symptom) -> bool {
    let Some(rollout) = context.state.rollout_of(context.fleet, version) else {
        return false;
    };
    let endpoint = symptom
        .endpoint
        .as_ref()
        .map(|endpoint| (endpoint.method.as_str(), endpoint.path.as_str()));
    let declarable = [
        (Outcome::Redirected, FindingKind::Redirects),
        (Outcome::ClientError, FindingKind::ClientErrors),
        (Outcome::Unauthorized, FindingKind::ClientErrors),
        (Outcome::Slow, FindingKind::Slow),
        (Outcome::Incomplete, FindingKind::Content),
    ];
    declarable.into_iter().any(|(outcome, kind)| {
        let is_accepted = rollout
            .accepted
            .iter()
            .any(|reason| reason.finding_kind() == Some(kind));
        symptom.outcomes.contains(outcome)
            && (is_accepted || context.state.judge_options(rollout).expects(kind, endpoint))
    })
}

/// Relates the alarms of one pass, the most severe first, to each other.
fn share_causes(alarms: &mut [ActiveAlarm]) {
    let network = network_backends(alarms);
    let main_cause = alarms
        .iter()
        .find_map(|alarm| alarm.causes.first())
        .cloned();
    for alarm in alarms {
        // Clients that fail or wait send fewer requests.
        if AlarmKind::TrafficFallen.is_kind_of(&alarm.observation.key) && alarm.causes.is_empty() {
            alarm.causes.extend(main_cause.clone());
        }
        if let Some(host) = alarm
            .causes
            .first()
            .filter(|cause| network.contains(&cause.name))
        {
            let summary = format!(
                "{} backends fail together, among them: {}",
                network.len(),
                host.summary
            );
            let cause = IncidentCause {
                hosts: host.hosts.clone(),
                ..IncidentCause::new(CauseKind::Network, "network", summary)
            };
            if !alarm.supported_causes.is_empty() {
                alarm.supported_causes.push(cause.clone());
            }
            alarm.causes = vec![cause];
        }
    }
}

/// The names of the largest set of backends whose outages began together, if there are enough.
fn network_backends(alarms: &[ActiveAlarm]) -> BTreeSet<String> {
    let mut onsets = BTreeMap::new();
    for ActiveAlarm {
        observation,
        causes,
        ..
    } in alarms
    {
        let is_outage = observation.severity == IncidentSeverity::Critical
            && matches!(observation.key.subject, IncidentSubject::Endpoint { .. });
        if let Some(cause) = causes
            .first()
            .filter(|cause| is_outage && cause.kind == CauseKind::Host)
        {
            let onset_ms = onsets.entry(&cause.name).or_insert(observation.since_ms);
            *onset_ms = observation.since_ms.min(*onset_ms);
        }
    }
    let sets = onsets.values().map(|first_ms| {
        let together = onsets
            .iter()
            .filter(|(_, onset_ms)| (*first_ms..=first_ms + MINUTE_MS).contains(onset_ms));
        together
            .map(|(name, _)| (*name).clone())
            .collect::<BTreeSet<_>>()
    });
    sets.filter(|set| set.len() >= MIN_NETWORK_BACKENDS)
        .max_by_key(BTreeSet::len)
        .unwrap_or_default()
}
