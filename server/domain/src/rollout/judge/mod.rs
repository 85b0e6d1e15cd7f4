//! Decides whether the nodes that have a rollout's change (the switched nodes) show a regression.
//!
//! There are two baselines: the old nodes in the same window, which see the same backend fluctuations, and the switched nodes
//! before their switch (the "past"), which had the same zone and clients. A regression becomes a finding only if it shows against
//! both baselines, or against the only one that exists. With neither, a version fails only if most of its requests fail, and is
//! otherwise not judged.
//!
//! | stage | module | result |
//! | --- | --- | --- |
//! | measure | `measure`, and a module for each test | findings, each suspected or confirmed |
//! | excuse | `excuses` | the findings that nobody has declared or accepted |
//! | decide | `verdict` | a verdict; a difference that may be due to chance extends the window |
//! | report | `report` | the metrics and notes that are stored |
//!
//! `cargo xtask bench judge` and `bench edits` measure the effect of the thresholds in this folder: run them after changing one.

mod added_hosts;
mod assessment;
mod client_errors;
mod comparison;
mod excuses;
mod latency;
mod lockout;
mod measure;
mod outage;
mod overload;
mod processes;
mod report;
mod responses;
mod shared_backends;
mod significance;
mod statistics;
mod statuses;
mod target;
mod verdict;
mod volume;

use super::evidence::{ComparisonInterval, NodeObservation};
use super::{ChangeImpact, JudgeOptions, Rollout, RolloutChange, TrafficHistory};
use crate::{ClusterState, Millis};
pub use comparison::{
    ComparedEndpoint, ComparisonDetails, JudgeNote, ResponseMetrics, TrafficComparison,
};
use measure::FindingCollector;
pub(super) use statistics::total_requests;
use target::JudgeTargets;
pub use verdict::JudgeVerdict;

/// While a regression is suspected but unconfirmed, the verification window is extended by up to twice its length. These
/// constants bound the extension.
const MIN_EXTENSION_MS: u64 = 180_000;
const MAX_EXTENSION_MS: u64 = 600_000;

/// A comparison and its verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutJudgement {
    pub comparison: TrafficComparison,
    pub details: ComparisonDetails,
    pub verdict: JudgeVerdict,
}

/// All inputs of one judgement.
pub(super) struct JudgeInput<'a> {
    pub state: &'a ClusterState,
    pub rollout: &'a Rollout,
    pub options: &'a JudgeOptions,
    pub since_ms: Millis,
    pub until_ms: Millis,
    pub intervals: &'a [&'a ComparisonInterval],
    pub interval_ms: u64,
    pub new_nodes: &'a [&'a NodeObservation],
    pub old_nodes: &'a [&'a NodeObservation],
    pub history: &'a TrafficHistory,
    pub impact: &'a ChangeImpact,
}

impl JudgeInput<'_> {
    /// KrakenD and the embedded gateway differ in memory use and in how they count backend errors, so a rollout from one to the
    /// other compares neither metric.
    fn is_same_engine(&self) -> bool {
        !matches!(self.rollout.change, RolloutChange::Gateway(_))
    }

    fn may_extend(&self) -> bool {
        let verify_ms = self.rollout.rules.verify_ms;
        let extension_ms = (2 * verify_ms).clamp(MIN_EXTENSION_MS, MAX_EXTENSION_MS);
        self.until_ms - self.since_ms < verify_ms + extension_ms
    }
}

pub(super) fn judge(input: &JudgeInput<'_>) -> RolloutJudgement {
    let targets = JudgeTargets::collect(input);
    let measured = measure::measure(input, &targets);
    let mut findings = excuses::apply(input, &targets, measured);
    let decision = verdict::decide(input, &targets, &findings);
    if decision.ends_lockout {
        findings.suspected.clear();
    }
    report::report(input, &targets, findings, decision)
}
