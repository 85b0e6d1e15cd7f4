//! Runs the judge's tests, and collects what they find.

use super::assessment::{AssessmentContext, FindingCertainty, RatioTimeSeries};
use super::target::{JudgeTarget, JudgeTargets};
use super::{
    JudgeInput, JudgeNote, added_hosts, client_errors, latency, outage, overload, processes,
    responses, shared_backends, statuses, volume,
};
use crate::rollout::{FindingSubject, RequestRatio, RolloutReason};

pub(super) struct Finding {
    pub reason: RolloutReason,
    pub certainty: FindingCertainty,
}

pub(super) struct FindingCollector {
    pub context: AssessmentContext,
    /// Whether there are enough requests to compare with, from the old nodes or from the switched nodes before their switch.
    pub has_baseline: bool,
    /// For each interval, whether it had a backend outage. See [`outage::by_interval`].
    outages: Vec<bool>,
    /// A reason to pause: a backend that gets more calls with the change began to fail some time after the switch.
    pub possible_overload: Option<RolloutReason>,
    pub findings: Vec<Finding>,
    pub notes: Vec<JudgeNote>,
}

impl FindingCollector {
    /// Sums the switched nodes' request counts in `series`, skipping the intervals that had a backend outage.
    pub fn outside_outages(&self, series: &RatioTimeSeries) -> RequestRatio {
        let intervals = series.intervals.iter().zip(&self.outages);
        let healthy = intervals.filter(|(_, had_outage)| !**had_outage);
        healthy.map(|(interval, _)| interval.new).sum()
    }

    pub fn add(&mut self, reason: RolloutReason, certainty: FindingCertainty) {
        self.findings.push(Finding { reason, certainty });
    }
}

/// The first confirmed finding is reported, so the most specific tests run first.
pub(super) fn measure(input: &JudgeInput<'_>, targets: &JudgeTargets<'_>) -> FindingCollector {
    let JudgeTargets {
        endpoints,
        backends,
        totals,
    } = targets;
    let is_tested = |endpoint: &&JudgeTarget<'_>| {
        endpoint.impact.is_changed && endpoint.statistics.new_requests() > 0
    };
    let mut collector = FindingCollector {
        context: AssessmentContext {
            interval_ms: input.interval_ms,
            is_final_test: !input.may_extend() && !input.rollout.is_watched(),
            tests: endpoints.iter().filter(is_tested).count(),
        },
        has_baseline: targets.has_baseline(input),
        outages: outage::by_interval(input, endpoints),
        possible_overload: None,
        findings: Vec::new(),
        notes: Vec::new(),
    };
    let findings = &mut collector;
    let all = FindingSubject::AllEndpoints;
    statuses::check_errors(input, endpoints, &statuses::server_errors, all, findings);
    client_errors::check(input, endpoints, findings);
    responses::check_redirects(input, endpoints, findings);
    statuses::check_rejections_gone(endpoints, findings);
    latency::check(input, endpoints, backends, findings);
    findings.possible_overload = overload::check(input, backends, totals, findings);
    added_hosts::check(input, backends, findings);
    shared_backends::check_added_endpoints(endpoints, backends, findings);
    // Backends are judged separately, because an endpoint with several backends responds with 200 even if one of them fails.
    let unexplained = backends.iter().filter(|backend| {
        !backend.is_mirrored_by_callers(input)
            && !shared_backends::has_only_added_callers(input, backend)
            && !added_hosts::has_working_former_host(input, backend)
            && !volume::has_usual_failures(backend, totals)
    });
    let all = FindingSubject::AllBackends;
    statuses::check_errors(input, unexplained, &statuses::failed_calls, all, findings);
    responses::check_content(input, endpoints, findings);
    responses::check_incomplete(input, endpoints, findings);
    volume::check_missing_requests(endpoints, totals, findings);
    let mut of_nodes = Vec::from_iter(processes::crashes(input));
    if input.is_same_engine() {
        of_nodes.extend(processes::memory(input));
    }
    for reason in of_nodes {
        findings.add(reason, FindingCertainty::Confirmed);
    }
    collector
}
