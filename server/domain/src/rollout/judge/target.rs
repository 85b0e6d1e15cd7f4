//! The endpoints and backends that are judged, each with the effects that the change can have on it.

use std::collections::{BTreeMap, BTreeSet};

use super::JudgeInput;
use super::assessment::{MIN_BASELINE, RatioTimeSeries};
use super::statistics::{JudgeTargetStatistics, RatioMetric, count_responses, is_rejection};
use crate::rollout::impact::{UNKNOWN_IMPACT, backend_key};
use crate::rollout::{EndpointImpact, FindingSubject, RequestRatio};
use crate::series::{NO_ROUTE, PackedSeries, SeriesKind};

/// If the fraction of 401, 403 and 429 responses exceeds a baseline's by this much, the remaining requests are no longer
/// comparable with the baseline's.
const MIN_REJECTION_INCREASE: f64 = 0.1;

/// Everything that is judged.
pub(super) struct JudgeTargets<'a> {
    pub endpoints: Vec<JudgeTarget<'a>>,
    pub backends: Vec<JudgeTarget<'a>>,
    pub totals: JudgeTargetStatistics<'a>,
}

/// An endpoint or a backend that is judged.
pub(super) struct JudgeTarget<'a> {
    pub subject: FindingSubject,
    pub statistics: JudgeTargetStatistics<'a>,
    pub impact: EndpointImpact,
    /// For an endpoint, its own path and method. For a backend, those of the endpoints that call it, limited to the ones that the
    /// change affects most.
    pub endpoints: Vec<(&'a str, &'a str)>,
    /// The paths of the intentionally removed endpoints whose requests now arrive at this endpoint. For a backend, the keys of
    /// those endpoints' backends.
    retired: Vec<String>,
    /// Whether the target is a backend of several endpoints.
    pub is_shared: bool,
    /// The combined call statistics, if the change points an endpoint at this backend instead of another.
    pub moved_calls: Option<ReroutedBackendCalls<'a>>,
    /// Whether the target is an endpoint whose changed access checks or rate limits reject clearly more requests.
    pub rejects_more: bool,
}

/// The combined call statistics of the old and the new backends, when a change points an endpoint at a different backend.
pub(super) struct ReroutedBackendCalls<'a> {
    /// The combined statistics of these backends, so that a call counts on old and switched nodes alike, whichever backend
    /// receives it.
    pub statistics: JudgeTargetStatistics<'a>,
    /// Whether the statistics also include calls that the change does not reroute to this backend: those of other endpoints, or
    /// of a backend that the change drops.
    pub has_unrelated_calls: bool,
}

impl<'a> JudgeTargets<'a> {
    pub fn collect(input: &JudgeInput<'a>) -> Self {
        let totals = JudgeTargetStatistics::collect(input, SeriesKind::Total).pop_first();
        Self {
            endpoints: JudgeTarget::endpoints(input),
            backends: if input.is_same_engine() {
                JudgeTarget::backends(input)
            } else {
                Vec::new()
            },
            totals: totals.unwrap_or_default().1,
        }
    }

    /// Whether there are enough requests to compare with, from the old nodes or from the switched nodes before their switch.
    pub fn has_baseline(&self, input: &JudgeInput<'_>) -> bool {
        let [_, old, past] = self.totals.metrics();
        old.requests + past.requests >= MIN_BASELINE.min(input.options.settings.min_requests())
    }
}

impl<'a> JudgeTarget<'a> {
    /// Returns the endpoints to judge, busiest first. Skips those that the judge's settings exclude.
    fn endpoints(input: &JudgeInput<'a>) -> Vec<Self> {
        let is_declared = |path: &str, method: &str| input.is_removal_declared(path, method);
        let retired = retired_endpoints(input);
        let removed = input.impact.0.iter().filter(|it| it.1.is_removed);
        let declared: Vec<_> = removed
            .map(|((path, method), _)| is_declared(path, method))
            .collect();
        // Requests for a removed endpoint may be counted under the overflow series `(other)`. Skip that series if the publisher
        // declared all removals as intended.
        let skips_unnamed = !declared.is_empty() && !declared.contains(&false);
        let all = JudgeTargetStatistics::collect(input, SeriesKind::Endpoint).into_iter();
        let targets = all.filter_map(|((path, method), statistics)| {
            let impact = input.impact.for_endpoint(path, method);
            let is_skipped = (impact.is_removed && is_declared(path, method))
                || (path.starts_with('(') && path != NO_ROUTE && skips_unnamed)
                || input.excludes(path, method);
            (!is_skipped).then(|| Self {
                subject: FindingSubject::Endpoint {
                    method: method.into(),
                    path: path.into(),
                },
                rejects_more: (impact.access_changed || impact.limit_changed)
                    && rejects_more(&statistics),
                statistics: if impact.is_added {
                    statistics.without_baselines()
                } else {
                    statistics
                },
                impact: impact.clone(),
                endpoints: vec![(path, method)],
                is_shared: false,
                moved_calls: None,
                retired: (retired
                    .iter()
                    .filter(|it| it.fallback_path == path && it.method == method))
                .map(|it| it.path.to_owned())
                .collect(),
            })
        });
        let mut targets: Vec<_> = targets.collect();
        // A node that started after the switch has forgotten the names of removed endpoints, and counts their requests as unrouted.
        let is_lost = |it: &Self| it.impact.is_removed && it.statistics.has_baseline();
        if targets.iter().any(is_lost) {
            let unrouted = targets.iter_mut().filter(|it| it.is_unrouted());
            unrouted.for_each(|it| it.impact.is_changed = true);
        }
        targets.sort_by_cached_key(|it| std::cmp::Reverse(it.statistics.new_requests()));
        targets
    }

    /// Returns the backends to judge. Skips an unchanged backend if any endpoint that calls it is excluded from judging, and a
    /// changed backend only if all its `endpoints` are.
    fn backends(input: &JudgeInput<'a>) -> Vec<Self> {
        let (callers, retired) = (input.impact.callers(), retired_endpoints(input));
        let all = JudgeTargetStatistics::collect(input, SeriesKind::Backend);
        let by_key = all.iter().map(|(name, it)| (backend_key(name.1), it));
        let by_key: BTreeMap<_, _> = by_key.collect();
        let targets = all.iter().map(|(&(_, pattern), statistics)| {
            let endpoints = callers.get(&backend_key(pattern));
            let endpoints = endpoints.cloned().unwrap_or_default();
            let impacts = || {
                endpoints
                    .iter()
                    .map(|it| input.impact.for_endpoint(it.0, it.1))
            };
            let moved = moved_backends(pattern, impacts());
            let moved_calls = (!moved.is_empty()).then(|| {
                let mut statistics = statistics.clone();
                let others = moved.iter().filter_map(|it| by_key.get(it));
                others.for_each(|it| statistics.merge(it));
                let mut callers = moved.iter().filter_map(|it| callers.get(it));
                let drops_backend = impacts().any(|it| {
                    it.predecessors_of(&backend_key(pattern)).len() > it.added_backends.len()
                });
                ReroutedBackendCalls {
                    statistics,
                    has_unrelated_calls: drops_backend || callers.any(|it| is_shared(it)),
                }
            });
            let mut statistics = statistics.clone();
            if !statistics.has_baseline() || impacts().any(|it| it.is_shadowed) {
                let former = impacts().flat_map(|it| it.predecessors_of(&backend_key(pattern)));
                let former: BTreeSet<_> = former.map(|it| backend_key(it)).collect();
                let former = former.iter().filter_map(|it| by_key.get(it));
                former.for_each(|it| statistics.inherit(it));
            }
            let impact = if endpoints.is_empty() {
                UNKNOWN_IMPACT.clone()
            } else {
                EndpointImpact {
                    is_changed: impacts().any(|it| it.is_changed),
                    is_added: impacts().all(|it| it.is_added),
                    has_cache: impacts().any(|it| it.has_cache),
                    ..EndpointImpact::default()
                }
            };
            let retired = retired
                .iter()
                .filter(|it| endpoints.contains(&(it.fallback_path, it.method)));
            let retired =
                retired.flat_map(|it| &input.impact.for_endpoint(it.path, it.method).backends);
            let retired = retired
                .map(|it| backend_key(it))
                .filter(|it| *it != backend_key(pattern));
            Self {
                retired: retired.collect(),
                is_shared: is_shared(&endpoints),
                moved_calls,
                rejects_more: false,
                subject: FindingSubject::Backend(pattern.into()),
                statistics,
                impact,
                endpoints: most_changed(input, endpoints),
            }
        });
        let judged =
            targets.filter(|it| !it.is_exempt(|path, method| input.excludes(path, method)));
        judged.collect()
    }

    /// The failure rate of this endpoint or backend over time, with two corrections.
    ///
    /// Requests for an intentionally removed endpoint are meant to fail, and the switched nodes count them under the wider route
    /// that now receives them. So they count as failures in that route's baselines too.
    ///
    /// If a new access check or rate limit rejects many requests, the rate is computed over all requests, because the rejected
    /// ones may all have succeeded before.
    pub fn failures(&self, metric: RatioMetric<'_>) -> RatioTimeSeries {
        self.statistics.failure_series(&|packed| {
            let mut share = metric(packed);
            let is_retired = |name: &String| match packed.kind {
                SeriesKind::Backend => *name == backend_key(packed.second),
                _ => name == packed.first,
            };
            if self.retired.iter().any(is_retired) {
                share.count = share.total;
            }
            if self.rejects_more {
                share.total = count_responses(packed, |_| true);
            }
            share
        })
    }

    /// Whether the target represents the requests that match no endpoint.
    pub fn is_unrouted(&self) -> bool {
        matches!(&self.subject, FindingSubject::Endpoint { path, .. } if path == NO_ROUTE)
    }

    /// Whether all endpoints that call this backend pass its status on to the client. The backend's error count can then mislead:
    /// a 404 counts as a failed call with KrakenD's `return_error_code` but not with `no-op` encoding, although clients get the
    /// same response.
    pub fn is_mirrored_by_callers(&self, input: &JudgeInput<'_>) -> bool {
        let callers = self
            .endpoints
            .iter()
            .map(|it| input.impact.for_endpoint(it.0, it.1));
        let mut callers = callers.filter(|it| !it.is_removed).peekable();
        callers.peek().is_some() && callers.all(|it| it.mirrors_backend_status)
    }

    pub fn has_retired_requests(&self) -> bool {
        !self.retired.is_empty()
    }
}

fn rejects_more(statistics: &JudgeTargetStatistics<'_>) -> bool {
    let series = statistics.series(&|packed: &PackedSeries<'_>| RequestRatio {
        count: count_responses(packed, is_rejection),
        total: count_responses(packed, |_| true),
    });
    let baselines = [series.old_total(), series.past_total()].into_iter();
    let mut baselines = baselines.filter(|it| it.total >= MIN_BASELINE);
    baselines.any(|it| series.new_total().fraction() >= it.fraction() + MIN_REJECTION_INCREASE)
}

fn is_shared(callers: &[(&str, &str)]) -> bool {
    callers.iter().any(|it| *it != callers[0])
}

/// Finds the endpoints among `callers` that replace a backend with the backend `pattern`, and returns the keys of the
/// backends whose calls are counted together with its own. If it is known which backend it replaces, that is the only one, so that
/// the repair of another backend cannot offset its failures. Otherwise they are all that those endpoints drop or add.
fn moved_backends<'i>(
    pattern: &str,
    callers: impl Iterator<Item = &'i EndpointImpact>,
) -> BTreeSet<String> {
    let key = backend_key(pattern);
    let movers = callers.filter(|it| {
        !it.former_backends.is_empty() && it.added_backends.iter().any(|it| backend_key(it) == key)
    });
    let moved = movers.flat_map(|it| {
        let is_paired = it.replacement_by(&key).is_some();
        let added = it.added_backends.iter().filter(move |_| !is_paired);
        it.predecessors_of(&key).iter().chain(added)
    });
    let moved = moved.map(|it| backend_key(it));
    moved.filter(|it| *it != key).collect()
}

/// An endpoint that the publisher removes on purpose, and the existing route that now receives its requests.
struct RetiredEndpoint<'a> {
    path: &'a str,
    method: &'a str,
    fallback_path: &'a str,
}

fn retired_endpoints<'a>(input: &JudgeInput<'a>) -> Vec<RetiredEndpoint<'a>> {
    let retired = input
        .impact
        .0
        .iter()
        .filter_map(|((path, method), impact)| {
            let fallback_path = impact.alias_path.as_deref()?;
            let is_retired =
                impact.is_removed && !impact.is_replaced && input.is_removal_declared(path, method);
            is_retired.then_some(RetiredEndpoint {
                path,
                method,
                fallback_path,
            })
        });
    retired.collect()
}

/// Of the endpoints that call a backend, returns the likeliest causes of new failures: those whose backends changed, else those
/// changed in any way, else all.
fn most_changed<'a>(
    input: &JudgeInput<'_>,
    mut callers: Vec<(&'a str, &'a str)>,
) -> Vec<(&'a str, &'a str)> {
    let rank = |(path, method): &(&str, &str)| {
        let impact = input.impact.for_endpoint(path, method);
        (
            impact.backends_changed && !impact.is_removed,
            impact.is_changed,
        )
    };
    let highest = callers.iter().map(rank).max();
    callers.retain(|it| Some(rank(it)) == highest);
    callers
}
