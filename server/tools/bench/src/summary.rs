//! Summarises request latencies and failover times.

use std::time::Duration;

use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use serde::Serialize;

/// The histogram's upper bound in microseconds. Requests time out long before it.
const MAX_LATENCY_US: u64 = 120_000_000;

/// Records the latencies and errors of one measurement.
#[derive(Debug)]
pub struct LatencyRecorder {
    latencies_us: Histogram<u64>,
    errors: u64,
    first_error: Option<String>,
}

/// The result of one measurement: the rate in requests per second, and latencies in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct LoadSummary {
    pub per_s: f64,
    pub p50_ms: f64,
    pub p99_ms: f64,
    /// The number of failed requests. They are excluded from the rate and the latencies.
    pub errors: u64,
}

/// The time from `kill -9` of the leader to the next acknowledged write, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct FailoverSummary {
    pub median_s: f64,
    pub max_s: f64,
    pub kills: usize,
}

impl LatencyRecorder {
    /// Creates an empty recorder that stores latencies to three significant digits.
    ///
    /// # Errors
    /// Never fails, because the histogram's bounds are valid constants.
    pub fn new() -> Result<Self> {
        let histogram = Histogram::new_with_bounds(1, MAX_LATENCY_US, 3);
        Ok(Self {
            latencies_us: histogram.context("make a histogram")?,
            errors: 0,
            first_error: None,
        })
    }

    /// Records a request's latency, or its error.
    pub fn record(&mut self, latency: Duration, result: Result<()>) {
        match result {
            Ok(()) => {
                let us = u64::try_from(latency.as_micros()).unwrap_or(MAX_LATENCY_US);
                self.latencies_us.saturating_record(us.max(1));
            }
            Err(error) => {
                self.errors += 1;
                self.first_error.get_or_insert_with(|| format!("{error:#}"));
            }
        }
    }

    /// Returns the message of the first error, for diagnostics.
    pub fn first_error(&self) -> Option<&str> {
        self.first_error.as_deref()
    }

    /// Summarises the recorded requests. `window` is the duration of the measurement.
    pub fn summary(&self, window: Duration) -> LoadSummary {
        let ms = |quantile| self.latencies_us.value_at_quantile(quantile) as f64 / 1_000.0;
        LoadSummary {
            per_s: round(self.latencies_us.len() as f64 / window.as_secs_f64(), 1),
            p50_ms: round(ms(0.50), 3),
            p99_ms: round(ms(0.99), 3),
            errors: self.errors,
        }
    }
}

impl FailoverSummary {
    /// Summarises the failover times of the individual kills. Returns `None` if there are none.
    pub fn from_times(mut times: Vec<Duration>) -> Option<Self> {
        times.sort_unstable();
        let middle = times.len() / 2;
        let median = match times.len() % 2 {
            1 => times[middle],
            _ => (*times.get(middle.checked_sub(1)?)? + times[middle]) / 2,
        };
        Some(Self {
            median_s: round(median.as_secs_f64(), 3),
            max_s: round(times.last()?.as_secs_f64(), 3),
            kills: times.len(),
        })
    }
}

/// Rounds to `decimals` decimal places.
fn round(value: f64, decimals: i32) -> f64 {
    let scale = 10_f64.powi(decimals);
    (value * scale).round() / scale
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_and_percentiles_are_those_of_what_was_recorded() {
        let mut recorder = LatencyRecorder::new().expect("a recorder");
        for ms in 1..=1_000_u64 {
            recorder.record(Duration::from_millis(ms), Ok(()));
        }
        let summary = recorder.summary(Duration::from_secs(4));
        assert!((summary.per_s - 250.0).abs() < f64::EPSILON);
        assert!((summary.p50_ms - 500.0).abs() < 1.0, "{summary:?}");
        assert!((summary.p99_ms - 990.0).abs() < 1.0, "{summary:?}");
    }

    #[test]
    fn an_error_is_counted_and_is_no_request() {
        let mut recorder = LatencyRecorder::new().expect("a recorder");
        recorder.record(Duration::from_millis(2), Ok(()));
        recorder.record(Duration::from_secs(9), Err(anyhow::anyhow!("first")));
        recorder.record(Duration::from_secs(9), Err(anyhow::anyhow!("second")));
        let summary = recorder.summary(Duration::from_secs(1));
        assert_eq!(summary.errors, 2);
        assert!((summary.per_s - 1.0).abs() < f64::EPSILON);
        assert!(summary.p99_ms < 3.0);
        assert_eq!(recorder.first_error(), Some("first"));
    }

    #[test]
    fn nothing_recorded_is_a_rate_of_zero_and_latencies_beyond_all_bounds_are_kept() {
        let mut recorder = LatencyRecorder::new().expect("a recorder");
        let summary = recorder.summary(Duration::from_secs(1));
        assert!(summary.per_s.abs() < f64::EPSILON);
        recorder.record(Duration::from_secs(86_400), Ok(()));
        recorder.record(Duration::ZERO, Ok(()));
        let summary = recorder.summary(Duration::from_secs(1));
        assert!(summary.p99_ms >= 119_000.0, "{summary:?}");
    }

    #[test]
    fn the_median_of_kills_is_the_middle_or_between_the_two_middle_ones() {
        let summarize = |ms: &[u64]| {
            FailoverSummary::from_times(ms.iter().map(|ms| Duration::from_millis(*ms)).collect())
        };
        let odd = summarize(&[900, 100, 300]).expect("kills");
        assert_eq!((odd.median_s, odd.max_s, odd.kills), (0.3, 0.9, 3));
        let even = summarize(&[400, 100, 200, 800]).expect("kills");
        assert_eq!((even.median_s, even.max_s), (0.3, 0.8));
        assert_eq!(summarize(&[]), None);
    }
}
