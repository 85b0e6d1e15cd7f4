//! Gives the endpoints to two teams with a pager each, and checks that no destination lacks a page.

use std::collections::BTreeSet;

use krakend_alerting::{IncidentGroup, is_routed_to, silence_of};
use krakend_domain::{
    AlertingCommand, ClusterState, Command, DeliveredState, DestinationRouting, FleetName,
    Incident, IncidentCommand, IncidentSeverity, IncidentStatus, IncidentSubject, LabelMatchers,
    MINUTE_MS, Millis, Team, TeamCommand,
};

use crate::cluster::SimulatedCluster;
use crate::leader::pager_config;

/// The names of the teams and of their destinations. Only the first acknowledges its pages.
pub const TEAMS: [&str; 2] = ["even", "odd"];
const MAX_DELIVERY_MS: u64 = 10_000;

pub fn add_teams(cluster: &mut SimulatedCluster<'_>) {
    for (first, name) in TEAMS.into_iter().enumerate() {
        let endpoints = cluster
            .model
            .endpoints
            .iter()
            .skip(first)
            .step_by(TEAMS.len());
        let team = Team {
            prefixes: endpoints.map(|endpoint| endpoint.path.clone()).collect(),
            ..Team::default()
        };
        let command = TeamCommand::SetTeam {
            name: name.into(),
            team: Some(team),
            by: "admin".into(),
        };
        cluster.apply(command.in_fleet(&FleetName::default_fleet()));
        cluster.apply(Command::Alerting(Box::new(
            AlertingCommand::SetDestination {
                name: name.into(),
                config: pager_config(),
                routing: DestinationRouting {
                    is_grouped: true,
                    matchers: LabelMatchers([("team".into(), name.into())].into()),
                },
            },
        )));
    }
}

pub fn acknowledge(cluster: &mut SimulatedCluster<'_>, incident: &Incident) {
    if incident.is_open() {
        cluster.apply(Command::Incident(Box::new(
            IncidentCommand::SetAcknowledged {
                id: incident.id,
                is_acknowledged: true,
                by: TEAMS[0].into(),
            },
        )));
    }
}

/// The invariant: every active, unsilenced critical incident has been delivered, and only its own destination's people have
/// acknowledged it there. Returns a line for each incident that breaks it.
pub fn lost_pages(state: &ClusterState, destination: &str, now: Millis) -> BTreeSet<String> {
    let mut lost = BTreeSet::new();
    for group in IncidentGroup::all(state).into_values() {
        let routed = group
            .members
            .iter()
            .filter(|member| is_routed_to(state, destination, member));
        let routed = Vec::from_iter(routed);
        let was_acknowledged = routed.iter().any(|member| member.acknowledgement.is_some());
        let carrier = state.incident(group.id).ok();
        let is_delivered = match carrier.and_then(|carrier| carrier.delivered.get(destination)) {
            Some(DeliveredState::Open {
                severity: IncidentSeverity::Critical,
                is_acknowledged,
            }) => was_acknowledged || !is_acknowledged,
            _ => false,
        };
        for incident in routed {
            if !is_delivered
                && incident.status == IncidentStatus::Active
                && incident.severity == IncidentSeverity::Critical
                && now > incident.opened_ms + MAX_DELIVERY_MS
                && !is_under_silence(state, &group, incident, now)
            {
                lost.insert(format!(
                    "{destination} lacks {} {}",
                    incident.key.kind, incident.id
                ));
            }
        }
    }
    lost
}

/// Notifications wait for two minutes after a silence. An incident that sums endpoints shares their
/// silence, until two minutes after their failures.
fn is_under_silence(
    state: &ClusterState,
    group: &IncidentGroup,
    incident: &Incident,
    now: Millis,
) -> bool {
    let is_endpoint =
        |member: &Incident| matches!(member.key.subject, IncidentSubject::Endpoint { .. });
    let recently = now - 2 * MINUTE_MS..now + 1;
    group.members.iter().any(|member| {
        let is_summed = !is_endpoint(incident) && is_endpoint(member) && member.overlaps(&recently);
        let is_silenced = |time_ms| silence_of(state, member, time_ms).is_some();
        (member.id == incident.id || is_summed) && (is_silenced(now) || is_silenced(recently.start))
    })
}
