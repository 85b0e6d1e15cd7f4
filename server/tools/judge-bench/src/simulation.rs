//! Runs one scenario from its history to the end of its rollout.

use krakend_domain::{Millis, NodeId, Rollout, RolloutPhase, RolloutReason, SampleStreamId};
use uuid::Uuid;

use crate::cluster::SimulatedCluster;
use crate::documents;
use crate::random::SeededRng;
use crate::scenario::{NodeMaintenance, RolloutScenario};
use crate::traffic::{FaultDamage, SAMPLE_MS, SimulatedGateway, TrafficGenerator};

/// How much of the one-hour watch period after completion is simulated.
const WATCH_MS: u64 = 600_000;
/// A rollout that makes no progress for this long counts as stuck.
const STUCK_TIMEOUT_MS: u64 = 900_000;
/// A pause is needless unless an incident made requests fail at most this long before.
const MAX_OUTAGE_AGE_MS: u64 = 30_000;
/// A fault counts towards the goals only if it affects at least this many requests in the first window.
const MIN_AFFECTED_REQUESTS: f64 = 20.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RolloutEnding {
    Completed,
    RolledBack,
    /// The rollout is still waiting for traffic, a baseline or a backend.
    NotJudged,
}

/// The result of one scenario.
#[derive(Clone, Debug)]
pub struct ScenarioOutcome {
    pub ending: RolloutEnding,
    pub reason: Option<RolloutReason>,
    pub has_needless_pause: bool,
    /// Whether the fault affects 20 requests or more in the first window, and at least doubles its endpoints' failures.
    pub is_severe: bool,
    /// The time from the first switch, or from a fault's late onset, to the decision to roll back.
    pub rollback_after_ms: Option<u64>,
    /// The time from the publication to the rollout's completion.
    pub duration_ms: Option<u64>,
}

struct SimulatedNode {
    id: NodeId,
    stream: SampleStreamId,
    gateway: SimulatedGateway,
}

struct RolloutSimulation<'s> {
    scenario: &'s RolloutScenario,
    cluster: SimulatedCluster,
    traffic: TrafficGenerator<'s>,
    random: SeededRng,
    nodes: Vec<SimulatedNode>,
    last_id: u128,
    /// The number of nodes that have been restarted or replaced.
    maintained: usize,
    first_switch_ms: Option<Millis>,
    /// The damage summed over the first window's samples with an active fault, and the number of those samples.
    damage: FaultDamage,
    damaged_samples: u64,
}

pub fn simulate(scenario: &RolloutScenario) -> ScenarioOutcome {
    let mut cluster = SimulatedCluster::new(scenario.gateway, scenario.policy.clone());
    cluster.impact = documents::impact(scenario);
    cluster.publish(1);
    let mut simulation = RolloutSimulation {
        scenario,
        cluster,
        traffic: TrafficGenerator::new(scenario),
        random: SeededRng::new(scenario.seed, 3),
        nodes: Vec::new(),
        last_id: 0,
        maintained: 0,
        first_switch_ms: None,
        damage: FaultDamage::default(),
        damaged_samples: 0,
    };
    for plan in &scenario.nodes {
        let node = simulation.start_node(SimulatedGateway::new(*plan), None);
        simulation.nodes.push(node);
    }
    simulation.settle();
    (0..scenario.history_s * 1_000 / SAMPLE_MS).for_each(|_| simulation.run_sample());
    simulation.cluster.now += scenario.history_s * 1_000 % SAMPLE_MS;
    simulation.cluster.publish(2);
    simulation.settle();
    simulation.run_rollout()
}

impl RolloutSimulation<'_> {
    fn rollout(&self) -> &Rollout {
        self.cluster.rollout().expect("the policy stages version 2")
    }

    fn start_node(&mut self, gateway: SimulatedGateway, id: Option<NodeId>) -> SimulatedNode {
        self.last_id += 1;
        let fresh = Uuid::from_u128(self.last_id);
        let id = id.unwrap_or(NodeId(fresh));
        let is_pod = matches!(self.scenario.maintenance, NodeMaintenance::PodChurn { .. });
        let zone = self.scenario.has_zone_labels.then_some(gateway.plan.zone);
        self.cluster.register(id, zone, is_pod);
        let stream = SampleStreamId(fresh);
        SimulatedNode {
            id,
            stream,
            gateway,
        }
    }

    /// Runs the leader and the nodes until nothing more happens without advancing the clock.
    fn settle(&mut self) {
        loop {
            for node in &mut self.nodes {
                let is_new = self.cluster.follow_order(node.id).map(|it| it == 2);
                if let Some(is_new) = is_new.filter(|it| *it != node.gateway.switched_ms.is_some())
                {
                    let now = self.cluster.now;
                    node.gateway.switch(self.scenario.gateway, is_new, now);
                    self.first_switch_ms.get_or_insert(now);
                }
            }
            if !self.cluster.step() {
                return;
            }
        }
    }

    /// Samples end at multiples of their length, and reach the leader a moment later.
    fn run_sample(&mut self) {
        let start_ms = self.cluster.now - self.cluster.now % SAMPLE_MS;
        self.cluster.now = start_ms + SAMPLE_MS + 100;
        self.traffic.advance(start_ms);
        let rollout = self.cluster.rollout();
        let is_first_window = rollout.is_some_and(|it| it.batch_index == 0 && it.is_in_progress());
        let mut is_damaged = false;
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let (sample, damage) = self.traffic.sample(index, &mut node.gateway, start_ms);
            self.cluster.report(node.id, node.stream, sample);
            if is_first_window && damage.affected > 0.0 {
                self.damage.affected += damage.affected;
                self.damage.usual += damage.usual;
                is_damaged = true;
            }
        }
        self.damaged_samples += u64::from(is_damaged);
        self.settle();
    }

    fn maintain(&mut self) {
        let elapsed_s = (self.cluster.now - self.rollout().started_ms) / 1_000;
        let count = self.nodes.len();
        let (due, is_pod) = match self.scenario.maintenance {
            NodeMaintenance::None => return,
            NodeMaintenance::Restarts { after_s } => {
                (elapsed_s.saturating_sub(after_s) / 10, false)
            }
            NodeMaintenance::PodChurn { interval_s } => (elapsed_s / interval_s, true),
        };
        while self.maintained < count.min(due as usize * count.div_ceil(20)) {
            let index = (self.maintained + self.scenario.seed as usize % count) % count;
            self.maintained += 1;
            let (id, old) = (self.nodes[index].id, self.nodes[index].gateway.clone());
            // Only old nodes are killed. A killed canary counts as crashed by design, so it would not test the judge.
            if is_pod && old.switched_ms.is_none() && self.random.chance(0.2) {
                self.cluster.kill(id);
            } else {
                self.cluster.stop(id);
            }
            let gateway = SimulatedGateway {
                reset_ms: Some(self.cluster.now),
                switched_ms: old.switched_ms.filter(|_| !is_pod),
                ..SimulatedGateway::new(old.plan)
            };
            self.nodes[index] = self.start_node(gateway, (!is_pod).then_some(id));
            self.traffic.reconnect(index);
            self.settle();
        }
    }

    fn run_rollout(mut self) -> ScenarioOutcome {
        let (mut has_needless_pause, mut was_paused) = (false, false);
        let mut progress = (0, self.cluster.now);
        let ending = loop {
            self.run_sample();
            self.maintain();
            let (rollout, now) = (self.rollout(), self.cluster.now);
            let outage = self.traffic.last_outage_ms;
            let is_justified = outage.is_some_and(|it| now <= it + MAX_OUTAGE_AGE_MS);
            has_needless_pause |= rollout.is_paused() && !was_paused && !is_justified;
            was_paused = rollout.is_paused();
            if rollout.batch_index != progress.0 {
                progress = (rollout.batch_index, now);
            }
            let watch_ms = if self.scenario.fault.is_some() {
                0
            } else {
                WATCH_MS
            };
            if rollout.has_failed() {
                break RolloutEnding::RolledBack;
            } else if rollout.phase == RolloutPhase::Complete {
                if rollout.ended_ms.is_some_and(|it| now >= it + watch_ms) {
                    break RolloutEnding::Completed;
                }
            } else if now >= progress.1 + 3 * rollout.rules.verify_ms + STUCK_TIMEOUT_MS {
                break RolloutEnding::NotJudged;
            }
        };
        let rollout = self.rollout();
        let delay_ms = self.scenario.fault.map_or(0, |it| it.delay_s * 1_000);
        let onset_ms = self.first_switch_ms.map(|it| it + delay_ms);
        ScenarioOutcome {
            ending,
            reason: rollout.reason.clone(),
            has_needless_pause,
            is_severe: self.is_severe(delay_ms),
            rollback_after_ms: (onset_ms.filter(|_| ending == RolloutEnding::RolledBack))
                .map(|it| self.cluster.now.saturating_sub(it)),
            duration_ms: (rollout
                .ended_ms
                .filter(|_| ending == RolloutEnding::Completed))
            .map(|it| it - rollout.started_ms),
        }
    }

    /// Scales the damage to the planned window, so that the result does not depend on when the judge ends the window.
    fn is_severe(&self, delay_ms: u64) -> bool {
        let window_ms = self.rollout().rules.verify_ms;
        let measured_ms = (self.damaged_samples * SAMPLE_MS).max(1) as f64;
        let affected = self.damage.affected * window_ms.saturating_sub(delay_ms) as f64;
        let usual = self.damage.usual * window_ms as f64;
        affected / measured_ms >= MIN_AFFECTED_REQUESTS && affected >= usual
    }
}
