//! Counters and histograms that are reset at the end of each collection window (`collection_time`), as in KrakenD.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use sketches_ddsketch::DDSketch;

use crate::base::json::LazyJson;
use crate::monitoring::statistics::new_sketch;

/// Numbers the collection windows, so that series reset themselves lazily and need no background task.
pub struct WindowClock {
    started: Instant,
    window_length: Duration,
}

impl WindowClock {
    pub fn new(window_length: Duration) -> Self {
        let started = Instant::now();
        WindowClock {
            started,
            window_length,
        }
    }

    pub fn window(&self) -> u64 {
        let elapsed_windows =
            self.started.elapsed().as_nanos() / self.window_length.as_nanos().max(1);
        u64::try_from(elapsed_windows).unwrap_or(u64::MAX)
    }
}

/// A histogram of the values recorded in the current collection window.
#[derive(Default)]
pub struct WindowedHistogram(Mutex<HistogramWindow>);

#[derive(Default)]
struct HistogramWindow {
    window: u64,
    /// The sketch and the sum of squares, or `None` before the first value.
    values: Option<(DDSketch, f64)>,
}

impl WindowedHistogram {
    pub fn add(&self, window: u64, value: f64) {
        let mut state = self.0.lock();
        state.advance_to(window);
        let (sketch, squares) = state.values.get_or_insert_with(|| (new_sketch(), 0.0));
        sketch.add(value);
        *squares += value * value;
    }

    pub fn report(&self, snapshot: &mut MetricsSnapshot, name: &str, window: u64) {
        let mut state = self.0.lock();
        state.advance_to(window);
        let values = state.values.as_ref();
        let count = values.map_or(0.0, |(sketch, _)| sketch.count() as f64);
        let statistic = |get: fn(&DDSketch) -> Option<f64>| {
            values
                .and_then(|(sketch, _)| get(sketch))
                .unwrap_or_default()
        };
        let mean = statistic(DDSketch::sum) / count.max(1.0);
        let squares = values.map_or(0.0, |(_, squares)| squares / count.max(1.0));
        snapshot.add(format!("{name}.count"), count);
        snapshot.add(format!("{name}.max"), statistic(DDSketch::max));
        snapshot.add(format!("{name}.min"), statistic(DDSketch::min));
        snapshot.add(format!("{name}.mean"), mean);
        let deviation = (squares - mean * mean).max(0.0).sqrt();
        snapshot.add(format!("{name}.std-dev"), deviation);
        for (quantile, label) in [
            (0.5, "50"),
            (0.75, "75"),
            (0.95, "95"),
            (0.99, "99"),
            (0.999, "999"),
        ] {
            let value = values.and_then(|(sketch, _)| sketch.quantile(quantile).ok().flatten());
            snapshot.add(
                format!("{name}.{label}-percentile"),
                value.unwrap_or_default(),
            );
        }
    }
}

impl HistogramWindow {
    fn advance_to(&mut self, window: u64) {
        if self.window != window {
            *self = HistogramWindow {
                window,
                values: None,
            };
        }
    }
}

/// A counter that reports the current window's count, the previous window's count and the total.
#[derive(Default)]
pub struct WindowedCounter(Mutex<CounterState>);

#[derive(Default)]
struct CounterState {
    window: u64,
    current: u64,
    last: u64,
    total: u64,
}

impl WindowedCounter {
    pub fn add(&self, window: u64) {
        let mut state = self.0.lock();
        state.advance_to(window);
        state.current += 1;
    }

    pub fn report(&self, snapshot: &mut MetricsSnapshot, name: &str, window: u64) {
        let mut state = self.0.lock();
        state.advance_to(window);
        snapshot.add(name.to_owned(), state.current as f64);
        snapshot.add(format!("{name}-gauge"), state.last as f64);
        snapshot.add(format!("{name}-total"), state.total as f64);
    }
}

impl CounterState {
    fn advance_to(&mut self, window: u64) {
        if window <= self.window {
            return;
        }
        let current = std::mem::take(&mut self.current);
        self.total += current;
        self.last = match window - self.window {
            1 => current,
            _ => 0,
        };
        self.window = window;
    }
}

/// The contents of the stats page: metric values, sorted by name.
#[derive(Default)]
pub struct MetricsSnapshot(BTreeMap<String, f64>);

impl MetricsSnapshot {
    pub fn add(&mut self, name: String, value: f64) {
        self.0.insert(name, value);
    }

    /// Renders JSON with one metric per line, as Go's expvar does.
    pub fn to_json(&self) -> String {
        let mut text = String::with_capacity(64 + self.0.len() * 96);
        for (name, value) in &self.0 {
            let name = LazyJson::string(name).to_bytes();
            let separator = if text.is_empty() { "{\n" } else { ",\n" };
            // Writing to a String cannot fail.
            let _ = write!(
                text,
                "{separator}{}: {value}",
                String::from_utf8_lossy(&name)
            );
        }
        if text.is_empty() {
            "{}\n".to_owned()
        } else {
            text + "\n}\n"
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reported(report: impl FnOnce(&mut MetricsSnapshot)) -> BTreeMap<String, f64> {
        let mut snapshot = MetricsSnapshot::default();
        report(&mut snapshot);
        let text = snapshot.to_json();
        let parsed: BTreeMap<String, f64> = serde_json::from_str(&text).expect("JSON");
        assert_eq!(parsed, snapshot.0, "{text}");
        parsed
    }

    #[test]
    fn a_histogram_holds_only_the_values_of_the_current_window() {
        let histogram = WindowedHistogram::default();
        for value in [1.0, 2.0, 6.0] {
            histogram.add(3, value);
        }
        let now = reported(|snapshot| histogram.report(snapshot, "x", 3));
        assert_eq!(
            (now["x.count"], now["x.min"], now["x.max"], now["x.mean"]),
            (3.0, 1.0, 6.0, 3.0)
        );
        assert!((now["x.std-dev"] - (14.0_f64 / 3.0).sqrt()).abs() < 1e-9);
        assert!((now["x.50-percentile"] - 2.0).abs() < 0.1);
        let later = reported(|snapshot| histogram.report(snapshot, "x", 4));
        assert!(later.len() == 10 && later.values().all(|value| *value == 0.0));
    }

    #[test]
    fn a_counter_is_added_to_its_total_when_a_window_ends() {
        let counter = WindowedCounter::default();
        counter.add(0);
        counter.add(0);
        counter.add(1);
        for (window, expected) in [
            (1, [1.0, 2.0, 2.0]),
            (2, [0.0, 1.0, 3.0]),
            (9, [0.0, 0.0, 3.0]),
        ] {
            let reported = reported(|snapshot| counter.report(snapshot, "x", window));
            assert_eq!(
                [reported["x"], reported["x-gauge"], reported["x-total"]],
                expected
            );
        }
    }
}
