//! The commands that build the fixtures. They create every kind of record that commands can create.

mod alerting;
mod identities;
mod lifecycles;
mod teams;

use krakend_domain::{
    AuditActor, AuditChannel, BackendSample, BackupReport, ClusterState, Command, Digest,
    EndpointSample, FileDrift, FleetName, GatewayKind, GossipKeyId, GossipKeyRecord, JoinRole,
    JoinTokenRecord, LatencySketch, LicenseClaims, LicenseRecord, ManagerId, ManagerRecord,
    NodeCertificateInfo, NodeId, NodeRegistration, NodeState, SampleStreamId, SecretId,
    StatisticsSample, TokenRecord, TokenRole, TokenScope, UploadChunk, VersionPublication,
};
use uuid::Uuid;

use crate::support::now_ms;
pub use lifecycles::{
    EMPTY_FLEET, REMOVED_FLEET, level_11_steps, level_12_steps, level_13_steps, level_14_steps,
    rejected_command,
};

/// The ids of an active node, a node that is down, and a node that was stopped.
pub const NODES: [Uuid; 3] = [
    Uuid::from_u128(11),
    Uuid::from_u128(12),
    Uuid::from_u128(13),
];
const UPLOAD: Uuid = Uuid::from_u128(14);
const REMOVED_MANAGER: &str = "departed";

/// Builds a command from the current state and the generation of the fleet's order.
pub type FixtureStep = Box<dyn Fn(&ClusterState, u64) -> Command + Send>;

/// Returns the record kinds that a binary of this feature level can read.
pub fn kinds_at_level(level: u32) -> Vec<&'static str> {
    let mut kinds = vec![
        "meta",
        "manager",
        "node",
        "recent samples",
        "fleet",
        "version",
        "licence",
        "token",
        "join token",
        "minute of a group that forms",
        "event",
        "idempotency key",
        "idempotency age",
        "lineage",
        "backup",
        "clock",
        "changes",
        "staged body",
        "staged chunk",
        "secret",
        "certificate",
        "licence notes",
        "node note",
        "key ring",
        "key ring held",
        "window",
        "all-time totals",
        "statistics",
        "metrics address",
        "audit",
        "audit anchor",
        "token scope",
        "drain",
        "drift",
        "removed managers",
        "node move",
        "former node",
    ];
    if level >= 11 {
        kinds.extend(["fleet's gateway", "troubles"]);
        kinds.extend([
            "policy", "freeze", "orders", "rollout", "labels", "file", "bundle",
        ]);
    }
    if level >= 12 {
        kinds.extend([
            "node profile",
            "version history",
            "revoked node",
            "fleet's judge",
            "rollout's judge",
            "incident",
            "silences",
            "destination",
            "access list",
            "access entry",
            "usage of a key",
        ]);
    }
    if level >= 13 {
        kinds.extend([
            "closed windows",
            "budget",
            "token details",
            "access settings",
            "sign-in provider",
            "sign-in rule",
            "enforcement",
            "rollout's review",
            "objective",
            "incident details",
            "silence of labels",
            "routing of a destination",
            "team",
            "queue of teams",
            "team's publication",
            "version's teams",
            "audited request",
        ]);
    }
    if level >= 14 {
        // Versions, rollouts and changes have these in their own records.
        let merged = [
            "bundle",
            "version history",
            "rollout's judge",
            "rollout's review",
            "queue of teams",
            "version's teams",
        ];
        kinds.retain(|kind| !merged.contains(kind));
        kinds.extend(["platform's change", "owner", "counters of changes"]);
    }
    kinds
}

/// Returns the id of the manager that joined and was then removed.
pub fn removed_manager_id(state: &ClusterState) -> ManagerId {
    let mut managers = state.managers();
    let found = managers.find(|manager| manager.name == REMOVED_MANAGER);
    found.expect("its record stays").id
}

pub fn register_removed_manager(id: ManagerId) -> Command {
    Command::RegisterManager(ManagerRecord {
        id,
        name: REMOVED_MANAGER.into(),
        raft_address: "192.0.2.3:7001".into(),
        node_address: "192.0.2.3:7000".into(),
        http_address: "192.0.2.3:9897".into(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

fn version(digest: u8, parent: Option<u8>, message: &str) -> Command {
    Command::Publish(VersionPublication {
        fleet: FleetName::default_fleet(),
        parent: parent.map(|it| Digest([it; 32])),
        digest: Digest([digest; 32]),
        body: vec![digest; 100].into(),
        size_bytes: 100,
        author: "admin".into(),
        message: message.into(),
    })
}

fn license() -> Command {
    Command::InstallLicense(LicenseRecord {
        claims: LicenseClaims {
            subscriber: "Fixture".into(),
            level: "business".into(),
            max_nodes: 10,
            features: vec!["rollouts".into()],
            not_before_ms: 0,
            expires_ms: now_ms() + 86_400_000,
            grace_days: Some(14),
        },
        token: "header.claims.signature".into(),
        installed_by: "admin".into(),
        installed_ms: now_ms(),
    })
}

fn join_token() -> Command {
    Command::CreateJoinToken(JoinTokenRecord {
        id: Uuid::from_u128(7),
        fleet: FleetName::default_fleet(),
        secret_sha256: Digest([9; 32]),
        created_by: "admin".into(),
        expires_ms: now_ms() + 86_400_000,
        max_uses: 100,
        uses: 0,
        role: JoinRole::Node,
    })
}

fn actor() -> AuditActor {
    AuditActor {
        token_id: None,
        name: "admin".into(),
        role: Some(TokenRole::Admin),
        address: Some("192.0.2.7".into()),
        via: AuditChannel::Api,
        request: "POST /v1/fleets/default/versions".into(),
        action: None,
    }
}

fn audited(command: Command) -> Command {
    Command::Audited {
        actor: actor(),
        command: Box::new(command),
    }
}

fn register_node(index: usize) -> Command {
    let number = index + 1;
    Command::RegisterNode(NodeRegistration {
        node_id: NodeId(NODES[index]),
        store_id: Uuid::from_u128(21 + index as u128),
        fleet: FleetName::default_fleet(),
        name: format!("gateway-{number}"),
        gateway_address: format!("192.0.2.1{number}:8080"),
        gossip_address: format!("192.0.2.1{number}:7000"),
        gateway: GatewayKind::Embedded,
        gateway_version: "2.7".into(),
        version: env!("CARGO_PKG_VERSION").into(),
        lease_until_ms: now_ms() + 86_400_000,
    })
}

fn sample(seq: u64) -> Command {
    let mut latency = LatencySketch::default();
    latency.add(12.5);
    let end_ms = now_ms() / 10_000 * 10_000 - 600_000 + seq * 10_000;
    Command::RecordStatistics {
        node_id: NodeId(NODES[0]),
        stream: SampleStreamId(Uuid::from_u128(13)),
        samples: vec![StatisticsSample {
            seq,
            start_ms: end_ms - 10_000,
            end_ms,
            endpoints: vec![EndpointSample {
                endpoint: "/orders".into(),
                method: "GET".into(),
                status: vec![(200, 1)],
                latency: latency.clone(),
            }],
            backends: vec![BackendSample {
                host: "http://orders:8000".into(),
                url_pattern: "/orders".into(),
                calls: 1,
                errors: 0,
                timeouts: 0,
                latency,
            }],
            connections: 1,
            memory_bytes: 1 << 20,
            cpu_ms: 5,
            restarts: 0,
        }],
    }
}

/// Returns the commands that a group accepts before its feature level is raised.
pub fn forming_commands() -> Vec<Command> {
    vec![
        version(1, None, "First version"),
        license(),
        join_token(),
        register_node(0),
        sample(1),
    ]
}

/// Returns the remaining commands of the first release, for a group in its second epoch.
pub fn first_release_steps() -> Vec<FixtureStep> {
    let mut steps: Vec<FixtureStep> = Vec::new();
    let all = group_commands()
        .into_iter()
        .chain(key_and_token_commands())
        .chain([sample(2)])
        .chain(first_node_commands());
    for command in all {
        steps.push(Box::new(move |_, _| command.clone()));
    }
    let version = audited(version(2, Some(1), "Second version"));
    let idempotent = Command::Idempotent {
        key: "fixture".into(),
        request: Digest([6; 32]),
        command: Box::new(version),
    };
    steps.push(Box::new(move |_, _| idempotent.clone()));
    for refusal in [None, Some("no such endpoint")] {
        steps.push(Box::new(move |state, generation| {
            acknowledgement(state, generation, refusal)
        }));
    }
    steps.push(Box::new(|_, _| register_node(1)));
    for (from, to) in [
        (NodeState::Active, NodeState::Unreachable),
        (NodeState::Unreachable, NodeState::Down),
    ] {
        steps.push(Box::new(move |state, _| set_node_state(state, from, to)));
    }
    steps.push(Box::new(|_, _| register_node(2)));
    steps.push(Box::new(|_, _| Command::LeaveNode {
        node_id: NodeId(NODES[2]),
        hold_seat: true,
    }));
    steps.extend(lifecycles::version_steps());
    steps.extend(lifecycles::fleet_steps());
    steps.extend(lifecycles::former_node_steps());
    steps
}

fn set_node_state(state: &ClusterState, from: NodeState, to: NodeState) -> Command {
    let node = state.node(NodeId(NODES[1])).expect("it registered");
    Command::SetNodeState {
        node_id: node.id,
        from,
        from_since_ms: node.state_since_ms,
        to,
        reason: "silent".into(),
    }
}

fn acknowledgement(state: &ClusterState, generation: u64, refusal: Option<&str>) -> Command {
    Command::AcknowledgeVersion {
        node_id: NodeId(NODES[0]),
        epoch: state.meta().epoch,
        generation,
        number: 2,
        digest: Digest([2; 32]),
        rendered: Digest([3; 32]),
        refusal: refusal.map(Into::into),
    }
}

fn group_commands() -> Vec<Command> {
    let manager_id = Uuid::from_u128(2);
    vec![
        register_second_manager(manager_id),
        Command::LeaderElected {
            manager_id,
            term: 7,
        },
        Command::UseSecret {
            id: SecretId([4; 8]),
            by: "admin".into(),
        },
        Command::ReportLicense {
            manager_id,
            license: Digest([5; 32]),
            problem: Some("another key".into()),
        },
        Command::ReportClock {
            manager_id,
            ahead_ms: Some(7_000),
        },
        Command::ReportBackup(BackupReport::Saved {
            manager_id,
            file: "one.backup".into(),
            index: 5,
            bytes: 1_000,
        }),
        audited(Command::CreateFleet {
            name: "edge".parse().expect("a name"),
            by: "admin".into(),
        }),
        Command::SetStatisticsLimit {
            max_bytes: 100 << 20,
            by: "manager-1".into(),
        },
        Command::ReportExport {
            until_ms: now_ms() / 60_000 * 60_000 - 120_000,
            late: vec![],
            exported_index: 1,
        },
        Command::UploadChunk(UploadChunk {
            upload: UPLOAD,
            part: 0,
            parts: 2,
            bytes: vec![7; 100].into(),
        }),
    ]
}

fn register_second_manager(id: ManagerId) -> Command {
    Command::RegisterManager(ManagerRecord {
        id,
        name: "manager-2".into(),
        raft_address: "192.0.2.2:7001".into(),
        node_address: "192.0.2.2:7000".into(),
        http_address: "192.0.2.2:9897".into(),
        version: env!("CARGO_PKG_VERSION").into(),
    })
}

fn key_and_token_commands() -> Vec<Command> {
    let scoped = TokenRecord {
        id: Uuid::from_u128(6),
        name: "scoped".into(),
        role: TokenRole::Operator,
        sha256: Digest([8; 32]),
        created_by: "admin".into(),
        expires_ms: None,
    };
    let scope = TokenScope {
        fleets: vec![FleetName::default_fleet()],
        requests_per_s: Some(10),
        concurrent: None,
    };
    let key = GossipKeyRecord {
        id: GossipKeyId([3; 8]),
        secret: SecretId([4; 8]),
        salt: [5; 32],
        encrypts: true,
        installed_ms: 0,
        by: "admin".into(),
        revision: 0,
    };
    vec![
        audited(Command::CreateScopedToken {
            record: scoped,
            scope,
        }),
        audited(Command::InstallGossipKey(key)),
        Command::AcknowledgeKeyring {
            node_id: NodeId(NODES[0]),
            revision: 1,
        },
        audited(Command::UseGossipKey {
            id: Some(GossipKeyId([3; 8])),
            by: "admin".into(),
        }),
    ]
}

fn first_node_commands() -> Vec<Command> {
    let node_id = NodeId(NODES[0]);
    vec![
        Command::RecordCertificate {
            node_id,
            certificate: NodeCertificateInfo {
                secret: SecretId([4; 8]),
                not_after_ms: now_ms() + 86_400_000,
            },
        },
        Command::RenewLease {
            node_id,
            until_ms: now_ms() + 7 * 86_400_000,
        },
        Command::SetMetricsAddress {
            node_id,
            address: "192.0.2.11:9091".into(),
        },
        Command::ReportGossip {
            node_id,
            blocked: true,
        },
        audited(Command::DrainNode {
            node_id,
            draining: true,
            by: "admin".into(),
        }),
        Command::ReportRestart {
            node_id,
            by: "admin".into(),
            problem: None,
        },
        Command::ReportDrift {
            node_id,
            drift: Some(FileDrift {
                found_ms: now_ms(),
                file: "/etc/krakend/krakend.json".into(),
                expected: Digest([1; 32]),
                found: Some(Digest([2; 32])),
                reason: "edited by hand".into(),
            }),
        },
    ]
}
