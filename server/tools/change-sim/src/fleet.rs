//! The simulated nodes and their traffic, and the leader that drives the real planners.

use std::collections::BTreeMap;

use krakend_domain::{
    ClusterState, Command, Digest, FindingKind, FindingSubject, FleetName, GatewayKind,
    JudgeVerdict, Millis, NodeId, NodeProfile, NodeRecord, NodeRef, NodeRegistration, NodeState,
    Observations, RequestRatio, Rollout, RolloutJudgement, RolloutReason, RolloutStep,
    TrafficComparison, next_step,
};
use krakend_publishing::{FleetComposer, advance_queue, document::parse_document};
use uuid::Uuid;

use crate::content::{Content, Slot, View};
use crate::group::{Caller, FOREVER_MS, Group, complete};

pub fn fleet() -> FleetName {
    FleetName::default_fleet()
}

/// What the leader or the nodes have just done by themselves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    NodesResponded,
    NodesRefused,
    CanaryFailed,
    PreparationFailed,
    WatchFailed,
    Advanced,
}

#[derive(Default)]
pub struct SimulatedFleet {
    pub group: Group,
    pub is_quiet: bool,
    pub leading_since_ms: Millis,
    started_nodes: u128,
    /// The epoch and the generation of the last order that each node has responded to.
    responses: BTreeMap<NodeId, (u64, u64)>,
    views: BTreeMap<Digest, View>,
}

pub fn active_nodes(state: &ClusterState) -> Vec<NodeRecord> {
    let active = state.nodes().filter(|node| node.state == NodeState::Active);
    active.cloned().collect()
}

impl SimulatedFleet {
    /// The content of a version. It is empty if the version is unknown.
    pub fn view(&mut self, number: u64) -> View {
        let Some(version) = self.group.state().version(&fleet(), number) else {
            return View::default();
        };
        let read =
            || View::of(&parse_document(version).expect("an ordered version has a document"));
        *self.views.entry(version.digest).or_insert_with(read)
    }

    pub fn set_nodes(&mut self, count: usize) {
        let active = active_nodes(self.group.state());
        for node in active.iter().skip(count) {
            self.group.must(Command::LeaveNode {
                node_id: node.id,
                hold_seat: false,
            });
        }
        let gateway = self.group.state().declared_gateway(&fleet());
        for _ in active.len()..count {
            self.started_nodes += 1;
            let id = NodeId(Uuid::from_u128(1_000 + self.started_nodes));
            self.register(id, gateway.unwrap_or(GatewayKind::Embedded));
        }
    }

    fn register(&mut self, node_id: NodeId, gateway: GatewayKind) {
        let registration = NodeRegistration {
            node_id,
            store_id: Uuid::nil(),
            fleet: fleet(),
            name: format!("gateway-{}", node_id.0.as_u128()),
            gateway_address: String::new(),
            gossip_address: String::new(),
            gateway,
            gateway_version: String::new(),
            version: String::new(),
            lease_until_ms: FOREVER_MS,
        };
        let profile = NodeProfile {
            capabilities: krakend_domain::NodeCapability::announced().collect(),
            ..NodeProfile::default()
        };
        self.group.must(Command::RegisterNodeWith {
            registration,
            profile,
        });
    }

    /// Takes one step, or returns `None` if everything waits for time or for a person.
    pub fn work(&mut self) -> Option<Work> {
        self.follow_orders()
            .or_else(|| self.advance_rollout())
            .or_else(|| self.advance_queue())
    }

    fn follow_orders(&mut self) -> Option<Work> {
        let mut work = None;
        for node in active_nodes(self.group.state()) {
            let state = self.group.state();
            let order = state.order(&node);
            let epoch = state.meta().epoch;
            let Some(digest) = state
                .version(&fleet(), order.version)
                .map(|version| version.digest)
            else {
                continue;
            };
            let response = (epoch, order.generation);
            if self.responses.insert(node.id, response) == Some(response) {
                continue;
            }
            let refuses = self.view(order.version).is_refused_by_nodes();
            if let Some(gateway) = order.gateway.filter(|gateway| *gateway != node.gateway) {
                self.register(node.id, gateway);
            }
            self.group.must(Command::AcknowledgeVersion {
                node_id: node.id,
                epoch,
                generation: order.generation,
                number: order.version,
                digest,
                rendered: digest,
                refusal: refuses.then(|| "a secret is missing".into()),
            });
            if refuses {
                return Some(Work::NodesRefused);
            }
            work = Some(Work::NodesResponded);
        }
        work
    }

    fn advance_rollout(&mut self) -> Option<Work> {
        let rollout = self.group.state().latest_rollout(&fleet())?.clone();
        if rollout.is_finished() && !rollout.is_watched() {
            return None;
        }
        let refusal = rollout.is_in_progress() && self.view(rollout.version).is_refused_by_nodes();
        let refusal = refusal.then(|| String::from("a secret is missing"));
        let mut prepared = BTreeMap::new();
        if !self.group.state().awaits_review(&rollout) {
            prepared.extend(rollout.members().map(|member| (member.id, refusal.clone())));
        }
        let judgement = self.judge(&rollout);
        let observed = Observations {
            prepared: &prepared,
            judgement: judgement.as_ref(),
            checks: &BTreeMap::new(),
            leading_since_ms: self.leading_since_ms,
            grace_ms: 60_000,
        };
        let step = next_step(&rollout, self.group.state(), &observed, self.group.now)?;
        let work = match step.without_details() {
            RolloutStep::Fail(..) if rollout.is_watched() => Work::WatchFailed,
            RolloutStep::Fail(RolloutReason::Errors { .. }, _) => Work::CanaryFailed,
            RolloutStep::Fail(RolloutReason::NotPrepared { .. }, _) => Work::PreparationFailed,
            _ => Work::Advanced,
        };
        self.group.must(Command::AdvanceRollout {
            fleet: fleet(),
            id: rollout.id,
            revision: rollout.revision,
            step: Box::new(step),
        });
        Some(work)
    }

    /// Stands in for the statistics and their judge, which have a benchmark of their own.
    fn judge(&mut self, rollout: &Rollout) -> Option<RolloutJudgement> {
        let since_ms = rollout.since_ms.max(self.leading_since_ms);
        if !rollout.is_judged() || self.group.now <= since_ms {
            return None;
        }
        let verdict = match self.finding(rollout) {
            _ if self.is_quiet => JudgeVerdict::Quiet,
            Some(finding) if !rollout.accepted.contains(&finding) => JudgeVerdict::Worse(finding),
            _ if rollout.is_watched() => return None,
            _ => JudgeVerdict::Healthy,
        };
        Some(RolloutJudgement {
            comparison: TrafficComparison {
                since_ms,
                until_ms: self.group.now,
                quiet: self.is_quiet,
                ..TrafficComparison::default()
            },
            details: Default::default(),
            verdict,
        })
    }

    fn finding(&mut self, rollout: &Rollout) -> Option<RolloutReason> {
        let old = self.view(rollout.from);
        let new = self.view(rollout.version);
        let mut changed = Slot::ALL
            .into_iter()
            .filter(|slot| old.get(*slot) != new.get(*slot))
            .filter_map(|slot| Some((slot, new.get(slot)?)));
        if rollout.is_watched() {
            changed.find(|(_, content)| content.crashes_after_rollout())?;
            let member = rollout.members().next()?;
            let node = NodeRef {
                id: member.id,
                name: member.name.clone(),
            };
            return Some(RolloutReason::Restarts { node, restarts: 3 });
        }
        let options = self.group.state().judge_options(rollout);
        let is_failure = |(slot, content): &(Slot, Content)| {
            content.fails_canary()
                && !options.expects(FindingKind::Errors, Some(("GET", slot.path())))
        };
        let (slot, content) = changed.find(is_failure)?;
        let mut subject = FindingSubject::AllEndpoints;
        if content.has_attributable_failure() {
            subject = FindingSubject::Endpoint {
                method: "GET".into(),
                path: slot.path().into(),
            };
        }
        Some(RolloutReason::Errors {
            subject,
            new: RequestRatio {
                count: 90,
                total: 100,
            },
            old: RequestRatio {
                count: 0,
                total: 100,
            },
        })
    }

    fn advance_queue(&mut self) -> Option<Work> {
        let step = self
            .group
            .state()
            .next_queue_step(&fleet(), self.group.now)?;
        let composer = FleetComposer::new(self.group.state(), &fleet());
        let leader = Caller::new(&mut self.group, None, false);
        // A step that fails is planned again, which ends as a livelock.
        let _ = complete(advance_queue(&leader, &composer, step));
        Some(Work::Advanced)
    }
}
