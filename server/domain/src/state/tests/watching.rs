//! Tests that watchers are woken only by their own topic, and that no event is lost unnoticed.

use super::*;
use crate::WatchTopic;

#[test]
fn a_topic_changes_when_its_records_do_and_not_otherwise() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let joined = group.index;
    group.publish(None, 1).expect("published");
    let published = group.index;
    group.apply_ok(record_samples(1, 1, vec![sample(1, 10)]));
    let sampled = group.index;
    let modified = |topic| group.state.modified_index(topic);
    assert_eq!(
        modified(WatchTopic::Nodes),
        joined,
        "statistics wake nobody"
    );
    assert_eq!(modified(WatchTopic::Versions), published);
    assert_eq!(modified(WatchTopic::Fleets), published);
    assert_eq!(modified(WatchTopic::Statistics), sampled);
    assert_eq!(modified(WatchTopic::Events), published);
}

#[test]
fn what_is_rejected_or_repeated_wakes_nobody() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    let before = group.state.topics.clone();
    let transition = Command::SetNodeState {
        node_id: id(1),
        from: NodeState::Down,
        from_since_ms: 0,
        to: NodeState::Removed,
        reason: "test".into(),
    };
    group.apply(transition).expect_err("it is not down");
    group.publish(Some(Digest([9; 32])), 1).expect_err("stale");
    assert_eq!(*group.state.topics, *before);
}

#[test]
fn a_samples_bookkeeping_reaches_the_disk_all_the_same() {
    let mut group = TestCluster::bootstrapped();
    group.join(1).expect("a seat");
    group.index += 1;
    let command = record_samples(1, 1, vec![sample(1, 10)]);
    let outcome = group.state.apply(group.index, &entry(group.now, command));
    assert!(outcome.changed.contains(&crate::RecordKey::Node(id(1))));
}

#[test]
fn events_of_one_entry_are_pruned_together_and_the_cutoff_is_stored() {
    let mut group = TestCluster::bootstrapped();
    assert!(
        !group.state.has_pruned_events_after(0),
        "nothing is gone at first"
    );
    // Each command emits two events: one for the licence itself, and one for the change of its state.
    for _ in 0..1_300 {
        group.apply_ok(install_license(5, START + 1_000_000));
        group.apply_ok(Command::RemoveLicense { by: "a".into() });
    }
    let oldest = group.state.oldest_event_index();
    assert!(oldest > 0);
    assert!(group.state.has_pruned_events_after(oldest - 1));
    assert!(!group.state.has_pruned_events_after(oldest));
    let first = group.state.events_after((oldest, u32::MAX)).next();
    let first = first.expect("an event");
    assert_eq!(first.position, 0, "whole from its beginning");
    let retained = group.state.events_after((oldest, 0)).next();
    assert_eq!(
        retained,
        Some(first),
        "nothing of a forgotten index is left"
    );
    let loaded = ClusterState::from_records(snapshot(&group.state)).expect("its own records");
    assert_eq!(loaded.oldest_event_index(), oldest);
}

#[test]
fn the_feature_level_grows_and_never_falls() {
    let mut group = TestCluster::forming();
    assert_eq!(group.state.meta().feature_level, 1);
    assert_eq!(
        group.apply_ok(raise_level(crate::FEATURE_LEVEL)),
        CommandOutput::Done
    );
    assert_eq!(group.apply_ok(raise_level(10)), CommandOutput::Unchanged);
    assert_eq!(group.state.meta().feature_level, crate::FEATURE_LEVEL);
}

#[test]
fn an_event_stream_resumes_in_the_middle_of_an_entry() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(install_license(5, START + 1_000_000));
    group.apply_ok(Command::RemoveLicense { by: "a".into() });
    let index = group.index;
    let positions_after = |after| {
        let events = group.state.events_after(after);
        events.map(|e| (e.index, e.position)).collect::<Vec<_>>()
    };
    assert_eq!(
        positions_after((index - 1, u32::MAX)),
        [(index, 0), (index, 1)]
    );
    assert_eq!(positions_after((index, 0)), [(index, 1)]);
    assert_eq!(positions_after((index, 1)), []);
    assert_eq!(
        positions_after((index + 5, 0)),
        [],
        "a manager that lags repeats nothing"
    );
}
