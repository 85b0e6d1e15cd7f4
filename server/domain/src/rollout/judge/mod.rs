//! Whether switched nodes serve worse than they should.
//!
//! There are two baselines: the old nodes in the same window, which share the backends' moods, and the switched nodes before their
//! switch, which share their zone and their clients. A finding must exceed both, or the one that exists. With neither, only a version
//! that fails most of its requests is found bad, and any other is not judged.
//!
//! A difference that may still be chance extends the window instead of being guessed at. `cargo xtask bench judge` measures the
//! thresholds in this folder: run it after changing one.

mod assessment;
mod client_errors;
mod comparison;
mod latency;
mod outage;
mod processes;
mod significance;
mod statistics;
mod statuses;
mod target;
mod volume;

use super::evidence::{Interval, NodeObservation};
use super::{Change, FindingKind, History, Impact, JudgeOptions, Reason, Rollout, Share, Subject};
use crate::series::Kind;
use crate::{ClusterState, Millis};
use assessment::{Certainty, Context, MIN_BASELINE, Series};
pub use comparison::{ComparedEndpoint, Comparison, ComparisonDetails, Figures, Note};
use statistics::Statistics;
pub(super) use statistics::total_requests;
use target::Target;

/// Of the endpoints whose figures are stored with the rollout, and of its notes.
const MAX_STORED_ENDPOINTS: usize = 5;
const MAX_NOTES: usize = 10;
/// A suspicion extends a window by twice its length, within these bounds.
const MIN_EXTENSION_MS: u64 = 180_000;
const MAX_EXTENSION_MS: u64 = 600_000;

/// The conclusion drawn from a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// No switched node has sent a whole sample yet.
    Unheard,
    Fine,
    /// Not judged, for lack of requests or of a baseline.
    Quiet,
    /// The window must go on: a difference may be chance, responses are missing, or no sample counts for latency yet.
    Undecided,
    /// Counts at once.
    Worse(Reason),
    /// A node has no requests, or none for a removed endpoint that others serve, which counts at the window's end.
    Idle(Reason),
    /// Both sides fail, which counts at the window's end.
    Outage(Reason),
}

/// A comparison and its verdict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    pub comparison: Comparison,
    pub details: ComparisonDetails,
    pub verdict: Verdict,
}

/// Everything that one judgement rests on.
pub(super) struct Case<'a> {
    pub state: &'a ClusterState,
    pub rollout: &'a Rollout,
    pub options: &'a JudgeOptions,
    pub since_ms: Millis,
    pub until_ms: Millis,
    pub intervals: &'a [&'a Interval],
    pub interval_ms: u64,
    pub new_nodes: &'a [&'a NodeObservation],
    pub old_nodes: &'a [&'a NodeObservation],
    pub history: &'a History,
    pub impact: &'a Impact,
}

/// Collects the results of all tests, the most specific first.
struct Findings {
    context: Context,
    /// Whether either baseline has requests for any endpoint.
    has_baseline: bool,
    /// Whether a changed endpoint may hang.
    lacks_responses: bool,
    /// See [`outage::by_interval`].
    outages: Vec<bool>,
    confirmed: Option<Reason>,
    suspected: Option<Reason>,
    notes: Vec<Note>,
}

impl Findings {
    /// The share on the switched nodes, without the intervals of an outage.
    fn outside_outages(&self, series: &Series) -> Share {
        let intervals = series.intervals.iter().zip(&self.outages);
        intervals.filter(|it| !it.1).map(|it| it.0.new).sum()
    }

    fn add(&mut self, reason: Reason, certainty: Certainty, is_expected: bool) {
        match certainty {
            Certainty::Confirmed if is_expected => {
                let note = Note::Expected(reason);
                let is_known =
                    |it: &Note| it.kind() == note.kind() && it.subject() == note.subject();
                if !self.notes.iter().any(is_known) {
                    self.notes.push(note);
                }
            }
            Certainty::Confirmed => drop(self.confirmed.get_or_insert(reason)),
            Certainty::Suspected if is_expected => {}
            Certainty::Suspected => drop(self.suspected.get_or_insert(reason)),
        }
    }
}

impl Case<'_> {
    fn excludes(&self, path: &str, method: &str) -> bool {
        let mut patterns = self.options.settings.exclude.iter();
        patterns.any(|it| it.matches(method, path))
    }

    fn excuses_removal(&self, path: &str, method: &str) -> bool {
        self.rollout.how.removals_confirmed
            || (self.options).expects(FindingKind::Removed, Some((method, path)))
    }

    /// For a finding that is about no single endpoint.
    fn accepts(&self, kind: FindingKind, subject: Option<&Subject>) -> bool {
        let is_same = |it: &Reason| it.finding() == Some(kind) && it.subject() == subject;
        self.options.expects(kind, None) || self.rollout.accepted.iter().any(is_same)
    }

    fn may_extend(&self) -> bool {
        let verify_ms = self.rollout.rules.verify_ms;
        let extension_ms = (2 * verify_ms).clamp(MIN_EXTENSION_MS, MAX_EXTENSION_MS);
        self.until_ms - self.since_ms < verify_ms + extension_ms
    }
}

pub(super) fn judge(case: &Case<'_>) -> Judgement {
    let endpoints = Target::endpoints(case);
    let totals = Statistics::collect(case, Kind::Total).pop_first();
    let totals = totals.unwrap_or_default().1;
    let [new, old, past] = totals.figures();
    let min_requests = case.options.settings.min_requests();
    let has_baseline = old.requests + past.requests >= MIN_BASELINE.min(min_requests);
    let findings = find(case, &endpoints, &totals, has_baseline);
    // Scanners and misdirected probes say nothing about the version's endpoints.
    let routed = endpoints.iter().filter(|it| !it.is_unrouted());
    let judged: u64 = routed.map(|it| it.statistics.new_requests()).sum();
    let quiet = judged < min_requests || !has_baseline;
    let verdict = verdict(case, &endpoints, &findings, quiet);
    let mut notes = findings.notes;
    if let Some(reason) = findings.suspected.filter(|_| findings.confirmed.is_none()) {
        notes.insert(0, Note::Suspected(reason));
    }
    notes.truncate(MAX_NOTES);
    let against_before = old.requests < MIN_BASELINE && past.requests > old.requests;
    let mut judgement = Judgement {
        comparison: Comparison {
            since_ms: case.since_ms,
            until_ms: case.until_ms,
            against_before,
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

fn find(
    case: &Case<'_>,
    endpoints: &[Target<'_>],
    totals: &Statistics<'_>,
    has_baseline: bool,
) -> Findings {
    let is_tested = |it: &&Target<'_>| it.impact.is_changed && it.statistics.new_requests() > 0;
    let mut findings = Findings {
        context: Context {
            interval_ms: case.interval_ms,
            is_last_look: !case.may_extend() && !case.rollout.is_watched(),
            tests: endpoints.iter().filter(is_tested).count(),
        },
        has_baseline,
        lacks_responses: endpoints.iter().any(|it| volume::is_starved(it, totals)),
        outages: outage::by_interval(case, endpoints),
        confirmed: None,
        suspected: None,
        notes: Vec::new(),
    };
    let all = Subject::AllEndpoints;
    statuses::errors(
        case,
        endpoints,
        &statuses::server_errors,
        all,
        &mut findings,
    );
    client_errors::find(case, endpoints, &mut findings);
    statuses::redirects(case, endpoints, &mut findings);
    statuses::rejections_gone(case, endpoints, &mut findings);
    // The two engines use memory, and count their backends' errors, each in its own way.
    let is_same_engine = !matches!(case.rollout.change, Change::Gateway(_));
    let mut backends = if is_same_engine {
        Target::backends(case)
    } else {
        Vec::new()
    };
    latency::slow(case, endpoints, &backends, &mut findings);
    let mut of_nodes = vec![processes::crashes(case)];
    if is_same_engine {
        // An endpoint with several backends responds with 200 although one of them fails.
        backends.retain(|it| {
            !it.is_mirrored_by_callers(case) && !volume::has_usual_failures(it, totals)
        });
        let all = Subject::AllBackends;
        statuses::errors(case, &backends, &statuses::failed_calls, all, &mut findings);
        of_nodes.push(processes::memory(case));
    }
    for reason in of_nodes.into_iter().flatten() {
        let is_expected = reason.finding().is_some_and(|it| case.accepts(it, None));
        findings.add(reason, Certainty::Confirmed, is_expected);
    }
    findings
}

fn verdict(case: &Case<'_>, endpoints: &[Target<'_>], findings: &Findings, quiet: bool) -> Verdict {
    let is_new = |found: &Reason| !case.rollout.accepted.iter().any(|it| it.is_like(found));
    let idle = processes::idle(case).filter(|_| !case.accepts(FindingKind::NoTraffic, None));
    let is_doubtful = findings.suspected.is_some() || findings.lacks_responses || idle.is_some();
    let is_warm = case.intervals.iter().any(|it| !it.new.warm.is_empty());
    if let Some(reason) = &findings.confirmed {
        Verdict::Worse(reason.clone())
    } else if case.intervals.is_empty() {
        Verdict::Unheard
    } else if let Some((reason, Certainty::Confirmed)) = idle {
        Verdict::Idle(reason)
    } else if let Some(reason) = statuses::removed_in_use(case, endpoints) {
        Verdict::Idle(reason)
    } else if let Some(reason) = outage::current(case, endpoints).filter(is_new) {
        Verdict::Outage(reason)
    } else if (!is_warm && !quiet) || (is_doubtful && case.may_extend()) {
        Verdict::Undecided
    } else if quiet {
        Verdict::Quiet
    } else {
        Verdict::Fine
    }
}

impl Judgement {
    /// Stores the figures of the endpoints that a finding or a note is about, then of the busiest.
    fn add_endpoints(&mut self, endpoints: &[Target<'_>]) {
        let found = match &self.verdict {
            Verdict::Worse(reason) => reason.subject(),
            _ => None,
        };
        let noted = self.details.notes.iter().filter_map(Note::subject);
        let first: Vec<_> = found.into_iter().chain(noted).collect();
        let mut sorted: Vec<_> = endpoints.iter().collect();
        sorted.sort_by_key(|it| {
            first
                .iter()
                .position(|of| **of == it.subject)
                .unwrap_or(usize::MAX)
        });
        for target in sorted.into_iter().take(MAX_STORED_ENDPOINTS) {
            let Subject::Endpoint { method, path } = target.subject.clone() else {
                continue;
            };
            let [new, old, past] = target.statistics.figures();
            let old = if self.comparison.against_before {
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
