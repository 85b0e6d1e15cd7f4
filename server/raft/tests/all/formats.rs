//! Tests that every version opens the data directories of earlier versions without losing data.
//!
//! `fixtures/data-7` is in the format of the first release. It has every kind of record that commands can create, in a group that
//! was recovered once and has removed a manager. `fixtures/data-8` is the same at feature level 11, `data-9` at 12, `data-10` at 13 and `data-11` at 14.
//! `fixtures/forming` was written by the first release's `krakend-cluster-manager`, which exited before raising its group from level 1, and later had a
//! node reporting for a few seconds. Each format change gets a new directory, and existing ones are never removed or regenerated.
//! `cargo test -p krakend-raft-tests --test all formats -- --ignored` writes the next one.

use crate::support::raise_level;
use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use crate::fixture_commands::{self, NODES};
use crate::offline::{differing_kinds, records};
use crate::support::*;
use krakend_domain::{
    ClusterState, Command, CommandError, EventKind, FEATURE_LEVEL, FleetName, GatewayKind,
    GossipKeyId, NodeCondition, NodeConditionKind, NodeConditions, NodeId, NodeState, OLDEST_LEVEL,
    RecordKey, SeatStatus, SecretId,
};
use krakend_raft::{ManagerIdentity, ProposeError, StatisticsChoice, inspect_data_dir, recover};

/// Record kinds that no numbered fixture has: the first needs 100,000 writes, and the second is migrated when the feature level
/// is raised. The commands that `data-10` was recorded with create neither of the last two.
const KINDS_NOT_IN_FIXTURES: [&str; 4] = [
    "audit anchor",
    "minute of a group that forms",
    "rollout's review",
    "version's teams",
];

fn fixture(name: &str) -> PathBuf {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures");
    dir.join(name)
}

/// Returns the numbered fixtures, which have a record of every kind, oldest first.
pub fn fixtures() -> Vec<PathBuf> {
    let numbered = (7..).map(|number| fixture(&format!("data-{number}")));
    numbered.take_while(|dir| dir.is_dir()).collect()
}

pub fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn assert_fixture_state(state: &ClusterState) {
    let fleet = "default".parse().unwrap();
    let versions: Vec<_> = state
        .versions(&fleet)
        .map(|it| it.message.clone())
        .collect();
    assert_eq!(versions, ["Second version", "First version"]);
    assert_eq!(state.license().unwrap().claims.subscriber, "Fixture");
    assert_eq!(state.join_tokens().count(), 1);
    assert!(state.tokens().any(|it| it.name == "first"));
    assert!(state.events().count() > 4);
    assert_tokens_and_audit(state);
    assert_nodes(state);
    assert_lifecycles(state);
}

fn assert_kinds_of_its_level(state: &ClusterState) {
    let found = kinds(state);
    for name in fixture_commands::kinds_at_level(state.meta().feature_level) {
        let is_covered = found.contains(name) || KINDS_NOT_IN_FIXTURES.contains(&name);
        assert!(is_covered, "no record of the kind {name}: {found:?}");
    }
    if state.meta().feature_level >= 11 {
        let gateway = state.declared_gateway(&fixture_commands::EMPTY_FLEET.parse().unwrap());
        assert_eq!(gateway, Some(GatewayKind::Krakend));
    }
}

fn assert_tokens_and_audit(state: &ClusterState) {
    let id = NodeId(NODES[0]);
    assert_eq!(state.node(id).unwrap().name, "gateway-1");
    assert!(state.certificate(id).is_some());
    assert_eq!(state.drift(id).unwrap().reason, "edited by hand");
    assert_eq!(state.keyring().keys.len(), 1);
    assert_eq!(state.keyring().in_use, Some(GossipKeyId([3; 8])));
    let scoped = state.tokens().find(|it| it.name == "scoped").unwrap();
    let scope = state.token_scope(scoped.id).unwrap();
    assert_eq!(scope.requests_per_s, Some(10));
    let actions: Vec<_> = state.audit().map(|it| it.action.as_str()).collect();
    assert!(actions.contains(&"create-token"), "{actions:?}");
    assert!(actions.contains(&"publish"), "{actions:?}");
    for trail in krakend_domain::AuditTrail::ALL {
        state.audit_chain(trail).verify().unwrap();
    }
}

fn assert_nodes(state: &ClusterState) {
    let [first, silent, stopped] = NODES.map(NodeId);
    let states = [first, silent, stopped].map(|id| {
        let node = state.node(id).unwrap();
        (node.name.as_str(), node.state)
    });
    let expected = [
        ("gateway-1", NodeState::Active),
        ("gateway-2", NodeState::Down),
        ("gateway-3", NodeState::Removed),
    ];
    assert_eq!(states, expected);
    let seats = [first, silent, stopped].map(|id| state.node(id).unwrap().seat);
    assert_eq!((seats[0], seats[1]), (SeatStatus::Held, SeatStatus::Free));
    assert!(matches!(seats[2], SeatStatus::HeldUntil(until) if until > 0));
    let node = state.node(first).unwrap();
    assert_eq!(node.applied.as_ref().unwrap().number, 2);
    assert_eq!(node.refusal.as_ref().unwrap().text, "no such endpoint");
    assert!(node.lease_until_ms > node.joined_ms);
    assert!(state.draining(first).is_some());
    assert!(state.gossip_blockage(first).is_some());
    assert_eq!(state.metrics_address(first), Some("192.0.2.11:9091"));
    assert_eq!(state.acked_keyring_revision(first), 1);
    assert_eq!(state.recent_samples(first).unwrap().len(), 2);
    assert!(state.series_count() > 2, "{}", state.series_count());
    assert_eq!(state.series_meta().max_bytes, 100 << 20);
    assert!(state.is_removed_manager(fixture_commands::removed_manager_id(state)));
    assert_eq!(state.meta().epoch, 2);
    assert_eq!(state.lineage().count(), 1);
    assert_eq!(state.secret().in_use, Some(SecretId([4; 8])));
    assert_eq!(state.license_tracking().checks.len(), 1);
    assert_eq!(state.backup().last.as_ref().unwrap().file, "one.backup");
    assert_eq!(state.skewed_clocks().len(), 1);
    assert!(state.fleet(&"edge".parse().unwrap()).is_some());
    assert!(state.idempotency_record("fixture").is_some());
}

fn assert_lifecycles(state: &ClusterState) {
    let edge = "edge".parse().unwrap();
    let versions = state.versions(&edge);
    let documents: Vec<_> = versions.map(|it| (it.number, it.has_document())).collect();
    assert_eq!(documents, [(4, true), (3, true), (2, false), (1, false)]);
    let moved = state.address_change(NodeId(NODES[0])).unwrap();
    assert_eq!(moved.gateway_address, "192.0.2.11:8080");
    let removed = fixture_commands::REMOVED_FLEET.parse().unwrap();
    assert!(state.fleet(&removed).is_none() && state.versions(&removed).next().is_none());
    let count_events = |kind, name| {
        let events = state.events().filter(|event| event.kind == kind);
        events.filter(|event| event.message.contains(name)).count()
    };
    assert_eq!(
        count_events(EventKind::FleetRemoved, fixture_commands::REMOVED_FLEET),
        1
    );
    // This node was removed twice: it was stopped, registered again, and then returned its lease.
    assert_eq!(count_events(EventKind::NodeRemoved, "gateway-3"), 2);
    let mut audit = state.audit();
    assert!(audit.any(|it| it.action == "remove-fleet"));
    let rejected = state.idempotency_record("refused").unwrap();
    assert_eq!(rejected.result, Err(CommandError::DefaultFleet));
    let mut former = state.former_nodes();
    let former = former.find(|node| node.name == "gateway-4").unwrap();
    assert_eq!(former.reason, "left for good");
}

fn kinds(state: &ClusterState) -> BTreeSet<&'static str> {
    let keys = state.records().map(|(key, _)| RecordKey::from_bytes(&key));
    keys.map(|key| key.unwrap().kind_name()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_data_directory_of_earlier_versions_opens() {
    let found = fixtures();
    assert!(!found.is_empty(), "there are fixtures");
    for fixture in found {
        let name = fixture.display();
        let mut manager = TestManager::new().await;
        copy_dir(&fixture, &manager.data_dir());
        let stored = fs::read_to_string(fixture.join("identity.json")).unwrap();
        let handle = manager.start().await;
        let id = handle.identity().manager_id.to_string();
        assert!(stored.contains(&id), "{name}: it keeps its id");
        let view = handle.linearizable(test_deadline()).await.unwrap();
        assert_fixture_state(&view.state);
        assert_kinds_of_its_level(&view.state);
        propose(&handle, write(7)).await;
        let level = handle.stale().state.meta().feature_level;
        assert_eq!(level, OLDEST_LEVEL, "{name}: raised by its first write");
        manager.crash().await;
        // Check again without the applied state, which forces a rebuild from the snapshot and log.
        fs::remove_dir_all(manager.data_dir().join("state")).unwrap();
        let handle = manager.start().await;
        let view = handle.linearizable(test_deadline()).await.unwrap();
        assert_fixture_state(&view.state);
        assert_eq!(register_value(&view.state), Some(7), "{name}");
        manager.crash().await;
    }
}

/// Replaying a log must give the same state in every release, because the divergence check also compares managers of different
/// releases.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_log_of_a_release_gives_the_state_that_its_program_has_stored() {
    for name in [
        "data-7", "data-8", "data-9", "data-10", "data-11", "forming",
    ] {
        let mut manager = TestManager::new().await;
        copy_dir(&fixture(name), &manager.data_dir());
        let handle = manager.start().await;
        let stored = records(&handle.linearizable(test_deadline()).await.unwrap().state);
        manager.crash().await;
        fs::remove_dir_all(manager.data_dir().join("state")).unwrap();
        let handle = manager.start().await;
        let replayed = records(&handle.linearizable(test_deadline()).await.unwrap().state);
        let differences = [
            differing_kinds(&stored, &replayed),
            differing_kinds(&replayed, &stored),
        ];
        assert!(
            differences.iter().all(BTreeSet::is_empty),
            "{name}: {differences:?}"
        );
        manager.crash().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_was_left_while_it_formed_goes_on_with_its_statistics() {
    let (minute, window) = ("minute of a group that forms", "window");
    let mut manager = TestManager::new().await;
    copy_dir(&fixture("forming"), &manager.data_dir());
    let handle = manager.start().await;
    let state = handle.linearizable(test_deadline()).await.unwrap().state;
    assert_eq!(state.meta().feature_level, 1);
    let found = kinds(&state);
    assert!(found.contains(minute) && !found.contains(window));
    propose(&handle, Command::Tick).await;
    let found = kinds(&handle.stale().state);
    assert!(found.contains(window) && !found.contains(minute));
    manager.crash().await;
}

/// An operator who upgrades all managers without raising the feature level can still downgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_at_the_previous_release_s_level_stores_nothing_that_came_later() {
    let mut manager = TestManager::new().await;
    copy_dir(&fixture("data-11"), &manager.data_dir());
    let handle = manager.start().await;
    let condition = NodeCondition {
        since_ms: 0,
        error: String::new(),
    };
    let mut conditions = NodeConditions::default();
    conditions
        .raised
        .insert(NodeConditionKind::ClockOff, condition);
    let command = Command::SetNodeConditions(vec![(NodeId(NODES[0]), conditions)]);
    let result = handle.propose(command, test_deadline()).await;
    assert!(
        matches!(
            result,
            Err(ProposeError::FeatureLevel { needs: 15, is: 14 })
        ),
        "{result:?}"
    );
    manager.shutdown().await;
}

/// A binary may start before its state has reached the unsupported level. It must then stop instead of applying the entries that
/// follow the level change.
#[cfg(debug_assertions)]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_applies_nothing_of_a_level_that_it_does_not_know() {
    for (level, expected) in [
        (FEATURE_LEVEL + 1, "start a newer version"),
        (9, "start the first release"),
    ] {
        let mut manager = TestManager::new().await;
        copy_dir(&fixture("forming"), &manager.data_dir());
        let handle = manager.start().await;
        handle.linearizable(test_deadline()).await.unwrap();
        handle.corrupt_state(raise_level(level));
        let before = register_value(&handle.stale().state);
        let result = handle.propose(write(8), test_deadline()).await;
        assert!(result.is_err(), "{result:?}");
        let reason = handle.fatal().await;
        assert!(reason.contains(expected), "{reason}");
        assert_eq!(register_value(&handle.stale().state), before);
        manager.crash().await;
    }
}

/// Returns the content of every file below `dir`.
fn read_files(dir: &Path) -> BTreeSet<(PathBuf, Vec<u8>)> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files.extend(read_files(&path));
        } else {
            files.insert((path.clone(), fs::read(path).unwrap()));
        }
    }
    files
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_data_directory_of_a_newer_level_is_named_and_left_unchanged() {
    let mut manager = TestManager::new().await;
    let dir = manager.data_dir();
    copy_dir(&fixture("data-9"), &dir);
    let handle = manager.start().await;
    propose(&handle, Command::Tick).await;
    assert_eq!(handle.identity().feature_level, Some(OLDEST_LEVEL));
    propose(&handle, raise_level(FEATURE_LEVEL)).await;
    manager.shutdown().await;
    let mut identity = ManagerIdentity::load(&dir).unwrap().unwrap();
    assert_eq!(identity.feature_level, Some(FEATURE_LEVEL));

    identity.require_feature_level(FEATURE_LEVEL + 1);
    identity.save(&dir).unwrap();
    let before = read_files(&dir);
    let started = manager.try_start().await.unwrap_err().to_string();
    let inspected = inspect_data_dir(&dir, StatisticsChoice::Keep).await;
    for error in [started, inspected.unwrap_err().to_string()] {
        let level = format!("feature level {}", FEATURE_LEVEL + 1);
        assert!(error.contains(&level), "{error}");
    }
    assert!(read_files(&dir) == before);
}

/// Not a test: writes the next fixture in this version's format.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "writes a fixture"]
async fn write_the_next_fixture() {
    let mut manager = TestManager::new().await;
    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    let group_id = handle.group_id().unwrap();
    propose(&handle, bootstrap(group_id)).await;
    for command in fixture_commands::forming_commands() {
        propose(&handle, command).await;
    }
    propose(&handle, raise_level(FEATURE_LEVEL)).await;
    manager.shutdown().await;
    recover(
        &manager.data_dir(),
        group_id,
        "ann",
        now_ms(),
        StatisticsChoice::Keep,
    )
    .await
    .unwrap();

    let handle = manager.start().await;
    handle.form(&[], 1).await.unwrap();
    let secret = SecretId([4; 8]);
    handle.set_secrets(&[secret], secret);
    handle.snapshot().await.unwrap();
    wait_until("a snapshot is written", || {
        handle.status().snapshot.is_some()
    })
    .await;
    add_and_remove_manager(&manager).await;
    let fleet = FleetName::default_fleet();
    let steps = fixture_commands::first_release_steps().into_iter();
    for step in steps
        .chain(fixture_commands::level_11_steps())
        .chain(fixture_commands::level_12_steps())
        .chain(fixture_commands::level_13_steps())
        .chain(fixture_commands::level_14_steps())
    {
        let state = handle.stale().state;
        let order = state.fleet(&fleet).map(|it| it.generation);
        propose(&handle, step(&state, order.unwrap_or_default())).await;
    }
    propose(&handle, Command::Tick).await;
    let rejected = handle
        .propose(fixture_commands::rejected_command(), test_deadline())
        .await;
    assert!(matches!(rejected, Err(ProposeError::Rejected { .. })));
    manager.shutdown().await;
    let target = fixture(&format!("data-{}", fixtures().len() + 7));
    copy_dir(&manager.data_dir(), &target);
    let entries = fs::read_dir(&target).unwrap();
    for entry in entries.map(|entry| entry.unwrap().path()) {
        let name = entry.file_name().unwrap().to_string_lossy().into_owned();
        if !["identity.json", "log", "snapshots", "state"].contains(&name.as_str()) {
            println!("left out: {name}");
            let _ = fs::remove_dir_all(&entry);
            let _ = fs::remove_file(&entry);
        }
    }
    let _ = fs::remove_file(target.join("log/wal/LOCK"));
    println!("wrote {}", target.display());
}

/// Another manager joins the group and is removed again.
async fn add_and_remove_manager(manager: &TestManager) {
    let handle = manager.handle();
    let mut other = TestManager::new().await;
    let joining = other.start().await;
    let peers = [manager.address.clone()];
    joining.form(&peers, 1).await.unwrap();
    let register = fixture_commands::register_removed_manager(joining.identity().manager_id);
    propose(&handle, register).await;
    handle
        .remove(joining.identity().manager_id, test_deadline())
        .await
        .unwrap();
    other.crash().await;
}
