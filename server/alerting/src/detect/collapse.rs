//! Finds bad responses that have replaced a subject's usual successes.

use krakend_domain::{MINUTE_MS, Millis};

use super::signals::{
    MIN_DEVIATIONS, Onset, USUAL_REQUESTS, median, newest, share_deviations, window,
};
use crate::classify::Period;

/// A partial collapse is found within this many periods of its onset. Later, the time of day has
/// changed the traffic too.
const COLLAPSE_PERIODS: usize = 20;
const BASELINE_PERIODS: usize = 30;
const NEAR_BASELINE_PERIODS: usize = 5;
/// A collapse has cost at least the successes of this many minutes.
const MIN_LOST_MINUTES: f64 = 0.7;
/// A partial loss of successes needs more, because dips in traffic last for several minutes.
const MIN_PARTIAL_DEVIATIONS: f64 = 5.0;
/// Enough if the loss began with a version that can have caused it.
const MIN_DEVIATIONS_WITH_VERSION: f64 = 2.0;
/// Retries multiply an outage's failures up to this factor. Beyond it they are additional traffic.
const MAX_RETRY_FACTOR: f64 = 4.0;
/// A loss that the bad responses have caused shows within this many periods of their onset.
const FIRST_PERIODS: usize = 4;

/// The successes that a subject usually has.
pub struct Baseline {
    pub per_minute: f64,
    /// The standard deviation of the square root of a minute's successes. It is 0.5 for independent
    /// requests at any rate.
    noise: f64,
}

impl Baseline {
    /// Takes the lowest of a near mean, a far mean and the median, so that neither a trend nor a burst raises it.
    pub fn of(periods: &[Period]) -> Option<Self> {
        let periods = &periods[..periods.len().min(BASELINE_PERIODS)];
        let far = Period::sum(periods);
        if far.minutes < 1.0 {
            return None;
        }
        let near = Period::sum(window(
            periods,
            NEAR_BASELINE_PERIODS as f64,
            USUAL_REQUESTS,
        ));
        let rate = |period: Period| period.served as f64 / period.minutes;
        let steps = periods
            .windows(2)
            .map(|pair| (rate(pair[0]).sqrt() - rate(pair[1]).sqrt()).abs());
        let typical = median(periods.iter().map(|period| rate(*period)))? + 1.0;
        Some(Self {
            per_minute: rate(near).min(rate(far)).min(typical),
            noise: median(steps).map_or(0.5, |step| (1.2 * step).max(0.5)),
        })
    }

    fn lost(&self, period: Period) -> f64 {
        self.per_minute * period.minutes - period.served as f64
    }

    /// The number of standard deviations by which the period lacks successes, or 0 if it lacks less
    /// than this share of them.
    fn shortfall(&self, period: Period, share: f64) -> f64 {
        let expected = self.per_minute * period.minutes;
        if self.lost(period) < (share * expected).max(MIN_LOST_MINUTES * self.per_minute) {
            return 0.0;
        }
        (expected.sqrt() - (period.served as f64).sqrt()) / self.noise
    }
}

pub struct Collapse {
    /// Whether chance cannot explain the loss of successes.
    pub is_certain: bool,
    /// The collapse is over below this share of bad requests.
    pub recovered_share: f64,
    /// The start of the minute in which all successes ended, if they have.
    pub ended_ms: Option<Millis>,
}

/// Finds bad responses that have replaced at least `share` of the usual successes. Those that come
/// on top of them, as a scanner's do, are no collapse.
pub fn find(periods: &[Period], share: f64, min_errors: u64) -> Option<Collapse> {
    let periods = &without_ended_outages(periods, min_errors);
    let total = total_collapse(periods, min_errors);
    match partial_collapse(periods, share, min_errors) {
        Some(partial) if partial.is_certain => Some(Collapse {
            ended_ms: total.and_then(|total| total.ended_ms),
            ..partial
        }),
        partial => total.or(partial),
    }
}

/// Removes the outages of other kinds that have ended, with their first and last minutes. They say
/// nothing about the usual successes.
fn without_ended_outages(periods: &[Period], min_errors: u64) -> Vec<Period> {
    let mut is_retained = vec![true; periods.len()];
    let mut start = 0;
    for run in periods.chunk_by(|a, b| (a.served == 0) == (b.served == 0)) {
        let sum = Period::sum(run);
        let is_outage = sum.served == 0 && sum.failed_otherwise >= 2 * min_errors;
        if is_outage && start > 0 {
            let end = periods.len().min(start + run.len() + 1);
            for index in start - 1..end {
                is_retained[index] =
                    periods[index].served > 0 && periods[index].failed_otherwise == 0;
            }
        }
        start += run.len();
    }
    let retained = periods
        .iter()
        .zip(is_retained)
        .filter(|(_, is_retained)| *is_retained);
    retained.map(|(period, _)| *period).collect()
}

/// Nothing is served any more, and about as many requests are bad as used to succeed. Unlike a
/// partial collapse, this is found right after a scan or another outage.
fn total_collapse(periods: &[Period], min_errors: u64) -> Option<Collapse> {
    let unserved = periods.iter().position(|period| period.served > 0)?;
    let mut earlier = periods[unserved + 1..].to_vec();
    earlier.retain(|period| period.served > 0 || period.bad < min_errors);
    let baseline = Baseline::of(&earlier)?;
    let all = Period::sum(&periods[..unserved]);
    let current = newest(&periods[..unserved]);
    let factor = current.bad as f64 / baseline.lost(current);
    let deviations = baseline.shortfall(all, 1.0);
    let is_collapse = current.bad >= min_errors
        && (0.5..=MAX_RETRY_FACTOR).contains(&factor)
        && current.share() >= 0.9
        && share_deviations(all, Period::sum(&earlier)) >= MIN_DEVIATIONS + 1.0
        && deviations >= MIN_DEVIATIONS;
    if !is_collapse {
        return None;
    }
    Some(Collapse {
        is_certain: true,
        recovered_share: 0.9,
        ended_ms: Some(all.start_ms.saturating_sub(MINUTE_MS)),
    })
}

fn partial_collapse(periods: &[Period], share: f64, min_errors: u64) -> Option<Collapse> {
    let (after, before) = periods.split_at(Onset::find(periods).periods);
    if after.len() > COLLAPSE_PERIODS {
        return None;
    }
    // The period before the onset may have its first failures.
    let earlier = &before[usize::from(before.len() > 2)..];
    let baseline = Baseline::of(earlier)?;
    // The successes were lost to something else, and these responses only came later.
    let had_lost = |periods: &[Period], count: usize, share: f64| {
        let mut sum = Period::sum(&periods[..periods.len().min(count)]);
        sum.served += sum.bad;
        baseline.shortfall(sum, share) >= MIN_DEVIATIONS
    };
    if had_lost(before, 2, 0.5) || had_lost(earlier, 3, share) {
        return None;
    }
    // These responses came on top of the successes, which were lost only later.
    let (later, first) = after.split_at(after.len().saturating_sub(FIRST_PERIODS));
    let first = Period::sum(first);
    if !later.is_empty()
        && first.served >= USUAL_REQUESTS
        && baseline.lost(first) < first.served as f64 * share / 4.0
    {
        return None;
    }
    let usual = Period::sum(window(earlier, 2.0, USUAL_REQUESTS));
    let since = Period::sum(after);
    let lost = baseline.lost(since);
    let rise = |count: fn(Period) -> u64| {
        count(since) as f64 - count(usual) as f64 * since.minutes / usual.minutes
    };
    let new_bad = rise(|period| period.bad);
    // Of two kinds of failures that rise together, the one that matches the loss has caused it. The
    // other is additional traffic, as a scanner's during maintenance.
    let new_others = rise(|period| period.failed_otherwise);
    if new_others >= lost / 2.0 && (new_others - lost).abs() < (new_bad - lost).abs() {
        return None;
    }
    let is_total = lost >= 9.0 * since.served as f64;
    let margin = (1.0 - usual.share()) * share;
    let has_replaced = lost.min(new_bad) >= min_errors as f64
        && (is_total || new_bad <= MAX_RETRY_FACTOR * lost)
        && since.share().min(newest(periods).share()) >= usual.share() + margin
        && share_deviations(since, usual) >= MIN_DEVIATIONS + 1.0;
    let deviations = baseline.shortfall(since, share);
    if !has_replaced || deviations < MIN_DEVIATIONS_WITH_VERSION {
        return None;
    }
    // If the successes end beside a steady scanner, its share rises but not its count.
    let expected_bad = since.bad as f64 - new_bad;
    let noise = (expected_bad * (1.0 + since.minutes / usual.minutes)).sqrt();
    Some(Collapse {
        is_certain: deviations >= MIN_PARTIAL_DEVIATIONS && new_bad >= MIN_DEVIATIONS * noise,
        recovered_share: usual.share() + margin / 2.0,
        ended_ms: None,
    })
}
