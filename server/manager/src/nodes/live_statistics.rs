//! The last minutes of the statistics in steps of ten seconds, which only the leader has.

use std::sync::{Mutex, MutexGuard, PoisonError};

use krakend_domain::{
    FleetName, LiveSample, LiveSeries, LiveSteps, NodeId, SampleStreamId, StatisticsQuery,
};

use crate::clock;

/// They take at most this part of `statistics_max_bytes`.
const BUDGET_DIVISOR: u64 = 8;

/// What was heard since this manager leads; `None` while another one does.
#[derive(Debug, Default)]
pub struct LiveStatistics(Mutex<Option<LiveSeries>>);

impl LiveStatistics {
    /// This manager leads from now on.
    pub fn start(&self, statistics_max_bytes: u64) {
        let max_bytes = statistics_max_bytes / BUDGET_DIVISOR;
        *self.lock() = Some(LiveSeries::new(clock::now_ms(), max_bytes));
    }

    /// Another one does.
    pub fn stop(&self) {
        *self.lock() = None;
    }

    /// Adds what the log has taken.
    pub(super) fn add(
        &self,
        fleet: &FleetName,
        source: (NodeId, SampleStreamId),
        samples: &[LiveSample],
    ) {
        if let Some(series) = &mut *self.lock() {
            series.add(clock::now_ms(), fleet, source, samples);
        }
    }

    /// What an answer needs.
    pub fn steps(&self, query: &StatisticsQuery) -> Option<LiveSteps> {
        self.lock().as_ref().map(|series| series.steps(query))
    }

    pub fn steps_of(&self, fleet: &FleetName) -> Option<LiveSteps> {
        self.lock().as_ref().map(|series| series.steps_of(fleet))
    }

    fn lock(&self) -> MutexGuard<'_, Option<LiveSeries>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
