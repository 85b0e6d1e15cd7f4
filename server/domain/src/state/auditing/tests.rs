//! Tests the content, hash chain and pruning of the audit trail.

use uuid::Uuid;

use crate::audit::AuditHashFormat;
use crate::{
    ApplyRule, AuditActor, AuditChain, AuditChannel, AuditRecord, AuditTrail, ClusterState,
    Command, CommandError, CommandOutput, Digest, FleetName, LogEntry, NodeId, NodeRegistration,
    NodeState, ObservedRequest, TokenRecord, TokenRole, TokenScope, VersionPublication,
};

const NOW: u64 = 1_800_000_000_000;

fn writes(state: &ClusterState) -> &AuditChain {
    state.audit_chain(AuditTrail::Writes)
}

struct TestCluster {
    state: ClusterState,
    index: u64,
}

impl TestCluster {
    fn bootstrapped() -> Self {
        let mut group = Self {
            state: ClusterState::default(),
            index: 0,
        };
        group.apply_ok(Command::test_bootstrap());
        group.apply_ok(Command::RaiseFeatureLevel {
            level: ApplyRule::Formed.level(),
            by: "founding".into(),
        });
        group
    }

    fn apply(&mut self, command: Command) -> Result<CommandOutput, CommandError> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: NOW + self.index,
            command,
        };
        let before = self.state.clone();
        let outcome = self.state.apply(self.index, &entry);
        // Check that `changed` lists every modified record, because only those are persisted.
        let mut stored: std::collections::BTreeMap<_, _> = before.records().collect();
        for key in &outcome.changed {
            match self.state.encode_record(key) {
                Some(value) => stored.insert(key.to_bytes(), value),
                None => stored.remove(&key.to_bytes()),
            };
        }
        let current: std::collections::BTreeMap<_, _> = self.state.records().collect();
        assert!(stored == current, "a changed record is not told of");
        outcome.result
    }

    fn apply_ok(&mut self, command: Command) -> CommandOutput {
        self.apply(command).expect("taken")
    }

    fn last_audit_record(&self) -> &AuditRecord {
        self.state.audit().next_back().expect("a record")
    }
}

fn audited(command: Command) -> Command {
    Command::Audited {
        actor: AuditActor {
            token_id: Some(Uuid::from_u128(5)),
            name: "ci".into(),
            role: Some(TokenRole::Operator),
            address: Some("192.0.2.7".into()),
            via: AuditChannel::Api,
            request: "POST /v1/x".into(),
            action: None,
        },
        command: Box::new(command),
    }
}

fn publish(parent: Option<u8>, digest: u8) -> Command {
    Command::Publish(VersionPublication {
        fleet: FleetName::default_fleet(),
        parent: parent.map(|it| Digest([it; 32])),
        digest: Digest([digest; 32]),
        body: bytes::Bytes::new(),
        size_bytes: 0,
        author: "ci".into(),
        message: "why".into(),
    })
}

fn create_fleet(name: &str) -> Command {
    Command::CreateFleet {
        name: name.parse().expect("a name"),
        by: "ci".into(),
    }
}

#[test]
fn a_write_is_recorded_with_its_actor_address_and_values_before_and_after() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(audited(publish(None, 1)));
    group.apply_ok(audited(publish(Some(1), 2)));
    let record = group.last_audit_record();
    assert_eq!(
        (record.action.as_str(), record.subject.as_str()),
        ("publish", "v2")
    );
    assert_eq!(record.fleet, Some(FleetName::default_fleet()));
    assert_eq!(record.before.as_deref(), Some("v1 010101010101: why"));
    assert_eq!(record.after.as_deref(), Some("v2 020202020202: why"));
    assert_eq!(record.actor.address.as_deref(), Some("192.0.2.7"));
    assert_eq!(
        (record.index, record.time_ms),
        (group.index, NOW + group.index)
    );
}

#[test]
fn what_was_refused_or_changed_nothing_is_not_in_the_trail_and_a_retry_is_in_it_once() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(audited(create_fleet("one")));
    let before = writes(&group.state).record_count();
    assert!(group.apply(audited(publish(Some(9), 1))).is_err());
    assert_eq!(
        group.apply_ok(audited(create_fleet("one"))),
        CommandOutput::Unchanged
    );
    assert_eq!(writes(&group.state).record_count(), before);
    let keyed = || Command::Idempotent {
        key: format!("{}:my-key", Uuid::from_u128(5)),
        request: Digest([3; 32]),
        command: Box::new(audited(publish(None, 1))),
    };
    group.apply_ok(keyed());
    assert!(matches!(
        group.apply_ok(keyed()),
        CommandOutput::Replayed { .. }
    ));
    assert_eq!(writes(&group.state).record_count(), before + 1);
    assert_eq!(
        group.last_audit_record().idempotency_key.as_deref(),
        Some("my-key")
    );
}

#[test]
fn only_notable_automatic_actions_are_audited() {
    let mut group = TestCluster::bootstrapped();
    let node_id = NodeId(Uuid::from_u128(9));
    group.apply_ok(Command::RegisterNode(NodeRegistration {
        node_id,
        store_id: Uuid::from_u128(1),
        fleet: FleetName::default_fleet(),
        name: "gw-1".into(),
        gateway_address: String::new(),
        gossip_address: String::new(),
        gateway: crate::GatewayKind::Embedded,
        gateway_version: String::new(),
        version: String::new(),
        lease_until_ms: 0,
    }));
    assert_eq!(group.last_audit_record().action, "register-node");
    for (from, to) in [
        (NodeState::Active, NodeState::Unreachable),
        (NodeState::Unreachable, NodeState::Down),
    ] {
        let since = group.state.node(node_id).expect("a node").state_since_ms;
        group.apply_ok(Command::SetNodeState {
            node_id,
            from,
            from_since_ms: since,
            to,
            reason: "silent".into(),
        });
    }
    let record = group.last_audit_record();
    assert_eq!(
        (record.action.as_str(), record.subject.as_str()),
        ("node-down", "gw-1")
    );
    assert_eq!(record.before.as_deref(), Some("unreachable"));
    assert_eq!(record.after.as_deref(), Some("down"));
    assert_eq!(record.actor.via, AuditChannel::Manager);
    assert!(
        !group
            .state
            .audit()
            .any(|it| it.action == "node-unreachable")
    );
}

#[test]
fn the_chain_holds_after_a_restart_and_breaks_where_anything_was_changed() {
    let mut group = TestCluster::bootstrapped();
    for name in ["a", "b", "c"] {
        group.apply_ok(audited(create_fleet(name)));
    }
    let loaded = ClusterState::from_records(group.state.records()).expect("its own records");
    assert_eq!(writes(&loaded).verify(), Ok(writes(&group.state).head()));
    for (index, record) in imbl::OrdMap::clone(&writes(&loaded).records) {
        let mut tampered = loaded.clone();
        let mut record = record.as_ref().clone();
        record.actor.address = Some("198.51.100.1".into());
        tampered
            .audit_chain_mut(AuditTrail::Writes)
            .records
            .insert(index, record.into());
        assert_eq!(writes(&tampered).verify().expect_err("broken").index, index);
        let mut shorter = loaded.clone();
        shorter
            .audit_chain_mut(AuditTrail::Writes)
            .records
            .remove(&index);
        // Removing the last record leaves a valid chain. Only a head hash saved elsewhere reveals the truncation.
        let is_last = index == group.index;
        assert_eq!(writes(&shorter).verify().is_ok(), is_last);
    }
}

#[test]
fn the_hash_covers_teams_and_served_changes_after_a_raise_and_older_records_still_verify() {
    let mut group = TestCluster::bootstrapped();
    for level in [ApplyRule::Grants.level(), crate::SAFE_DEFAULTS_LEVEL] {
        let by = String::from("admin");
        group.apply_ok(Command::RaiseFeatureLevel {
            level,
            by: by.clone(),
        });
        let command = crate::TeamCommand::SetTeam {
            name: format!("team-{level}"),
            team: Some(crate::Team::default()),
            by,
        };
        group.apply_ok(audited(command.in_fleet(&FleetName::default_fleet())));
    }
    assert!(writes(&group.state).verify().is_ok());
    let with_team = group.index;
    group.apply_ok(audited(create_fleet("a")));
    let served = crate::ServedChange {
        id: "1".parse().expect("an id"),
        team: None,
        version: Some(1),
        commit: None,
    };
    let verify_after = |index: u64, tamper: &dyn Fn(&mut AuditRecord)| {
        let mut chain = writes(&group.state).clone();
        let record = chain.records.get_mut(&index).expect("a record");
        tamper(std::sync::Arc::make_mut(record));
        chain.verify().map_err(|error| error.index)
    };
    assert_eq!(
        verify_after(with_team, &|record| record.teams.clear()),
        Err(with_team)
    );
    assert_eq!(
        verify_after(group.index, &|record| record.teams.push("orders".into())),
        Err(group.index)
    );
    assert_eq!(
        verify_after(group.index, &|record| record.served.push(served.clone())),
        Err(group.index)
    );
}

#[test]
fn the_chain_still_verifies_after_the_oldest_records_are_pruned() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(audited(create_fleet("one")));
    let record = group.last_audit_record().clone();
    // Fill the trail to its limit directly, instead of applying a command for each record.
    for index in 1_000
        ..1_000 + AuditTrail::Writes.max_records() as u64
            - writes(&group.state).record_count() as u64
    {
        let mut next = record.clone();
        next.index = index;
        next.hash = next.chain_hash(&writes(&group.state).head(), AuditHashFormat::Legacy);
        group
            .state
            .audit_chain_mut(AuditTrail::Writes)
            .records
            .insert(index, next.into());
    }
    group.index = 1_000_000;
    let head = writes(&group.state).head();
    for name in ["two", "three", "four"] {
        let entry = LogEntry {
            time_ms: NOW + group.index,
            command: audited(create_fleet(name)),
        };
        group.index += 1;
        group
            .state
            .apply(group.index, &entry)
            .result
            .expect("taken");
    }
    assert_eq!(
        writes(&group.state).record_count(),
        AuditTrail::Writes.max_records()
    );
    assert_eq!(writes(&group.state).anchor.dropped, 3);
    assert_ne!(writes(&group.state).head(), head);
    assert_eq!(
        writes(&group.state).verify(),
        Ok(writes(&group.state).head())
    );
}

#[test]
fn a_token_with_limits_keeps_them_until_it_is_revoked() {
    let mut group = TestCluster::bootstrapped();
    let id = Uuid::from_u128(77);
    let scope = TokenScope {
        fleets: vec![FleetName::default_fleet()],
        requests_per_s: Some(10),
        concurrent: Some(2),
    };
    let record = TokenRecord {
        id,
        name: "deploy".into(),
        role: TokenRole::Operator,
        sha256: Digest([7; 32]),
        created_by: "admin".into(),
        expires_ms: None,
    };
    group.apply_ok(audited(Command::CreateScopedToken {
        record,
        scope: scope.clone(),
    }));
    assert_eq!(group.state.token_scope(id), Some(&scope));
    let after = group.last_audit_record().after.clone().expect("told");
    assert!(
        after.contains("fleet default") && after.contains("10 requests/s"),
        "{after}"
    );
    let loaded = ClusterState::from_records(group.state.records()).expect("its own records");
    assert_eq!(loaded.token_scope(id), Some(&scope));
    let by = "admin".into();
    group.apply_ok(audited(Command::RevokeToken { id, by }));
    assert_eq!(group.state.token_scope(id), None);
}

#[test]
fn refusals_displace_neither_writes_nor_reads() {
    let mut group = TestCluster::bootstrapped();
    group.apply_ok(Command::RaiseFeatureLevel {
        level: ApplyRule::TokenDetails.level(),
        by: "admin".into(),
    });
    group.apply_ok(audited(create_fleet("one")));
    let actor = group.last_audit_record().actor.clone();
    let observed = |trail| {
        Command::RecordRequest(Box::new(ObservedRequest {
            trail,
            time_ms: NOW,
            actor: actor.clone(),
            action: "read-secrets".into(),
            subject: "GET /v1/snapshot".into(),
            fleet: None,
            detail: None,
        }))
    };
    let head_of_writes = writes(&group.state).head();
    group.apply_ok(observed(AuditTrail::Access));
    let limit = AuditTrail::Refusals.max_records();
    for _ in 0..limit {
        group.index += 1;
        let entry = LogEntry {
            time_ms: NOW,
            command: observed(AuditTrail::Refusals),
        };
        group
            .state
            .apply(group.index, &entry)
            .result
            .expect("recorded");
    }
    group.apply_ok(observed(AuditTrail::Refusals));

    let loaded = ClusterState::from_records(group.state.records()).expect("its own records");
    let refusals = loaded.audit_chain(AuditTrail::Refusals);
    assert_eq!(refusals.record_count(), limit);
    assert_eq!(refusals.anchor.dropped, 1);
    assert_eq!(refusals.verify(), Ok(refusals.head()));
    assert_eq!(loaded.audit_chain(AuditTrail::Access).record_count(), 1);
    assert_eq!(writes(&loaded).verify(), Ok(head_of_writes));
}
