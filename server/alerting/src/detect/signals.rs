//! The general detectors. Each reads one subject's periods, newest first.

use std::ops::Range;

use krakend_domain::{IncidentSeverity, MINUTE_MS, Millis, RecoveryLevel};

use crate::classify::{HISTORY_MINUTES, Period};

/// The newest requests of a subject are at least this many, from at most `NEWEST_PERIODS`.
const NEWEST_REQUESTS: u64 = 20;
const NEWEST_PERIODS: usize = 10;
/// This many requests show what is usual.
pub const USUAL_REQUESTS: u64 = 200;
/// Two samples. The first of a minute may come from a single node.
const NEWEST_MINUTES: f64 = 0.3;
/// A restart touches at most two minutes, so failures in three are lasting.
pub const LASTING_PERIODS: usize = 3;
/// The search for an onset ends at a stretch that lacks this many of the expected failures.
const ONSET_TOLERANCE: f64 = 4.0;
/// The number of standard deviations that rules out chance.
pub const MIN_DEVIATIONS: f64 = 3.5;

/// An outage flaps if it returns this often in `FLAP_WINDOW_PERIODS`, the last time at most `FLAP_GAP_PERIODS` ago.
const MIN_FLAPS: usize = 3;
const FLAP_WINDOW_PERIODS: usize = 12;
const FLAP_GAP_PERIODS: usize = 2;
/// The share of a flapping outage swings with its phase.
const MIN_FLAP_SHARE_OF_LIMIT: f64 = 0.8;

/// Sums periods until they have this length and this many requests.
pub fn window(periods: &[Period], minutes: f64, requests: u64) -> &[Period] {
    let mut sum = Period::default();
    let last = periods.iter().position(|period| {
        sum = sum + *period;
        sum.minutes >= minutes && sum.total >= requests
    });
    &periods[..last.map_or(periods.len(), |index| index + 1)]
}

pub fn newest(periods: &[Period]) -> Period {
    newest_of(periods.iter().copied())
}

pub fn newest_of(periods: impl Iterator<Item = Period>) -> Period {
    let mut sum = Period::default();
    for period in periods.take(NEWEST_PERIODS) {
        sum = sum + period;
        if sum.minutes >= NEWEST_MINUTES && sum.total >= NEWEST_REQUESTS {
            break;
        }
    }
    sum
}

/// A limit on the share of bad requests. The long window proves the damage, and the short one that
/// it goes on. Both grow until they have enough requests.
#[derive(Clone, Copy, Debug)]
pub struct BurnRule {
    pub severity: IncidentSeverity,
    pub share: f64,
    pub long_minutes: f64,
    pub short_minutes: f64,
    /// The number of periods of the long window that must reach half the share.
    pub min_periods: usize,
}

impl BurnRule {
    /// The rule for an outage that is going on now.
    pub fn fast(severity: IncidentSeverity, share: f64) -> Self {
        Self {
            severity,
            share,
            long_minutes: 2.0,
            short_minutes: NEWEST_MINUTES,
            min_periods: LASTING_PERIODS,
        }
    }

    pub fn long_window(self, periods: &[Period], min_errors: u64) -> &[Period] {
        // The current period comes on top, even if it is complete.
        let minutes =
            self.long_minutes + periods.first().map_or(0.0, |current| current.minutes / 2.0);
        window(periods, minutes, (min_errors as f64 / self.share) as u64)
    }

    pub fn is_lasting(self, long: &[Period]) -> bool {
        let failing = long
            .iter()
            .filter(|period| period.share() >= self.share / 2.0);
        failing.count() >= self.min_periods
    }

    pub fn is_still_burning(self, periods: &[Period]) -> bool {
        let short = window(periods, self.short_minutes, (5.0 / self.share) as u64);
        Period::sum(short).share() >= self.share
    }

    /// Returns the long window if the rule is broken.
    pub fn check(self, periods: &[Period], min_errors: u64) -> Option<Period> {
        let long = self.long_window(periods, min_errors);
        let sum = Period::sum(long);

        let is_broken = sum.bad >= min_errors
            && sum.share() >= self.share
            && self.is_lasting(long)
            && self.is_still_burning(periods);
        is_broken.then_some(sum)
    }
}

/// Whether one of the newest periods fails enough to continue a flapping outage.
pub fn may_flap(periods: impl Iterator<Item = Period>, limit: f64) -> bool {
    periods
        .take(FLAP_GAP_PERIODS + 1)
        .any(|period| period.share() >= limit)
}

/// Finds outages that are too short for the other rules but keep returning, as in a crash loop. Returns the number of periods
/// since the first.
pub fn flapping(periods: &[Period], limit: f64, min_errors: u64) -> Option<usize> {
    let recent = &periods[..periods.len().min(FLAP_WINDOW_PERIODS)];
    if !may_flap(recent.iter().copied(), limit) {
        return None;
    }
    let length = recent.iter().rposition(|period| period.share() >= limit)? + 1;
    let runs = recent[..length].split(|period| period.share() < limit / 2.0);
    let outages = runs.filter(|run| run.iter().any(|period| period.share() >= limit));
    let sum = Period::sum(&recent[..length]);
    let is_flapping = outages.count() >= MIN_FLAPS
        && sum.bad >= min_errors
        && sum.share() >= MIN_FLAP_SHARE_OF_LIMIT * limit;
    is_flapping.then_some(length)
}

/// Whether most requests are bad, and none has been served for as long as is known.
pub fn is_dead(periods: &[Period], min_errors: u64) -> bool {
    let all = Period::sum(periods);
    all.served == 0 && all.bad >= min_errors && all.share() >= 0.5 && newest(periods).bad > 0
}

/// The start of the current failures.
#[derive(Clone, Debug, PartialEq)]
pub struct Onset {
    /// The number of periods since.
    pub periods: usize,
    /// The start of the first failing period.
    pub since_ms: Millis,
    /// The times at which the fault may have been introduced. Empty if that was too long ago.
    pub range: Range<Millis>,
}

impl Onset {
    /// A fault can take this long to show, as behind a cache or a timeout.
    const MAX_LAG_MS: f64 = 60_000.0;
    /// Allows for the length of a sample, and for the clocks of the nodes.
    const MARGIN_MS: f64 = 15_000.0;
    /// An idle subject may have been broken unnoticed, but is not blamed on anything older.
    const MAX_IDLE_MS: u64 = 10 * MINUTE_MS;

    /// Walks back while the periods are closer to the newest share than to the usual one.
    pub fn find(periods: &[Period]) -> Self {
        let share = newest(periods).share();
        let mut shares: Vec<_> = serving_shares(periods).collect();
        shares.sort_by(f64::total_cmp);
        let usual = shares.get(shares.len() / 10).copied().unwrap_or(0.0);
        let middle = (share + usual.min(share * 0.95)) / 2.0;
        let mut excess = 0.0;
        let mut highest = f64::MIN;
        let mut first = 0;
        for (index, period) in periods.iter().enumerate() {
            excess += period.bad as f64 - middle * period.total as f64;
            if excess > highest {
                highest = excess;
                first = index;
            } else if excess < highest - ONSET_TOLERANCE && highest > 0.0 {
                break;
            }
        }
        Self::at(periods, first)
    }

    /// The range for a problem that is known to have shown in this period.
    pub fn within(period: Range<Millis>) -> Range<Millis> {
        period.start.saturating_sub(Self::MAX_LAG_MS as u64)..period.end
    }

    /// `first` is the position of the first failing period.
    fn at(periods: &[Period], first: usize) -> Self {
        let Some(period) = periods.get(first) else {
            return Self {
                periods: 0,
                since_ms: 0,
                range: 0..0,
            };
        };
        // The first samples after a gap may be from any part of their minute.
        let latest_ms = period.start_ms + MINUTE_MS;
        let earliest_ms = period.start_ms.saturating_sub(Self::MAX_IDLE_MS);
        let range = match periods[first + 1..]
            .iter()
            .find(|earlier| earlier.total > 0)
        {
            None if first + 1 >= HISTORY_MINUTES => 0..0,
            None => earliest_ms..latest_ms,
            Some(previous) if previous.start_ms + MINUTE_MS < period.start_ms => {
                previous.start_ms.max(earliest_ms)..latest_ms
            }
            Some(previous) => {
                let mut earlier = periods[(first + 2).min(periods.len())..].to_vec();
                earlier.retain(|period| period.served > 0);
                let usual = Period::sum(window(&earlier, 3.0, USUAL_REQUESTS)).share();
                // Until enough requests have followed the first failing period, all may be failing.
                let later = Period::sum(&periods[..first]);
                let level = if later.total < NEWEST_REQUESTS {
                    1.0
                } else {
                    later.share()
                };
                let rise = level.max(period.share()) - usual;
                let failing_part = |period: &Period| {
                    ((period.share() - usual) / rise.max(f64::MIN_POSITIVE)).clamp(0.0, 1.0)
                };
                let failing_minutes =
                    failing_part(period) * period.minutes + failing_part(previous);
                let healthy_minutes = period.minutes - failing_minutes;
                let estimate_ms = period.start_ms as f64 + healthy_minutes * MINUTE_MS as f64;
                let since = Period::sum(&periods[..=first]);
                let noise_ms =
                    ONSET_TOLERANCE * since.minutes * MINUTE_MS as f64 / since.bad.max(1) as f64;
                let from_ms = (estimate_ms - noise_ms - Self::MAX_LAG_MS) as u64;
                from_ms.max(earliest_ms)..(estimate_ms + noise_ms + Self::MARGIN_MS) as u64
            }
        };
        Self {
            periods: first + 1,
            since_ms: period.start_ms,
            range,
        }
    }
}

/// The shares of bad requests outside outages, in which even the usual rejections stop.
pub fn serving_shares(periods: &[Period]) -> impl Iterator<Item = f64> {
    let serving = periods.iter().filter(|period| period.served > 0);
    serving.map(|period| period.share())
}

pub fn median(values: impl Iterator<Item = f64>) -> Option<f64> {
    let mut sorted: Vec<_> = values.collect();
    sorted.sort_by(f64::total_cmp);
    sorted.get(sorted.len() / 2).copied()
}

/// By how many standard deviations the first share of bad requests exceeds the second.
pub fn share_deviations(first: Period, second: Period) -> f64 {
    let pooled = (first + second).share();
    let variance = pooled * (1.0 - pooled) * (1.0 / first.total as f64 + 1.0 / second.total as f64);
    (first.share() - second.share()) / variance.sqrt()
}

pub fn share_below(share: f64) -> RecoveryLevel {
    RecoveryLevel::BadShareBelow {
        ppm: (share * 1e6) as u32,
    }
}

/// Whether one node's share of bad requests is far above that of the rest, beyond chance.
pub fn is_outlier(own: Period, all: Period) -> bool {
    let rest = Period {
        bad: all.bad - own.bad,
        total: all.total - own.total,
        ..Period::default()
    };
    own.share() >= 2.0 * rest.share() && share_deviations(own, rest) > MIN_DEVIATIONS
}
