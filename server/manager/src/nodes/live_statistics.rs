//! The last few minutes of statistics at ten-second resolution, which only the leader has.

use krakend_domain::{
    DEFAULT_STATISTICS_BYTES, FleetName, LiveSample, LiveSeries, LiveStatisticsSnapshot,
    MIN_STATISTICS_BYTES, NodeId, SampleStreamId, StatisticsQuery,
};
use parking_lot::Mutex;

use crate::{clock, settings::ManagerConfig};

/// Live statistics may use at most `statistics_max_bytes` divided by this.
const BUDGET_DIVISOR: u64 = 8;
/// They may also use at most the manager's memory divided by this.
const MEMORY_DIVISOR: u64 = 16;

/// The samples received since this manager became leader; `None` while it is not the leader.
#[derive(Debug, Default)]
pub struct LiveStatistics(Mutex<Option<LiveSeries>>);

impl LiveStatistics {
    /// Starts collecting when this manager becomes leader.
    pub fn start(&self, settings: &ManagerConfig) {
        let statistics_bytes = settings
            .statistics_max_bytes
            .unwrap_or(DEFAULT_STATISTICS_BYTES);
        let max_bytes = statistics_bytes.max(MIN_STATISTICS_BYTES) / BUDGET_DIVISOR;
        let max_bytes = max_bytes.min(settings.memory_limit_bytes / MEMORY_DIVISOR);
        *self.0.lock() = Some(LiveSeries::new(clock::now_ms(), max_bytes));
    }

    /// Discards the samples when this manager loses leadership.
    pub fn stop(&self) {
        *self.0.lock() = None;
    }

    /// Adds samples that have been committed to the Raft log.
    pub(super) fn add(
        &self,
        fleet: &FleetName,
        source: (NodeId, SampleStreamId),
        samples: &[LiveSample],
    ) {
        if let Some(series) = &mut *self.0.lock() {
            series.add(clock::now_ms(), fleet, source, samples);
        }
    }

    pub fn bytes(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, LiveSeries::bytes)
    }

    /// Returns the ten-second steps needed to respond to `query`.
    pub fn steps(&self, query: &StatisticsQuery) -> Option<LiveStatisticsSnapshot> {
        self.0.lock().as_ref().map(|series| series.steps(query))
    }

    pub fn steps_of(&self, fleet: &FleetName) -> Option<LiveStatisticsSnapshot> {
        self.0.lock().as_ref().map(|series| series.steps_of(fleet))
    }
}
