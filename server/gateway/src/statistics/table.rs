//! A table of all endpoint series, or all backend series, keyed by their labels. A limited number of series get their own slot;
//! the rest are counted as `(other)`.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::RwLock;

use super::series::{MetricSeries, StatisticsRow};
use super::{MAX_SERIES, OTHER};

/// An unreferenced series loses its slot after this many consecutive empty collections. That is one minute at the nodes' sampling
/// interval.
pub const MAX_IDLE_INTERVALS: u32 = 6;

type SeriesLabels = (String, String);

/// A set of series with bounded cardinality, plus the overflow series `(other)`.
#[derive(Debug)]
pub struct SeriesTable<R> {
    map: RwLock<SeriesMap<R>>,
    other: Arc<MetricSeries<R>>,
}

#[derive(Debug)]
struct SeriesMap<R> {
    series: HashMap<SeriesLabels, Arc<MetricSeries<R>>>,
    /// The number of series that have their own slot.
    used_slots: usize,
}

impl<R: StatisticsRow> Default for SeriesTable<R> {
    fn default() -> Self {
        let map = SeriesMap {
            series: HashMap::new(),
            used_slots: 0,
        };
        Self {
            map: RwLock::new(map),
            other: Arc::new(MetricSeries::new(OTHER, OTHER)),
        }
    }
}

impl<R: StatisticsRow> SeriesTable<R> {
    pub fn series(&self, first_label: &str, second_label: &str) -> Arc<MetricSeries<R>> {
        let key = (first_label.to_owned(), second_label.to_owned());
        let map = self.map.read();
        if let Some(series) = map.series.get(&key) {
            return series.clone();
        }
        drop(map);
        let mut map = self.map.write();
        let SeriesMap { series, used_slots } = &mut *map;
        let new = || {
            let has_slot = has_free_slot(*used_slots);
            *used_slots += usize::from(has_slot);
            Arc::new(if has_slot {
                MetricSeries::new(first_label, second_label)
            } else {
                MetricSeries::overflowing_into(&self.other)
            })
        };
        series.entry(key).or_insert_with(new).clone()
    }

    /// Returns and resets the values that each series recorded since the previous call.
    pub fn take(&self) -> Vec<R> {
        let taken = self.all().iter().filter_map(|it| it.take()).collect();
        self.reassign_slots();
        taken
    }

    /// Like [`Self::take`], without resetting the values.
    pub fn peek(&self) -> Vec<R>
    where
        R: Clone,
    {
        self.all().iter().filter_map(|it| it.peek()).collect()
    }

    fn all(&self) -> Vec<Arc<MetricSeries<R>>> {
        let map = self.map.read();
        let all = map.series.values().chain([&self.other]);
        all.cloned().collect()
    }

    fn reassign_slots(&self) {
        let mut map = self.map.write();
        let SeriesMap { series, used_slots } = &mut *map;
        series.retain(|_, series| {
            // Routes and in-flight requests hold references to their series, and no new reference can be obtained while the table
            // is locked.
            let is_expired = Arc::get_mut(series).is_some_and(|it| it.is_idle(MAX_IDLE_INTERVALS));
            *used_slots -= usize::from(is_expired && series.has_slot());
            !is_expired
        });
        if series.len() == *used_slots {
            return;
        }
        for ((first_label, second_label), series) in series.iter().filter(|(_, it)| !it.has_slot())
        {
            if !has_free_slot(*used_slots) {
                return;
            }
            series.assign_slot(first_label, second_label);
            *used_slots += 1;
        }
    }
}

/// Whether another series can get a slot. The last slot is reserved for `(other)`.
fn has_free_slot(used_slots: usize) -> bool {
    used_slots + 1 < MAX_SERIES
}
