use uuid::Uuid;

use super::*;
use crate::series::tests::TestCluster;
use crate::{
    ClusterState, Command, CommandError, CommandOutput, FleetName, MINUTE_MS, NewEpoch,
    NewEpochReason,
};

fn apply(group: &mut TestCluster, change: AccessChange) -> Result<CommandOutput, CommandError> {
    let command = Command::Access(Box::new(AccessCommand {
        fleet: FleetName::default_fleet(),
        change,
        by: "maria".into(),
    }));
    let before = group
        .state
        .records()
        .collect::<std::collections::BTreeMap<_, _>>();
    let entry = crate::LogEntry {
        time_ms: group.now,
        command,
    };
    let outcome = group.state.apply(1_000_000, &entry);
    let mut stored = before;
    for key in outcome.changed {
        match group.state.encode_record(&key) {
            Some(value) => stored.insert(key.to_bytes(), value),
            None => stored.remove(&key.to_bytes()),
        };
    }
    let loaded = ClusterState::from_records(stored).expect("readable");
    assert!(
        loaded.records().eq(group.state.records()),
        "a change was not stored"
    );
    group.state = loaded;
    outcome.result
}

fn list(group: &TestCluster) -> AccessList {
    group.state.access_list(&FleetName::default_fleet())
}

fn key(name: &str, text: &str) -> NewApiKey {
    NewApiKey {
        name: name.into(),
        digest: api_key_digest(text.as_bytes()),
        suffix: String::new(),
        roles: vec!["gold".into()],
        expires_ms: None,
    }
}

fn import(name: &str, text: &str) -> AccessChange {
    AccessChange::ImportKeys(vec![key(name, text)])
}

fn rotate(name: &str, text: &str, overlap_ms: u64) -> AccessChange {
    AccessChange::RotateKey {
        name: name.into(),
        digest: api_key_digest(text.as_bytes()),
        suffix: String::new(),
        expires_ms: None,
        overlap_ms,
        nonce: Uuid::nil(),
    }
}

fn revoke(name: &str) -> AccessChange {
    let (name, id) = (name.into(), None);
    AccessChange::RevokeKey { name, id }
}

fn add_revocation(value: &str, expires_ms: Option<Millis>) -> AccessChange {
    AccessChange::AddRevocation {
        claim: "sub".into(),
        value: value.into(),
        expires_ms,
    }
}

fn is_active(group: &TestCluster, digest: Digest, after_ms: u64) -> bool {
    let list = list(group);
    list.get(&digest)
        .is_some_and(|it| it.entry.is_active(group.now + after_ms))
}

fn is_valid(group: &TestCluster, text: &str, after_ms: u64) -> bool {
    is_active(group, api_key_digest(text.as_bytes()), after_ms)
}

#[test]
fn a_rotation_ends_the_previous_keys_after_the_overlap_and_never_extends_one() {
    let mut group = TestCluster::bootstrapped();
    apply(&mut group, import("shop", "a")).unwrap();
    apply(&mut group, rotate("shop", "b", MINUTE_MS)).unwrap();
    apply(&mut group, rotate("shop", "c", HOUR_MS)).unwrap();
    let valid = |group: &_, after_ms| ["a", "b", "c"].map(|it| is_valid(group, it, after_ms));
    assert_eq!(valid(&group, 0), [true; 3]);
    assert_eq!(valid(&group, MINUTE_MS), [false, true, true]);
    assert_eq!(valid(&group, HOUR_MS), [false, false, true]);
    let newest = list(&group).keys_named("shop").last().unwrap().clone();
    assert!(
        matches!(&newest.entry.subject, AccessSubject::ApiKey { roles, .. } if roles == &["gold"])
    );
    apply(&mut group, revoke("shop")).unwrap();
    assert_eq!(valid(&group, 0), [false; 3]);
    let missing = CommandError::NoSuchApiKey("shop".into());
    assert_eq!(apply(&mut group, rotate("shop", "d", 0)), Err(missing));
}

#[test]
fn an_import_revives_no_key_and_takes_no_name_that_is_in_use() {
    let mut group = TestCluster::bootstrapped();
    apply(&mut group, import("old", "a")).unwrap();
    apply(&mut group, import("shop", "b")).unwrap();
    apply(&mut group, revoke("old")).unwrap();
    assert_eq!(
        apply(&mut group, import("new", "a")),
        Ok(CommandOutput::Unchanged)
    );
    let keys = vec![key("other", "c"), key("shop", "d")];
    let exists = CommandError::ApiKeyExists("shop".into());
    assert_eq!(
        apply(&mut group, AccessChange::ImportKeys(keys)),
        Err(exists)
    );
    assert!(!is_valid(&group, "a", 0) && !is_valid(&group, "c", 0));
    apply(&mut group, import("old", "e")).unwrap();
    assert!(is_valid(&group, "e", 0));
}

#[test]
fn a_node_gets_only_changes_unless_one_that_it_missed_is_pruned() {
    let mut group = TestCluster::bootstrapped();
    let digest = revocation_digest("sub", "eve");
    apply(&mut group, import("shop", "a")).unwrap();
    apply(&mut group, add_revocation("eve", None)).unwrap();
    let shorter = add_revocation("eve", Some(group.now + 1));
    assert_eq!(apply(&mut group, shorter), Ok(CommandOutput::Unchanged));
    apply(&mut group, AccessChange::RemoveRevocation(digest)).unwrap();
    let changes = Vec::from_iter(list(&group).changes_after(1).map(|it| it.entry.digest));
    assert_eq!(changes, [digest]);
    assert!(list(&group).has_changes_after(2));
    for _ in 0..25 * 60 {
        group.advance(MINUTE_MS);
        group.apply(Command::Tick);
    }
    let list = list(&group);
    assert!(list.get(&digest).is_none() && is_valid(&group, "a", 0));
    assert!(!list.has_changes_after(2) && list.has_changes_after(3) && !list.has_changes_after(4));
}

#[test]
fn a_revoked_key_is_pruned_only_if_the_group_has_generated_it() {
    let mut group = TestCluster::bootstrapped();
    let generated = NewApiKey {
        suffix: "wxyz".into(),
        ..key("generated", "b")
    };
    let creation = AccessChange::CreateKey {
        key: generated,
        nonce: Uuid::nil(),
    };
    for change in [
        import("imported", "a"),
        creation,
        revoke("imported"),
        revoke("generated"),
    ] {
        apply(&mut group, change).unwrap();
    }
    group.now += ENDED_KEY_RETENTION_MS;
    group.state.meta.time_ms = group.now;
    group.advance(MINUTE_MS);
    assert!(list(&group).get(&api_key_digest(b"a")).is_some());
    assert!(list(&group).get(&api_key_digest(b"b")).is_none());
}

#[test]
fn a_restore_takes_lost_restrictions_from_a_node_but_no_access() {
    let mut group = TestCluster::bootstrapped();
    for (name, text) in [("revoked", "a"), ("rotated", "b"), ("untouched", "c")] {
        apply(&mut group, import(name, text)).unwrap();
    }
    let backup = group.state.clone();
    group.advance(MINUTE_MS);
    apply(&mut group, revoke("revoked")).unwrap();
    apply(&mut group, rotate("rotated", "d", MINUTE_MS)).unwrap();
    apply(&mut group, add_revocation("eve", None)).unwrap();
    let on_node = Vec::from_iter(list(&group).changes_after(0).map(|it| it.entry.clone()));
    let recover = || AccessChange::Recover(on_node.clone());
    group.state = backup;
    group.apply(Command::BeginEpoch(NewEpoch {
        group_id: Uuid::from_u128(99),
        epoch: 9,
        cause: NewEpochReason::Restored,
        manager_id: Uuid::nil(),
        message: String::new(),
    }));
    apply(&mut group, recover()).unwrap();
    let valid = ["a", "b", "c", "d"].map(|it| is_valid(&group, it, MINUTE_MS));
    assert_eq!(valid, [false, false, true, false]);
    let revocation = revocation_digest("sub", "eve");
    assert!(is_active(&group, revocation, 0));
    let recovered = list(&group).meta().recovered.clone().unwrap();
    assert_eq!(
        (recovered.key_names, recovered.revocations),
        (vec!["revoked".into(), "rotated".into()], 1)
    );
    group.advance(MINUTE_MS);
    apply(&mut group, AccessChange::RemoveRevocation(revocation)).unwrap();
    assert_eq!(
        apply(&mut group, recover()),
        Ok(CommandOutput::Unchanged),
        "a late node"
    );
}

#[test]
fn usage_adds_up_for_known_keys_only() {
    let mut group = TestCluster::bootstrapped();
    apply(&mut group, import("shop", "a")).unwrap();
    let usage = ApiKeyUsage {
        requests: 5,
        errors: 1,
        last_used_ms: Millis::MAX,
    };
    let digests = [b"a", b"b"].map(|it| api_key_digest(it));
    for _ in 0..2 {
        let change = AccessChange::RecordUsage(digests.map(|it| (it, usage)).into());
        apply(&mut group, change).unwrap();
    }
    let [known, unknown] = digests.map(|it| list(&group).usage(&it));
    assert_eq!(
        (known.requests, known.errors, known.last_used_ms),
        (10, 2, group.now)
    );
    assert_eq!(unknown, ApiKeyUsage::default());
}

#[test]
fn a_rotation_after_a_revoked_one_does_not_take_the_overlap_for_a_lifetime() {
    let mut group = TestCluster::bootstrapped();
    apply(&mut group, import("shop", "a")).unwrap();
    apply(&mut group, rotate("shop", "b", MINUTE_MS)).unwrap();
    let id = list(&group).keys_named("shop").last().map(|it| it.id);
    let name = "shop".into();
    apply(&mut group, AccessChange::RevokeKey { name, id }).unwrap();
    apply(&mut group, rotate("shop", "c", MINUTE_MS)).unwrap();
    assert!(is_valid(&group, "c", HOUR_MS));
}

fn set_roles(roles: &[&str]) -> AccessChange {
    AccessChange::SetRoles {
        name: "shop".into(),
        roles: roles.iter().map(|role| (*role).into()).collect(),
    }
}

fn roles_of(group: &TestCluster, text: &str) -> String {
    let list = list(group);
    let record = list.get(&api_key_digest(text.as_bytes())).unwrap();
    record.entry.roles().join(",")
}

#[test]
fn new_roles_reach_both_keys_of_a_rotation_and_no_revoked_one() {
    let mut group = TestCluster::bootstrapped();
    apply(&mut group, import("shop", "a")).unwrap();
    apply(&mut group, rotate("shop", "b", 0)).unwrap();
    apply(&mut group, rotate("shop", "c", MINUTE_MS)).unwrap();
    assert_eq!(
        apply(&mut group, set_roles(&["free"])),
        Ok(CommandOutput::Done)
    );
    assert_eq!(
        ["a", "b", "c"].map(|text| roles_of(&group, text)),
        ["gold", "free", "free"]
    );
    assert_eq!(
        apply(&mut group, set_roles(&["free"])),
        Ok(CommandOutput::Unchanged)
    );

    let name = "shop".to_owned();
    apply(&mut group, AccessChange::RevokeKey { name, id: None }).unwrap();
    let refusal = CommandError::NoSuchApiKey("shop".into());
    assert_eq!(apply(&mut group, set_roles(&["gold"])), Err(refusal));
}

#[test]
fn after_a_restore_a_node_takes_a_lost_role_away_again_but_gives_none() {
    for (level, expected) in [
        (crate::ApplyRule::KeyUsage.level(), "free"),
        (13, "gold,free"),
    ] {
        let mut group = TestCluster::at_level(level);
        let mut key = key("shop", "a");
        key.roles.push("free".into());
        let digest = key.digest;
        apply(&mut group, AccessChange::ImportKeys(vec![key])).unwrap();
        let mut on_node = list(&group).get(&digest).unwrap().entry.clone();
        on_node.set_roles(vec!["free".into(), "admin".into()]);
        on_node.changed_ms += 1;
        on_node.expires_ms = Some(Millis::MAX);
        apply(&mut group, AccessChange::Recover(vec![on_node.clone()])).unwrap();
        assert_eq!(roles_of(&group, "a"), expected);
        assert_eq!(list(&group).get(&digest).unwrap().entry.expires_ms, None);
        let repeated = apply(&mut group, AccessChange::Recover(vec![on_node]));
        assert_eq!(repeated, Ok(CommandOutput::Unchanged));
    }
}
