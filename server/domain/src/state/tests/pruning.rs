use super::*;
use crate::{Event, EventKind, MAX_VERSION_RECORDS};

pub(super) fn prune(keep: u32) -> Command {
    Command::PruneVersions {
        fleet: FleetName::default_fleet(),
        keep,
    }
}

/// A group whose default fleet has `versions` of them, each with content of its own.
fn published(versions: u8) -> Group {
    let mut group = Group::begun();
    group.join(1).expect("a seat");
    for digest in 1..=versions {
        let parent = (digest > 1).then(|| Digest([digest - 1; 32]));
        group.publish(parent, digest).expect("published");
    }
    group
}

fn serves(group: &mut Group, number: u64) {
    group.done(Command::AcknowledgeVersion {
        node_id: id(1),
        epoch: 0,
        generation: number,
        number,
        digest: Digest([number as u8; 32]),
        rendered: Digest([0; 32]),
        refusal: None,
    });
}

fn with_documents(group: &Group) -> Vec<u64> {
    let fleet = FleetName::default_fleet();
    let versions = group.state.versions(&fleet);
    let mut kept: Vec<_> = versions
        .filter(|it| it.has_document())
        .map(|it| it.number)
        .collect();
    kept.reverse();
    kept
}

fn told(group: &Group) -> Vec<Event> {
    let events = group.state.events();
    events
        .filter(|event| event.kind == EventKind::VersionsPruned)
        .cloned()
        .collect()
}

#[test]
fn the_newest_documents_stay_and_those_that_nodes_serve() {
    let mut group = published(9);
    serves(&mut group, 2);
    assert_eq!(group.done(prune(3)), Applied::Done);
    assert_eq!(with_documents(&group), [2, 7, 8, 9]);
    let fleet = FleetName::default_fleet();
    let dropped = group.state.version(&fleet, 1).expect("it is still known");
    assert_eq!((dropped.author.as_str(), dropped.size_bytes), ("maria", 4));
    let told = told(&group);
    assert_eq!((told.len(), told[0].version), (1, Some(6)));
    assert!(
        told[0].message.contains("of v1 to v6"),
        "{}",
        told[0].message
    );
    assert_eq!(group.done(prune(3)), Applied::Unchanged);
}

#[test]
fn what_a_node_has_left_behind_goes_with_the_next_look() {
    let mut group = published(9);
    serves(&mut group, 2);
    group.done(prune(3));
    serves(&mut group, 9);
    assert_eq!(group.state.plan_pruning(3).len(), 1);
    group.done(prune(3));
    assert_eq!(with_documents(&group), [7, 8, 9]);
    assert!(group.state.plan_pruning(3).is_empty());
}

#[test]
fn the_newest_and_the_one_before_stay_whatever_is_asked() {
    let mut group = published(4);
    group.done(prune(0));
    assert_eq!(with_documents(&group), [3, 4]);
}

#[test]
fn a_tenth_more_gathers_before_anything_is_dropped() {
    let group = published(22);
    assert!(group.state.plan_pruning(20).is_empty());
    let group = published(23);
    let planned = group.state.plan_pruning(20);
    assert!(
        matches!(&planned[..], [Command::PruneVersions { keep: 20, .. }]),
        "{planned:?}"
    );
}

#[test]
fn a_document_is_found_under_an_older_number_when_the_newer_one_was_dropped() {
    let mut group = published(1);
    serves(&mut group, 1);
    for (parent, digest) in [(1, 2), (2, 1), (1, 3), (3, 4), (4, 5)] {
        let parent = Some(Digest([parent; 32]));
        group.publish(parent, digest).expect("published");
    }
    group.done(prune(2));
    assert_eq!(with_documents(&group), [1, 5, 6]);
    let fleet = FleetName::default_fleet();
    let found = group.state.version_by_digest(&fleet, &Digest([1; 32]));
    assert_eq!(found.map(|it| it.number), Some(1));
}

#[test]
fn beyond_ten_thousand_versions_the_oldest_are_forgotten() {
    let mut group = published(1);
    for number in 2..=MAX_VERSION_RECORDS + 3 {
        let parent = Some(Digest([(number - 1) as u8; 32]));
        group.publish(parent, number as u8).expect("published");
    }
    while group.done(prune(2)) == Applied::Done {}
    let fleet = FleetName::default_fleet();
    assert_eq!(
        group.state.versions(&fleet).count() as u64,
        MAX_VERSION_RECORDS
    );
    assert!(group.state.version(&fleet, 3).is_none());
    assert!(group.state.version(&fleet, 4).is_some());
}

/// A pipeline publishes each commit, and hardly any changes the configuration.
#[test]
fn the_same_document_again_and_again_pushes_no_other_out() {
    let mut contents = vec![1, 2, 3];
    contents.extend([4, 5].repeat(10));
    let publish_all = |level: u32| {
        let mut group = Group::forming();
        group.raise(level);
        let mut parent = None;
        for content in &contents {
            group.publish(parent, *content).expect("published");
            parent = Some(Digest([*content; 32]));
        }
        while group.done(prune(4)) == Applied::Done {}
        assert!(group.state.plan_pruning(4).is_empty());
        with_documents(&group)
    };
    assert_eq!(publish_all(10), [20, 21, 22, 23]);
    assert_eq!(publish_all(11), [2, 3, 20, 21, 22, 23]);
}
