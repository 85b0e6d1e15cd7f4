//! Fixture steps that create and remove versions, fleets and nodes.

use krakend_domain::{
    AccessChange, AccessCommand, ApiKeyUsage, Bottleneck, ChangeCommand, ChangeContent, ChangeKind,
    ChangeRequest, CheckKind, Command, CompactSample, DestinationConfig, Digest, ExternalCheck,
    FleetName, GatewayKind, HOUR_MS, IncidentCommand, IncidentKey, IncidentObservation,
    IncidentSeverity, IncidentSubject, IncidentValue, JoinTokenRecord, ManagerResource, NewApiKey,
    NodeId, NotificationCommand, NotificationFormat, SampleStreamId, SecretText, StateBudget,
    StatisticsSample, VersionPublication,
};
use uuid::Uuid;

use super::{FixtureStep, NODES, audited, join_token, register_node, sample};
use crate::support::now_ms;

/// The name of a fleet that was removed.
pub const REMOVED_FLEET: &str = "gone";
/// The name of a fleet that is declared but has no nodes yet.
pub const EMPTY_FLEET: &str = "empty";

fn version(fleet: &FleetName, digest: u8) -> Command {
    Command::Publish(VersionPublication {
        fleet: fleet.clone(),
        parent: (digest > 1).then(|| Digest([digest - 1; 32])),
        digest: Digest([digest; 32]),
        body: vec![digest; 100].into(),
        size_bytes: 100,
        author: "admin".into(),
        message: format!("Version {digest}"),
    })
}

/// Creates versions whose documents are pruned, and moves a node to another address.
pub(super) fn version_steps() -> Vec<FixtureStep> {
    let edge: FleetName = "edge".parse().expect("a name");
    let mut commands: Vec<_> = (1..=4).map(|digest| version(&edge, digest)).collect();
    commands.push(Command::PruneVersions {
        fleet: edge,
        keep: 2,
    });
    let mut moved_node = register_node(0);
    if let Command::RegisterNode(request) = &mut moved_node {
        request.gateway_address = "192.0.2.99:8080".into();
    }
    commands.push(moved_node);
    commands.into_iter().map(fixed_step).collect()
}

/// Creates a fleet that is then removed with its contents, a long-expired join token, and a node that returns its lease when it
/// leaves.
pub(super) fn fleet_steps() -> Vec<FixtureStep> {
    let removed: FleetName = REMOVED_FLEET.parse().expect("a name");
    let token = |id: u128, fleet: &FleetName, expires_ms| match join_token() {
        Command::CreateJoinToken(template) => Command::CreateJoinToken(JoinTokenRecord {
            id: Uuid::from_u128(id),
            fleet: fleet.clone(),
            expires_ms,
            ..template
        }),
        other => other,
    };
    let commands = [
        Command::CreateFleet {
            name: removed.clone(),
            by: "admin".into(),
        },
        version(&removed, 1),
        token(31, &removed, now_ms() + 86_400_000),
        audited(Command::RemoveFleet {
            name: removed,
            by: "admin".into(),
        }),
        token(32, &FleetName::default_fleet(), now_ms() - 8 * 86_400_000),
        Command::Tick,
        register_node(2),
    ];
    let mut steps: Vec<FixtureStep> = commands.into_iter().map(fixed_step).collect();
    steps.push(Box::new(|state, _| {
        let node = state.node(NodeId(NODES[2])).expect("it registered");
        Command::ReturnLease {
            node_id: node.id,
            until_ms: node.lease_until_ms,
            hold_seat: true,
        }
    }));
    steps
}

/// Creates a node that is then removed, but whose statistics remain.
pub(super) fn former_node_steps() -> Vec<FixtureStep> {
    let node_id = NodeId(Uuid::from_u128(15));
    let mut register = register_node(2);
    if let Command::RegisterNode(request) = &mut register {
        (request.node_id, request.name) = (node_id, "gateway-4".into());
    }
    let mut report = sample(1);
    if let Command::RecordStatistics {
        node_id: reporter, ..
    } = &mut report
    {
        *reporter = node_id;
    }
    let leave = Command::LeaveNode {
        node_id,
        hold_seat: false,
    };
    [register, report, leave]
        .into_iter()
        .map(fixed_step)
        .collect()
}

/// The commands that feature level 11 adds, starting with an empty fleet declared for KrakenD, and an alarm.
pub fn level_11_steps() -> Vec<FixtureStep> {
    let declare = audited(Command::DeclareFleet {
        name: EMPTY_FLEET.parse().expect("a name"),
        gateway: GatewayKind::Krakend,
        by: "admin".into(),
    });
    let alarm = Command::ReportAlarmEvent {
        key: krakend_domain::AlarmEventKey::Alarm {
            kind: "no-seat".into(),
            fleet: None,
        },
        message: Some("no seat for 1 node".into()),
    };
    let edge = || "edge".parse().expect("a name");
    let bundled = || "bundled".parse().expect("a name");
    let by = || "admin".to_owned();
    let commands = [
        declare,
        alarm,
        Command::SetPolicy {
            fleet: edge(),
            policy: Some(Default::default()),
            by: by(),
        },
        Command::BeginRollout {
            fleet: edge(),
            gateway: None,
            options: Box::default(),
            by: by(),
        },
        Command::AdvanceRollout {
            fleet: edge(),
            id: 1,
            revision: 1,
            step: Box::new(krakend_domain::RolloutStep::Pass(None)),
        },
        Command::SetFreeze {
            fleet: edge(),
            reason: Some("sale".into()),
            by: by(),
        },
        Command::SetLabels {
            node_id: krakend_domain::NodeId(super::NODES[0]),
            labels: [("zone".into(), "ams".into())].into(),
        },
        Command::DeclareFleet {
            name: bundled(),
            gateway: krakend_domain::GatewayKind::Embedded,
            by: by(),
        },
        Command::StoreFile {
            fleet: bundled(),
            sha256: Digest([8; 32]),
            body: "packed".into(),
            upload: None,
        },
        Command::PublishWith {
            publication: krakend_domain::VersionPublication {
                fleet: bundled(),
                parent: None,
                digest: Digest([9; 32]),
                body: "packed".into(),
                size_bytes: 2,
                author: by(),
                message: String::new(),
            },
            upload: None,
            options: Box::default(),
            files: Some(vec![Digest([8; 32])]),
        },
    ];
    commands.into_iter().map(fixed_step).collect()
}

/// The commands that feature level 12 adds.
pub fn level_12_steps() -> Vec<FixtureStep> {
    let profile = krakend_domain::NodeProfile {
        capabilities: ["syntax-4".into()].into(),
        overrides: [("KRAKEND_PORT".into(), "9000".into())].into(),
        ephemeral: false,
        limiter_port: 7002,
        limiter_status: krakend_domain::LimiterStatus::CutOff,
        gateway_certificate: Some(krakend_domain::CertificateValidity {
            not_before_ms: 1,
            not_after_ms: 2,
        }),
        ejected_hosts: vec![krakend_domain::EjectedHost {
            host: "http://10.0.0.1:8000".into(),
            reason: "no connection".into(),
            since_ms: 1,
        }],
    };
    let node_id = krakend_domain::NodeId(super::NODES[0]);
    let bundled = || "bundled".parse().expect("a name");
    let revoked = krakend_domain::NodeId(uuid::Uuid::from_u128(0xbad));
    vec![
        fixed_step(Command::SetNodeProfile { node_id, profile }),
        fixed_step(Command::RevokeNode { node_id: revoked }),
        fixed_step(add_destination()),
        fixed_step(open_incident()),
        fixed_step(Command::Incident(Box::new(IncidentCommand::SetSilence {
            id: 1,
            duration_ms: Some(1_000),
            by: "admin".into(),
        }))),
        fixed_step(Command::SetJudgeSettings {
            fleet: bundled(),
            settings: krakend_domain::JudgeSettings {
                warm_up_s: Some(5),
                ..Default::default()
            },
            by: "admin".into(),
        }),
        fixed_step(Command::WithJudgeOptions {
            options: Box::default(),
            command: Box::new(Command::BeginRollout {
                fleet: bundled(),
                gateway: None,
                options: Box::default(),
                by: "admin".into(),
            }),
        }),
        access_step(AccessChange::ImportKeys(vec![NewApiKey {
            name: "acme".into(),
            digest: Digest([7; 32]),
            suffix: "9f3a".into(),
            roles: vec!["gold".into()],
            expires_ms: None,
        }])),
        access_step(AccessChange::RecordUsage(vec![(
            Digest([7; 32]),
            ApiKeyUsage {
                requests: 3,
                errors: 1,
                last_used_ms: 1,
            },
        )])),
        access_step(AccessChange::AddRevocation {
            claim: "sub".into(),
            value: "mallory".into(),
            expires_ms: None,
        }),
    ]
}

/// The commands that feature level 13 adds. The next tick closes the windows of the late sample.
pub fn level_13_steps() -> Vec<FixtureStep> {
    let Command::RecordStatistics {
        node_id, samples, ..
    } = sample(1)
    else {
        unreachable!("`sample` records statistics");
    };
    let late = samples.into_iter().map(|sample| StatisticsSample {
        start_ms: sample.start_ms - 3 * HOUR_MS,
        end_ms: sample.end_ms - 3 * HOUR_MS,
        ..sample
    });
    let statistics_bytes = 100 << 20;
    let budget = StateBudget {
        state_bytes: 160 << 20,
        bottleneck: Bottleneck {
            manager: "first".into(),
            resource: ManagerResource::Memory,
            bytes: 512 << 20,
        },
        other_bytes: 0,
        statistics_bytes,
        is_configured: true,
        is_full: false,
    };
    let commands = [
        Command::RecordSamples {
            node_id,
            stream: SampleStreamId(Uuid::from_u128(13)),
            samples: late.map(|sample| CompactSample::from(&sample)).collect(),
        },
        Command::SetBudget(Box::new(budget)),
        Command::ConfirmBudget { statistics_bytes },
    ];
    let commands = commands
        .into_iter()
        .chain(super::identities::commands())
        .chain(super::alerting::commands())
        .chain(super::teams::commands());
    commands.map(fixed_step).collect()
}

/// The commands that feature level 14 adds.
pub fn level_14_steps() -> Vec<FixtureStep> {
    let destination = NotificationCommand::SetDestination {
        name: "chat".into(),
        config: Some(DestinationConfig {
            format: NotificationFormat::MicrosoftTeams,
            url: SecretText("http://127.0.0.1:9/".into()),
            key: None,
            authorization: None,
            ca_pem: None,
            dashboard_url: None,
            fleets: [].into(),
            min_severity: IncidentSeverity::Warning,
        }),
    };
    let check = Command::SetExternalCheck {
        fleet: FleetName::default_fleet(),
        name: "complete".into(),
        check: Some(Box::new(ExternalCheck {
            url: "http://127.0.0.1:9".into(),
            kind: CheckKind::Prometheus {
                query: "up".into(),
                min: Some(1.0),
                max: None,
            },
            authorization: None,
            ca_pem: None,
            headers: [].into(),
            rejects_warnings: true,
        })),
        by: "admin".into(),
    };
    let restart = ChangeCommand::Submit {
        request: Box::new(ChangeRequest::new(ChangeKind::Restart, "admin")),
        content: ChangeContent::None,
    };
    let restart = restart.in_fleet(&FleetName::default_fleet());
    let commands = [Command::Notification(Box::new(destination)), check, restart];
    commands.into_iter().map(audited).map(fixed_step).collect()
}

fn access_step(change: AccessChange) -> FixtureStep {
    fixed_step(Command::Access(Box::new(AccessCommand {
        fleet: FleetName::default_fleet(),
        change,
        by: "admin".into(),
    })))
}

/// Returns a command that is rejected, so that an error is stored under its idempotency key.
pub fn rejected_command() -> Command {
    Command::Idempotent {
        key: "refused".into(),
        request: Digest([6; 32]),
        command: Box::new(Command::RemoveFleet {
            name: FleetName::default_fleet(),
            by: "admin".into(),
        }),
    }
}

fn fixed_step(command: Command) -> FixtureStep {
    Box::new(move |_, _| command.clone())
}

fn open_incident() -> Command {
    let subject = IncidentSubject::Endpoint {
        method: "GET".into(),
        path: "/a".into(),
    };
    Command::Incident(Box::new(IncidentCommand::Observe(IncidentObservation {
        key: IncidentKey {
            kind: "endpoint-failing".into(),
            fleet: Some(FleetName::default_fleet()),
            subject,
        },
        severity: IncidentSeverity::Critical,
        since_ms: 0,
        value: Some(IncidentValue::share(1, 2)),
        version: Some(1),
        description: "half of its requests fail".into(),
    })))
}

fn add_destination() -> Command {
    let config = DestinationConfig {
        format: NotificationFormat::Slack,
        url: SecretText("http://127.0.0.1:9/hook".into()),
        key: None,
        authorization: None,
        ca_pem: None,
        dashboard_url: None,
        fleets: [FleetName::default_fleet()].into(),
        min_severity: IncidentSeverity::Warning,
    };
    Command::Notification(Box::new(NotificationCommand::SetDestination {
        name: "team".into(),
        config: Some(config),
    }))
}
