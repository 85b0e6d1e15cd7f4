//! Detects changed endpoints that still succeed, but with another kind of response: a redirect, an empty or incomplete body, or
//! another media type.

use krakend_usage::MediaType;

use super::assessment::{FindingThreshold, RatioIncrease, RatioTimeSeries};
use super::statistics::RatioMetric;
use super::statuses::{
    CLIENT_ERROR_ODDS, ERROR_ODDS, admitted_share, cold_cache_floor, server_errors,
};
use super::target::JudgeTarget;
use super::{FindingCollector, JudgeInput};
use crate::EndpointSample;
use crate::rollout::{FindingKind, FindingSubject, RequestRatio, RolloutReason};
use crate::series::PackedSeries;

/// The margin is large, because these are normal responses, and clients choose among them.
const RISE_THRESHOLD: FindingThreshold = FindingThreshold {
    odds: CLIENT_ERROR_ODDS,
    margin: 0.2,
    floor: 0.0,
    is_touched: true,
    follows_clients: true,
    starts_at_switch: true,
};
/// An added backend may fail for many requests, as a lookup of optional data does. It counts as broken above this share.
const ADDED_BACKEND_SHARE: f64 = 0.5;

/// A kind of response whose share must not rise.
struct ResponseShare<'m> {
    kind: FindingKind,
    metric: RatioMetric<'m>,
    reason: &'m dyn Fn(FindingSubject, RatioIncrease) -> RolloutReason,
}

impl ResponseShare<'_> {
    /// Tests each changed endpoint, and then all together, because each may have few requests.
    fn check(
        &self,
        input: &JudgeInput<'_>,
        endpoints: &[JudgeTarget<'_>],
        findings: &mut FindingCollector,
    ) {
        let mut test = |subject: &FindingSubject, series: &RatioTimeSeries| {
            if let Some(found) = series.assess(RISE_THRESHOLD, findings.context) {
                findings.add((self.reason)(subject.clone(), found), found.certainty);
            }
        };
        let mut pooled = RatioTimeSeries::default();
        for endpoint in changed(endpoints) {
            let series = endpoint.failures(self.metric);
            test(&endpoint.subject, &series);
            if !endpoint.is_expected(input, self.kind) {
                pooled.add(&series);
            }
        }
        test(&FindingSubject::AllEndpoints, &pooled);
    }
}

fn changed<'t, 'a>(endpoints: &'t [JudgeTarget<'a>]) -> impl Iterator<Item = &'t JudgeTarget<'a>> {
    let all = endpoints.iter();
    all.filter(|endpoint| endpoint.impact.is_changed && !endpoint.impact.is_added)
}

fn counter(series: &PackedSeries<'_>, code: u16) -> u64 {
    let found = series.counters().find(|(id, _)| *id == u64::from(code));
    found.map_or(0, |(_, count)| count)
}

/// A redirect loop, such as from `ssl_redirect` behind a load balancer that terminates TLS, would otherwise look healthy.
pub(super) fn check_redirects(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let redirects = ResponseShare {
        kind: FindingKind::Redirects,
        metric: &admitted_share(|status| status / 100 == 3 && status != 304),
        reason: &|subject, found| RolloutReason::Redirects {
            subject,
            new: found.new,
            old: found.baseline,
        },
    };
    redirects.check(input, endpoints, findings);
}

/// The shares are of the responses with a known media type, so a node that reports none is no baseline. Likewise, a list is
/// compared only with JSON of a known shape.
pub(super) fn check_content(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    let mut check = |description: &str, counted: &[u16], among: &[u16]| {
        let content = ResponseShare {
            kind: FindingKind::Content,
            metric: &|series| {
                let sum = |codes: &[u16]| codes.iter().map(|code| counter(series, *code)).sum();
                let total: u64 = sum(among);
                let count = sum(counted).min(total);
                RequestRatio { count, total }
            },
            reason: &|subject, found| RolloutReason::Content {
                subject,
                description: description.into(),
                new: found.new,
                old: found.baseline,
            },
        };
        content.check(input, endpoints, findings);
    };
    let all = MediaType::ALL.map(EndpointSample::media_type_code);
    let json = [MediaType::Json, MediaType::JsonObject, MediaType::JsonList];
    let json = json.map(EndpointSample::media_type_code);
    check("empty", &[EndpointSample::EMPTY], &all);
    for (media_type, code) in MediaType::ALL.into_iter().zip(all) {
        let description = media_type.description();
        match media_type {
            MediaType::Json => check(description, &json, &all),
            MediaType::JsonObject | MediaType::JsonList => check(description, &[code], &json[1..]),
            _ => check(description, &[code], &all),
        }
    }
}

/// An empty response is incomplete too, but has its own finding.
fn incomplete(series: &PackedSeries<'_>) -> RequestRatio {
    let total = server_errors(series).total;
    let incomplete = counter(series, EndpointSample::INCOMPLETE);
    let count = incomplete.saturating_sub(counter(series, EndpointSample::EMPTY));
    RequestRatio {
        count: count.min(total),
        total,
    }
}

/// Counts both, so that a change may turn failures into partial responses.
pub(super) fn failed_or_incomplete(series: &PackedSeries<'_>) -> RequestRatio {
    let RequestRatio { count, total } = server_errors(series);
    RequestRatio {
        count: (count + incomplete(series).count).min(total),
        total,
    }
}

pub(super) fn check_incomplete(
    input: &JudgeInput<'_>,
    endpoints: &[JudgeTarget<'_>],
    findings: &mut FindingCollector,
) {
    for endpoint in changed(endpoints) {
        if endpoint.statistics.series(&incomplete).new_total().count == 0 {
            continue;
        }
        let impact = &endpoint.impact;
        let threshold = FindingThreshold {
            odds: ERROR_ODDS,
            margin: input.options.settings.error_margin(),
            floor: if impact.added_backends.len() > impact.former_backends.len() {
                ADDED_BACKEND_SHARE
            } else {
                cold_cache_floor(endpoint, &failed_or_incomplete)
            },
            follows_clients: false,
            ..RISE_THRESHOLD
        };
        let series = endpoint.failures(&failed_or_incomplete);
        if let Some(found) = series.assess(threshold, findings.context) {
            let reason = RolloutReason::Incomplete {
                subject: endpoint.subject.clone(),
                new: found.new,
                old: found.baseline,
            };
            findings.add(reason, found.certainty);
        }
    }
}
