//! Tests whether one proportion of requests, such as a 5xx rate, is significantly higher than another.
//!
//! The test statistic is the signed root of the likelihood ratio (G-test). It can be read as a z-score and, unlike the normal
//! approximation, stays valid for proportions near 0 and 1. Real failures come in clusters, so the statistic is divided by the root
//! of the observed dispersion, as in a quasi-binomial model (McCullagh and Nelder, Generalized Linear Models, 4.5).

use std::iter::Sum;
use std::ops::{Add, Sub};

use crate::rollout::RequestRatio;

impl RequestRatio {
    pub(in crate::rollout) fn fraction(self) -> f64 {
        self.count as f64 / self.total.max(1) as f64
    }

    /// The complementary proportion: the requests in `total` that `count` does not include.
    pub(super) fn inverted(self) -> Self {
        Self {
            count: self.total - self.count,
            total: self.total,
        }
    }

    /// How far `count` exceeds the count that the rate of `baseline` predicts for the same number of requests.
    pub(super) fn excess_over(self, baseline: Self) -> f64 {
        self.count as f64 - self.total as f64 * baseline.fraction()
    }

    /// Whether the odds of this proportion, p / (1 - p), are at least `ratio` times those of `baseline`. For small proportions,
    /// the odds ratio is about their plain ratio.
    pub(super) fn has_odds_ratio(self, ratio: f64, baseline: Self) -> bool {
        let (own, other) = (self.fraction(), baseline.fraction());
        own > other && own * (1.0 - other) >= ratio * other * (1.0 - own)
    }

    /// By how many standard deviations this proportion of requests exceeds `baseline`, or 0 if it does not.
    pub(super) fn z_score(self, baseline: Self) -> f64 {
        if self.total == 0 || baseline.total == 0 {
            return 0.0;
        }
        let pooled = (self + baseline).fraction();
        // Yates' continuity correction: move 0.5 from this sample's count to the baseline's.
        let cells = [(self, -0.5), (baseline, 0.5)].map(|(share, shift)| {
            let total = share.total as f64;
            (share.count as f64 + shift, total * pooled, total)
        });
        if cells[0].0 <= cells[0].1 {
            return 0.0;
        }
        let term = |observed: f64, expected: f64| observed * (observed / expected).ln();
        let deviance = cells.map(|(observed, expected, total)| {
            term(observed, expected) + term(total - observed, total - expected)
        });
        (2.0 * deviance.iter().sum::<f64>()).max(0.0).sqrt()
    }
}

/// The overdispersion factor: how many times more these proportions vary than they would if requests failed independently
/// (Pearson's statistic per degree of freedom). It is at least 1.
pub(super) fn dispersion(shares: impl Iterator<Item = RequestRatio> + Clone) -> f64 {
    let shares = shares.filter(|it| it.total > 0);
    let (count, mean) = (shares.clone().count(), shares.clone().sum::<RequestRatio>());
    let variance = mean.fraction() * (1.0 - mean.fraction());
    if count < 2 || variance == 0.0 {
        return 1.0;
    }
    let squares = shares.map(|it| it.excess_over(mean).powi(2) / (it.total as f64 * variance));
    (squares.sum::<f64>() / (count - 1) as f64).max(1.0)
}

impl Add for RequestRatio {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            count: self.count + other.count,
            total: self.total + other.total,
        }
    }
}

impl Sub for RequestRatio {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        let total = self.total.saturating_sub(other.total);
        let count = self.count.saturating_sub(other.count).min(total);
        Self { count, total }
    }
}

impl Sum for RequestRatio {
    fn sum<I: Iterator<Item = Self>>(shares: I) -> Self {
        shares.fold(Self::default(), Add::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn share(count: u64, total: u64) -> RequestRatio {
        RequestRatio { count, total }
    }

    #[test]
    fn the_score_is_close_to_that_of_fishers_exact_test() {
        // The expected scores are the one-sided p-values of Fisher's exact test (1/184756 and 1/462), as normal quantiles.
        for (new, old, exact) in [
            (share(10, 10), share(0, 10), 4.40),
            (share(5, 5), share(0, 6), 2.85),
        ] {
            let score = new.z_score(old);
            assert!((score - exact).abs() < 0.2, "{score} for {exact}");
        }
    }

    #[test]
    fn a_lower_equal_or_empty_share_scores_zero() {
        for (new, old) in [
            ((1, 10), (5, 10)),
            ((9, 9), (4, 4)),
            ((0, 9), (0, 4)),
            ((3, 3), (0, 0)),
        ] {
            assert_eq!(share(new.0, new.1).z_score(share(old.0, old.1)), 0.0);
        }
    }

    #[test]
    fn a_burst_is_dispersed_and_a_steady_rate_is_not() {
        let dispersion_of =
            |counts: [u64; 4]| dispersion(counts.into_iter().map(|it| share(it, 1_000)));
        assert_eq!(dispersion_of([9, 11, 10, 10]), 1.0);
        assert!(dispersion_of([0, 40, 0, 0]) > 30.0);
    }
}
