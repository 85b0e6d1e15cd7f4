//! The test harness for rollouts: the real state machine, planner and judge, with simulated nodes.

mod added_hosts;
mod attribution;
mod back_to_back;
mod baselines;
mod declarations;
mod default_policy;
mod enforcement;
mod evidence;
mod exemptions;
mod judging;
mod late_failures;
mod life_cycle;
mod membership;
mod planning;
mod properties;
mod renewals;
mod repeated_jobs;
mod serving;
mod shared_backends;
mod special_cases;
mod team_queue;
mod team_rollbacks;
mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::*;
use crate::{
    ClusterState, Command, CommandError, CommandOutput, EventKind, FEATURE_LEVEL, LicenseClaims,
    LicenseRecord, LiveSample, LiveSeries, LogEntry, NodeProfile, NodeRegistration, NodeState,
    SampleStreamId, StatisticsSample, VersionPublication,
};
use traffic::TestTraffic;

const START_MS: Millis = 1_800_000_000_000;
/// Nodes from this number on are ephemeral.
const FIRST_POD: usize = 5_000;
const SAMPLE_MS: u64 = 10_000;

struct TestFleet {
    state: ClusterState,
    /// The records that write-behind would have persisted, by key.
    stored: BTreeMap<Vec<u8>, Vec<u8>>,
    index: u64,
    now: Millis,
    leading_since_ms: Millis,
    grace_ms: u64,
    evidence: Option<RolloutWindowStatistics>,
    judgement: Option<RolloutJudgement>,
    prepare_errors: BTreeMap<NodeId, String>,
    live: LiveSeries,
    /// The traffic history, and the id of the rollout that it belongs to.
    history: (u64, TrafficHistory),
    impact: ChangeImpact,
    checks: BTreeMap<String, CheckResult>,
    /// Counts the starts of each node's process.
    runs: BTreeMap<NodeId, u128>,
}

fn fleet() -> FleetName {
    FleetName::default_fleet()
}

fn id(number: usize) -> NodeId {
    NodeId(Uuid::from_u128(number as u128 + 100))
}

fn canary_of_one() -> RolloutPolicy {
    RolloutPolicy {
        canary: Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1))),
        verify_s: Some(60),
        ..RolloutPolicy::default()
    }
}

impl TestFleet {
    /// Creates a fleet in three zones whose nodes all serve v1. Without a policy it opts out of the
    /// default.
    fn new(nodes: usize, policy: Option<RolloutPolicy>) -> Self {
        let mut world = Self {
            state: ClusterState::default(),
            stored: BTreeMap::new(),
            index: 0,
            now: START_MS,
            leading_since_ms: START_MS,
            grace_ms: 60_000,
            evidence: None,
            judgement: None,
            prepare_errors: BTreeMap::new(),
            live: LiveSeries::new(START_MS, u64::MAX),
            history: Default::default(),
            impact: ChangeImpact::default(),
            checks: BTreeMap::new(),
            runs: BTreeMap::new(),
        };
        let policy = policy.or(Some(RolloutPolicy::opt_out()));
        world.bootstrap();
        (0..nodes).for_each(|number| world.join(number));
        world
            .publish(1, RolloutOptions::default())
            .expect("published");
        world.acknowledge_all();
        let by = "maria".into();
        world.apply_ok(Command::SetPolicy {
            fleet: fleet(),
            policy,
            by,
        });
        world
    }

    fn bootstrap(&mut self) {
        self.apply_ok(Command::test_bootstrap());
        let (level, by) = (FEATURE_LEVEL, "admin".into());
        self.apply_ok(Command::RaiseFeatureLevel { level, by });
        self.apply_ok(Command::InstallLicense(LicenseRecord {
            token: String::new(),
            claims: LicenseClaims {
                subscriber: "Acme".into(),
                level: "business".into(),
                max_nodes: 10_000,
                features: Vec::new(),
                not_before_ms: 0,
                expires_ms: 2 * START_MS,
                grace_days: None,
            },
            installed_by: "admin".into(),
            installed_ms: START_MS,
        }));
    }

    fn join(&mut self, number: usize) {
        let profile = NodeProfile {
            ephemeral: number >= FIRST_POD,
            ..NodeProfile::default()
        };
        let registration = NodeRegistration {
            node_id: id(number),
            store_id: Uuid::nil(),
            fleet: fleet(),
            name: format!("gw-{number:04}"),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway: GatewayKind::Embedded,
            gateway_version: String::new(),
            version: String::new(),
            lease_until_ms: 2 * START_MS,
        };
        self.apply_ok(Command::RegisterNodeWith {
            registration,
            profile,
        });
        // Nodes with adjacent names share a zone, so that sorting by name alone would not spread a batch over zones.
        let labels = [("zone".to_owned(), format!("z{}", number / 2 % 3))].into();
        self.apply_ok(Command::SetLabels {
            node_id: id(number),
            labels,
        });
    }

    fn apply(&mut self, command: Command) -> Result<CommandOutput, CommandError> {
        self.index += 1;
        let entry = LogEntry {
            time_ms: self.now,
            command,
        };
        let outcome = self.state.apply(self.index, &entry);
        for key in outcome.changed {
            match self.state.encode_record(&key) {
                Some(value) => self.stored.insert(key.to_bytes(), value),
                None => self.stored.remove(&key.to_bytes()),
            };
        }
        outcome.result
    }

    fn apply_ok(&mut self, command: Command) -> CommandOutput {
        self.apply(command).expect("applied")
    }

    fn publish(
        &mut self,
        content: u8,
        options: RolloutOptions,
    ) -> Result<CommandOutput, CommandError> {
        self.publish_with(content, options, JudgeOptions::default())
    }

    fn publish_with(
        &mut self,
        content: u8,
        options: RolloutOptions,
        judge_options: JudgeOptions,
    ) -> Result<CommandOutput, CommandError> {
        self.apply(
            self.publish_command(content, options)
                .with_judge_options(judge_options),
        )
    }

    fn publish_command(&self, content: u8, options: RolloutOptions) -> Command {
        let publication = VersionPublication {
            fleet: fleet(),
            parent: self.state.newest_version(&fleet()).map(|it| it.digest),
            digest: Digest([content; 32]),
            body: Bytes::from_static(b"body"),
            size_bytes: 4,
            author: "maria".into(),
            message: String::new(),
        };
        Command::PublishWith {
            publication,
            upload: None,
            options: Box::new(options),
            files: None,
        }
    }

    fn steer(&mut self, action: RolloutAction) -> Result<CommandOutput, CommandError> {
        self.apply(Command::SteerRollout {
            fleet: fleet(),
            id: self.rollout().id,
            action,
            by: "jonas".into(),
            attended: false,
        })
    }

    fn rollout(&self) -> Arc<Rollout> {
        self.state
            .rollouts(&fleet())
            .next()
            .expect("a rollout")
            .clone()
    }

    fn reason(&self) -> String {
        let rollout = self.rollout();
        rollout
            .reason
            .as_ref()
            .map(RolloutReason::to_string)
            .unwrap_or_default()
    }

    fn active(&self) -> Vec<NodeRecord> {
        let active = self
            .state
            .nodes()
            .filter(|it| it.state == NodeState::Active);
        active.cloned().collect()
    }

    /// The version that each active node serves.
    fn serving(&self) -> Vec<u64> {
        let version = |node: NodeRecord| node.applied.map_or(0, |it| it.number);
        self.active().into_iter().map(version).collect()
    }

    fn events(&self, kind: EventKind) -> usize {
        self.state.events().filter(|it| it.kind == kind).count()
    }

    fn set_state(&mut self, number: usize, to: NodeState) {
        let node = self.state.node(id(number)).expect("a node");
        self.apply_ok(Command::SetNodeState {
            node_id: node.id,
            from: node.state,
            from_since_ms: node.state_since_ms,
            to,
            reason: String::new(),
        });
    }

    /// Stops the node cleanly.
    fn stop(&mut self, number: usize) {
        let node = self.state.node(id(number)).expect("a node");
        self.apply_ok(Command::ReturnLease {
            node_id: node.id,
            until_ms: node.lease_until_ms,
            hold_seat: true,
        });
    }

    /// Simulates a node that applies its order, or refuses it with `refusal`. Asserts that the order is not older than the last one
    /// that the node acknowledged.
    fn acknowledge(&mut self, node: &NodeRecord, refusal: Option<&str>) {
        let order = self.state.order(node);
        let acknowledged = node.applied.as_ref().map_or(0, |it| it.generation);
        assert!(
            order.generation >= acknowledged,
            "{order:?} after {acknowledged}"
        );
        if order.generation == acknowledged {
            assert_eq!(
                node.applied.as_ref().map(|it| it.number),
                Some(order.version)
            );
            return;
        }
        self.apply_ok(Command::AcknowledgeVersion {
            node_id: node.id,
            epoch: self.state.meta().epoch,
            generation: order.generation,
            number: order.version,
            digest: self
                .state
                .version(&fleet(), order.version)
                .map_or_else(Digest::default, |it| it.digest),
            rendered: Digest::default(),
            refusal: refusal.map(Into::into),
        });
    }

    fn acknowledge_all(&mut self) {
        for node in self.active() {
            self.acknowledge(&node, None);
        }
    }

    /// Simulates a leader failover: the new leader has only the persisted records, and none of the in-memory state.
    fn fail_over(&mut self) {
        let stored = ClusterState::from_records(self.stored.clone()).expect("readable");
        assert!(
            stored.records().eq(self.state.records()),
            "a change was not stored"
        );
        (self.state, self.leading_since_ms) = (stored, self.now);
        (self.evidence, self.judgement) = (None, None);
        (self.live, self.history) = (LiveSeries::new(self.now, u64::MAX), Default::default());
    }

    /// The command that the leader would propose next.
    fn next_command(&mut self) -> Option<Command> {
        let rollout = self.state.latest_rollout(&fleet())?.clone();
        if (self.evidence)
            .take_if(|it| !rollout.is_judged() || !it.is_for(&rollout))
            .is_some()
        {
            self.judgement = None;
        }
        if rollout.is_judged() {
            let begin =
                || RolloutWindowStatistics::new(&self.state, &rollout, self.leading_since_ms);
            let evidence = self.evidence.get_or_insert_with(begin);
            evidence.track_new_nodes(&self.state, &rollout, self.now);
            if evidence.advance(&self.state, self.now) {
                if self.history.0 != rollout.id {
                    self.history = (rollout.id, TrafficHistory::default());
                }
                let history = &mut self.history.1;
                history.update(&self.state, &rollout, Some(&self.live.steps_of(&fleet())));
                self.judgement = Some(evidence.judge(&self.state, &rollout, history, &self.impact));
            }
        }
        let prepared = rollout
            .members()
            .map(|it| (it.id, self.prepare_errors.get(&it.id).cloned()));
        let observed = Observations {
            prepared: &prepared.collect(),
            judgement: self.judgement.as_ref(),
            checks: &self.checks,
            leading_since_ms: self.leading_since_ms,
            grace_ms: self.grace_ms,
        };
        let step = next_step(&rollout, &self.state, &observed, self.now)?;
        Some(Command::AdvanceRollout {
            fleet: fleet(),
            id: rollout.id,
            revision: rollout.revision,
            step: Box::new(step),
        })
    }

    /// Runs the leader and the nodes until nothing more happens without advancing the clock.
    fn settle(&mut self) {
        self.acknowledge_all();
        while let Some(step) = self.next_command() {
            self.apply_ok(step);
            self.acknowledge_all();
        }
    }

    fn report(&mut self, node: &NodeRecord, sample: StatisticsSample) {
        let run = self.runs.get(&node.id).copied().unwrap_or(0);
        let (stream, live) = (
            SampleStreamId(Uuid::from_u128(run)),
            [LiveSample::from_sample(&sample)],
        );
        self.live.add(self.now, &fleet(), (node.id, stream), &live);
        if let Some(evidence) = &mut self.evidence {
            let reported = ReportedSample {
                node_id: node.id,
                stream,
                sample: &live[0],
                generation: node.applied.as_ref().map(|it| it.generation),
            };
            evidence.add(&self.state, reported, self.now);
        }
        let (node_id, samples) = (node.id, vec![sample]);
        self.apply_ok(Command::RecordStatistics {
            node_id,
            stream,
            samples,
        });
    }

    /// Advances the clock while nodes report samples. `traffic` is called with the version that a node serves.
    fn run(&mut self, seconds: u64, mut traffic: impl FnMut(u64) -> TestTraffic) {
        self.run_each(seconds, |_, version| traffic(version));
    }

    /// Like `run`, but `traffic` also gets the node's index. Index 0 is the canary.
    fn run_each(&mut self, seconds: u64, mut traffic: impl FnMut(usize, u64) -> TestTraffic) {
        self.settle();
        for _ in 0..seconds * 1_000 / SAMPLE_MS {
            self.now += SAMPLE_MS;
            for (index, (node, version)) in self.active().iter().zip(self.serving()).enumerate() {
                self.report(node, traffic(index, version).sample(self.now - SAMPLE_MS));
            }
            self.settle();
        }
    }

    fn run_healthy(&mut self, seconds: u64) {
        self.run(seconds, |_| TestTraffic::healthy());
    }
}

fn expecting(expectation: &str) -> JudgeOptions {
    JudgeOptions {
        expected: vec![expectation.parse().expect("an expectation")],
        ..JudgeOptions::default()
    }
}
