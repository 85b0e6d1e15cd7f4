//! The rates of wrong decisions, and the scenarios behind them.

use std::fmt;

use serde::Serialize;

use crate::scenario::{RolloutScenario, RouteChange};
use crate::simulation::{RolloutEnding, ScenarioOutcome};

/// The result of one run.
#[derive(Debug, Serialize)]
pub struct JudgeBenchReport {
    pub first_seed: u64,
    /// Harmless versions that were rolled back or needlessly paused.
    pub false_rollbacks: OutcomeRate,
    /// Harmless versions that ended up waiting for an operator.
    pub harmless_not_judged: OutcomeRate,
    /// Severely bad versions that were completed or not judged.
    pub misses: OutcomeRate,
    /// Mildly bad versions that were completed or not judged. There is no goal for this rate.
    pub mild_misses: OutcomeRate,
    pub median_time_to_rollback_s: Option<f64>,
    pub median_harmless_duration_s: Option<f64>,
    /// One line for each false rollback and each miss.
    pub mistakes: Vec<String>,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct OutcomeRate {
    pub count: usize,
    pub of: usize,
    pub percent: f64,
}

type ScenarioRun = (RolloutScenario, ScenarioOutcome);

impl JudgeBenchReport {
    pub(crate) fn new(first_seed: u64, harmless: &[ScenarioRun], bad: &[ScenarioRun]) -> Self {
        let harmless: Vec<_> = harmless.iter().collect();
        let (severe, mild): (Vec<_>, Vec<_>) = bad.iter().partition(|it| it.1.is_severe);
        let is_false_rollback =
            |it: &ScenarioOutcome| it.ending == RolloutEnding::RolledBack || it.has_needless_pause;
        let is_missed = |it: &ScenarioOutcome| it.ending != RolloutEnding::RolledBack;
        let false_rollbacks = harmless.iter().filter(|it| is_false_rollback(&it.1));
        let misses = severe.iter().filter(|it| is_missed(&it.1));
        Self {
            first_seed,
            false_rollbacks: rate(&harmless, is_false_rollback),
            harmless_not_judged: rate(&harmless, |it| it.ending == RolloutEnding::NotJudged),
            misses: rate(&severe, is_missed),
            mild_misses: rate(&mild, is_missed),
            median_time_to_rollback_s: median_s(&severe, |it| it.rollback_after_ms),
            median_harmless_duration_s: median_s(&harmless, |it| it.duration_ms),
            mistakes: false_rollbacks
                .chain(misses)
                .map(|it| describe(it))
                .collect(),
        }
    }

    /// Whether there are at most 1 % false rollbacks and 2 % misses.
    pub fn meets_goals(&self) -> bool {
        self.false_rollbacks.percent <= 1.0 && self.misses.percent <= 2.0
    }
}

fn rate(runs: &[&ScenarioRun], counts: impl Fn(&ScenarioOutcome) -> bool) -> OutcomeRate {
    let count = runs.iter().filter(|it| counts(&it.1)).count();
    OutcomeRate {
        count,
        of: runs.len(),
        percent: 100.0 * count as f64 / runs.len().max(1) as f64,
    }
}

fn median_s(runs: &[&ScenarioRun], value_ms: fn(&ScenarioOutcome) -> Option<u64>) -> Option<f64> {
    let mut values: Vec<_> = runs.iter().filter_map(|it| value_ms(&it.1)).collect();
    values.sort_unstable();
    values.get(values.len() / 2).map(|it| *it as f64 / 1e3)
}

fn describe((scenario, outcome): &ScenarioRun) -> String {
    let version = scenario.fault.map_or("harmless".into(), |fault| {
        format!("{:.1} % {}", fault.share * 100.0, fault.kind.name())
    });
    let reason = match &outcome.reason {
        _ if outcome.has_needless_pause => ": paused needlessly".into(),
        Some(reason) => format!(": {reason}"),
        None => String::new(),
    };
    let (seed, nodes, ending) = (scenario.seed, scenario.nodes.len(), outcome.ending);
    let routes = scenario
        .endpoints
        .iter()
        .map(|endpoint| endpoint.route_change);
    let routes = routes.filter(|change| *change != RouteChange::None);
    let routes = String::from_iter(routes.map(|change| format!(" ({change:?} route)")));
    format!("seed {seed}, {version}{routes} on {nodes} nodes, {ending:?}{reason}")
}

impl fmt::Display for OutcomeRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} ({:.1} %)", self.count, self.of, self.percent)
    }
}

impl fmt::Display for JudgeBenchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = |value: Option<f64>| value.map_or("none".into(), |it| format!("{it:.0} s"));
        for mistake in &self.mistakes {
            writeln!(f, "{mistake}")?;
        }
        let rows = [
            ("first seed", self.first_seed.to_string()),
            (
                "false rollbacks (goal: 1 %)",
                self.false_rollbacks.to_string(),
            ),
            ("misses (goal: 2 %)", self.misses.to_string()),
            (
                "median time to rollback",
                seconds(self.median_time_to_rollback_s),
            ),
            ("misses of milder faults", self.mild_misses.to_string()),
            ("harmless, not judged", self.harmless_not_judged.to_string()),
            (
                "median harmless rollout",
                seconds(self.median_harmless_duration_s),
            ),
        ];
        rows.iter()
            .try_for_each(|(label, value)| writeln!(f, "{label:<30}{value}"))
    }
}
