//! A lock-free histogram of durations with a precision of two significant digits.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

/// Up to this duration, each microsecond has its own bucket.
const LINEAR_RANGE_US: u64 = 100;
/// Above the linear range, buckets resolve two significant digits: 11 to 100 times a width that grows tenfold with each decade.
const BUCKETS_PER_DECADE: u64 = 90;
/// The buckets reach up to 100 s. Longer durations count in the last bucket.
const DECADES: u64 = 6;
const BUCKETS: usize = (LINEAR_RANGE_US + 1 + BUCKETS_PER_DECADE * DECADES) as usize;

/// A histogram of all durations recorded since startup. Neither recording nor reading ever blocks.
#[derive(Debug)]
pub struct DurationHistogram {
    buckets: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
}

/// The counts of a [`DurationHistogram`] at one point in time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistogramSnapshot {
    counts: Vec<u64>,
    /// The sum of all recorded durations, in microseconds.
    pub sum_us: u64,
}

impl Default for DurationHistogram {
    fn default() -> Self {
        Self {
            buckets: std::array::from_fn(|_| AtomicU64::new(0)),
            sum_us: AtomicU64::new(0),
        }
    }
}

impl DurationHistogram {
    pub fn record(&self, duration: Duration) {
        let us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        self.buckets[bucket(us)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    pub fn snapshot(&self) -> HistogramSnapshot {
        let counts = self.buckets.iter().map(|it| it.load(Ordering::Relaxed));
        HistogramSnapshot {
            counts: counts.collect(),
            sum_us: self.sum_us.load(Ordering::Relaxed),
        }
    }
}

impl HistogramSnapshot {
    /// Returns how many durations were at most `bound`. Exact for bounds with at most two significant digits.
    pub fn count_at_most(&self, bound: Duration) -> u64 {
        let bound = u64::try_from(bound.as_micros()).unwrap_or(u64::MAX);
        self.counts.iter().take(bucket(bound) + 1).sum()
    }

    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Returns the durations recorded since `earlier`, a snapshot of the same histogram.
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Self {
        let before = earlier.counts.iter().copied().chain(std::iter::repeat(0));
        let counts = self.counts.iter().zip(before);
        Self {
            counts: counts.map(|(now, then)| now.saturating_sub(then)).collect(),
            sum_us: self.sum_us.saturating_sub(earlier.sum_us),
        }
    }

    /// Returns the quantile `q` (0 to 1), rounded up to two significant digits, or `None` if nothing was recorded.
    pub fn quantile(&self, q: f64) -> Option<Duration> {
        let rank = (self.count() as f64 * q).ceil().max(1.0) as u64;
        let mut cumulative = 0;
        let reached = self.counts.iter().position(|count| {
            cumulative += count;
            cumulative >= rank
        });
        reached.map(|index| Duration::from_micros(upper_bound(index as u64)))
    }
}

fn bucket(us: u64) -> usize {
    if us <= LINEAR_RANGE_US {
        return us as usize;
    }
    let decade = u64::from((us - 1).ilog10()) - 2;
    if decade >= DECADES {
        return BUCKETS - 1;
    }
    let digits = us.div_ceil(bucket_width(decade));
    (LINEAR_RANGE_US + decade * BUCKETS_PER_DECADE + digits - 10) as usize
}

/// Returns a bucket's inclusive upper bound, in microseconds.
fn upper_bound(bucket: u64) -> u64 {
    match bucket.checked_sub(LINEAR_RANGE_US + 1) {
        None => bucket,
        Some(above) => (above % BUCKETS_PER_DECADE + 11) * bucket_width(above / BUCKETS_PER_DECADE),
    }
}

fn bucket_width(decade: u64) -> u64 {
    10_u64.pow(decade as u32 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot_of(us: &[u64]) -> HistogramSnapshot {
        let histogram = DurationHistogram::default();
        for us in us {
            histogram.record(Duration::from_micros(*us));
        }
        histogram.snapshot()
    }

    #[test]
    fn each_duration_counts_up_to_its_bound_and_not_below() {
        let snapshot = snapshot_of(&[900, 1_000, 1_001, 7_000_000]);
        assert_eq!(snapshot.sum_us, 7_002_901);
        let at_most = |ms| snapshot.count_at_most(Duration::from_millis(ms));
        assert_eq!([1, 2, 5_000, 7_000].map(at_most), [2, 3, 3, 4]);
        assert_eq!(snapshot.count(), 4);
    }

    #[test]
    fn a_bucket_ends_where_the_next_one_begins() {
        for index in 0..BUCKETS as u64 {
            assert_eq!(bucket(upper_bound(index)), index as usize);
            assert_eq!(
                bucket(upper_bound(index) + 1),
                (index as usize + 1).min(BUCKETS - 1),
                "after {} µs",
                upper_bound(index)
            );
        }
        assert_eq!(bucket(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn a_quantile_is_right_in_two_digits_and_absent_where_nothing_was() {
        let mut us = vec![2_140; 98];
        us.extend([41_250, 99_000]);
        let snapshot = snapshot_of(&us);
        let quantile = |q| snapshot.quantile(q).map(|it| it.as_micros());
        assert_eq!(quantile(0.5), Some(2_200));
        assert_eq!(quantile(0.99), Some(42_000));
        assert_eq!(quantile(1.0), Some(99_000));
        assert_eq!(HistogramSnapshot::default().quantile(0.99), None);
    }

    #[test]
    fn the_difference_of_two_snapshots_has_only_the_later_durations() {
        let histogram = DurationHistogram::default();
        histogram.record(Duration::from_secs(3));
        let before = histogram.snapshot();
        histogram.record(Duration::from_millis(4));
        let since = histogram.snapshot().since(&before);
        assert_eq!(since.count(), 1);
        assert_eq!(since.quantile(0.99), Some(Duration::from_millis(4)));
        assert_eq!(before.since(&HistogramSnapshot::default()), before);
    }
}
