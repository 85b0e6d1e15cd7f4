//! Groups the statistics from during and before a verification window by endpoint and by backend, and computes rates such as the
//! 5xx rate from them.

use std::collections::{BTreeMap, BTreeSet};

use super::assessment::{OldAndNewRatio, RatioTimeSeries};
use super::{JudgeInput, ResponseMetrics};
use crate::rollout::RequestRatio;
use crate::series::{MergedSeries, PackedSeries, PackedWindow, SeriesKind};

/// The latency quantile that represents a cache hit. Any useful cache serves at least this fraction of the requests.
const HIT_QUANTILE: f64 = 0.25;
/// An endpoint or a backend that fails this share of its requests counts as broken, because bad requests from some clients would
/// not explain so many failures.
pub(super) const BROKEN_SHARE: f64 = 0.9;

/// The series of the old and the switched nodes in one interval. A backend has a series for each of its hosts.
#[derive(Clone, Default)]
struct IntervalSeries<'a> {
    old: Vec<PackedSeries<'a>>,
    new: Vec<PackedSeries<'a>>,
}

/// The statistics of one endpoint, one backend, or all requests.
#[derive(Clone, Default)]
pub(super) struct JudgeTargetStatistics<'a> {
    all: Vec<IntervalSeries<'a>>,
    warm: Vec<IntervalSeries<'a>>,
    past: Vec<Vec<PackedSeries<'a>>>,
    fleet_past: Vec<PackedSeries<'a>>,
    switched_past: Vec<PackedSeries<'a>>,
    day: Vec<PackedSeries<'a>>,
    spans_versions: bool,
    follows_failed_attempt: bool,
}

/// A function that extracts a proportion of requests, such as the 5xx rate, from a statistics series.
pub(super) type RatioMetric<'m> = &'m dyn Fn(&PackedSeries<'_>) -> RequestRatio;

/// The latency distributions of the switched nodes (`new`), the old nodes (`old`), and the switched nodes before their switch
/// (`past`).
pub(super) struct LatencyDistributions {
    pub new: MergedSeries,
    pub old: MergedSeries,
    pub past: MergedSeries,
}

/// The share of cache misses that fail, without and with the change.
pub(super) struct CacheMissFailureRatios {
    pub baseline: RequestRatio,
    pub new: RequestRatio,
}

impl<'a> JudgeTargetStatistics<'a> {
    /// Groups endpoints by path and method. Backends are grouped by URL pattern alone, because the change may replace their
    /// hosts.
    pub fn collect(input: &JudgeInput<'a>, kind: SeriesKind) -> BTreeMap<(&'a str, &'a str), Self> {
        let empty = Self {
            all: vec![IntervalSeries::default(); input.intervals.len()],
            warm: vec![IntervalSeries::default(); input.intervals.len()],
            past: vec![Vec::new(); input.history.minutes.len()],
            spans_versions: input.history.spans_versions,
            follows_failed_attempt: input.history.follows_failed_attempt,
            ..Self::default()
        };
        let aliases = input.impact.aliases();
        let mut by_name = BTreeMap::new();
        let mut add =
            |window: &'a PackedWindow,
             slot: &dyn for<'s> Fn(&'s mut Self) -> &'s mut Vec<PackedSeries<'a>>| {
                for packed in window.series().filter(|it| it.kind == kind) {
                    let first = if kind == SeriesKind::Backend {
                        ""
                    } else {
                        packed.first
                    };
                    let alias = aliases.get(&(first, packed.second));
                    for &first in [&first].into_iter().chain(alias) {
                        let statistics = by_name.entry((first, packed.second));
                        slot(statistics.or_insert_with(|| empty.clone())).push(packed);
                    }
                }
            };
        for (index, interval) in input.intervals.iter().enumerate() {
            add(&interval.old.all, &|it| &mut it.all[index].old);
            add(&interval.new.all, &|it| &mut it.all[index].new);
            add(&interval.old.warm, &|it| &mut it.warm[index].old);
            add(&interval.new.warm, &|it| &mut it.warm[index].new);
        }
        for (index, minute) in input.history.minutes.iter().enumerate() {
            add(minute, &|it| &mut it.past[index]);
        }
        add(&input.history.fleet, &|it| &mut it.fleet_past);
        add(&input.history.switched, &|it| &mut it.switched_past);
        if let Some(day) = &input.history.day {
            add(day, &|it| &mut it.day);
        }
        by_name
    }

    /// Adds the baseline statistics of `former`, a backend that this backend replaces, to this backend's baselines.
    pub fn inherit(&mut self, former: &Self) {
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

    /// Adds another backend's calls, from both the switched nodes and the baselines.
    pub fn merge(&mut self, other: &Self) {
        self.inherit(other);
        for (own, other) in self.all.iter_mut().zip(&other.all) {
            own.new.extend_from_slice(&other.new);
        }
    }

    /// Drops the baselines of an added endpoint. Nodes that once had the endpoint count 404s under its name, and those are not a
    /// valid baseline.
    pub fn without_baselines(mut self) -> Self {
        let intervals = self.all.iter_mut().chain(&mut self.warm);
        intervals.for_each(|it| it.old.clear());
        Self {
            all: self.all,
            warm: self.warm,
            ..Self::default()
        }
    }

    pub fn has_baseline(&self) -> bool {
        self.all.iter().any(|it| !it.old.is_empty()) || self.past.iter().any(|it| !it.is_empty())
    }

    /// A backend's rate on the switched nodes, for each of its hosts.
    pub fn new_by_host(&self, metric: RatioMetric<'_>) -> BTreeMap<&'a str, RequestRatio> {
        let mut by_host = BTreeMap::<_, RequestRatio>::new();
        for packed in self.all.iter().flat_map(|interval| &interval.new) {
            let sum = by_host.entry(packed.first).or_default();
            *sum = *sum + metric(packed);
        }
        by_host
    }

    /// The hosts of a backend that nodes have called without the change.
    pub fn baseline_hosts(&self) -> BTreeSet<&'a str> {
        let old = self.all.iter().flat_map(|interval| &interval.old);
        let past = self.past.iter().flatten().chain(&self.fleet_past);
        old.chain(past).map(|packed| packed.first).collect()
    }

    pub fn series(&self, metric: RatioMetric<'_>) -> RatioTimeSeries {
        self.series_of(&self.all, metric)
    }

    /// Returns a failure rate over time. Drops the pre-switch data if a failed rollout left the switched nodes broken, so that
    /// the damage does not become the next rollout's baseline.
    pub fn failure_series(&self, metric: RatioMetric<'_>) -> RatioTimeSeries {
        let mut series = self.series(metric);
        let last = series.past.iter().find(|it| it.total > 0);
        let was_broken = last.is_some_and(|it| it.fraction() >= BROKEN_SHARE);
        if self.follows_failed_attempt && was_broken && series.was_above_peers() {
            (series.past, series.latest_past) = Default::default();
        }
        series
    }

    /// Returns the rate that `metric` measures over time, excluding the warm-up period after the switch.
    pub fn warm_series(&self, metric: RatioMetric<'_>) -> RatioTimeSeries {
        self.series_of(&self.warm, metric)
    }

    fn series_of(
        &self,
        intervals: &[IntervalSeries<'_>],
        metric: RatioMetric<'_>,
    ) -> RatioTimeSeries {
        let share = |packed: &[PackedSeries<'_>]| packed.iter().map(metric).sum::<RequestRatio>();
        let pair = |it: &IntervalSeries<'_>| OldAndNewRatio {
            old: share(&it.old),
            new: share(&it.new),
        };
        let series = RatioTimeSeries {
            intervals: intervals.iter().map(pair).collect(),
            past: self.past.iter().map(|it| share(it)).collect(),
            latest_past: share(&self.switched_past),
            peers_past: share(&self.fleet_past) - share(&self.switched_past),
        };
        // Pre-switch data that includes older versions only shows how nodes differ. Drop it unless the switched nodes were worse
        // than the rest, because an older version may have caused failures that all nodes had.
        if self.spans_versions && !series.was_above_peers() {
            let intervals = series.intervals;
            return RatioTimeSeries {
                intervals,
                ..RatioTimeSeries::default()
            };
        }
        series
    }

    pub fn day_share(&self, metric: RatioMetric<'_>) -> RequestRatio {
        self.day.iter().map(metric).sum()
    }

    /// The latency distributions, excluding the warm-up.
    pub fn latencies(&self) -> LatencyDistributions {
        LatencyDistributions {
            new: merged(self.warm.iter().flat_map(|it| &it.new)),
            old: merged(self.warm.iter().flat_map(|it| &it.old)),
            past: merged(self.past.iter().flatten()),
        }
    }

    /// The whole fleet's latencies before the latest batch switched.
    pub fn fleet_latencies_before(&self) -> MergedSeries {
        merged(&self.fleet_past)
    }

    /// The old nodes' latencies in the intervals with these indexes, without the warm-up.
    pub fn old_latencies_in(&self, indexes: impl Iterator<Item = usize>) -> MergedSeries {
        merged(indexes.flat_map(|it| &self.warm[it].old))
    }

    /// The share of failures among cache misses, which are distinguished from hits by their latency.
    pub fn failures_of_misses(&self, metric: RatioMetric<'_>) -> CacheMissFailureRatios {
        let old = self.all.iter().flat_map(|it| &it.old);
        let baselines: Vec<_> = old.chain(self.past.iter().flatten()).collect();
        let hit_ms = merged(baselines.iter().copied()).quantile(HIT_QUANTILE);
        let among_misses = |packed: &[&PackedSeries<'_>]| {
            let share: RequestRatio = packed.iter().map(|it| metric(it)).sum();
            let misses = hit_ms.map_or(0, |it| {
                slower_than_hits(&merged(packed.iter().copied()), it)
            });
            RequestRatio {
                count: share.count,
                total: misses.max(share.count),
            }
        };
        let new: Vec<_> = self.all.iter().flat_map(|it| &it.new).collect();
        CacheMissFailureRatios {
            baseline: among_misses(&baselines),
            new: among_misses(&new),
        }
    }

    /// The share of cache misses among the switched nodes' requests, excluding the warm-up.
    pub fn warm_misses(&self) -> RequestRatio {
        let LatencyDistributions { new, mut old, past } = self.latencies();
        old.merge(&past);
        RequestRatio {
            count: slower_than_hits(&new, old.quantile(HIT_QUANTILE).unwrap_or(0.0)),
            total: new.latency_count(),
        }
    }

    pub fn old_requests(&self) -> u64 {
        let packed = self.all.iter().flat_map(|it| &it.old);
        packed.map(|it| count_responses(it, |_| true)).sum()
    }

    pub fn new_requests(&self) -> u64 {
        let packed = self.all.iter().flat_map(|it| &it.new);
        packed.map(|it| count_responses(it, |_| true)).sum()
    }

    /// Returns three sets of metrics: of the switched nodes, of the old nodes, and of the switched nodes before their switch.
    pub fn metrics(&self) -> [ResponseMetrics; 3] {
        let LatencyDistributions { new, old, past } = self.latencies();
        [
            metrics(&merged(self.all.iter().flat_map(|it| &it.new)), &new),
            metrics(&merged(self.all.iter().flat_map(|it| &it.old)), &old),
            metrics(&past, &past),
        ]
    }
}

/// Counts the responses whose status satisfies `is_wanted`.
pub(super) fn count_responses(packed: &PackedSeries<'_>, is_wanted: impl Fn(u64) -> bool) -> u64 {
    let statuses = packed
        .counters()
        .filter(|it| it.0 < 1_000 && is_wanted(it.0));
    statuses.map(|it| it.1).sum()
}

pub(super) fn is_rejection(status: u64) -> bool {
    matches!(status, 401 | 403 | 429)
}

pub(in crate::rollout) fn total_requests(window: &PackedWindow) -> u64 {
    let totals = window
        .series()
        .take_while(|it| it.kind == SeriesKind::Total);
    totals.map(|it| count_responses(&it, |_| true)).sum()
}

pub(super) fn merged<'c, 'a: 'c>(
    series: impl IntoIterator<Item = &'c PackedSeries<'a>>,
) -> MergedSeries {
    let mut sum = MergedSeries::default();
    series.into_iter().for_each(|it| sum.add(it));
    sum
}

/// Estimates the number of cache misses: the requests that took several times as long as the fast ones.
pub(super) fn cache_misses(latencies: &MergedSeries) -> u64 {
    slower_than_hits(latencies, latencies.quantile(HIT_QUANTILE).unwrap_or(0.0))
}

fn slower_than_hits(latencies: &MergedSeries, hit_ms: f64) -> u64 {
    latencies.latency_count() - latencies.cumulative(&[3.0 * hit_ms])[0]
}

fn metrics(all: &MergedSeries, warm: &MergedSeries) -> ResponseMetrics {
    let rejections = all.statuses().filter(|it| is_rejection(it.0));
    ResponseMetrics {
        requests: all.requests(),
        errors: all.class(5),
        client_errors: all.class(4),
        rejections: rejections.map(|it| it.1).sum(),
        p99_us: warm.quantile(0.99).map(|ms| (ms * 1_000.0) as u64),
    }
}
