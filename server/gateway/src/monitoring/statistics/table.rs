//! A table of all endpoint series, or all backend series, keyed by their labels.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::series::{MetricSeries, StatisticsRow};
use super::{MAX_SERIES, OTHER};

/// An unreferenced series is dropped after this many consecutive empty collections. That is one minute at the nodes' sampling
/// interval.
pub const MAX_IDLE_INTERVALS: u32 = 6;

type SeriesLabels = (String, String);

/// A set of series with bounded cardinality, plus the overflow series `(other)`.
#[derive(Debug)]
pub struct SeriesTable<R> {
    series: RwLock<HashMap<SeriesLabels, Arc<MetricSeries<R>>>>,
    other: Arc<MetricSeries<R>>,
}

impl<R: StatisticsRow> Default for SeriesTable<R> {
    fn default() -> Self {
        Self {
            series: RwLock::default(),
            other: Arc::new(MetricSeries::new(OTHER, OTHER)),
        }
    }
}

impl<R: StatisticsRow> SeriesTable<R> {
    pub fn series(&self, first_label: &str, second_label: &str) -> Arc<MetricSeries<R>> {
        let key = (first_label.to_owned(), second_label.to_owned());
        if let Some(series) = self.series.read().get(&key) {
            return series.clone();
        }
        let mut all = self.series.write();
        if all.len() >= MAX_SERIES && !all.contains_key(&key) {
            return self.other.clone();
        }
        let new = || Arc::new(MetricSeries::new(first_label, second_label));
        all.entry(key).or_insert_with(new).clone()
    }

    /// Returns and resets the values that each series recorded since the previous call.
    pub fn take(&self) -> Vec<R> {
        let taken = self
            .all()
            .iter()
            .filter_map(|series| series.take())
            .collect();
        // Routes and in-flight requests hold references to their series, and no new reference can be obtained while the table is
        // locked.
        self.series.write().retain(|_, series| {
            !Arc::get_mut(series).is_some_and(|series| series.is_idle(MAX_IDLE_INTERVALS))
        });
        taken
    }

    /// Like [`Self::take`], without resetting the values.
    pub fn peek(&self) -> Vec<R>
    where
        R: Clone,
    {
        self.all()
            .iter()
            .filter_map(|series| series.peek())
            .collect()
    }

    fn all(&self) -> Vec<Arc<MetricSeries<R>>> {
        let series = self.series.read();
        series.values().chain([&self.other]).cloned().collect()
    }
}
