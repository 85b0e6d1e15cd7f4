//! The view model of a staged rollout: batch columns, node rows, and the comparison of new and old. Its size is bounded for a
//! fleet of any size.

use krakend_api::{
    ComparedSide, NodeState, RolloutBatch, RolloutChange, RolloutNode, RolloutPhase, RolloutStep,
    RolloutSummary,
};
use serde::Deserialize;

use super::event::StatusMark;
use super::{clock, format, status_label};

/// With more batches than this, those before and after the current one are collapsed.
const MAX_COLUMNS: usize = 8;
const MAX_ROWS: usize = 6;
const MAX_ENDPOINTS: usize = 3;
/// An endpoint is listed if one of its failure ratios differs by this much, or if its p99 is higher by both the factor and the
/// milliseconds in `MIN_SLOWDOWN`.
const MIN_RATIO_DIFFERENCE: f64 = 0.01;
const MIN_SLOWDOWN: (f64, f64) = (1.3, 20.0);
/// A difference of fewer responses than this is treated as noise.
const MIN_RESPONSE_DIFFERENCE: f64 = 4.0;

/// The fields of a `StagedRollout` that the view needs in addition to its summary. Deserialising the flattened type itself would
/// add a second parser to the binary.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub struct RolloutDetails {
    pub rules: RolloutPlanRules,
    pub urgent: Option<String>,
    pub batch: u32,
    pub verifying_until: Option<String>,
    pub batches: Vec<RolloutBatch>,
}

/// The fields of the rollout's rules that the view needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct RolloutPlanRules {
    pub has_canary: bool,
    pub max_unavailable: u32,
}

/// The column for one batch, or for several collapsed batches.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchColumn {
    pub title: String,
    pub note: String,
    /// The fraction of the column's nodes that have applied the change, from 0 to 1.
    pub done: f64,
    pub rows: Vec<BatchNodeRow>,
    /// A summary of the nodes that have no row. Empty if all nodes have one.
    pub more: String,
}

/// The row of one node in a batch column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchNodeRow {
    pub id: String,
    pub name: String,
    pub mark: StatusMark,
    pub label: String,
    pub time: String,
    pub refusal: Option<String>,
}

/// A comparison of the new and the old side, for all requests or for one endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CanaryComparisonRow {
    pub title: String,
    /// Three text fragments per metric: its name, its value on the new version, and a suffix that labels that value and gives the
    /// old one.
    pub metrics: Vec<[String; 3]>,
}

/// The status mark and label of each step, in display order with problems first.
const STEP_LABELS: [(RolloutStep, StatusMark, &str); 8] = [
    (RolloutStep::Refused, StatusMark::Refused, "refused"),
    (RolloutStep::Held, StatusMark::Held, "held"),
    (RolloutStep::LeftOut, StatusMark::Removed, "left out"),
    (
        RolloutStep::RollingBack,
        StatusMark::Applying,
        "rolling back",
    ),
    (RolloutStep::Applying, StatusMark::Applying, "applying"),
    (RolloutStep::Pending, StatusMark::Pending, "pending"),
    (
        RolloutStep::RolledBack,
        StatusMark::RolledBack,
        "rolled back",
    ),
    (RolloutStep::Applied, StatusMark::Applied, "applied"),
];

/// Returns the status mark and label of a step. Pending nodes are labelled "untouched" once the rollout will not advance any
/// more.
fn step_label(step: RolloutStep, phase: RolloutPhase) -> (StatusMark, &'static str) {
    let found = STEP_LABELS.iter().find(|it| it.0 == step);
    let ended = phase.is_over() || phase == RolloutPhase::RollingBack;
    match found {
        Some(_) if step == RolloutStep::Pending && ended => (StatusMark::Dot, "untouched"),
        Some((_, mark, label)) => (*mark, label),
        None => (StatusMark::Dot, ""),
    }
}

/// Formats the number of nodes at each step: `7 applied, 2 applying, 1 held`.
fn format_step_counts(nodes: &[&RolloutNode], phase: RolloutPhase) -> String {
    let mut parts = Vec::new();
    for (step, ..) in STEP_LABELS.iter().rev() {
        let count = nodes.iter().filter(|n| n.step == *step).count() as u64;
        if count > 0 {
            parts.push(format!(
                "{} {}",
                format::integer(count),
                step_label(*step, phase).1
            ));
        }
    }
    parts.join(", ")
}

fn nodes(batches: &[RolloutBatch]) -> Vec<&RolloutNode> {
    batches.iter().flat_map(|batch| &batch.nodes).collect()
}

/// Formats a manager's message as a sentence. A leading version or node name is not capitalised.
#[must_use]
pub fn as_sentence(message: &str) -> String {
    let text = message.trim_end_matches('.').to_owned() + ".";
    let first = text.split(' ').next().unwrap_or_default();
    if first
        .trim_end_matches([',', ':', ';'])
        .chars()
        .all(|c| c.is_ascii_alphabetic())
    {
        format::capitalize(&text)
    } else {
        text
    }
}

/// Formats how long the rollout has been running, or how long it took.
#[must_use]
pub fn elapsed_text(rollout: &RolloutSummary, now_ms: i64) -> String {
    let started = clock::parse(&rollout.started_at).unwrap_or(now_ms);
    match rollout.ended_at.as_deref().and_then(clock::parse) {
        Some(ended) => format!("took {}", format::duration(ended - started)),
        None => format::duration(now_ms - started),
    }
}

impl RolloutDetails {
    /// Formats the number of nodes at each step, across all batches.
    #[must_use]
    pub fn counts(&self, phase: RolloutPhase) -> String {
        format_step_counts(&nodes(&self.batches), phase)
    }

    /// Returns a column for each batch. If there are too many, all but the first and the current batch are collapsed.
    #[must_use]
    pub fn columns(&self, phase: RolloutPhase, now_ms: i64) -> Vec<BatchColumn> {
        let (all, current) = (self.batches.len(), self.batch as usize);
        let (mut out, mut from) = (Vec::new(), 0);
        for to in 1..=all {
            if all <= MAX_COLUMNS || to == 1 || to == all || to == current || to == current + 1 {
                out.push(self.column(from, to, phase, now_ms));
                from = to;
            }
        }
        out
    }

    fn column(&self, from: usize, to: usize, phase: RolloutPhase, now_ms: i64) -> BatchColumn {
        let mut all = nodes(&self.batches[from..to]);
        let count = all.len();
        if count > MAX_ROWS {
            let with_step = |step| all.iter().copied().filter(move |n| n.step == step);
            all = STEP_LABELS.iter().flat_map(|it| with_step(it.0)).collect();
        }
        let (visible, rest) = all.split_at(count.min(MAX_ROWS));
        let first = usize::from(!self.rules.has_canary);
        let applied = all.iter().filter(|n| n.step == RolloutStep::Applied);
        BatchColumn {
            title: match (from + first, to - 1 + first) {
                (0, _) => "Canary".to_owned(),
                (a, b) if a == b => format!("Batch {a}"),
                (a, b) => format!("Batches {a} to {b}"),
            },
            note: format::count(count as u64, "node") + &self.note(to - 1, phase, now_ms),
            done: applied.count() as f64 / count.max(1) as f64,
            rows: visible.iter().map(|n| row(n, phase, now_ms)).collect(),
            more: match rest {
                [] => String::new(),
                rest => format!("and {}", format_step_counts(rest, phase)),
            },
        }
    }

    fn note(&self, index: usize, phase: RolloutPhase, now_ms: i64) -> String {
        let batch = &self.batches[index];
        let until = self.verifying_until.as_deref().and_then(clock::parse);
        let left = until.map(|until| until - now_ms).filter(|ms| *ms >= 1_000);
        let max_unavailable = self.rules.max_unavailable;
        let is_quiet = batch.comparison.as_ref().is_some_and(|it| it.quiet);
        let is_watched = index > 0 && index + 1 == self.batches.len();
        let label = match (phase, left) {
            _ if batch.passed && is_quiet && !is_watched => "not judged",
            _ if batch.passed && batch.comparison.is_some() && !is_quiet => "verified",
            _ if batch.passed && batch.nodes.iter().any(|n| n.step == RolloutStep::Applied) => {
                "done"
            }
            _ if index != self.batch as usize => return String::new(),
            (RolloutPhase::Verifying, Some(ms)) => {
                return format!(", {} to verify", format::duration(ms));
            }
            (RolloutPhase::Canary | RolloutPhase::Rolling, _) => {
                return if batch.nodes.len() > max_unavailable as usize {
                    format!(", at most {max_unavailable} at once")
                } else {
                    String::new()
                };
            }
            _ => super::config_status::phase(phase).1,
        };
        format!(", {label}")
    }

    /// The newest comparison: all requests, then the endpoints that differ.
    #[must_use]
    pub fn comparison_lines(&self, rollout: &RolloutSummary) -> Vec<CanaryComparisonRow> {
        let newest = self
            .batches
            .iter()
            .rev()
            .find_map(|b| b.comparison.as_ref());
        let Some(it) = newest else {
            return Vec::new();
        };
        let (new, old) = match rollout.change {
            RolloutChange::Version => (
                format!("on v{}", rollout.version),
                format!("on v{}", rollout.from_version),
            ),
            _ => ("on switched nodes".to_owned(), "on others".to_owned()),
        };
        let old = if it.against_before { "before" } else { &old };
        let line = |title, a: &ComparedSide, b: &ComparedSide| CanaryComparisonRow {
            title,
            metrics: metrics(a, b)
                .into_iter()
                .map(|(name, a, b)| [name.to_owned(), a, format!("{new}, {b} {old}")])
                .collect(),
        };
        let span = clock::parse(&it.until).zip(clock::parse(&it.since));
        let span = format::duration(span.map_or(0, |(until, since)| until - since));
        let mut out = vec![line(format!("Verification, {span}"), &it.new, &it.old)];
        let quiet_note = if it.quiet { "not judged" } else { "" };
        let requests = format::count(it.new.requests, "request");
        out[0]
            .metrics
            .push([requests + " " + &new, quiet_note.to_owned(), String::new()]);
        let differing = it.endpoints.iter().filter(|e| differs(&e.new, &e.old));
        for e in differing.take(MAX_ENDPOINTS) {
            out.push(line(format!("{} {}", e.method, e.endpoint), &e.new, &e.old));
        }
        out
    }
}

fn row(node: &RolloutNode, phase: RolloutPhase, now_ms: i64) -> BatchNodeRow {
    let (mark, label) = step_label(node.step, phase);
    let ordered = node.ordered_at.as_deref().and_then(clock::parse);
    BatchNodeRow {
        id: node.id.clone(),
        name: node.name.clone(),
        mark,
        label: match node.node_state {
            NodeState::Active => label.to_owned(),
            inactive => format!("{label}, {}", status_label::for_node_state(inactive).1),
        },
        time: match (node.step, node.took_ms, ordered) {
            (RolloutStep::Applied, Some(ms), _) => format::elapsed(ms),
            (RolloutStep::Applying, _, Some(at)) => format::duration(now_ms - at),
            _ => String::new(),
        },
        refusal: node.refusal.clone(),
    }
}

/// Returns the ratios of errors, 4xx responses and rejections. They are NaN if there were no requests.
fn failure_ratios(side: &ComparedSide) -> [f64; 3] {
    [side.errors, side.client_errors, side.rejections].map(|n| n as f64 / side.requests as f64)
}

fn differs(new: &ComparedSide, old: &ComparedSide) -> bool {
    let (a, b) = (failure_ratios(new), failure_ratios(old));
    // An endpoint that exists only on the new side is compared with a failure ratio of zero.
    let threshold = MIN_RATIO_DIFFERENCE.max(MIN_RESPONSE_DIFFERENCE / new.requests as f64);
    let differs_at = |index: usize| (a[index] - b[index].max(0.0)).abs() >= threshold;
    let p99 = new.p99_ms.zip(old.p99_ms);
    (0..3).any(differs_at)
        || p99.is_some_and(|(a, b)| a > MIN_SLOWDOWN.0 * b && a > b + MIN_SLOWDOWN.1)
}

fn metrics(new: &ComparedSide, old: &ComparedSide) -> Vec<(&'static str, String, String)> {
    let (a, b) = (failure_ratios(new), failure_ratios(old));
    let format_ratio = |ratio: f64| {
        if ratio.is_finite() {
            format::percent(ratio) + " %"
        } else {
            format::NO_DATA.to_owned()
        }
    };
    let mut out = Vec::new();
    if new.requests == 0 {
        return out;
    }
    for (index, name) in ["errors", "4xx", "401, 403, 429"].into_iter().enumerate() {
        // Rejections are included in the 4xx count. Show them separately only if the new side has fewer of them.
        if index < 2 || b[index] - a[index] >= MIN_RATIO_DIFFERENCE {
            out.push((name, format_ratio(a[index]), format_ratio(b[index])));
        }
    }
    if new.p99_ms.is_some() {
        let p99 = |side: &ComparedSide| format::latency_text(side.p99_ms);
        out.push(("p99", p99(new), p99(old)));
    }
    out
}

#[cfg(test)]
mod tests;
