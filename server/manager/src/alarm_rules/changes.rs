//! Tells reviewers of the changes that wait for them, and owners of those that have failed. A team's
//! incidents have its label.

use std::collections::BTreeMap;

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    Change, ChangeStatus, ClusterState, FleetName, IncidentSeverity, IncidentSubject, MINUTE_MS,
    Millis, Owner, Rollout, RolloutPhase, RolloutReason,
};

/// A failure is an event, so its alarm ends by itself once it has had time to be delivered.
const FAILURE_ALARM_MS: u64 = 15 * MINUTE_MS;

/// Waiting for a review is ordinary life, so these become incidents without degrading the status.
pub fn awaited_reviews(state: &ClusterState) -> Vec<ActiveAlarm> {
    newest_alarms(state, |fleet, change| {
        if change.status != ChangeStatus::AwaitingApproval {
            return None;
        }
        let kind = match change.owner() {
            Owner::Platform => AlarmKind::RolloutAwaitingApproval,
            Owner::Team(_) => AlarmKind::TeamApprovalPending,
        };
        let advice = format!(
            ": review it with `queue show {} --fleet {fleet}`",
            change.id
        );
        Some(
            alarm(kind, fleet, change)?
                .severity(IncidentSeverity::Info)
                .advice(&advice),
        )
    })
}

pub fn failures(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    newest_alarms(state, |fleet, change| {
        use ChangeStatus::{Failed, Rejected, Reverted};
        let kind = match (change.owner(), &change.status) {
            _ if now >= change.status_since_ms + FAILURE_ALARM_MS => return None,
            (Owner::Team(_), Failed { .. } | Rejected { .. } | Reverted { .. }) => {
                AlarmKind::TeamPublicationFailed
            }
            // A rollout that has failed on the nodes raises its own alarm.
            (Owner::Platform, Failed { .. })
                if has_no_finding(state.rollout(fleet, change.rollout?)?) =>
            {
                AlarmKind::RolloutRolledBack
            }
            _ => return None,
        };
        alarm(kind, fleet, change)
    })
}

/// Tells a fleet that it serves a source which the fleet it came from has since rolled back.
pub fn rolled_back_sources(state: &ClusterState) -> Vec<ActiveAlarm> {
    let mut alarms = Vec::new();
    for fleet in state.fleets().map(|fleet| &fleet.name) {
        for source in state.serving_sources(fleet) {
            let Some(rollback) = state.find_rollback(fleet, &source.owner, source.digest) else {
                continue;
            };
            let (subject, owner_flag) = match &source.owner {
                Owner::Platform => (IncidentSubject::Fleet, "--platform".into()),
                Owner::Team(team) => (
                    IncidentSubject::Team(team.clone()),
                    format!("--team {team}"),
                ),
            };
            let content = match state.commit_of(fleet, source) {
                Some(commit) => format!("commit {commit:.12}"),
                None => format!("change {}", source.change),
            };
            let description = format!(
                "fleet {fleet} serves {content} of {}, which fleet {} has rolled back",
                source.owner, rollback.fleet
            );
            let advice = format!(
                ": promote a correction, or run `config rollback {owner_flag} --fleet {fleet}`"
            );
            let alarm =
                ActiveAlarm::new(AlarmKind::SourceRolledBack, rollback.time_ms, description);
            alarms.push(alarm.fleet(fleet).subject(subject).advice(&advice));
        }
    }
    alarms
}

fn has_no_finding(rollout: &Rollout) -> bool {
    rollout.phase == RolloutPhase::Superseded
        || matches!(rollout.reason, Some(RolloutReason::Aborted { .. }))
}

/// An owner's newest change replaces the alarm of an older one.
fn newest_alarms(
    state: &ClusterState,
    alarm_of: impl Fn(&FleetName, &Change) -> Option<ActiveAlarm>,
) -> Vec<ActiveAlarm> {
    let mut by_owner = BTreeMap::new();
    for fleet in state.fleets().map(|fleet| &fleet.name) {
        for change in state.changes(fleet) {
            if let Some(alarm) = alarm_of(fleet, change) {
                by_owner.insert((fleet, change.owner()), alarm);
            }
        }
    }
    by_owner.into_values().collect()
}

fn alarm(kind: AlarmKind, fleet: &FleetName, change: &Change) -> Option<ActiveAlarm> {
    let subject = match change.owner() {
        Owner::Platform => IncidentSubject::Rollout(change.rollout?),
        Owner::Team(team) => IncidentSubject::TeamChange {
            team: team.clone(),
            number: change.id.number(),
        },
    };
    let mut origin = format!("submitted by {}", change.request.author);
    if let Some(commit) = &change.request.commit {
        origin.push_str(&format!(", commit {:.12}", commit.id));
    }
    let description = format!("{} ({origin})", change.describe());
    let alarm = ActiveAlarm::new(kind, change.status_since_ms, description);
    Some(alarm.fleet(fleet).subject(subject))
}
