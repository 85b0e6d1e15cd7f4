//! Tests which documents and version records pruning retains.

use super::*;
use crate::{ClusterEvent, EventKind, MAX_VERSION_RECORDS};

pub(super) fn prune(keep: u32) -> Command {
    Command::PruneVersions {
        fleet: FleetName::default_fleet(),
        keep,
    }
}

/// A cluster whose default fleet has this many versions, each with different content.
fn with_versions(versions: u8) -> TestCluster {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(Command::opt_out_of_default_policy(
        FleetName::default_fleet(),
    ));
    group.join(1).expect("a seat");
    for digest in 1..=versions {
        let parent = (digest > 1).then(|| Digest([digest - 1; 32]));
        group.publish(parent, digest).expect("published");
    }
    group
}

fn acknowledge(group: &mut TestCluster, number: u64) {
    group.apply_ok(Command::AcknowledgeVersion {
        node_id: id(1),
        epoch: 0,
        generation: number,
        number,
        digest: Digest([number as u8; 32]),
        rendered: Digest([0; 32]),
        refusal: None,
    });
}

fn versions_with_documents(group: &TestCluster) -> Vec<u64> {
    let fleet = FleetName::default_fleet();
    let versions = group.state.versions(&fleet);
    let mut numbers: Vec<_> = versions
        .filter(|it| it.has_document())
        .map(|it| it.number)
        .collect();
    numbers.reverse();
    numbers
}

fn prune_events(group: &TestCluster) -> Vec<ClusterEvent> {
    let events = group.state.events();
    events
        .filter(|event| event.kind == EventKind::VersionsPruned)
        .cloned()
        .collect()
}

#[test]
fn the_newest_documents_stay_and_those_that_nodes_serve() {
    let mut group = with_versions(9);
    acknowledge(&mut group, 2);
    assert_eq!(group.apply_ok(prune(3)), CommandOutput::Done);
    assert_eq!(versions_with_documents(&group), [2, 7, 8, 9]);
    let fleet = FleetName::default_fleet();
    let dropped = group.state.version(&fleet, 1).expect("it is still known");
    assert_eq!((dropped.author.as_str(), dropped.size_bytes), ("maria", 4));
    let events = prune_events(&group);
    assert_eq!((events.len(), events[0].version), (1, Some(6)));
    assert!(
        events[0].message.contains("of v1 to v6"),
        "{}",
        events[0].message
    );
    assert_eq!(group.apply_ok(prune(3)), CommandOutput::Unchanged);
}

#[test]
fn a_version_that_a_node_stops_serving_is_pruned_in_the_next_run() {
    let mut group = with_versions(9);
    acknowledge(&mut group, 2);
    group.apply_ok(prune(3));
    acknowledge(&mut group, 9);
    assert_eq!(group.state.plan_pruning(3).len(), 1);
    group.apply_ok(prune(3));
    assert_eq!(versions_with_documents(&group), [7, 8, 9]);
    assert!(group.state.plan_pruning(3).is_empty());
}

#[test]
fn the_newest_and_the_one_before_stay_whatever_is_asked() {
    let mut group = with_versions(4);
    group.apply_ok(prune(0));
    assert_eq!(versions_with_documents(&group), [3, 4]);
}

#[test]
fn pruning_tolerates_an_excess_of_ten_percent() {
    let group = with_versions(22);
    assert!(group.state.plan_pruning(20).is_empty());
    let group = with_versions(23);
    let planned = group.state.plan_pruning(20);
    assert!(
        matches!(&planned[..], [Command::PruneVersions { keep: 20, .. }]),
        "{planned:?}"
    );
}

#[test]
fn a_document_is_found_under_an_older_number_when_the_newer_one_was_dropped() {
    let mut group = with_versions(1);
    acknowledge(&mut group, 1);
    for (parent, digest) in [(1, 2), (2, 1), (1, 3), (3, 4), (4, 5)] {
        let parent = Some(Digest([parent; 32]));
        group.publish(parent, digest).expect("published");
    }
    group.apply_ok(prune(2));
    assert_eq!(versions_with_documents(&group), [1, 5, 6]);
    let fleet = FleetName::default_fleet();
    let found = group.state.version_by_digest(&fleet, &Digest([1; 32]));
    assert_eq!(found.map(|it| it.number), Some(1));
}

#[test]
fn beyond_ten_thousand_versions_the_oldest_are_forgotten() {
    let mut group = with_versions(1);
    for number in 2..=MAX_VERSION_RECORDS + 3 {
        let parent = Some(Digest([(number - 1) as u8; 32]));
        group.publish(parent, number as u8).expect("published");
    }
    while group.apply_ok(prune(2)) == CommandOutput::Done {}
    let fleet = FleetName::default_fleet();
    assert_eq!(
        group.state.versions(&fleet).count() as u64,
        MAX_VERSION_RECORDS
    );
    assert!(group.state.version(&fleet, 3).is_none());
    assert!(group.state.version(&fleet, 4).is_some());
}

/// Models a pipeline that publishes on every commit, although few commits change the configuration.
#[test]
fn the_same_document_again_and_again_pushes_no_other_out() {
    let mut contents = vec![1, 2, 3];
    contents.extend([4, 5].repeat(10));
    let publish_all = |level: u32| {
        let mut group = TestCluster::forming();
        group.raise_level(level);
        let mut parent = None;
        for content in &contents {
            group.publish(parent, *content).expect("published");
            parent = Some(Digest([*content; 32]));
        }
        while group.apply_ok(prune(4)) == CommandOutput::Done {}
        assert!(group.state.plan_pruning(4).is_empty());
        versions_with_documents(&group)
    };
    assert_eq!(publish_all(10), [20, 21, 22, 23]);
    assert_eq!(publish_all(11), [2, 3, 20, 21, 22, 23]);
}
