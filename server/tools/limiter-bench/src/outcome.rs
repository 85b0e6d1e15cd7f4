//! The measurements of one simulated run, and the ideal bucket that it is compared with.

use std::ops::Range;

use krakend_limiter::{Micros, SECOND};

use crate::scenario::Scenario;

/// Counts of the requests that arrived in one second.
#[derive(Clone, Copy, Debug, Default)]
pub struct SecondCounts {
    pub offered: u64,
    pub admitted: u64,
    pub ideal: u64,
    /// Requests that waited for the network.
    pub waited: u64,
}

#[derive(Debug, Default)]
pub struct Outcome {
    pub seconds: Vec<SecondCounts>,
    /// The waiting times of the requests that waited.
    pub waits: Vec<Micros>,
    /// Requests on running nodes that never got a decision.
    pub undecided: usize,
    pub packets: u64,
    /// The most buckets and keys that a node had at the end.
    pub max_entries: usize,
    /// Nodes that report at the end that they cannot reach the whole fleet.
    pub degraded_nodes: usize,
}

impl Outcome {
    pub fn sum(&self, seconds: Range<usize>) -> SecondCounts {
        let add = |sum: SecondCounts, it: &SecondCounts| SecondCounts {
            offered: sum.offered + it.offered,
            admitted: sum.admitted + it.admitted,
            ideal: sum.ideal + it.ideal,
            waited: sum.waited + it.waited,
        };
        self.seconds[seconds]
            .iter()
            .fold(SecondCounts::default(), add)
    }

    pub fn total(&self) -> SecondCounts {
        self.sum(0..self.seconds.len())
    }

    /// For each window of `length` seconds, by how many percent the admitted requests exceed the ideal bucket's.
    pub fn deviations(&self, length: usize) -> impl Iterator<Item = f64> {
        let windows = (length..=self.seconds.len()).map(move |end| self.sum(end - length..end));
        windows.map(|it| 100.0 * (it.admitted as f64 / it.ideal.max(1) as f64 - 1.0))
    }
}

pub struct IdealBucket {
    per_second: f64,
    capacity: f64,
    tokens: f64,
    updated: Micros,
}

impl IdealBucket {
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            per_second: scenario.per_second,
            capacity: scenario.capacity as f64,
            tokens: scenario.capacity as f64,
            updated: 0,
        }
    }

    pub fn admit(&mut self, now: Micros) -> bool {
        let refilled = (now - self.updated) as f64 / SECOND as f64 * self.per_second;
        (self.tokens, self.updated) = (self.capacity.min(self.tokens + refilled), now);
        let is_admitted = self.tokens >= 1.0;
        self.tokens -= f64::from(is_admitted);
        is_admitted
    }
}
