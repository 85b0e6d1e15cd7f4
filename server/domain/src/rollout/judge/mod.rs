//! Decides whether the nodes that have a rollout's change (the switched nodes) show a regression.
//!
//! There are two baselines: the old nodes in the same window, which see the same backend fluctuations, and the switched nodes
//! before their switch (the "past"), which had the same zone and clients. A regression becomes a finding only if it shows against
//! both baselines, or against the only one that exists. With neither, a version fails only if most of its requests fail, and is
//! otherwise not judged.
//!
//! A difference that may still be due to chance extends the verification window. `cargo xtask bench judge` measures the effect of
//! the thresholds in this folder: run it after changing one.

mod added_hosts;
mod assessment;
mod client_errors;
mod comparison;
mod latency;
mod lockout;
mod outage;
mod overload;
mod processes;
mod shared_backends;
mod significance;
mod statistics;
mod statuses;
mod target;
mod volume;

use super::evidence::{ComparisonInterval, NodeObservation};
use super::{
    ChangeImpact, FindingKind, FindingSubject, JudgeOptions, RequestRatio, Rollout, RolloutChange,
    RolloutReason, TrafficHistory,
};
use crate::series::SeriesKind;
use crate::{ClusterState, Millis};
use assessment::{AssessmentContext, FindingCertainty, MIN_BASELINE, RatioTimeSeries};
pub use comparison::{
    ComparedEndpoint, ComparisonDetails, JudgeNote, ResponseMetrics, TrafficComparison,
};
use statistics::JudgeTargetStatistics;
pub(super) use statistics::total_requests;
use target::JudgeTarget;

/// Limits on the per-endpoint metrics and on the notes that are stored with a rollout.
const MAX_STORED_ENDPOINTS: usize = 5;
const MAX_NOTES: usize = 10;
/// While a regression is suspected but unconfirmed, the verification window is extended by up to twice its length. These
/// constants bound the extension.
const MIN_EXTENSION_MS: u64 = 180_000;
const MAX_EXTENSION_MS: u64 = 600_000;

/// The conclusion from comparing the nodes that have a rollout's change with their baselines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JudgeVerdict {
    /// No switched node has sent a whole sample yet.
    NoSamples,
    Healthy,
    /// The window cannot be judged, because it has too few requests or no baseline.
    Quiet,
    /// The window must continue: a difference may be due to chance, responses are missing, or the warm-up is not over.
    Undecided,
    /// The switched nodes show a regression against every baseline that exists: the old nodes, and their own traffic before the
    /// switch. This verdict takes effect immediately.
    Worse(RolloutReason),
    /// A switched node gets no requests, or none for a removed endpoint that old nodes still serve. This verdict takes effect at
    /// the window's end.
    Idle(RolloutReason),
    /// Both the switched and the old nodes fail. This verdict takes effect at the window's end.
    Outage(RolloutReason),
}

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

/// Collects the findings of the judge's tests. Only the first confirmed and the first suspected finding are retained, so the most
/// specific tests run first.
struct FindingCollector {
    context: AssessmentContext,
    /// Whether there are enough requests to compare with, from the old nodes or from the switched nodes before their switch.
    has_baseline: bool,
    /// Whether a changed endpoint has far fewer responses than expected, which suggests that its requests hang.
    lacks_responses: bool,
    /// For each interval, whether it had a backend outage. See [`outage::by_interval`].
    outages: Vec<bool>,
    /// A reason to pause: a backend that gets more calls with the change began to fail some time after the switch.
    possible_overload: Option<RolloutReason>,
    confirmed: Option<RolloutReason>,
    suspected: Option<RolloutReason>,
    notes: Vec<JudgeNote>,
}

impl FindingCollector {
    /// Sums the switched nodes' request counts in `series`, skipping the intervals that had a backend outage.
    fn outside_outages(&self, series: &RatioTimeSeries) -> RequestRatio {
        let intervals = series.intervals.iter().zip(&self.outages);
        intervals.filter(|it| !it.1).map(|it| it.0.new).sum()
    }

    fn add(&mut self, reason: RolloutReason, certainty: FindingCertainty, is_expected: bool) {
        match certainty {
            FindingCertainty::Confirmed if is_expected => {
                let note = JudgeNote::Expected(reason);
                let is_known =
                    |it: &JudgeNote| it.kind() == note.kind() && it.subject() == note.subject();
                if !self.notes.iter().any(is_known) {
                    self.notes.push(note);
                }
            }
            FindingCertainty::Confirmed => drop(self.confirmed.get_or_insert(reason)),
            FindingCertainty::Suspected if is_expected => {}
            FindingCertainty::Suspected => drop(self.suspected.get_or_insert(reason)),
        }
    }
}

impl JudgeInput<'_> {
    fn excludes(&self, path: &str, method: &str) -> bool {
        let mut patterns = self.options.settings.exclude.iter();
        patterns.any(|it| it.matches(method, path))
    }

    fn is_removal_declared(&self, path: &str, method: &str) -> bool {
        self.rollout.options.removals_confirmed
            || (self.options).expects(FindingKind::Removed, Some((method, path)))
    }

    /// Whether a finding that concerns no single endpoint is tolerated, because the publisher declared it as expected or an
    /// operator accepted it.
    fn accepts(&self, kind: FindingKind, subject: Option<&FindingSubject>) -> bool {
        let is_same =
            |it: &RolloutReason| it.finding_kind() == Some(kind) && it.subject() == subject;
        self.options.expects(kind, None) || self.rollout.accepted.iter().any(is_same)
    }

    fn may_extend(&self) -> bool {
        let verify_ms = self.rollout.rules.verify_ms;
        let extension_ms = (2 * verify_ms).clamp(MIN_EXTENSION_MS, MAX_EXTENSION_MS);
        self.until_ms - self.since_ms < verify_ms + extension_ms
    }
}

pub(super) fn judge(input: &JudgeInput<'_>) -> RolloutJudgement {
    let endpoints = JudgeTarget::endpoints(input);
    let totals = JudgeTargetStatistics::collect(input, SeriesKind::Total).pop_first();
    let totals = totals.unwrap_or_default().1;
    let [new, old, past] = totals.metrics();
    let min_requests = input.options.settings.min_requests();
    let ends_lockout = lockout::may_end_lockout(input, &endpoints);
    let has_baseline = old.requests + past.requests >= MIN_BASELINE.min(min_requests);
    let findings = collect_findings(input, &endpoints, &totals, has_baseline);
    // Count only routed requests towards the minimum. Unrouted ones come from scanners and misdirected probes, and say nothing
    // about the version's endpoints.
    let routed = endpoints.iter().filter(|it| !it.is_unrouted());
    let judged: u64 = routed.map(|it| it.statistics.new_requests()).sum();
    // Pre-switch traffic that includes earlier versions only shows how the switched nodes usually differ from the old ones. It is
    // not a sufficient baseline unless the old nodes have requests too.
    let lacks_old_nodes = input.history.spans_versions
        && old.requests < MIN_BASELINE.min(min_requests)
        && !input.rollout.is_watched();
    let quiet = judged < min_requests || (!ends_lockout && (!has_baseline || lacks_old_nodes));
    let verdict = if ends_lockout && !input.intervals.is_empty() {
        lockout::verdict(input, quiet)
    } else {
        verdict(input, &endpoints, &findings, quiet)
    };
    let mut notes = findings.notes;
    if let Some(reason) = findings
        .suspected
        .filter(|_| findings.confirmed.is_none() && !ends_lockout)
    {
        notes.insert(0, JudgeNote::Suspected(reason));
    }
    notes.truncate(MAX_NOTES);
    let against_before = old.requests < MIN_BASELINE && past.requests > old.requests;
    let mut judgement = RolloutJudgement {
        comparison: TrafficComparison {
            since_ms: input.since_ms,
            until_ms: input.until_ms,
            against_history: against_before,
            quiet,
            new,
            old: if against_before { past } else { old },
            endpoints: Vec::new(),
        },
        details: ComparisonDetails {
            before: past,
            endpoints_before: Vec::new(),
            notes,
        },
        verdict,
    };
    judgement.add_endpoints(&endpoints);
    judgement
}

fn collect_findings(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    totals: &JudgeTargetStatistics<'_>,
    has_baseline: bool,
) -> FindingCollector {
    let is_tested =
        |it: &&JudgeTarget<'_>| it.impact.is_changed && it.statistics.new_requests() > 0;
    let mut findings = FindingCollector {
        context: AssessmentContext {
            interval_ms: input.interval_ms,
            is_final_test: !input.may_extend() && !input.rollout.is_watched(),
            tests: endpoints.iter().filter(is_tested).count(),
        },
        has_baseline,
        lacks_responses: endpoints.iter().any(|it| volume::is_starved(it, totals)),
        outages: outage::by_interval(input, endpoints),
        possible_overload: None,
        confirmed: None,
        suspected: None,
        notes: Vec::new(),
    };
    let all = FindingSubject::AllEndpoints;
    statuses::check_errors(
        input,
        endpoints,
        &statuses::server_errors,
        all,
        &mut findings,
    );
    client_errors::check(input, endpoints, &mut findings);
    statuses::check_redirects(input, endpoints, &mut findings);
    statuses::check_rejections_gone(input, endpoints, &mut findings);
    // KrakenD and the embedded gateway differ in memory use and in how they count backend errors, so a rollout from one to the
    // other compares neither metric.
    let is_same_engine = !matches!(input.rollout.change, RolloutChange::Gateway(_));
    let mut backends = if is_same_engine {
        JudgeTarget::backends(input)
    } else {
        Vec::new()
    };
    latency::check(input, endpoints, &backends, &mut findings);
    findings.possible_overload = overload::check(input, &backends, totals, &mut findings);
    added_hosts::check(input, &backends, &mut findings);
    shared_backends::check(input, endpoints, &backends, &mut findings);
    let mut node_findings = vec![processes::crashes(input)];
    if is_same_engine {
        // Backends are judged separately, because an endpoint with several backends responds with 200 even if one of them fails.
        backends.retain(|it| {
            !it.is_mirrored_by_callers(input)
                && !shared_backends::has_only_added_callers(input, it)
                && !volume::has_usual_failures(it, totals)
        });
        let all = FindingSubject::AllBackends;
        statuses::check_errors(
            input,
            &backends,
            &statuses::failed_calls,
            all,
            &mut findings,
        );
        node_findings.push(processes::memory(input));
    }
    for reason in node_findings.into_iter().flatten() {
        let is_expected = reason
            .finding_kind()
            .is_some_and(|it| input.accepts(it, None));
        findings.add(reason, FindingCertainty::Confirmed, is_expected);
    }
    findings
}

fn verdict(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    findings: &FindingCollector,
    quiet: bool,
) -> JudgeVerdict {
    let is_new = |found: &RolloutReason| {
        !input
            .rollout
            .accepted
            .iter()
            .any(|it| it.is_same_finding(found))
    };
    let idle = processes::idle(input).filter(|_| !input.accepts(FindingKind::NoTraffic, None));
    let is_inconclusive =
        findings.suspected.is_some() || findings.lacks_responses || idle.is_some();
    let is_warm = input.intervals.iter().any(|it| !it.new.warm.is_empty());
    let outage = || outage::current(input, endpoints).or(findings.possible_overload.clone());
    if let Some(reason) = &findings.confirmed {
        JudgeVerdict::Worse(reason.clone())
    } else if input.intervals.is_empty() {
        JudgeVerdict::NoSamples
    } else if let Some((reason, FindingCertainty::Confirmed)) = idle {
        JudgeVerdict::Idle(reason)
    } else if let Some(reason) = statuses::removed_in_use(input, endpoints) {
        JudgeVerdict::Idle(reason)
    } else if let Some(reason) = outage().filter(is_new) {
        JudgeVerdict::Outage(reason)
    } else if (!is_warm && !quiet) || (is_inconclusive && input.may_extend()) {
        JudgeVerdict::Undecided
    } else if quiet {
        JudgeVerdict::Quiet
    } else {
        JudgeVerdict::Healthy
    }
}

impl RolloutJudgement {
    /// Stores the metrics of the endpoints that a finding or a note is about, followed by the busiest ones.
    fn add_endpoints(&mut self, endpoints: &[JudgeTarget<'_>]) {
        let found = match &self.verdict {
            JudgeVerdict::Worse(reason) => reason.subject(),
            _ => None,
        };
        let noted = self.details.notes.iter().filter_map(JudgeNote::subject);
        let prioritized: Vec<_> = found.into_iter().chain(noted).collect();
        let mut sorted: Vec<_> = endpoints.iter().collect();
        sorted.sort_by_key(|it| {
            prioritized
                .iter()
                .position(|subject| **subject == it.subject)
                .unwrap_or(usize::MAX)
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
