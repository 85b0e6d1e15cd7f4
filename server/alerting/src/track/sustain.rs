//! Continues the alarm of an active incident that no rule finds any more, until there is evidence of
//! its end. So an outage does not end because it has become usual, or because samples are missing.

use std::cell::LazyCell;

use krakend_domain::{
    CauseKind, HOUR_MS, Incident, IncidentCause, IncidentSeverity, IncidentStatus, IncidentSubject,
    NodeState, RecoveryLevel,
};

use crate::classify::Period;
use crate::detect::{Detection, Levels};
use crate::diagnose::CauseReviewer;
use crate::{ActiveAlarm, AlarmKind, EndpointName, FleetContext};

/// After this long, what is left of a problem is taken to be intended.
fn max_age_ms(incident: &Incident) -> u64 {
    match incident.severity {
        IncidentSeverity::Critical => 24 * HOUR_MS,
        _ => HOUR_MS,
    }
}

pub(crate) fn sustain(detection: &Detection<'_>, mut alarms: Vec<ActiveAlarm>) -> Vec<ActiveAlarm> {
    let context = detection.context;
    let levels = &detection.levels;
    let reviewer = LazyCell::new(|| CauseReviewer::new(detection));
    let incidents = context.state.open_incidents();
    for incident in incidents.filter(|incident| incident.key.fleet.as_ref() == Some(context.fleet))
    {
        let Some(kind) = AlarmKind::of(&incident.key) else {
            continue;
        };
        // A version makes no difference to the 4xx of one endpoint.
        let measured_kind = if kind == AlarmKind::EndpointRefusing {
            AlarmKind::EndpointClientErrors
        } else {
            kind
        };
        let level = levels
            .newest
            .get(&(measured_kind, incident.key.subject.clone()));
        let is_young = context.now < incident.opened_ms + max_age_ms(incident);
        let is_bad = level.is_some_and(|level| !has_recovered(context, incident, *level));
        // Nobody knows of an incident that opened under a silence. After it, the rules must find the problem again.
        let silenced = detection.maintenance.of_subject(&incident.key.subject);
        let was_maintenance = kind.measures_requests() && silenced.contains(incident.opened_ms);
        let is_held = incident.status == IncidentStatus::Active
            && !was_maintenance
            && ((is_bad && (is_young || kind == AlarmKind::StatisticsSilent))
                || (kind.measures_requests() && lacks_samples(context, incident, levels)));
        let found = alarms.iter_mut().find(|alarm| {
            let key = &alarm.observation.key;
            key.subject == incident.key.subject
                && (kind.is_kind_of(key) || measured_kind.is_kind_of(key))
        });
        match found {
            Some(alarm)
                if kind.measures_requests() && incident.status == IncidentStatus::Active =>
            {
                let observation = &mut alarm.observation;
                observation.key = incident.key.clone();
                observation.since_ms = incident.started_ms;
                // An incident that replaces this one needs the version of its own cause.
                let is_version = |cause: &IncidentCause| cause.kind == CauseKind::Version;
                if incident.version.is_some() || !alarm.causes.first().is_some_and(is_version) {
                    observation.version = incident.version;
                }
                if is_held {
                    observation.severity = observation.severity.max(incident.severity);
                }
            }
            None if is_held => {
                let mut alarm =
                    ActiveAlarm::new(kind, incident.started_ms, incident.description.clone());
                alarm.observation.key = incident.key.clone();
                alarm.observation.value = level
                    .filter(|level| level.bad > 0)
                    .map(|level| level.value());
                // A host that has recovered must not keep its group open, or its next outage would join it.
                let stored = context.state.incident_cause(incident.id);
                if let IncidentSubject::Endpoint { method, path } = &incident.key.subject
                    && stored.is_some_and(|cause| cause.kind == CauseKind::Host)
                {
                    alarm.causes = reviewer.failing_hosts(EndpointName::new(method, path));
                    alarm.supported_causes.clone_from(&alarm.causes);
                }
                alarms.push(alarm.severity(incident.severity).version(incident.version));
            }
            _ => {}
        }
    }
    alarms
}

fn has_recovered(context: FleetContext<'_>, incident: &Incident, level: Period) -> bool {
    let details = context.state.incident_details(incident.id);
    let worst = incident.worst.map_or(0.0, |worst| {
        worst.count as f64 / worst.total.unwrap_or(worst.count).max(1) as f64
    });
    let limit = match details.and_then(|details| details.recovery) {
        Some(RecoveryLevel::RequestsAbove { per_minute }) => {
            return level.total as f64 >= per_minute as f64 * level.minutes;
        }
        Some(RecoveryLevel::BadShareBelow { ppm }) => f64::from(ppm) / 1e6,
        None => worst / 2.0,
    };
    // An outage that changes its status has not ended.
    level.share() < limit && level.served > 0
}

/// A fleet without any node will send no samples, and has `no-nodes` for a day.
fn lacks_samples(context: FleetContext<'_>, incident: &Incident, levels: &Levels) -> bool {
    if let IncidentSubject::Node(id) = incident.key.subject {
        return levels.unsampled.contains(&incident.key.subject)
            && context.state.draining(id).is_none();
    }
    let has_nodes = context
        .state
        .nodes_of(context.fleet)
        .any(|node| node.state != NodeState::Removed);
    let is_unsampled = [&IncidentSubject::Fleet, &incident.key.subject]
        .iter()
        .any(|subject| levels.unsampled.contains(subject));
    is_unsampled && (has_nodes || context.now < incident.opened_ms + 24 * HOUR_MS)
}
