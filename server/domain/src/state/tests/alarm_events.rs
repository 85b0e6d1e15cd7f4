//! Tests that alarms and unreachable managers emit exactly one start event and one end event.

use super::*;
use crate::{AlarmEventKey, AlarmEventTracker, FEATURE_LEVEL, ManagerChange, ManagerRecord};

pub(super) const MANAGER: Uuid = Uuid::from_u128(77);

pub(super) fn register_manager() -> Command {
    Command::RegisterManager(ManagerRecord {
        id: MANAGER,
        name: "manager-4".into(),
        raft_address: String::new(),
        node_address: String::new(),
        http_address: String::new(),
        version: String::new(),
    })
}

pub(super) fn remove_manager(by: &str) -> Command {
    Command::ChangeManager {
        id: MANAGER,
        name: "manager-4".into(),
        change: ManagerChange::Removed,
        by: by.into(),
    }
}

fn setup() -> (TestCluster, AlarmEventTracker) {
    let mut group = TestCluster::bootstrapped();
    group.raise_level(FEATURE_LEVEL);
    group.apply_ok(register_manager());
    (group, AlarmEventTracker::default())
}

/// Runs the tracker once, and returns the messages of the new events. Each command is applied twice, as in a retry after a lost
/// response.
fn poll(
    group: &mut TestCluster,
    tracker: &mut AlarmEventTracker,
    present: Option<&AlarmEventKey>,
    second: u64,
) -> String {
    let before = group.state.events().count();
    let present = present.map(|it| (it.clone(), format!("at {second} s")));
    for command in tracker.plan(&group.state, &present.into_iter().collect(), second * 1_000) {
        group.apply_ok(command.clone());
        group.apply_ok(command);
    }
    let new = group.state.events().count() - before;
    group
        .state
        .events()
        .take(new)
        .map(|it| it.message.as_str())
        .collect()
}

#[test]
fn an_alarm_that_flickers_across_a_failover_begins_and_ends_once() {
    let (mut group, mut tracker) = setup();
    let alarm = Some(&AlarmEventKey::Alarm {
        kind: "no-seat".into(),
        fleet: None,
    });
    assert_eq!(
        poll(&mut group, &mut tracker, alarm, 0),
        "alarm no-seat raised: at 0 s"
    );
    group.state = ClusterState::from_records(group.state.records()).expect("a state");
    let mut tracker = AlarmEventTracker::default();
    for (present, second) in [(None, 1), (None, 12), (alarm, 13), (None, 20), (None, 34)] {
        assert_eq!(
            poll(&mut group, &mut tracker, present, second),
            "",
            "{second}"
        );
    }
    assert_eq!(
        poll(&mut group, &mut tracker, None, 35),
        "alarm no-seat cleared"
    );
    assert_eq!(poll(&mut group, &mut tracker, None, 99), "");
}

#[test]
fn a_quick_restart_is_no_event_and_a_removed_manager_does_not_come_back() {
    let (mut group, mut tracker) = setup();
    let silent = Some(&AlarmEventKey::UnreachableManager(MANAGER));
    for (present, second, event) in [
        (silent, 0, ""),
        (None, 4, ""),
        (silent, 6, ""),
        (silent, 11, "manager-4 is unreachable: at 11 s"),
        (None, 12, ""),
        (None, 13, "manager-4 is reachable again"),
        (silent, 14, ""),
        (silent, 19, "manager-4 is unreachable: at 19 s"),
    ] {
        assert_eq!(poll(&mut group, &mut tracker, present, second), event);
    }
    group.apply_ok(remove_manager("admin"));
    for second in [20, 30] {
        assert_eq!(poll(&mut group, &mut tracker, None, second), "");
    }
    assert!(group.state.raised_alarms.is_empty());
}
