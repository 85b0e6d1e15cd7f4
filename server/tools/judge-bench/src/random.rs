//! The distributions that scenarios and traffic are drawn from.

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rand_distr::{Poisson, StandardNormal};

/// A seeded source of random values.
pub struct SeededRng(SmallRng);

impl SeededRng {
    /// Each `stream` of a seed is independent of the others.
    pub fn new(seed: u64, stream: u8) -> Self {
        Self(SmallRng::seed_from_u64(seed << 8 | u64::from(stream)))
    }

    /// A uniformly distributed value in `0..1`.
    pub fn unit(&mut self) -> f64 {
        self.0.random()
    }

    pub fn chance(&mut self, probability: f64) -> bool {
        self.unit() < probability
    }

    pub fn uniform(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.unit()
    }

    /// Every order of magnitude is equally likely.
    pub fn log_uniform(&mut self, low: f64, high: f64) -> f64 {
        self.uniform(low.ln(), high.ln()).exp()
    }

    /// A log-uniform value with this probability, otherwise zero.
    pub fn log_uniform_or_zero(&mut self, probability: f64, low: f64, high: f64) -> f64 {
        let value = self.log_uniform(low, high);
        if self.chance(probability) { value } else { 0.0 }
    }

    /// A uniformly distributed integer in `low..=high`.
    pub fn between(&mut self, low: usize, high: usize) -> usize {
        self.0.random_range(low..=high)
    }

    pub fn normal(&mut self) -> f64 {
        self.0.sample(StandardNormal)
    }

    /// A log-normal factor with a mean of 1.
    pub fn factor(&mut self, sigma: f64) -> f64 {
        (sigma * self.normal() - sigma * sigma / 2.0).exp()
    }

    pub fn poisson(&mut self, mean: f64) -> u64 {
        Poisson::new(mean).map_or(0, |it| self.0.sample::<f64, _>(it) as u64)
    }

    /// Picks an index with a probability proportional to its weight.
    pub fn weighted(&mut self, weights: &[f64]) -> usize {
        let mut rest = self.unit() * weights.iter().sum::<f64>();
        let is_hit = |weight: &f64| {
            rest -= weight;
            rest < 0.0
        };
        weights.iter().position(is_hit).unwrap_or(0)
    }
}
