//! Statistics over time: per-minute and per-hour windows of fleets and of nodes, packed into bytes that are merged without being
//! unpacked. A percentile always comes from merged sketches.
//!
//! | window | retention | used for |
//! | --- | --- | --- |
//! | `NodeDetail` | 1 hour | one node's page |
//! | `NodeMinute`, `NodeHour` | 1 day, 30 days | nodes over time, gaps, CPU and memory |
//! | `FleetMinute`, `FleetHour` | 1 day, 30 days | everything else |
//! | `FleetLive` | 12 minutes | the last minutes of a whole fleet |
//! | `FleetTotal` | unlimited | `/metrics`, whose counters must not decrease |
//!
//! - A sample is added to its minute windows once, when it is applied. A tick folds older minutes into hours and totals, and a
//!   sample that arrives after that is added to all of them in one log entry. So each request is counted once in each tier, and
//!   queries need no special case for late samples.
//! - The size limit for windows is part of the state, because all managers must evict the same ones (`state/eviction.rs`).
//! - Windows that samples have passed are closed, and stored in a third of their size (`window_store.rs`).
//! - Ten-second windows of individual nodes, endpoints and backends exist only in the leader's memory ([`LiveSeries`]).

mod bins;
mod block;
mod body;
mod compact;
mod compact_sample;
mod dense_bins;
mod live;
mod merge;
mod merged;
mod name_interner;
mod pack;
mod packed;
mod query;
mod query_rows;
mod source;
mod stored;
#[cfg(test)]
pub(crate) mod tests;
mod window_map;
mod window_store;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{FleetName, Millis, NodeId};

pub use compact_sample::CompactSample;
pub use live::{LiveSample, LiveSeries, LiveStatisticsSnapshot};
pub use merge::MAX_WINDOW_SERIES;
pub(crate) use merge::SeriesLimit;
pub use merged::MergedSeries;
pub(crate) use packed::SeriesName;
pub use packed::{PackedSeries, PackedWindow, SeriesKind, WindowHeader};
pub use query::{
    BackendFilter, QueryError, RowSortOrder, StatisticsQuery, StatisticsResult, TimeStepTotals,
    plan_step, query_statistics,
};
pub use query_rows::{ErrorStatusCount, NodeRow, ProcessUsage, TimeSeriesRow, TotalsRow};
pub(crate) use stored::StoredWindowRef;
pub(crate) use window_map::lower_bound;
pub(crate) use window_store::WindowStore;

/// Length of the live windows, which cover the last few minutes.
pub(crate) const LIVE_WINDOW_MS: u64 = 10_000;
/// Length of a minute's window.
pub const MINUTE_MS: u64 = 60_000;
/// Length of an hour's window.
pub const HOUR_MS: u64 = 3_600_000;
pub const DAY_MS: u64 = 24 * HOUR_MS;
/// The name under which all series beyond the cardinality limit are summed.
pub const OTHER_SERIES: &str = "(other)";
/// The name under which gateways count the requests that match no endpoint.
pub const NO_ROUTE: &str = "(no route)";
/// The size limit for stored statistics until a command sets one. It must never change, because all releases that apply the same
/// log must agree.
pub const INITIAL_STATISTICS_BYTES: u64 = 512 << 20;
/// The size limit that a manager sets by default, if the voters' memory and disks allow it.
pub const DEFAULT_STATISTICS_BYTES: u64 = 768 << 20;
/// The smallest size limit that still leaves useful statistics.
pub const MIN_STATISTICS_BYTES: u64 = 1 << 20;
/// The memory overhead of a window: key, map entry and allocation.
pub(crate) const WINDOW_OVERHEAD_BYTES: u64 = 160;
/// The age at which a minute's statistics are added to the hourly window. Samples that arrive later are added to both the minute
/// and the hour.
pub(crate) const FOLD_AFTER_MS: u64 = 2 * MINUTE_MS;
/// How far a node's clock may be ahead. Samples from further in the future are counted at the current time, or they would never
/// expire.
pub(crate) const MAX_CLOCK_AHEAD_MS: u64 = 10 * MINUTE_MS;
/// Maximum number of minutes with late samples that are tracked for re-export.
pub(crate) const MAX_LATE_MINUTES: usize = 1_440;

/// The scope and resolution of a window. Append new variants at the end: their index is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum WindowTier {
    /// Endpoints and backends of one node in a minute.
    NodeDetail,
    /// Totals of one node in a minute.
    NodeMinute,
    /// Endpoints and backends of a fleet in a minute.
    FleetMinute,
    /// Totals of one node in an hour.
    NodeHour,
    /// Endpoints and backends of a fleet in an hour.
    FleetHour,
    /// A fleet's all-time totals, for monotonic counters.
    FleetTotal,
    /// Totals of a fleet in ten seconds. In the leader's memory, this tier also holds the endpoints and backends of a fleet and
    /// of its nodes.
    FleetLive,
}

/// The key of a window. Within a tier it sorts by time before fleet, so that the oldest windows come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TieredWindowKey {
    pub tier: WindowTier,
    pub start_ms: Millis,
    pub fleet: FleetName,
    /// Nil for a window of the whole fleet.
    pub node_id: NodeId,
}

/// Tracks how far per-minute statistics have been aggregated into hours and exported, and holds the size limit for all
/// statistics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesMeta {
    /// Per-minute statistics before this time have been added to their hourly windows. The value is 0 before the first sample.
    pub folded_until_ms: Millis,
    /// Above this size the oldest windows are evicted, minutes before hours.
    pub max_bytes: u64,
    /// Minutes before this time have been exported. It is 0 if nothing is exported.
    pub exported_until_ms: Millis,
    /// The minutes that received samples after they were aggregated into hours, and so must be exported again. Oldest first, each
    /// with the log index of its last change. Tracked only while statistics are exported.
    pub late: Vec<(Millis, u64)>,
    /// The number of windows that were evicted early because of the size limit.
    pub evicted: u64,
}

impl Default for SeriesMeta {
    fn default() -> Self {
        Self {
            folded_until_ms: 0,
            max_bytes: INITIAL_STATISTICS_BYTES,
            exported_until_ms: 0,
            late: Vec::new(),
            evicted: 0,
        }
    }
}

impl WindowTier {
    pub(crate) const ALL: [Self; 7] = [
        Self::NodeDetail,
        Self::NodeMinute,
        Self::FleetMinute,
        Self::NodeHour,
        Self::FleetHour,
        Self::FleetTotal,
        Self::FleetLive,
    ];

    /// How long the tier's windows are retained. `None` means indefinitely.
    pub fn retention_ms(self) -> Option<u64> {
        match self {
            Self::NodeDetail => Some(HOUR_MS),
            Self::NodeMinute | Self::FleetMinute => Some(24 * HOUR_MS),
            Self::NodeHour | Self::FleetHour => Some(30 * 24 * HOUR_MS),
            Self::FleetTotal => None,
            // Queries cover up to ten minutes, and rounding their range out to whole minutes can add two more.
            Self::FleetLive => Some(12 * MINUTE_MS),
        }
    }
}

impl TieredWindowKey {
    pub fn for_fleet(tier: WindowTier, start_ms: Millis, fleet: &FleetName) -> Self {
        Self::for_node(tier, start_ms, fleet, NodeId(Uuid::nil()))
    }

    pub fn for_node(
        tier: WindowTier,
        start_ms: Millis,
        fleet: &FleetName,
        node_id: NodeId,
    ) -> Self {
        Self {
            tier,
            start_ms,
            fleet: fleet.clone(),
            node_id,
        }
    }
}

/// The start of the window of length `length_ms` that contains `at_ms`.
pub fn align_down(at_ms: Millis, length_ms: u64) -> Millis {
    at_ms - at_ms % length_ms
}

/// The time under which a sample is counted: its start, or `now` if the start is too far in the future.
pub(crate) fn effective_start_ms(start_ms: Millis, now: Millis) -> Millis {
    if start_ms > now + MAX_CLOCK_AHEAD_MS {
        now
    } else {
        start_ms
    }
}
