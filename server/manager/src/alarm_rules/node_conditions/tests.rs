//! Tests conditions from the leader's observations to the alarms.

use std::time::Duration;

use krakend_domain::{
    AccessChange, CONDITION_DELAY, ConditionPlanner, FleetName, GatewayKind, NodeObservation,
    RolloutOptions, SessionObservation,
};

use super::*;
use crate::nodes::access_command;
use crate::test_support::{NODE, START, TestGroup};

const DELAY_S: u64 = CONDITION_DELAY.as_secs();

struct Leader {
    group: TestGroup,
    planner: ConditionPlanner,
    observed: NodeObservation,
}

impl Leader {
    fn new() -> Self {
        Self {
            group: TestGroup::bootstrapped(GatewayKind::Embedded),
            planner: ConditionPlanner::default(),
            observed: NodeObservation {
                session: Some(SessionObservation::default()),
                access_revision: Some(0),
            },
        }
    }

    /// Plans once a second, and returns the kinds of the alarms at the end.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        for _ in 0..seconds {
            self.group.now += 1_000;
            let elapsed = Duration::from_millis(self.group.now - START);
            let command = self.planner.plan(
                &self.group.state,
                |_| self.observed.clone(),
                elapsed,
                self.group.now,
            );
            if let Some(command) = command {
                self.group.apply(command);
            }
        }
        self.alarms()
            .iter()
            .map(|alarm| alarm.kind().to_owned())
            .collect()
    }

    fn alarms(&self) -> Vec<ActiveAlarm> {
        let contact_loss = ContactLossRules {
            grace: Duration::from_secs(60),
            hold: Duration::from_secs(3_600),
        };
        alarms(&self.group.state, contact_loss, self.group.now)
    }

    fn fail_over(&mut self) {
        self.planner = ConditionPlanner::default();
        self.observed = NodeObservation::default();
    }

    /// Returns the new revision.
    fn revoke(&mut self) -> u64 {
        let fleet = FleetName::default_fleet();
        let revision = self.group.state.access_list(&fleet).meta().revision + 1;
        self.group
            .apply(access_command(&fleet, revocation(revision), "admin".into()));
        assert_eq!(
            self.group.state.access_list(&fleet).meta().revision,
            revision
        );
        revision
    }
}

fn revocation(number: u64) -> AccessChange {
    AccessChange::AddRevocation {
        claim: "jti".into(),
        value: number.to_string(),
        expires_ms: None,
    }
}

#[test]
fn a_lost_session_is_reported_after_a_failovers_time_and_survives_a_failover() {
    let mut leader = Leader::new();
    leader.observed.session = None;
    assert!(leader.run(DELAY_S).is_empty());
    assert_eq!(leader.run(1), ["nodes-without-session"]);
    let before = leader.group.state.node_conditions(NODE).cloned();
    leader.fail_over();
    leader.run(1);
    assert_eq!(leader.group.state.node_conditions(NODE), before.as_ref());

    leader.revoke();
    leader.group.publish(RolloutOptions::default());
    assert_eq!(
        leader.run(DELAY_S + 1),
        ["nodes-without-session", "nodes-access-behind"]
    );
    leader.group.set_node_state(NodeState::Unreachable);
    assert_eq!(leader.group.state.node_conditions(NODE), None);
}

#[test]
fn a_node_is_behind_while_a_change_is_overdue_even_if_it_makes_progress() {
    let mut leader = Leader::new();
    for _ in 0..2 * DELAY_S {
        leader.observed.access_revision = Some(leader.revoke() - 1);
        assert!(leader.run(1).is_empty());
    }
    for _ in 0..100 {
        leader.revoke();
    }
    for revision in 2 * DELAY_S..4 * DELAY_S {
        leader.observed.access_revision = Some(revision);
        leader.run(1);
    }
    assert_eq!(leader.run(1), ["nodes-access-behind"]);
    leader.observed.access_revision = Some(2 * DELAY_S + 100);
    assert!(leader.run(1).is_empty());
}

#[test]
fn a_version_is_due_until_it_is_applied_or_refused() {
    for refusal in [None, Some("no such file")] {
        let mut leader = Leader::new();
        leader.group.publish(RolloutOptions::default());
        assert_eq!(leader.run(DELAY_S + 1), ["nodes-version-behind"]);
        leader.group.acknowledge(1, refusal);
        assert!(leader.run(1).is_empty());
    }
}

#[test]
fn a_failure_to_accept_is_reported_at_once_and_until_the_node_says_otherwise() {
    let mut leader = Leader::new();
    leader.observed.session = Some(SessionObservation {
        accept_error: Some("Too many open files".into()),
        ..SessionObservation::default()
    });
    assert_eq!(leader.run(1), ["nodes-not-accepting"]);
    assert!(leader.alarms()[0].message().contains("Too many open files"));
    leader.fail_over();
    assert_eq!(leader.run(1), ["nodes-not-accepting"]);
    leader.observed.session = Some(SessionObservation::default());
    assert!(leader.run(1).is_empty());
}

#[test]
fn a_wrong_clock_is_reported_until_it_is_set() {
    let mut leader = Leader::new();
    let with_offset = |clock_offset_ms| SessionObservation {
        clock_offset_ms,
        ..SessionObservation::default()
    };
    leader.observed.session = Some(with_offset(-2 * 86_400_000));
    assert_eq!(leader.run(DELAY_S + 1), ["nodes-clock-off"]);
    assert!(leader.alarms()[0].message().contains(" behind"));
    leader.observed.session = Some(with_offset(5_000));
    assert!(leader.run(1).is_empty());
}
