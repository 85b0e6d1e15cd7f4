//! Decides under which cause an incident opens, and when it has another.

use krakend_domain::{
    CauseKind, ClusterState, Incident, IncidentCause, IncidentStatus, VersionStatus,
};

use crate::{ActiveAlarm, host_cause};

pub(super) fn has_other_cause(
    state: &ClusterState,
    incident: &Incident,
    alarm: &ActiveAlarm,
) -> bool {
    let Some(stored) = state.incident_cause(incident.id) else {
        return false;
    };
    if let Some(cause) = leaders_cause(state, alarm) {
        return !stored.includes(cause);
    }
    if blames_later_version(state, incident, alarm) {
        return true;
    }
    // The onset that pointed to a version leaves the statistics, so only its rollback clears it.
    let version = incident.key.fleet.as_ref().zip(incident.version);
    let is_served = version.is_some_and(|(fleet, number)| {
        state.version_status(fleet, number) != VersionStatus::RolledBack
    });
    if alarm.supported_causes.is_empty() || (is_served && incident.status == IncidentStatus::Active)
    {
        return false;
    }
    let is_supported = alarm
        .supported_causes
        .iter()
        .any(|cause| stored.includes(cause));
    !is_supported || (alarm.causes.len() > 1 && unreported_cause(state, alarm).is_some())
}

/// Whether the failures of a host's incident now begin with a version. The host may still be the one that responds with them.
fn blames_later_version(state: &ClusterState, incident: &Incident, alarm: &ActiveAlarm) -> bool {
    let kind = |cause: Option<&IncidentCause>| cause.map(|cause| cause.kind);
    kind(state.incident_cause(incident.id)) == Some(CauseKind::Host)
        && kind(alarm.causes.first()) == Some(CauseKind::Version)
        && incident.key.fleet.as_ref().is_some_and(|fleet| {
            let mut versions = state.versions(fleet);
            versions.any(|version| version.published_ms > incident.opened_ms)
        })
}

/// Whether the incident blames hosts, and the evidence now points only to others.
pub(super) fn has_other_hosts(
    state: &ClusterState,
    incident: &Incident,
    alarm: &ActiveAlarm,
) -> bool {
    let Some(stored) = state.incident_cause(incident.id) else {
        return false;
    };
    let is_other_host = |cause: &IncidentCause| {
        cause.kind == CauseKind::Host && cause.hosts.iter().all(|host| !stored.hosts.contains(host))
    };
    stored.kind == CauseKind::Host
        && !alarm.causes.is_empty()
        && alarm.causes.iter().all(is_other_host)
}

/// Of an alarm's causes, a new one goes first, so that it gets its own notification.
pub(super) fn choose_cause(state: &ClusterState, alarm: &ActiveAlarm) -> Option<IncidentCause> {
    if let Some(cause) = leaders_cause(state, alarm) {
        return Some(cause.clone());
    }
    if alarm.causes.len() < 2 {
        return alarm.causes.first().cloned();
    }
    // The incident that is replaced may be the only one that reports its host.
    if state
        .open_incidents()
        .any(|incident| incident.key == alarm.observation.key)
    {
        let hosts = alarm.causes.iter().flat_map(|cause| &cause.hosts);
        return Some(host_cause(
            &hosts.map(String::as_str).collect::<Vec<_>>(),
            "fail",
        ));
    }
    unreported_cause(state, alarm)
        .or(alarm.causes.first())
        .cloned()
}

/// The first of the alarm's causes that has no open incident of its severity.
fn unreported_cause<'a>(state: &ClusterState, alarm: &'a ActiveAlarm) -> Option<&'a IncidentCause> {
    let observation = &alarm.observation;
    alarm.causes.iter().find(|cause| {
        !state.open_incidents().any(|incident| {
            incident.key.fleet == observation.key.fleet
                && incident.severity >= observation.severity
                && state
                    .incident_cause(incident.id)
                    .is_some_and(|stored| stored.includes(cause))
        })
    })
}

/// The stored cause of the endpoint that the alarm follows, unless that is another host.
fn leaders_cause<'s>(state: &'s ClusterState, alarm: &ActiveAlarm) -> Option<&'s IncidentCause> {
    let leader = alarm.leader.as_ref()?;
    let incidents = state.open_incidents().filter(|incident| {
        incident.key.fleet == alarm.observation.key.fleet && incident.key.subject == *leader
    });
    incidents
        .filter_map(|incident| state.incident_cause(incident.id))
        .find(|stored| {
            let mut hosts = alarm
                .causes
                .iter()
                .flat_map(|cause| &cause.hosts)
                .peekable();
            stored.kind != CauseKind::Host
                || hosts.peek().is_none()
                || hosts.any(|host| stored.hosts.contains(host))
        })
}
