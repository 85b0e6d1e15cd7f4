//! Replays recorded visits at their clients' rates, through the publication and the rollout of one edit.

use std::collections::BTreeMap;

use anyhow::{Result, anyhow};
use bytes::Bytes;
use krakend_domain::{
    Command, GatewayKind, InputReport, MINUTE_MS, NodeId, RolloutChange, RolloutPhase,
    RolloutPolicy, SampleStreamId,
};
use krakend_judge_bench::{SeededRng, SimulatedCluster};
use serde::Serialize;
use uuid::Uuid;

use crate::publisher::Publisher;
use crate::recording::{Recording, add_sample, empty_sample};

const NODES: u128 = 3;
const SAMPLE_MS: u64 = 10_000;
/// A node samples the names of one request a second for each endpoint.
const INPUTS_PER_SAMPLE: u64 = 10;
const HISTORY_MS: u64 = 15 * MINUTE_MS;
/// A rollout that has not ended by then waits for an operator.
const MAX_ROLLOUT_MS: u64 = 60 * MINUTE_MS;

pub struct RecordedVersion {
    pub document: Bytes,
    pub recording: Recording,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Ending {
    /// No node has served it.
    Refused,
    StoppedInCanary,
    StoppedLater,
    Completed,
}

#[derive(Debug, Serialize)]
pub struct EditOutcome {
    pub ending: Ending,
    /// The refusal or the finding.
    pub reason: String,
    /// The consequences of which `config check` has warned.
    pub warnings: Vec<String>,
}

struct SimulatedNode {
    id: NodeId,
    is_switched: bool,
}

pub struct EditSimulation<'r> {
    cluster: SimulatedCluster,
    nodes: Vec<SimulatedNode>,
    random: SeededRng,
    /// Each client's requests a minute.
    rates: &'r [f64],
    old: &'r RecordedVersion,
    new: &'r RecordedVersion,
}

impl<'r> EditSimulation<'r> {
    pub fn new(
        gateway: GatewayKind,
        seed: u64,
        rates: &'r [f64],
        [old, new]: [&'r RecordedVersion; 2],
    ) -> Self {
        let policy = RolloutPolicy {
            recommended: true,
            ..RolloutPolicy::default()
        };
        let cluster = SimulatedCluster::new(gateway, policy);
        Self {
            cluster,
            nodes: Vec::new(),
            random: SeededRng::new(seed, 0),
            rates,
            old,
            new,
        }
    }

    pub async fn run(mut self) -> Result<EditOutcome> {
        let published = Publisher::new(&mut self.cluster)
            .publish(&self.old.document)
            .await;
        published.map_err(|refusal| anyhow!("the suite's document is refused: {refusal}"))?;
        for number in 1..=NODES {
            let id = NodeId(Uuid::from_u128(number));
            self.cluster.register(id, None, false);
            let is_switched = false;
            self.nodes.push(SimulatedNode { id, is_switched });
        }
        self.settle();
        for _ in 0..HISTORY_MS / SAMPLE_MS {
            self.run_sample();
        }
        self.cluster.impact = krakend_publishing::diff::impact(
            serde_json::from_slice(&self.old.document)?,
            serde_json::from_slice(&self.new.document)?,
            RolloutChange::Version,
        );
        let publisher = Publisher::new(&mut self.cluster);
        let warnings = publisher.consequences(&self.new.document).await;
        let (ending, reason) = match publisher.publish(&self.new.document).await {
            Ok(()) => self.roll_out(),
            Err(refusal) => (Ending::Refused, refusal.to_string()),
        };
        Ok(EditOutcome {
            ending,
            reason,
            warnings,
        })
    }

    fn roll_out(&mut self) -> (Ending, String) {
        let deadline_ms = self.cluster.now + MAX_ROLLOUT_MS;
        self.settle();
        while let Some(rollout) = self.cluster.rollout() {
            if rollout.phase == RolloutPhase::Complete {
                break;
            }
            if rollout.has_failed() || self.cluster.now >= deadline_ms {
                let reason = rollout.reason.as_ref().map(ToString::to_string);
                let ending = match rollout.batch_index {
                    0 => Ending::StoppedInCanary,
                    _ => Ending::StoppedLater,
                };
                return (ending, reason.unwrap_or("it waits for traffic".into()));
            }
            self.run_sample();
        }
        (Ending::Completed, String::new())
    }

    fn settle(&mut self) {
        loop {
            for node in &mut self.nodes {
                if let Some(version) = self.cluster.follow_order(node.id) {
                    node.is_switched = version > 1;
                }
            }
            if !self.cluster.step() {
                return;
            }
        }
    }

    fn run_sample(&mut self) {
        let start_ms = self.cluster.now - self.cluster.now % SAMPLE_MS;
        self.cluster.now = start_ms + SAMPLE_MS + 100;
        let per_minute: f64 = self.rates.iter().sum();
        let expected = per_minute * SAMPLE_MS as f64 / MINUTE_MS as f64 / NODES as f64;
        for node in &self.nodes {
            let version = if node.is_switched { self.new } else { self.old };
            let mut sample = empty_sample();
            sample.seq = start_ms / SAMPLE_MS;
            sample.start_ms = start_ms;
            sample.end_ms = start_ms + SAMPLE_MS;
            let mut inputs = BTreeMap::<_, InputReport>::new();
            for _ in 0..self.random.poisson(expected) {
                let visits = &version.recording[self.random.weighted(self.rates)];
                let visit = &visits[self.random.between(0, visits.len() - 1)];
                for part in &visit.samples {
                    add_sample(&mut sample, part);
                }
                for report in &visit.inputs {
                    let add = |sum: &mut InputReport| {
                        if sum.counts.requests < INPUTS_PER_SAMPLE {
                            sum.counts.merge(report.counts.clone());
                        }
                    };
                    let sum = inputs.entry(&report.endpoint).and_modify(add);
                    sum.or_insert_with(|| report.clone());
                }
            }
            self.cluster
                .report(node.id, SampleStreamId(node.id.0), sample);
            self.cluster.apply(Command::RecordInputs {
                node_id: node.id,
                reports: inputs.into_values().collect(),
            });
        }
        self.settle();
    }
}
