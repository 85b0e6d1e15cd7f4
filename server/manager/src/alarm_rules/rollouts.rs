//! Alarms for staged rollouts. Waiting for traffic or for approval raises no alarm.

use krakend_alerting::{ActiveAlarm, AlarmKind, version_cause};
use krakend_domain::{
    ClusterState, EventKind, IncidentSubject, Millis, NodeRecord, NodeState, Rollout,
    RolloutChange, RolloutPhase, RolloutReason, WATCH_MS, plural,
};

use crate::rollout_progress;

/// Long enough for the leader to evaluate the rules several times.
const REPLACED_FAILURE_MS: u64 = 10_000;
const RETURNED_NODE_DELAY_MS: u64 = 30_000;
/// A rollback is the remedy, so it is critical only if it takes this long.
const SLOW_ROLLBACK_MS: u64 = 30_000;

/// Returns at most one alarm per fleet, for its latest rollout.
pub fn alarms(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let latest = state
        .fleets()
        .filter_map(|it| state.latest_rollout(&it.name));
    latest
        .filter_map(|it| rollout_alarm(state, it, now))
        .collect()
}

/// The failures of rollouts that a later publication has just replaced. A pipeline can publish again within milliseconds, and the
/// failure would then open no incident.
pub fn replaced_failures(state: &ClusterState, now: Millis) -> Vec<ActiveAlarm> {
    let is_recent = |time_ms: Millis| now < time_ms + REPLACED_FAILURE_MS;
    let halted = |rollout: &Rollout| {
        let event = state
            .events()
            .take_while(|it| is_recent(it.time_ms))
            .find(|it| {
                it.kind == EventKind::RolloutHalted
                    && it.fleet.as_ref() == Some(&rollout.fleet)
                    && it.version == Some(rollout.version)
            })?;
        let alarm = ActiveAlarm::new(
            AlarmKind::RolloutHalted,
            event.time_ms,
            event.message.clone(),
        );
        Some(
            alarm
                .fleet(&rollout.fleet)
                .subject(IncidentSubject::Rollout(rollout.id)),
        )
    };
    let rollouts = state.fleets().flat_map(|it| state.rollouts(&it.name));
    let replaced = rollouts.filter(|it| !it.is_latest && it.ended_ms.is_some_and(is_recent));
    let failures = replaced.filter_map(|it| match it.phase {
        RolloutPhase::RolledBack => rollout_alarm(state, it, now),
        RolloutPhase::Superseded => halted(it),
        _ => None,
    });
    failures.collect()
}

/// The nodes that have not confirmed the rollback. A node that was down still has the failed version when it returns, so it first
/// gets time to apply the old one.
fn overdue_rollbacks<'s>(
    state: &'s ClusterState,
    rollout: &Rollout,
    now: Millis,
) -> Vec<&'s NodeRecord> {
    let is_reported = state.open_incidents().any(|it| {
        AlarmKind::RolloutHalted.is_kind_of(&it.key)
            && it.key.subject == IncidentSubject::Rollout(rollout.id)
            && it.key.fleet.as_ref() == Some(&rollout.fleet)
    });
    let has_just_returned = |node: &NodeRecord| {
        node.state == NodeState::Active
            && node.state_since_ms > rollout.since_ms
            && now < node.state_since_ms + RETURNED_NODE_DELAY_MS
    };
    let mut nodes = state.unconfirmed_rollbacks(rollout);
    nodes.retain(|it| is_reported || !has_just_returned(it));
    nodes
}

fn retry_advice(state: &ClusterState, rollout: &Rollout) -> String {
    if rollout.change == RolloutChange::Version
        && state.is_team_version(&rollout.fleet, rollout.version)
    {
        return "the team publishes a fix, or tries again with `config publish --retry`".into();
    }
    format!("publish a fix, or use `{}`", rollout.command("retry"))
}

fn rollout_alarm(state: &ClusterState, rollout: &Rollout, now: Millis) -> Option<ActiveAlarm> {
    let reason = rollout.reason.as_ref()?;
    let (switched, nodes) = rollout_progress::switched_counts(state, rollout);
    let progress = format!("{switched} of {}", plural(nodes, "node"));
    let (abort, resume) = (rollout.command("abort"), rollout.command("resume"));
    let affects_clients = reason.affects_clients() && switched > 0;
    let client_impact = if affects_clients {
        "Clients are affected"
    } else {
        "Clients are not known to be affected"
    };
    let abort_hint = match rollout.change {
        RolloutChange::Restart => format!("`{abort}` ends it"),
        _ => format!("`{abort}` goes back"),
    };
    let unconfirmed = overdue_rollbacks(state, rollout, now);
    let (kind, status, advice) = match (rollout.phase, reason) {
        (RolloutPhase::RolledBack, _) if !unconfirmed.is_empty() => (
            AlarmKind::RolloutHalted,
            format!("failed, and {} did not confirm the rollback", rollout_progress::format_node_names(&unconfirmed)),
            "Clients may still be affected: `krakend-cluster-manager nodes show` says why; drain or restart the node".into(),
        ),
        (_, RolloutReason::Paused { .. } | RolloutReason::Aborted { .. }) => return None,
        (_, RolloutReason::Backend { .. }) => (
            AlarmKind::RolloutPaused,
            format!("is paused on {progress}"),
            format!("It goes on when the backend recovers, or with `{resume}`"),
        ),
        (_, RolloutReason::Incident { .. }) => (
            AlarmKind::RolloutPaused,
            format!("is paused on {progress}"),
            format!("It goes on when the incident ends, or with `{resume}`; {abort_hint}"),
        ),
        (_, RolloutReason::CheckUnreachable { .. }) => (
            AlarmKind::RolloutPaused,
            format!("is paused on {progress}"),
            format!("It goes on when the check responds, or with `{resume}`"),
        ),
        (RolloutPhase::Halted, _) => (
            AlarmKind::RolloutHalted,
            format!("halted on {progress}"),
            format!("{client_impact}; {abort_hint}"),
        ),
        (RolloutPhase::Complete, _) => (
            AlarmKind::RolloutRegressed,
            format!("is on {progress} and serves worse than the fleet did before"),
            format!("{client_impact}; unless a backend is to blame, {abort_hint}"),
        ),
        (RolloutPhase::RollingBack, _) => (
            AlarmKind::RolloutRolledBack,
            format!("failed and is going back, still on {progress}"),
            client_impact.into(),
        ),
        (RolloutPhase::RolledBack, _) if now < rollout.since_ms + WATCH_MS => (
            AlarmKind::RolloutRolledBack,
            format!("failed, and the fleet serves v{}", state.serving_version(&rollout.fleet)),
            format!("Clients are not affected any more; {}", retry_advice(state, rollout)),
        ),
        _ => return None,
    };
    let (subject, author, fleet) = (rollout.subject(), &rollout.author, &rollout.fleet);
    let reason = reason.to_string();
    let punctuation = if reason.ends_with(['?', '.']) {
        ""
    } else {
        "."
    };
    let description =
        format!("fleet {fleet}: {subject} by {author} {status}: {reason}{punctuation}");
    let is_being_repaired =
        rollout.phase == RolloutPhase::RollingBack && now < rollout.since_ms + SLOW_ROLLBACK_MS;
    let is_version_at_fault =
        rollout.change == RolloutChange::Version && kind != AlarmKind::RolloutPaused;
    let alarm = ActiveAlarm::new(kind, rollout.since_ms, description)
        .cause(is_version_at_fault.then(|| version_cause(rollout.version, None)))
        .fleet(fleet)
        .advice(&format!(" {advice}"));
    Some(
        alarm
            .subject(IncidentSubject::Rollout(rollout.id))
            .critical_if(affects_clients && !is_being_repaired),
    )
}

#[cfg(test)]
mod tests {
    use krakend_domain::{GatewayKind, IncidentSeverity, NodeRef};

    use super::*;
    use crate::test_support::{NODE, TestGroup};

    fn alarm(group: &TestGroup) -> ActiveAlarm {
        alarms(&group.state, group.now).remove(0)
    }

    #[test]
    fn a_rollback_is_critical_only_if_it_is_slow() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let node = NodeRef {
            id: NODE,
            name: "a".into(),
        };
        group.begin_rollback(RolloutReason::Restarts { node, restarts: 3 });
        assert_eq!(
            alarm(&group).observation.severity,
            IncidentSeverity::Warning
        );
        group.advance_minutes(1);
        assert_eq!(
            alarm(&group).observation.severity,
            IncidentSeverity::Critical
        );
    }

    #[test]
    fn a_node_that_returns_with_the_failed_version_gets_time_to_roll_back() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.fail_rollout(RolloutReason::NoStatistics);
        assert_eq!(alarm(&group).kind(), "rollout-halted");
        group.set_node_state(NodeState::Unreachable);
        group.advance_minutes(1);
        group.set_node_state(NodeState::Active);
        assert_eq!(alarm(&group).kind(), "rollout-rolled-back");
        group.advance_minutes(1);
        assert_eq!(alarm(&group).kind(), "rollout-halted");

        group.open_incident(alarm(&group));
        group.set_node_state(NodeState::Unreachable);
        group.set_node_state(NodeState::Active);
        assert_eq!(alarm(&group).kind(), "rollout-halted");
        group.acknowledge(1, None);
        assert_eq!(alarm(&group).kind(), "rollout-rolled-back");
    }
}
