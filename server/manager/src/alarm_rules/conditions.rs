//! Rules for the problems that become incidents but are no alarms, because the status has fields of its own for them.

use krakend_gateway::samples::RejectionReason;
use std::collections::BTreeSet;

use krakend_alerting::{ActiveAlarm, AlarmKind};
use krakend_domain::{
    ClusterState, ContactLossRules, FleetName, IncidentSeverity, IncidentSubject, IncidentValue,
    LicenseState, LowTrafficAction, MINUTE_MS, Millis, NodeId, NodeRecord, NodeState, RolloutPhase,
    format_date, plural,
};
use krakend_raft::StateView;

use super::AlarmContext;
use super::empty_fleets::no_nodes;
use crate::{clock, notifications};

/// A destination is reported once its requests have failed for this long.
const FAILING_DESTINATION_DELAY_MS: u64 = MINUTE_MS;
const MAX_LISTED_NODES: usize = 5;

pub fn evaluate(context: &AlarmContext, view: &StateView) -> Vec<ActiveAlarm> {
    let (state, now) = (&view.state, clock::group_time_ms(&view.state));
    let mut found = Vec::new();
    if view.leader.is_none() {
        found.push(notifications::no_leader_alarm(
            &context.settings.name,
            now.saturating_sub(view.staleness_ms),
        ));
    }
    let members = context.group.status().members.into_iter();
    let is_leader = view.leader == Some(context.group.identity().manager_id);
    found.extend(
        members
            .filter(|it| is_leader && it.reachable == Some(false))
            .map(|it| {
                let description = format!(
                    "{} does not respond to the leader; nodes are not affected",
                    it.node.name
                );
                ActiveAlarm::new(AlarmKind::ManagerUnreachable, now, description)
                    .manager(&it.node.name)
            }),
    );
    let is_not_ready = |id| context.nodes.sessions.info(id).is_some_and(|it| !it.ready);
    for fleet in state.fleets().map(|it| &it.name) {
        found.extend(
            no_nodes(state, fleet, now, is_not_ready)
                .or_else(|| unreachable_nodes(state, fleet, context.settings.contact_loss(), now)),
        );
        found.extend(refused_version(state, fleet));
        found.extend(unready_nodes(state, fleet, now, is_not_ready));
        found.extend(awaited_approval(state, fleet));
    }
    found.extend(super::rollouts::replaced_failures(state, now));
    found.extend(super::changes::awaited_reviews(state));
    for health in super::health::of_all_fleets(context, state) {
        found.extend_from_slice(&health.notices);
    }
    found.extend(license_problems(state, now));
    found.extend(failing_destinations(state, now));
    found
}

pub(super) fn format_names(nodes: &[&NodeRecord]) -> String {
    // Each start of an ephemeral container is another node, often with the same name.
    let all: BTreeSet<_> = nodes.iter().map(|it| it.name.as_str()).collect();
    let names: Vec<_> = all.iter().copied().take(MAX_LISTED_NODES).collect();
    let more = if all.len() > MAX_LISTED_NODES {
        " and others"
    } else {
        ""
    };
    format!("{}{more}", names.join(", "))
}

fn active_nodes<'a>(state: &'a ClusterState, fleet: &FleetName) -> Vec<&'a NodeRecord> {
    state
        .nodes_of(fleet)
        .filter(|it| it.state == NodeState::Active)
        .collect()
}

fn unreachable_nodes(
    state: &ClusterState,
    fleet: &FleetName,
    contact_loss: ContactLossRules,
    now: Millis,
) -> Option<ActiveAlarm> {
    let active = state.undrained_nodes(fleet).count();
    // An ephemeral node that vanishes is routine, as long as others serve.
    let lost = state
        .nodes_of(fleet)
        .filter(|it| matches!(it.state, NodeState::Unreachable | NodeState::Down));
    let lost: Vec<_> = lost
        .filter(|it| active == 0 || !state.is_ephemeral(it.id))
        .collect();
    let since_ms = lost.iter().map(|it| it.state_since_ms).min()?;
    let consequence = match contact_loss.cut_off_nodes(state, fleet, now).len() {
        0 => format!(
            "fleet {fleet} has {} left in traffic",
            plural(active, "node")
        ),
        count => format!(
            "{count} nodes of fleet {fleet} fell silent together, so they may be cut off and still serve"
        ),
    };
    let description = format!("no contact with {}; {consequence}", format_names(&lost));
    let value = IncidentValue::share(lost.len() as u64, (lost.len() + active) as u64);
    Some(
        ActiveAlarm::new(AlarmKind::NodesUnreachable, since_ms, description)
            .fleet(fleet)
            .value(value)
            .critical_if(active == 0),
    )
}

fn refused_version(state: &ClusterState, fleet: &FleetName) -> Option<ActiveAlarm> {
    let active = active_nodes(state, fleet);
    let refusing = active.iter().filter(|it| it.refusal.is_some());
    let refusals: Vec<_> = refusing
        .filter_map(|it| Some((it, it.refusal_of(state.order(it).version)?)))
        .collect();
    let (node, first) = refusals.iter().min_by_key(|(_, it)| it.at_ms)?;
    let description = format!("{} refuses v{}: {}", node.name, first.number, first.text);
    let value = IncidentValue::share(refusals.len() as u64, active.len() as u64);
    // A node that has served the version, or that joined later, lacks something of its own, which no rollback supplies.
    let published_ms = state.version(fleet, first.number).map(|it| it.published_ms);
    let began_with_version = refusals.iter().any(|(node, refusal)| {
        node.applied
            .as_ref()
            .is_none_or(|it| it.number != refusal.number)
            && Some(node.joined_ms) <= published_ms
    });
    Some(
        ActiveAlarm::new(AlarmKind::VersionRefused, first.at_ms, description)
            .fleet(fleet)
            .value(value)
            .version(began_with_version.then_some(first.number)),
    )
}

/// Nodes that have applied their version, but whose gateway fails its health check.
fn unready_nodes(
    state: &ClusterState,
    fleet: &FleetName,
    now: Millis,
    is_not_ready: impl Fn(NodeId) -> bool,
) -> Option<ActiveAlarm> {
    let mut serving = active_nodes(state, fleet);
    serving.retain(|it| it.applied.is_some() && state.draining(it.id).is_none());
    let unready: Vec<_> = serving
        .iter()
        .copied()
        .filter(|it| it.refusal.is_none() && is_not_ready(it.id))
        .collect();
    (!unready.is_empty()).then(|| {
        let description = format!("the health check fails on {}", format_names(&unready));
        let value = IncidentValue::share(unready.len() as u64, serving.len() as u64);
        ActiveAlarm::new(AlarmKind::NodesNotReady, now, description)
            .fleet(fleet)
            .value(value)
            .cause(Some(super::rejection_cause(RejectionReason::Restarting)))
            .critical_if(unready.len() == serving.len())
    })
}

fn awaited_approval(state: &ClusterState, fleet: &FleetName) -> Option<ActiveAlarm> {
    let rollout = state.latest_rollout(fleet)?;
    let waits_when_quiet =
        rollout.rules.when_quiet == LowTrafficAction::Wait && !rollout.is_paused();
    let reason = match rollout.phase {
        RolloutPhase::AwaitingApproval => "",
        _ if waits_when_quiet && rollout.waits_for_traffic() => ", or for requests to judge it by",
        _ => return None,
    };
    let description = format!(
        "fleet {fleet}: {} by {} waits for approval{reason}",
        rollout.subject(),
        rollout.author
    );
    let alarm = ActiveAlarm::new(
        AlarmKind::RolloutAwaitingApproval,
        rollout.since_ms,
        description,
    )
    .fleet(fleet);
    Some(
        alarm
            .subject(IncidentSubject::Rollout(rollout.id))
            .severity(IncidentSeverity::Info),
    )
}

fn license_problems(state: &ClusterState, now: Millis) -> impl Iterator<Item = ActiveAlarm> {
    let status = state.license_status(state.decision_time(now));
    let expiry = state.license().and_then(|license| {
        let date = format_date(license.claims.expires_ms);
        let (severity, description) = match status.state {
            LicenseState::Valid => return None,
            LicenseState::Expiring => (
                IncidentSeverity::Info,
                format!("the licence expires on {date}"),
            ),
            LicenseState::Grace => (
                IncidentSeverity::Warning,
                format!("the licence expired on {date}, and is in its grace period"),
            ),
            LicenseState::Free => (
                IncidentSeverity::Warning,
                format!("the licence expired on {date}, so the free limit applies"),
            ),
        };
        Some(ActiveAlarm::new(AlarmKind::LicenseExpiring, now, description).severity(severity))
    });
    let (used, limit) = (state.seats_used(now), status.limits.max_nodes);
    let excess = (used > limit).then(|| {
        let description = format!(
            "{} hold seats, and the limit is {limit}",
            plural(used, "node")
        );
        ActiveAlarm::new(AlarmKind::LicenseExceeded, now, description)
            .value(IncidentValue::count((used - limit).into()))
    });
    expiry.into_iter().chain(excess)
}

fn failing_destinations(state: &ClusterState, now: Millis) -> impl Iterator<Item = ActiveAlarm> {
    state.destinations().filter_map(move |(name, destination)| {
        let failure = destination
            .failure
            .as_ref()
            .filter(|it| now.saturating_sub(it.since_ms) >= FAILING_DESTINATION_DELAY_MS)?;
        let alarm = ActiveAlarm::new(
            AlarmKind::NotificationFailing,
            failure.since_ms,
            format!("{name}: {}", failure.error),
        );
        Some(alarm.subject(IncidentSubject::Destination(name.clone())))
    })
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, RolloutOptions, RolloutStep, TrafficComparison};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn a_refusal_after_a_restart_names_no_version_and_ends_when_the_node_serves_again() {
        for has_served in [false, true] {
            let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
            let named_version = |group: &TestGroup| {
                refused_version(&group.state, &FleetName::default_fleet())
                    .map(|it| it.observation.version)
            };
            group.publish(RolloutOptions::default());
            if has_served {
                group.acknowledge(1, None);
            }
            group.acknowledge(1, Some("no such file"));
            assert_eq!(named_version(&group), Some((!has_served).then_some(1)));
            group.acknowledge(1, None);
            assert_eq!(named_version(&group), None);
        }
    }

    #[test]
    fn a_rollout_that_cannot_be_judged_awaits_approval() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.switch_canary();
        group.advance_rollout(RolloutStep::Verify);
        let fleet = FleetName::default_fleet();
        assert!(awaited_approval(&group.state, &fleet).is_none());
        group.advance_rollout(RolloutStep::Report(TrafficComparison {
            since_ms: group.now,
            until_ms: group.now + 60 * MINUTE_MS,
            quiet: true,
            ..TrafficComparison::default()
        }));
        assert!(awaited_approval(&group.state, &fleet).is_some());
    }
}
