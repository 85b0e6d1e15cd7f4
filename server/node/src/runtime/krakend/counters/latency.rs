//! Estimates the latencies of individual calls from quantiles or a histogram.

use std::time::Duration;

/// A latency distribution, stored as points of its quantile function in nanoseconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct LatencyDistribution(Vec<(f64, f64)>);

const NANOS_PER_SECOND: f64 = 1e9;

impl LatencyDistribution {
    /// Builds a distribution from ascending pairs of quantile and nanoseconds.
    pub(super) fn from_quantiles(points: Vec<(f64, f64)>) -> Self {
        Self(points)
    }

    /// Builds a distribution from a histogram in seconds: each bucket's upper bound and count, and the sum of all latencies. The
    /// fullest bucket's calls are centred on the mean that the sum implies for them, because most backends respond within the
    /// first bucket, which is a coarse 10 ms wide.
    pub(super) fn from_buckets(buckets: &[(f64, u64)], sum: f64) -> Self {
        let total: u64 = buckets.iter().map(|(_, calls)| calls).sum();
        let fullest = (0..buckets.len())
            .rev()
            .max_by_key(|&index| buckets[index].1);
        let Some(fullest) = fullest.filter(|_| total > 0) else {
            return Self::default();
        };
        let edges = |index: usize| {
            let low = index.checked_sub(1).map_or(0.0, |before| buckets[before].0);
            // The last bucket has no upper bound.
            let high = Some(buckets[index].0).filter(|high| high.is_finite());
            (low, high)
        };
        let middle =
            |index: usize| (edges(index).0 + edges(index).1.unwrap_or(edges(index).0)) / 2.0;
        let others = (0..buckets.len()).filter(|&index| index != fullest);
        let others_sum: f64 = others
            .map(|index| middle(index) * buckets[index].1 as f64)
            .sum();
        let mut points = Vec::new();
        let mut cumulative = 0;
        for (index, &(_, calls)) in buckets.iter().enumerate().filter(|(_, it)| it.1 > 0) {
            let (low, high) = edges(index);
            let (from, to) = if index == fullest {
                centered_range((sum - others_sum) / calls as f64, low, high)
            } else {
                (low, high.unwrap_or(low))
            };
            points.push((cumulative as f64 / total as f64, from * NANOS_PER_SECOND));
            cumulative += calls;
            points.push((cumulative as f64 / total as f64, to * NANOS_PER_SECOND));
        }
        Self(points)
    }

    /// Estimates the latency of call `index` out of `calls`, spacing the calls evenly over the quantiles.
    pub(crate) fn estimate(&self, index: u64, calls: u64) -> Duration {
        let q = (index as f64 + 0.5) / calls.max(1) as f64;
        let after = self.0.partition_point(|&(p, _)| p < q);
        let nanos = match (
            after.checked_sub(1).and_then(|i| self.0.get(i)),
            self.0.get(after),
        ) {
            (Some(&(p0, v0)), Some(&(p1, v1))) if p1 > p0 => v0 + (v1 - v0) * (q - p0) / (p1 - p0),
            (_, Some(&(_, v))) | (Some(&(_, v)), None) => v,
            (None, None) => 0.0,
        };
        Duration::from_nanos(nanos.max(0.0) as u64)
    }
}

/// Returns the widest range centred on `mean` that fits between `low` and `high`.
fn centered_range(mean: f64, low: f64, high: Option<f64>) -> (f64, f64) {
    let mean = mean.max(low).min(high.unwrap_or(f64::INFINITY));
    let radius = (mean - low).min(high.map_or(f64::INFINITY, |high| high - mean));
    (mean - radius, mean + radius)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_follow_the_quantiles() {
        let distribution =
            LatencyDistribution::from_quantiles(vec![(0.0, 0.0), (0.5, 100.0), (1.0, 300.0)]);
        assert_eq!(distribution.estimate(0, 1), Duration::from_nanos(100));
        assert_eq!(distribution.estimate(3, 4), Duration::from_nanos(250));
        assert_eq!(
            LatencyDistribution::default().estimate(0, 1),
            Duration::ZERO
        );
    }

    #[test]
    fn estimates_match_a_histogram_s_sum_and_stay_within_its_buckets() {
        let bounds = [0.01, 0.02, 0.05, f64::INFINITY];
        let all = |calls: [u64; 4], sum: f64| -> Vec<f64> {
            let buckets: Vec<_> = bounds.into_iter().zip(calls).collect();
            let distribution = LatencyDistribution::from_buckets(&buckets, sum);
            let total = calls.iter().sum();
            let latency = |index| distribution.estimate(index, total).as_secs_f64() * 1000.0;
            (0..total).map(latency).collect()
        };
        let assert_near = |actual: f64, expected: f64| {
            assert!((actual - expected).abs() < 1e-3, "{actual} {expected}")
        };
        // 100 calls of 0.4 ms on average, all in the first bucket.
        let calls = all([100, 0, 0, 0], 0.040);
        assert_near(calls.iter().sum::<f64>(), 40.0);
        assert!(calls.iter().all(|ms| *ms <= 0.8), "{calls:?}");
        // One slow call does not distort the estimates for the others.
        let calls = all([99, 0, 1, 0], 0.0396 + 0.035);
        assert_near(calls[..99].iter().sum::<f64>(), 39.6);
        assert_near(calls[99], 35.0);
        // In the unbounded bucket, the estimate comes from the sum alone.
        assert_near(all([0, 0, 0, 1], 12.0)[0], 12_000.0);
        assert!(all([0; 4], 0.0).is_empty());
    }
}
