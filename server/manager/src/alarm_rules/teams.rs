//! Tells each team what became of its publications, through incidents that have the team's label.

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    ClusterState, FleetName, IncidentSubject, MINUTE_MS, Millis, TeamPublication,
    TeamPublicationStatus,
};

/// A failure is an event, so its alarm ends by itself once it has had time to be delivered.
const FAILURE_ALARM_MS: u64 = 15 * MINUTE_MS;

pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let mut alarms = Vec::new();
    for fleet in state.fleets().map(|fleet| &fleet.name) {
        // The newest publication of a team replaces the alarm of an older one.
        let mut by_team = std::collections::BTreeMap::new();
        for publication in state.team_publications(fleet) {
            if let Some(alarm) = alarm(fleet, publication, now) {
                by_team.insert((&publication.team, publication.status.is_pending()), alarm);
            }
        }
        alarms.extend(by_team.into_values());
    }
    alarms
}

fn alarm(fleet: &FleetName, publication: &TeamPublication, now: Millis) -> Option<ActiveAlarm> {
    let since_ms = publication.status_since_ms;
    let (kind, advice) = match publication.status {
        TeamPublicationStatus::AwaitingApproval => (
            AlarmKind::TeamApprovalPending,
            format!(
                ": review it with `queue show {} --fleet {fleet}`",
                publication.id
            ),
        ),
        TeamPublicationStatus::Failed { .. } | TeamPublicationStatus::Reverted { .. }
            if now < since_ms + FAILURE_ALARM_MS =>
        {
            (AlarmKind::TeamPublicationFailed, String::new())
        }
        _ => return None,
    };
    let alarm = ActiveAlarm::new(kind, since_ms, publication.describe())
        .fleet(fleet)
        .subject(IncidentSubject::Team(publication.team.clone()));
    Some(alarm.advice(&advice))
}
