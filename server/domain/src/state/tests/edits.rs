//! Tests batches of edits.

use super::*;
use crate::table::{Codec, Extensible, extensible::encode_named};
use crate::{
    AuditActor, AuditChannel, AuditTrail, Edit, EditBatch, PolicyEnforcement, Precondition,
    ResourceKey, RolloutPolicy, Team, TokenRole, UploadChunk,
};

fn shop() -> FleetName {
    "shop".parse().expect("a name")
}

fn batch(edits: Vec<Edit>) -> EditBatch {
    EditBatch {
        edits,
        by: "ci".into(),
        ..EditBatch::default()
    }
}

fn apply(batch: EditBatch) -> Command {
    Command::Apply(Box::new(batch))
}

fn audited(role: TokenRole, command: Command) -> Command {
    let actor = AuditActor {
        token_id: Some(Uuid::from_u128(role as u128 + 20)),
        name: "ci".into(),
        role: Some(role),
        address: None,
        via: AuditChannel::Api,
        request: String::new(),
        action: None,
    };
    let command = Box::new(command);
    Command::Audited { actor, command }
}

fn team(name: &str, prefix: &str) -> Edit {
    let team = Team {
        prefixes: [prefix.to_owned()].into(),
        ..Team::default()
    };
    Edit::Team(shop(), name.into(), Box::new(team))
}

fn valid_edits() -> Vec<Edit> {
    vec![
        Edit::Fleet(shop(), None),
        team("orders", "/orders"),
        Edit::RuleCombination(false),
    ]
}

fn installation(group: &TestCluster) -> Option<Digest> {
    group.state.revision(&ResourceKey::Installation)
}

#[test]
fn a_batch_with_a_rejected_edit_changes_nothing() {
    let mut group = TestCluster::bootstrapped();
    let before = Vec::from_iter(group.state.records());
    let edits = [valid_edits(), vec![team("billing", "/orders")]].concat();
    let result = group.apply(audited(TokenRole::Admin, apply(batch(edits.clone()))));
    assert!(
        matches!(result, Err(CommandError::TeamState(_))),
        "{result:?}"
    );
    assert!(Vec::from_iter(group.state.records()) == before);
    assert!(batch(edits).released_edits(&group.state).is_err());
}

#[test]
fn a_batch_has_an_event_for_each_edit_and_one_audit_record_that_survives_a_restart() {
    let mut group = TestCluster::bootstrapped();
    let command = audited(TokenRole::Admin, apply(batch(valid_edits())));
    group.apply_ok(command.clone());
    let events = group
        .state
        .events()
        .filter(|event| event.index == group.index);
    assert_eq!(events.count(), 3);
    let record = group.state.audit().next_back().expect("a record").clone();
    let actions = Vec::from_iter(record.edits.iter().map(|edit| edit.action.as_str()));
    assert_eq!(
        actions,
        ["create-fleet", "set-team", "set-rule-combination"]
    );
    assert_eq!(record.teams, ["orders"]);

    let key = RecordKey::Audit(record.index);
    let bytes = group.state.encode_record(&key).expect("a record");
    let mut loaded = ClusterState::default();
    loaded.load(&key, &bytes.into()).expect("loaded");
    assert_eq!(loaded.audit().next(), Some(&record));

    let mut chain = group.state.audit_chain(AuditTrail::Writes).clone();
    assert!(chain.verify().is_ok());
    Arc::make_mut(chain.records.get_mut(&record.index).expect("a record"))
        .edits
        .pop();
    assert!(chain.verify().is_err());

    assert_eq!(group.apply_ok(command), CommandOutput::Unchanged);
}

#[test]
fn a_change_of_any_resource_fails_a_batch_that_was_planned_before_it() {
    let mut group = TestCluster::bootstrapped();
    for other in valid_edits() {
        let mut planned = batch(vec![Edit::Freeze(
            FleetName::default_fleet(),
            "sale".into(),
        )]);
        planned.preconditions = vec![Precondition::unchanged(
            &group.state,
            ResourceKey::Installation,
        )];
        group.apply_ok(apply(batch(vec![other])));
        let stale = CommandError::StaleResource(ResourceKey::Installation);
        assert_eq!(
            planned.released_edits(&group.state).err(),
            Some(stale.clone())
        );
        assert_eq!(group.apply(apply(planned)), Err(stale));
    }
}

#[test]
fn an_enforced_policy_binds_each_edit() {
    let mut group = TestCluster::bootstrapped();
    let enforcement = Edit::Enforcement(shop(), PolicyEnforcement::default());
    group.apply_ok(apply(batch(vec![Edit::Fleet(shop(), None), enforcement])));
    let before = installation(&group);
    let policy = Edit::Policy(shop(), Box::default());
    let edits = batch(vec![Edit::Freeze(shop(), "sale".into()), policy]);
    let result = group.apply(audited(TokenRole::Operator, apply(edits)));
    assert!(
        matches!(result, Err(CommandError::PolicyEnforced { .. })),
        "{result:?}"
    );
    assert_eq!(installation(&group), before);
}

#[test]
fn the_released_edits_and_a_staged_batch_lead_to_the_same_resources() {
    let edits = batch(valid_edits());
    let mut direct = TestCluster::bootstrapped();
    direct.apply_ok(apply(edits.clone()));

    let mut released = TestCluster::forming();
    released.raise_level(crate::OLDEST_LEVEL);
    assert!(edits.needs_released_edits(&released.state));
    for edit in edits.released_edits(&released.state).expect("valid edits") {
        assert_eq!(edit.command.needs_level(), crate::OLDEST_LEVEL);
        released.apply_ok(
            edit.precondition
                .expect("a precondition")
                .wrap(edit.command),
        );
    }
    assert_eq!(installation(&released), installation(&direct));

    let mut staged = TestCluster::bootstrapped();
    let upload = Uuid::from_u128(9);
    let bytes = postcard::to_vec(&apply(edits)).expect("encoded").into();
    staged.apply_ok(Command::UploadChunk(UploadChunk {
        upload,
        part: 0,
        parts: 1,
        bytes,
    }));
    staged.apply_ok(audited(TokenRole::Admin, Command::Staged { upload }));
    assert_eq!(installation(&staged), installation(&direct));
    assert_eq!(
        staged.state.audit().next_back().expect("a record").action,
        "apply"
    );
    assert!(staged.state.uploads.is_empty());
}

#[test]
fn a_batch_with_named_fields_reads_back_equal() {
    let policy = Edit::Policy(shop(), Box::new(RolloutPolicy::fleet_default()));
    let mut edits = batch([valid_edits(), vec![policy]].concat());
    edits.preconditions.push(Precondition {
        resource: ResourceKey::Installation,
        revision: Some(Digest([7; 32])),
    });
    let read: EditBatch = <Extensible as Codec<_>>::decode(&encode_named(&edits)).expect("a batch");
    assert_eq!(postcard::to_vec(&read).ok(), postcard::to_vec(&edits).ok());
}
