//! Alarms and silent managers begin and end once.

use super::*;
use crate::{FEATURE_LEVEL, ManagerChange, ManagerRecord, Trouble, TroubleWatch};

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

fn begun() -> (Group, TroubleWatch) {
    let mut group = Group::begun();
    group.raise(FEATURE_LEVEL);
    group.done(register_manager());
    (group, TroubleWatch::default())
}

/// The events of one look. Each command is applied twice, as after a lost answer.
fn look(
    group: &mut Group,
    watch: &mut TroubleWatch,
    present: Option<&Trouble>,
    second: u64,
) -> String {
    let before = group.state.events().count();
    let present = present.map(|it| (it.clone(), format!("at {second} s")));
    for command in watch.plan(&group.state, &present.into_iter().collect(), second * 1_000) {
        group.done(command.clone());
        group.done(command);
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
    let (mut group, mut watch) = begun();
    let alarm = Some(&Trouble::Alarm {
        kind: "no-seat".into(),
        fleet: None,
    });
    assert_eq!(
        look(&mut group, &mut watch, alarm, 0),
        "alarm no-seat raised: at 0 s"
    );
    group.state = ClusterState::from_records(group.state.records()).expect("a state");
    let mut watch = TroubleWatch::default();
    for (present, second) in [(None, 1), (None, 12), (alarm, 13), (None, 20), (None, 34)] {
        assert_eq!(
            look(&mut group, &mut watch, present, second),
            "",
            "{second}"
        );
    }
    assert_eq!(
        look(&mut group, &mut watch, None, 35),
        "alarm no-seat cleared"
    );
    assert_eq!(look(&mut group, &mut watch, None, 99), "");
}

#[test]
fn a_quick_restart_is_no_event_and_a_removed_manager_does_not_come_back() {
    let (mut group, mut watch) = begun();
    let silent = Some(&Trouble::SilentManager(MANAGER));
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
        assert_eq!(look(&mut group, &mut watch, present, second), event);
    }
    group.done(remove_manager("admin"));
    for second in [20, 30] {
        assert_eq!(look(&mut group, &mut watch, None, second), "");
    }
    assert!(group.state.troubles.is_empty());
}
