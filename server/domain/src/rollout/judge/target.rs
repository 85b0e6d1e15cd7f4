//! Sorts the statistics of a window and its past by endpoint and by backend, and reads shares from them.

use std::collections::{BTreeMap, BTreeSet};

use super::assessment::{Pair, Series};
use super::{Case, Figures};
use crate::rollout::impact::{UNKNOWN_IMPACT, backend_key};
use crate::rollout::{EndpointImpact, FindingKind, Reason, Share, Subject};
use crate::series::{Cells, Kind, Merged, NO_ROUTE, Packed};

/// In a cache that is of any use, the request at this quantile is a hit.
const HIT_QUANTILE: f64 = 0.25;

/// The two sides of an interval. A backend has a series for each of its hosts.
#[derive(Clone, Default)]
struct Sides<'a> {
    old: Vec<Cells<'a>>,
    new: Vec<Cells<'a>>,
}

/// The statistics of one endpoint, one backend, or all requests.
#[derive(Clone, Default)]
pub(super) struct Statistics<'a> {
    all: Vec<Sides<'a>>,
    warm: Vec<Sides<'a>>,
    past: Vec<Vec<Cells<'a>>>,
    fleet_past: Vec<Cells<'a>>,
    switched_past: Vec<Cells<'a>>,
    day: Vec<Cells<'a>>,
    spans_versions: bool,
}

/// An endpoint or a backend that is judged.
pub(super) struct Target<'a> {
    pub subject: Subject,
    pub statistics: Statistics<'a>,
    pub impact: EndpointImpact,
    /// The path and method of the endpoint itself, or of the backend's callers that the change touches most.
    pub endpoints: Vec<(&'a str, &'a str)>,
    /// The paths, or the keys of the backends, whose requests it gets because of a declared removal.
    retired: Vec<String>,
    /// Whether it is a backend of several endpoints.
    pub is_shared: bool,
}

/// Reads one share from a series.
pub(super) type Metric<'m> = &'m dyn Fn(&Cells<'_>) -> Share;

/// Whole latency distributions.
pub(super) struct Latencies {
    pub new: Merged,
    pub old: Merged,
    pub past: Merged,
}

/// Failures out of cache misses.
pub(super) struct MissFailures {
    pub baseline: Share,
    pub new: Share,
}

impl<'a> Statistics<'a> {
    /// By path and method, or by URL pattern alone for backends, whose hosts may be what has changed.
    pub fn collect(case: &Case<'a>, kind: Kind) -> BTreeMap<(&'a str, &'a str), Self> {
        let empty = Self {
            all: vec![Sides::default(); case.intervals.len()],
            warm: vec![Sides::default(); case.intervals.len()],
            past: vec![Vec::new(); case.history.minutes.len()],
            spans_versions: case.history.spans_versions,
            ..Self::default()
        };
        let aliases = case.impact.aliases();
        let mut found = BTreeMap::new();
        let mut add =
            |window: &'a Packed, slot: &dyn for<'s> Fn(&'s mut Self) -> &'s mut Vec<Cells<'a>>| {
                for cells in window.series().filter(|it| it.kind == kind) {
                    let first = if kind == Kind::Backend {
                        ""
                    } else {
                        cells.first
                    };
                    let alias = aliases.get(&(first, cells.second));
                    for &first in [&first].into_iter().chain(alias) {
                        let statistics = found.entry((first, cells.second));
                        slot(statistics.or_insert_with(|| empty.clone())).push(cells);
                    }
                }
            };
        for (at, interval) in case.intervals.iter().enumerate() {
            add(&interval.old.all, &|it| &mut it.all[at].old);
            add(&interval.new.all, &|it| &mut it.all[at].new);
            add(&interval.old.warm, &|it| &mut it.warm[at].old);
            add(&interval.new.warm, &|it| &mut it.warm[at].new);
        }
        for (at, minute) in case.history.minutes.iter().enumerate() {
            add(minute, &|it| &mut it.past[at]);
        }
        add(&case.history.fleet, &|it| &mut it.fleet_past);
        add(&case.history.switched, &|it| &mut it.switched_past);
        if let Some(day) = &case.history.day {
            add(day, &|it| &mut it.day);
        }
        found
    }

    /// Adds the baselines of a backend that this one replaces.
    fn inherit(&mut self, former: &Self) {
        for (own, former) in self.all.iter_mut().zip(&former.all) {
            own.old.extend_from_slice(&former.old);
        }
        for (own, former) in self.past.iter_mut().zip(&former.past) {
            own.extend_from_slice(former);
        }
        self.fleet_past.extend_from_slice(&former.fleet_past);
        self.switched_past.extend_from_slice(&former.switched_past);
        self.day.extend_from_slice(&former.day);
    }

    /// For an endpoint that the other version lacks. Nodes that once had it count its 404s under its name, which is no baseline.
    fn without_baselines(mut self) -> Self {
        let intervals = self.all.iter_mut().chain(&mut self.warm);
        intervals.for_each(|it| it.old.clear());
        Self {
            all: self.all,
            warm: self.warm,
            ..Self::default()
        }
    }

    fn has_baseline(&self) -> bool {
        self.all.iter().any(|it| !it.old.is_empty()) || self.past.iter().any(|it| !it.is_empty())
    }

    pub fn series(&self, metric: Metric<'_>) -> Series {
        self.series_of(&self.all, metric)
    }

    /// Without the warm-up.
    pub fn warm_series(&self, metric: Metric<'_>) -> Series {
        self.series_of(&self.warm, metric)
    }

    fn series_of(&self, intervals: &[Sides<'_>], metric: Metric<'_>) -> Series {
        let share = |cells: &[Cells<'_>]| cells.iter().map(metric).sum::<Share>();
        let pair = |it: &Sides<'_>| Pair {
            old: share(&it.old),
            new: share(&it.new),
        };
        let series = Series {
            intervals: intervals.iter().map(pair).collect(),
            past: self.past.iter().map(|it| share(it)).collect(),
            latest_past: share(&self.switched_past),
            peers_past: share(&self.fleet_past) - share(&self.switched_past),
            is_exception: self.spans_versions,
        };
        // A share that all nodes had may be that of an earlier version.
        if self.spans_versions && !series.was_above_peers() {
            let intervals = series.intervals;
            return Series {
                intervals,
                ..Series::default()
            };
        }
        series
    }

    pub fn of_day(&self, metric: Metric<'_>) -> Share {
        self.day.iter().map(metric).sum()
    }

    /// Without the warm-up.
    pub fn latencies(&self) -> Latencies {
        Latencies {
            new: merged(self.warm.iter().flat_map(|it| &it.new)),
            old: merged(self.warm.iter().flat_map(|it| &it.old)),
            past: merged(self.past.iter().flatten()),
        }
    }

    /// The failures among the requests that missed a cache, which are told from hits by their latency.
    pub fn failures_of_misses(&self, metric: Metric<'_>) -> MissFailures {
        let old = self.all.iter().flat_map(|it| &it.old);
        let baselines: Vec<_> = old.chain(self.past.iter().flatten()).collect();
        let hit_ms = merged(baselines.iter().copied()).quantile(HIT_QUANTILE);
        let among_misses = |cells: &[&Cells<'_>]| {
            let share: Share = cells.iter().map(|it| metric(it)).sum();
            let misses =
                hit_ms.map_or(0, |it| slower_than_hits(&merged(cells.iter().copied()), it));
            Share {
                some: share.some,
                all: misses.max(share.some),
            }
        };
        let new: Vec<_> = self.all.iter().flat_map(|it| &it.new).collect();
        MissFailures {
            baseline: among_misses(&baselines),
            new: among_misses(&new),
        }
    }

    /// The switched nodes' cache misses out of their requests, without the warm-up.
    pub fn warm_misses(&self) -> Share {
        let Latencies { new, mut old, past } = self.latencies();
        old.merge(&past);
        Share {
            some: slower_than_hits(&new, old.quantile(HIT_QUANTILE).unwrap_or(0.0)),
            all: new.measured(),
        }
    }

    pub fn new_requests(&self) -> u64 {
        let cells = self.all.iter().flat_map(|it| &it.new);
        cells.map(|it| count(it, |_| true)).sum()
    }

    /// Of the switched nodes, the old ones, and the past.
    pub fn figures(&self) -> [Figures; 3] {
        let Latencies { new, old, past } = self.latencies();
        [
            figures(&merged(self.all.iter().flat_map(|it| &it.new)), &new),
            figures(&merged(self.all.iter().flat_map(|it| &it.old)), &old),
            figures(&past, &past),
        ]
    }
}

impl<'a> Target<'a> {
    /// The endpoints that are not excluded, the busiest first.
    pub fn endpoints(case: &Case<'a>) -> Vec<Self> {
        let is_excused = |path: &str, method: &str| case.excuses_removal(path, method);
        let retired = retired_endpoints(case);
        let removed = case.impact.0.iter().filter(|it| it.1.is_removed);
        let excused: Vec<_> = removed
            .map(|((path, method), _)| is_excused(path, method))
            .collect();
        // A node that started after the switch has forgotten the names of removed endpoints.
        let excuses_nameless = !excused.is_empty() && !excused.contains(&false);
        let all = Statistics::collect(case, Kind::Endpoint).into_iter();
        let targets = all.filter_map(|((path, method), statistics)| {
            let impact = case.impact.of(path, method);
            let is_skipped = (impact.is_removed && is_excused(path, method))
                || (path.starts_with('(') && excuses_nameless)
                || case.excludes(path, method);
            (!is_skipped).then(|| Self {
                subject: Subject::Endpoint {
                    method: method.into(),
                    path: path.into(),
                },
                statistics: if impact.is_added {
                    statistics.without_baselines()
                } else {
                    statistics
                },
                impact: impact.clone(),
                endpoints: vec![(path, method)],
                is_shared: false,
                retired: (retired
                    .iter()
                    .filter(|it| it.wider == path && it.method == method))
                .map(|it| it.path.to_owned())
                .collect(),
            })
        });
        let mut targets: Vec<_> = targets.collect();
        targets.sort_by_cached_key(|it| std::cmp::Reverse(it.statistics.new_requests()));
        targets
    }

    /// The backends, without those whose failures belong to excluded endpoints.
    pub fn backends(case: &Case<'a>) -> Vec<Self> {
        let (callers, retired) = (case.impact.callers(), retired_endpoints(case));
        let all = Statistics::collect(case, Kind::Backend);
        let by_key = all.iter().map(|(name, it)| (backend_key(name.1), it));
        let by_key: BTreeMap<_, _> = by_key.collect();
        let targets = all.iter().map(|(&(_, pattern), statistics)| {
            let endpoints = callers.get(&backend_key(pattern));
            let endpoints = endpoints.cloned().unwrap_or_default();
            let impacts = || endpoints.iter().map(|it| case.impact.of(it.0, it.1));
            let mut statistics = statistics.clone();
            if !statistics.has_baseline() || impacts().any(|it| it.is_shadowed) {
                let former = impacts().flat_map(|it| &it.former_backends);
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
                .filter(|it| endpoints.contains(&(it.wider, it.method)));
            let retired = retired.flat_map(|it| &case.impact.of(it.path, it.method).backends);
            let retired = retired
                .map(|it| backend_key(it))
                .filter(|it| *it != backend_key(pattern));
            Self {
                retired: retired.collect(),
                is_shared: endpoints.iter().any(|it| *it != endpoints[0]),
                subject: Subject::Backend(pattern.into()),
                statistics,
                impact,
                endpoints: most_changed(case, endpoints),
            }
        });
        let judged =
            targets.filter(|it| !it.is_excused(|path, method| case.excludes(path, method)));
        judged.collect()
    }

    /// A share of failures. The requests for an endpoint whose removal is declared are meant to fail, and the switched nodes
    /// count them under the wider route that gets them. So they count as failures in its baselines too.
    pub fn failures(&self, metric: Metric<'_>) -> Series {
        self.statistics.series(&|cells| {
            let share = metric(cells);
            let is_retired = |name: &String| match cells.kind {
                Kind::Backend => *name == backend_key(cells.second),
                _ => name == cells.first,
            };
            let some = if self.retired.iter().any(is_retired) {
                share.all
            } else {
                share.some
            };
            Share { some, ..share }
        })
    }

    /// Whether it stands for the requests that match no endpoint.
    pub fn is_unrouted(&self) -> bool {
        matches!(&self.subject, Subject::Endpoint { path, .. } if path == NO_ROUTE)
    }

    pub fn has_retired_requests(&self) -> bool {
        !self.retired.is_empty()
    }

    /// A backend's calls are not counted by caller. So one caller's excuse must not cover a change to another.
    fn is_excused(&self, excuses: impl Fn(&str, &str) -> bool) -> bool {
        let mut excused = self.endpoints.iter().map(|it| excuses(it.0, it.1));
        if self.impact.is_changed {
            !self.endpoints.is_empty() && excused.all(|it| it)
        } else {
            excused.any(|it| it)
        }
    }

    /// Whether such a finding was declared or accepted, for the target itself or for the endpoints that call it.
    pub fn is_expected(&self, case: &Case<'_>, kind: FindingKind) -> bool {
        let accepted = case.rollout.accepted.iter();
        let accepted = accepted.filter(|it| it.finding() == Some(kind));
        let accepted: Vec<_> = accepted.filter_map(Reason::subject).collect();
        let covers_target = |of: &&Subject| match of {
            // The callers of a backend are unknown if the documents could not be read.
            Subject::Endpoint { .. } => self.endpoints.is_empty(),
            Subject::AllEndpoints => matches!(self.subject, Subject::Backend(_)),
            Subject::AllBackends | Subject::Backend(_) => **of == self.subject,
        };
        let is_named = |path: &str, method: &str| {
            let (path, method) = (path.to_owned(), method.to_owned());
            case.options.expects_by_name(kind, &method, &path)
                || accepted.contains(&&Subject::Endpoint { method, path })
        };
        // A declaration for all endpoints must not excuse a mistyped path.
        (case.options.expects(kind, None) && !self.impact.is_removed)
            || accepted.iter().any(covers_target)
            || self.is_excused(is_named)
    }
}

/// An endpoint whose removal is declared, and the route that was there before and now gets its requests.
struct RetiredEndpoint<'a> {
    path: &'a str,
    method: &'a str,
    wider: &'a str,
}

fn retired_endpoints<'a>(case: &Case<'a>) -> Vec<RetiredEndpoint<'a>> {
    let retired = case.impact.0.iter().filter_map(|((path, method), impact)| {
        let wider = impact.also_counts_for.as_deref()?;
        let is_retired =
            impact.is_removed && !impact.is_replaced && case.excuses_removal(path, method);
        is_retired.then_some(RetiredEndpoint {
            path,
            method,
            wider,
        })
    });
    retired.collect()
}

/// The callers that would be the cause if a backend began to fail: those with other backends, else the changed ones, else all.
fn most_changed<'a>(
    case: &Case<'_>,
    mut callers: Vec<(&'a str, &'a str)>,
) -> Vec<(&'a str, &'a str)> {
    let rank = |(path, method): &(&str, &str)| {
        let impact = case.impact.of(path, method);
        (
            impact.backends_changed && !impact.is_removed,
            impact.is_changed,
        )
    };
    let highest = callers.iter().map(rank).max();
    callers.retain(|it| Some(rank(it)) == highest);
    callers
}

/// The responses whose status is wanted.
pub(super) fn count(cells: &Cells<'_>, is_wanted: impl Fn(u64) -> bool) -> u64 {
    let statuses = cells
        .counters()
        .filter(|it| it.0 < 1_000 && is_wanted(it.0));
    statuses.map(|it| it.1).sum()
}

pub(super) fn is_rejection(status: u64) -> bool {
    matches!(status, 401 | 403 | 429)
}

pub(in crate::rollout) fn total_requests(window: &Packed) -> u64 {
    let totals = window.series().take_while(|it| it.kind == Kind::Total);
    totals.map(|it| count(&it, |_| true)).sum()
}

pub(super) fn merged<'c, 'a: 'c>(series: impl IntoIterator<Item = &'c Cells<'a>>) -> Merged {
    let mut sum = Merged::default();
    series.into_iter().for_each(|it| sum.add(it));
    sum
}

/// The requests that took several times as long as the fast ones.
pub(super) fn cache_misses(latencies: &Merged) -> u64 {
    slower_than_hits(latencies, latencies.quantile(HIT_QUANTILE).unwrap_or(0.0))
}

fn slower_than_hits(latencies: &Merged, hit_ms: f64) -> u64 {
    latencies.measured() - latencies.cumulative(&[3.0 * hit_ms])[0]
}

fn figures(all: &Merged, warm: &Merged) -> Figures {
    let rejections = all.statuses().filter(|it| is_rejection(it.0));
    Figures {
        requests: all.requests(),
        errors: all.class(5),
        client_errors: all.class(4),
        rejections: rejections.map(|it| it.1).sum(),
        p99_us: warm.quantile(0.99).map(|ms| (ms * 1_000.0) as u64),
    }
}
