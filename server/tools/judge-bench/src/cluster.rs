//! The real state machine, planner and judge, driven as a leader drives them but in virtual time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use krakend_domain::{
    ChangeImpact, ClusterState, Command, CommandError, CommandOutput, Digest, FEATURE_LEVEL,
    FleetName, GatewayKind, LicenseClaims, LicenseRecord, LiveSample, LiveSeries, LogEntry, Millis,
    NodeId, NodeProfile, NodeRegistration, NodeState, Observations, ReportedSample, Rollout,
    RolloutJudgement, RolloutOptions, RolloutPolicy, RolloutWindowStatistics, SampleStreamId,
    StatisticsSample, TokenRecord, TokenRole, TrafficHistory, VersionPublication, next_step,
};
use uuid::Uuid;

const START_MS: Millis = 1_800_000_000_000;

/// One fleet in a group of one manager.
pub struct SimulatedCluster {
    gateway: GatewayKind,
    pub state: ClusterState,
    pub now: Millis,
    fleet: FleetName,
    index: u64,
    live: LiveSeries,
    /// The impact of the version that rolls out.
    pub impact: ChangeImpact,
    history: TrafficHistory,
    evidence: Option<RolloutWindowStatistics>,
    judgement: Option<RolloutJudgement>,
}

impl SimulatedCluster {
    /// Creates a cluster without a version or nodes.
    pub fn new(gateway: GatewayKind, policy: RolloutPolicy) -> Self {
        let mut cluster = Self {
            gateway,
            state: ClusterState::default(),
            now: START_MS,
            fleet: FleetName::default_fleet(),
            index: 0,
            live: LiveSeries::new(START_MS, u64::MAX),
            impact: ChangeImpact::default(),
            history: TrafficHistory::default(),
            evidence: None,
            judgement: None,
        };
        bootstrap().into_iter().for_each(|it| cluster.apply(it));
        cluster.apply(Command::SetPolicy {
            fleet: cluster.fleet.clone(),
            policy: Some(policy),
            by: "admin".into(),
        });
        cluster
    }

    #[track_caller]
    pub fn apply(&mut self, command: Command) {
        let result = self.try_apply(command);
        assert!(result.is_ok(), "{result:?}");
    }

    pub fn try_apply(&mut self, command: Command) -> Result<CommandOutput, CommandError> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        self.state.apply(self.index, &entry).result
    }

    pub fn publish(&mut self, content: u8) {
        self.apply(Command::PublishWith {
            publication: VersionPublication {
                fleet: self.fleet.clone(),
                parent: self.state.newest_version(&self.fleet).map(|it| it.digest),
                digest: Digest([content; 32]),
                body: Bytes::from_static(b"{}"),
                size_bytes: 2,
                author: "pipeline".into(),
                message: String::new(),
            },
            upload: None,
            options: Box::new(RolloutOptions::default()),
            files: None,
        });
    }

    pub fn rollout(&self) -> Option<&Arc<Rollout>> {
        self.state.latest_rollout(&self.fleet)
    }

    pub fn register(&mut self, node_id: NodeId, zone: Option<usize>, ephemeral: bool) {
        self.apply(Command::RegisterNodeWith {
            registration: NodeRegistration {
                node_id,
                store_id: Uuid::nil(),
                fleet: self.fleet.clone(),
                name: format!("gw-{:05}", node_id.0.as_u128()),
                gateway_address: String::new(),
                gossip_address: String::new(),
                gateway: self.gateway,
                gateway_version: String::new(),
                version: String::new(),
                lease_until_ms: 2 * START_MS,
            },
            profile: NodeProfile {
                ephemeral,
                ..NodeProfile::default()
            },
        });
        if let Some(zone) = zone {
            let labels = [("zone".to_owned(), format!("zone-{zone}"))].into();
            self.apply(Command::SetLabels { node_id, labels });
        }
    }

    pub fn stop(&mut self, node_id: NodeId) {
        let until_ms = self.state.node(node_id).map_or(0, |it| it.lease_until_ms);
        self.apply(Command::ReturnLease {
            node_id,
            until_ms,
            hold_seat: true,
        });
    }

    pub fn kill(&mut self, node_id: NodeId) {
        self.apply(Command::SetNodeState {
            node_id,
            from: NodeState::Active,
            from_since_ms: self.state.node(node_id).map_or(0, |it| it.state_since_ms),
            to: NodeState::Unreachable,
            reason: String::new(),
        });
    }

    /// If the node has a new order, acknowledges it and returns its version.
    pub fn follow_order(&mut self, node_id: NodeId) -> Option<u64> {
        let node = self.state.node(node_id)?;
        let order = self.state.order(node);
        if (node.applied.as_ref()).is_some_and(|it| it.generation >= order.generation) {
            return None;
        }
        self.apply(Command::AcknowledgeVersion {
            node_id,
            epoch: self.state.meta().epoch,
            generation: order.generation,
            number: order.version,
            digest: self.state.version(&self.fleet, order.version)?.digest,
            rendered: Digest::default(),
            refusal: None,
        });
        Some(order.version)
    }

    /// Reports a sample. As with a real node, the sample carries no valid generation if the node switched during it.
    pub fn report(&mut self, node_id: NodeId, stream: SampleStreamId, sample: StatisticsSample) {
        let applied = self.state.node(node_id).and_then(|it| it.applied.as_ref());
        let applied_before = applied.filter(|it| it.at_ms < sample.start_ms);
        let generation = Some(applied_before.map_or(0, |it| it.generation));
        let live = [LiveSample::from_sample(&sample)];
        self.live
            .add(self.now, &self.fleet, (node_id, stream), &live);
        if let Some(evidence) = &mut self.evidence {
            let reported = ReportedSample {
                node_id,
                stream,
                sample: &live[0],
                generation,
            };
            evidence.add(&self.state, reported, self.now);
        }
        self.apply(Command::RecordStatistics {
            node_id,
            stream,
            samples: vec![sample],
        });
    }

    /// Takes the planner's next step, if there is one.
    pub fn step(&mut self) -> bool {
        let Some(rollout) = self.rollout().cloned() else {
            return false;
        };
        let is_stale =
            |it: &mut RolloutWindowStatistics| !rollout.is_judged() || !it.is_for(&rollout);
        if self.evidence.take_if(is_stale).is_some() {
            self.judgement = None;
        }
        if rollout.is_judged() {
            let begin = || RolloutWindowStatistics::new(&self.state, &rollout, START_MS);
            let evidence = self.evidence.get_or_insert_with(begin);
            evidence.track_new_nodes(&self.state, &rollout, self.now);
            if evidence.advance(&self.state, self.now) {
                let live = self.live.steps_of(&self.fleet);
                self.history.update(&self.state, &rollout, Some(&live));
                let judgement = evidence.judge(&self.state, &rollout, &self.history, &self.impact);
                self.judgement = Some(judgement);
            }
        }
        let observed = Observations {
            prepared: &rollout.members().map(|it| (it.id, None)).collect(),
            judgement: self.judgement.as_ref(),
            checks: &BTreeMap::new(),
            leading_since_ms: START_MS,
            grace_ms: krakend_domain::NodeLifeCycleTimeouts::default().grace_ms,
        };
        let Some(step) = next_step(&rollout, &self.state, &observed, self.now) else {
            return false;
        };
        self.apply(Command::AdvanceRollout {
            fleet: self.fleet.clone(),
            id: rollout.id,
            revision: rollout.revision,
            step: Box::new(step),
        });
        true
    }
}

/// The commands that form a group at the newest feature level, with a licence for any fleet.
pub fn bootstrap() -> [Command; 3] {
    let first_token = TokenRecord {
        id: Uuid::from_u128(1),
        name: "admin".into(),
        role: TokenRole::Admin,
        sha256: Digest::default(),
        created_by: "bootstrap".into(),
        expires_ms: None,
    };
    let claims = LicenseClaims {
        subscriber: "Bench".into(),
        level: "business".into(),
        max_nodes: 10_000,
        features: Vec::new(),
        not_before_ms: 0,
        expires_ms: 2 * START_MS,
        grace_days: None,
    };
    [
        Command::Bootstrap {
            group_id: Uuid::from_u128(1),
            first_token,
        },
        Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL,
            by: "admin".into(),
        },
        Command::InstallLicense(LicenseRecord {
            token: String::new(),
            claims,
            installed_by: "admin".into(),
            installed_ms: START_MS,
        }),
    ]
}
