//! How a fleet's versions served: with which of them a trouble began, and which one to go back to. A version is judged by its first
//! minutes against the last of the one that served well before it: what goes wrong hours later has other reasons.

use std::collections::BTreeMap;

use super::{HealthLimits, Look, recent::Count};
use crate::series::{HOUR_MS, Kind, MINUTE_MS, Name, Packed, SeriesKey, Tier, floor};
use crate::{Millis, NodeState, VersionRecord, VersionStatus};

/// Minutes by which a version is judged.
const MINUTES: u64 = 5;
/// Versions that are looked at, for as long as minutes are kept.
const MAX_VERSIONS: usize = 12;
const WITHIN_MS: u64 = 24 * HOUR_MS;
/// Traffic is steady with so many requests in each of those minutes. It has fallen when its busiest minute has a tenth of the quietest.
const STEADY: u64 = 20;
const FRACTION: u64 = 10;

pub(super) const TOTAL: Name<'static> = (Kind::Total, "", "");

/// A version while it served: minutes of its begin, and the newest or last ones.
pub(super) struct Span<'a> {
    pub version: &'a VersionRecord,
    first: Vec<Packed>,
    last: Vec<Packed>,
}

/// Requests and calls of some minutes.
pub(super) struct Tally<'a> {
    covered_ms: u64,
    /// Requests of each minute.
    minutes: Vec<u64>,
    series: BTreeMap<Name<'a>, Count>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Well,
    Badly,
    /// There was nothing to judge by.
    Unknown,
}

/// See the module.
pub(super) struct Course<'a> {
    limits: &'a HealthLimits,
    /// The last version before the present one that served well.
    good: Option<Tally<'a>>,
    /// Those after it, oldest first, as they began; the present one is the last.
    later: Vec<(&'a VersionRecord, Tally<'a>)>,
    /// The newest minutes of the present one.
    pub now: Tally<'a>,
    /// The last version that served well and is not what the newest has, or at least none that served badly.
    pub back: Option<u64>,
    /// Whether the present one has served well from its begin until now.
    pub is_well: bool,
}

impl Look<'_> {
    /// What the fleet's nodes served within the last day, oldest first.
    pub(super) fn spans(&self) -> Vec<Span<'_>> {
        let since = self.now.saturating_sub(WITHIN_MS);
        let mut end = self.minute + MINUTE_MS;
        let mut spans: Vec<Span<'_>> = Vec::new();
        for version in self.state.versions(self.fleet) {
            if !self.was_served(version) {
                continue;
            }
            // The minute of the publication belongs to both.
            let published = floor(version.published_ms, MINUTE_MS);
            let from = published + MINUTE_MS;
            let middle = |at: u64| at.clamp(from, end.max(from));
            let first = self.windows(from, middle(from + MINUTES * MINUTE_MS));
            let last = middle(end.saturating_sub(MINUTES * MINUTE_MS));
            spans.push(Span {
                version,
                first,
                last: self.windows(last, end),
            });
            end = published;
            if version.published_ms < since || spans.len() == MAX_VERSIONS {
                break;
            }
        }
        spans.reverse();
        spans
    }

    fn windows(&self, from: Millis, to: Millis) -> Vec<Packed> {
        let starts = (from..to).step_by(MINUTE_MS as usize);
        let key = |start| SeriesKey::of_fleet(Tier::FleetMinute, start, self.fleet);
        starts
            .filter_map(|start| self.state.series(&key(start)))
            .collect()
    }

    /// Whether the fleet served the version, or some node does at present.
    fn was_served(&self, version: &VersionRecord) -> bool {
        let mut nodes = self.state.nodes_of(self.fleet);
        nodes.any(|node| {
            node.applied
                .as_ref()
                .is_some_and(|it| it.number == version.number)
        }) || match self.state.version_status(self.fleet, version.number) {
            VersionStatus::Served | VersionStatus::RolledBack => true,
            VersionStatus::Ordered => version.number != self.state.serving_version(self.fleet),
            VersionStatus::Staged | VersionStatus::Refused => false,
        }
    }

    /// The versions that living nodes serve.
    pub(super) fn present(&self) -> Vec<&VersionRecord> {
        let nodes = self.state.nodes_of(self.fleet);
        let nodes = nodes.filter(|node| node.state == NodeState::Active);
        let mut numbers: Vec<_> = nodes
            .filter_map(|node| node.applied.as_ref())
            .map(|applied| applied.number)
            .collect();
        numbers.sort_unstable();
        numbers.dedup();
        let versions = numbers.into_iter();
        let versions = versions.filter_map(|number| self.state.version(self.fleet, number));
        versions.map(AsRef::as_ref).collect()
    }
}

impl<'a> Tally<'a> {
    fn of(windows: &'a [Packed]) -> Self {
        let mut tally = Self {
            covered_ms: 0,
            minutes: Vec::new(),
            series: BTreeMap::new(),
        };
        for window in windows {
            tally.covered_ms += window.header().covered_ms;
            let mut requests = 0;
            for cells in window.series() {
                let count = Count::of(&cells);
                if cells.kind == Kind::Total {
                    requests = count.all;
                }
                *tally.series.entry(cells.key()).or_default() += count;
            }
            tally.minutes.push(requests);
        }
        tally
    }

    pub fn get(&self, name: Name<'_>) -> Count {
        self.series.get(&name).copied().unwrap_or_default()
    }

    pub fn endpoints(&self) -> impl Iterator<Item = Name<'a>> {
        let names = self.series.keys().copied();
        names.filter(|(kind, first, _)| *kind == Kind::Endpoint && !first.starts_with('('))
    }

    /// Good answers in a time that is the same for all tallies.
    fn good_rate(&self, count: Count) -> f64 {
        count.good() as f64 / self.covered_ms.max(1) as f64
    }

    /// Whether so many are refused that were answered `before`. Whoever tries passwords or paths adds refusals and takes no good
    /// answer away.
    fn is_refused(&self, before: &Self, name: Name<'_>, limits: &HealthLimits) -> bool {
        let Some(limit) = limits.errors_each.filter(|limit| *limit > 0.0) else {
            return false;
        };
        let (now, was) = (self.get(name), before.get(name));
        let least = limits.least_errors.max(1);
        let share = |count: Count| count.refused as f64 / count.all.max(1) as f64;
        now.refused >= least
            && was.all >= least
            && share(now) >= share(was) + limit
            && self.good_rate(now) <= (1.0 - limit) * before.good_rate(was)
    }

    /// Whether steady traffic has fallen to a fraction.
    fn has_fallen(&self, before: &Self) -> bool {
        let quietest = before.minutes.iter().min().copied().unwrap_or(0);
        let busiest = self.minutes.iter().max().copied().unwrap_or(0);
        let is_steady = before.minutes.len() as u64 >= MINUTES && quietest >= STEADY;
        is_steady && self.minutes.len() > 1 && busiest * FRACTION <= quietest
    }

    /// Requests in a minute, on average.
    pub fn per_minute(&self) -> u64 {
        self.minutes.iter().sum::<u64>() / (self.minutes.len() as u64).max(1)
    }

    fn judge(&self, before: Option<&Self>, limits: &HealthLimits) -> Verdict {
        let total = self.get(TOTAL);
        if before.is_some_and(|before| self.has_fallen(before)) {
            return Verdict::Badly;
        }
        if total.all == 0 {
            return Verdict::Unknown;
        }
        let Some(before) = before else {
            return match limits.is_bad(total, limits.errors) || total.refused * 2 > total.all {
                true => Verdict::Unknown,
                false => Verdict::Well,
            };
        };
        let refused = self.endpoints();
        let refused = refused.filter(|name| self.is_refused(before, *name, limits));
        let refused: u64 = refused.map(|name| self.get(name).refused).sum();
        let as_failed = Count {
            failed: total.failed + refused,
            ..total
        };
        match limits.is_bad(as_failed, limits.errors) || self.is_refused(before, TOTAL, limits) {
            true => Verdict::Badly,
            false => Verdict::Well,
        }
    }
}

impl<'a> Course<'a> {
    /// `None` where nothing was served.
    pub fn of(look: &Look<'a>, spans: &'a [Span<'a>]) -> Option<Self> {
        let limits = look.limits;
        let (present, former) = spans.split_last()?;
        let (mut good, mut later) = (None, Vec::new());
        let (mut well, mut badly) = (Vec::new(), Vec::new());
        for span in former {
            let (first, last) = (Tally::of(&span.first), Tally::of(&span.last));
            let verdicts = [&last, &first].map(|it| it.judge(good.as_ref(), limits));
            match verdicts {
                [Verdict::Well, _] | [_, Verdict::Well] => {
                    let is_last = verdicts[0] == Verdict::Well;
                    good = Some(if is_last { last } else { first });
                    later.clear();
                    well.push(span.version);
                }
                [Verdict::Unknown, Verdict::Unknown] => {}
                _ => {
                    later.push((span.version, first));
                    badly.push(span.version.number);
                }
            }
        }
        let (first, now) = (Tally::of(&present.first), Tally::of(&present.last));
        let verdicts = [&first, &now].map(|it| it.judge(good.as_ref(), limits));
        match verdicts[0] {
            Verdict::Well => well.push(present.version),
            Verdict::Badly => badly.push(present.version.number),
            Verdict::Unknown => {}
        }
        later.push((present.version, first));
        Some(Self {
            limits,
            good,
            later,
            now,
            back: look.back(&well, &badly),
            is_well: verdicts.contains(&Verdict::Well) && !verdicts.contains(&Verdict::Badly),
        })
    }

    /// Number of the version that serves at present.
    pub fn present(&self) -> u64 {
        self.later.last().map_or(0, |(version, _)| version.number)
    }

    /// The version with which `is_bad` became true of a series, if it was false of the one that served well.
    pub fn began(&self, name: Name<'_>, is_bad: impl Fn(Count) -> bool) -> Option<u64> {
        let before = self.good.as_ref()?.get(name);
        if before.all == 0 || is_bad(before) {
            return None;
        }
        self.first(|tally, _| is_bad(tally.get(name)))
    }

    /// The version since which requests are refused that were answered before.
    pub fn refuses(&self, name: Name<'_>) -> Option<u64> {
        let is_refused =
            |tally: &Tally<'_>, good: &Tally<'_>| tally.is_refused(good, name, self.limits);
        is_refused(&self.now, self.good.as_ref()?).then(|| self.first(is_refused))?
    }

    /// Whether the present version has served for a while and never called this backend: it may have none such.
    pub fn has_left(&self, (host, path): (&str, &str)) -> bool {
        let present = self.later.last();
        let calls = |tally: &Tally<'_>| tally.get((Kind::Backend, host, path)).all;
        present.is_some_and(|(_, first)| first.minutes.len() > 1 && calls(first) == 0)
            && calls(&self.now) == 0
    }

    /// The version with which steady traffic fell, and how many requests a minute there were before.
    pub fn fell(&self) -> Option<(u64, u64)> {
        let good = self.good.as_ref()?;
        let began = self.first(Tally::has_fallen);
        let began = began.filter(|_| self.now.has_fallen(good))?;
        Some((began, good.per_minute()))
    }

    fn first(&self, is_bad: impl Fn(&Tally<'a>, &Tally<'a>) -> bool) -> Option<u64> {
        let good = self.good.as_ref()?;
        let found = self.later.iter().find(|(_, tally)| is_bad(tally, good));
        found.map(|(version, _)| version.number)
    }
}

impl Look<'_> {
    /// The version to go back to from the serving one, by which of them served well and which badly.
    pub(super) fn back(&self, well: &[&VersionRecord], badly: &[u64]) -> Option<u64> {
        let candidates = self.state.rollback_candidates(self.fleet);
        // Only so many versions are judged, so no older one can be among those that served well.
        let numbers: Vec<u64> = candidates
            .map(|it| it.number)
            .take(MAX_VERSIONS + 1)
            .collect();
        // A rollout's windows prove a version that was replaced before it had a whole minute of statistics.
        let has_passed = |number: u64| {
            let rollout = self.state.rollout_of(self.fleet, number);
            let batches = rollout.into_iter().flat_map(|it| &it.batches);
            !badly.contains(&number)
                && batches
                    .filter(|it| it.passed)
                    .any(|it| it.comparison.is_some())
        };
        let proved = numbers
            .iter()
            .find(|number| well.iter().any(|it| it.number == **number) || has_passed(**number));
        proved
            .or_else(|| numbers.iter().find(|it| !badly.contains(it)))
            .copied()
    }
}
