//! Selects the metrics and the notes that are stored with a rollout.

use std::collections::BTreeSet;

use super::assessment::MIN_BASELINE;
use super::excuses::UnexcusedFindings;
use super::target::{JudgeTarget, JudgeTargets};
use super::verdict::JudgeDecision;
use super::{
    ComparedEndpoint, ComparisonDetails, JudgeInput, JudgeNote, JudgeVerdict, RolloutJudgement,
    TrafficComparison,
};
use crate::rollout::{FindingSubject, RolloutChange};

const MAX_STORED_ENDPOINTS: usize = 5;
const MAX_NOTES: usize = 10;
const MAX_UNTESTED_NAMES: usize = 10;

pub(super) fn report(
    input: &JudgeInput<'_>,
    targets: &JudgeTargets<'_>,
    findings: UnexcusedFindings,
    decision: JudgeDecision,
) -> RolloutJudgement {
    let mut notes = Vec::new();
    if findings.confirmed.is_none() {
        let suspected = findings.suspected.into_iter().next();
        notes.extend(suspected.map(JudgeNote::Suspected));
    }
    notes.extend(findings.notes);
    notes.truncate(MAX_NOTES);
    notes.extend(untested(input, &targets.endpoints));
    let [new, old, past] = targets.totals.metrics();
    let against_history = old.requests < MIN_BASELINE && past.requests > old.requests;
    let mut judgement = RolloutJudgement {
        comparison: TrafficComparison {
            since_ms: input.since_ms,
            until_ms: input.until_ms,
            against_history,
            quiet: decision.is_quiet,
            new,
            old: if against_history { past } else { old },
            endpoints: Vec::new(),
        },
        details: ComparisonDetails {
            before: past,
            endpoints_before: Vec::new(),
            notes,
        },
        verdict: decision.verdict,
    };
    judgement.add_endpoints(&targets.endpoints);
    judgement
}

/// Names the changed endpoints that have had no request on a switched node.
fn untested(input: &JudgeInput<'_>, endpoints: &[JudgeTarget<'_>]) -> Option<JudgeNote> {
    if input.rollout.change != RolloutChange::Version {
        return None;
    }
    let tested = endpoints
        .iter()
        .filter(|endpoint| endpoint.statistics.new_requests() > 0);
    let tested = BTreeSet::from_iter(tested.flat_map(|endpoint| &endpoint.endpoints));
    let untested = input.impact.0.iter().filter(|((path, method), impact)| {
        impact.is_changed
            && !impact.is_removed
            && path.starts_with('/')
            && !tested.contains(&(path.as_str(), method.as_str()))
            && !input.excludes(path, method)
    });
    let mut names = Vec::from_iter(untested.map(|((path, method), _)| format!("{method} {path}")));
    let total = names.len() as u64;
    names.truncate(MAX_UNTESTED_NAMES);
    (total > 0).then_some(JudgeNote::Untested { names, total })
}

impl RolloutJudgement {
    /// Stores the metrics of the endpoints that a finding or a note is about, then those of the changed ones, then the busiest.
    fn add_endpoints(&mut self, endpoints: &[JudgeTarget<'_>]) {
        let found = match &self.verdict {
            JudgeVerdict::Worse(reason) => reason.subject(),
            _ => None,
        };
        let noted = self.details.notes.iter().filter_map(JudgeNote::subject);
        let prioritized = Vec::from_iter(found.into_iter().chain(noted));
        let mut sorted = Vec::from_iter(endpoints);
        sorted.sort_by_key(|endpoint| {
            let position = prioritized
                .iter()
                .position(|subject| **subject == endpoint.subject);
            (position.unwrap_or(usize::MAX), !endpoint.impact.is_changed)
        });
        for target in sorted.into_iter().take(MAX_STORED_ENDPOINTS) {
            let FindingSubject::Endpoint { method, path } = target.subject.clone() else {
                continue;
            };
            let [new, old, past] = target.statistics.metrics();
            let old = if self.comparison.against_history {
                past
            } else {
                old
            };
            self.details.endpoints_before.push(past);
            let compared = ComparedEndpoint {
                method,
                path,
                new,
                old,
            };
            self.comparison.endpoints.push(compared);
        }
    }
}
