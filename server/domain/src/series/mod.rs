//! Statistics over time: windows of a minute and of an hour, of fleets and of nodes, packed into bytes that are merged
//! without being unpacked. A percentile always comes from merged sketches.
//!
//! | window | kept | for |
//! | --- | --- | --- |
//! | `NodeDetail` | 1 hour | one node's page |
//! | `NodeMinute`, `NodeHour` | 1 day, 30 days | nodes over time, gaps, processor and memory |
//! | `FleetMinute`, `FleetHour` | 1 day, 30 days | everything else |
//! | `FleetLive` | 12 minutes | the last minutes of a whole fleet |
//! | `FleetTotal` | for good | `/metrics`, whose counters must not go back |
//!
//! - A sample is added to its minutes once, when it is applied. A tick folds older minutes into hours and totals; what comes later
//!   is added to all of them in one entry. So each request is in each kind of window once, and a query never has to know.
//! - The room for windows is in the state, because all managers must drop the same ones (`state/series.rs`).
//! - Ten seconds of single nodes, endpoints and backends are in the leader's memory alone ([`LiveSeries`]).
//! - Alarms about traffic are decided from the newest minutes whenever a manager is asked ([`crate::examine`]), so they need no
//!   entry in the log, and a failover changes none.

mod bins;
mod bits;
mod block;
mod compact;
mod live;
mod merged;
mod name_interner;
mod pack;
mod packed;
mod query;
mod query_rows;
mod source;
#[cfg(test)]
pub(crate) mod tests;
mod window_store;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{FleetName, Millis, NodeId};

pub(crate) use block::WindowRef;
pub use live::{LiveSample, LiveSeries, LiveSteps};
pub use merged::MergedSeries;
pub(crate) use packed::SeriesName;
pub use packed::{PackedSeries, PackedWindow, SeriesKind, WindowHeader};
pub use query::{
    QueryError, RowSortOrder, StatisticsQuery, StatisticsResult, StepTotals, plan_step,
    query_statistics,
};
pub use query_rows::{ErrorRow, NodeRow, ProcessUsage, TimeSeriesRow, TotalsRow};
pub(crate) use window_store::WindowStore;

/// Length of the windows of the last minutes.
pub(crate) const LIVE_WINDOW_MS: u64 = 10_000;
/// Length of a minute's window.
pub const MINUTE_MS: u64 = 60_000;
/// Length of an hour's window.
pub const HOUR_MS: u64 = 3_600_000;
/// Where everything beyond the bound on series is summed.
pub const OTHER_SERIES: &str = "(other)";
/// The name under which gateways count the requests that match no endpoint.
pub(crate) const NO_ROUTE: &str = "(no route)";
/// Of a state that was told nothing. Never changed: versions that read the same log must agree.
pub const INITIAL_STATISTICS_BYTES: u64 = 512 << 20;
/// What a manager gives unless its settings say otherwise: minutes of a day and hours of a month for 100 nodes with 200 endpoints and
/// as many backends each.
pub const DEFAULT_STATISTICS_BYTES: u64 = 768 << 20;
/// Less is not worth having.
pub const MIN_STATISTICS_BYTES: u64 = 1 << 20;
/// What a window costs besides its content: key, map and allocation.
pub(crate) const WINDOW_OVERHEAD_BYTES: u64 = 160;
/// A minute is folded into its hour when it is so old; what comes later is added to both.
pub(crate) const FOLD_AFTER_MS: u64 = 2 * MINUTE_MS;
/// A node's clock may be ahead by so much; later samples count as of now, or they would never run out.
pub(crate) const MAX_CLOCK_AHEAD_MS: u64 = 10 * MINUTE_MS;
/// Minutes that stay before hours go: alarms, whoever passes windows on, and a first look at the dashboard read them.
pub(crate) const PROTECTED_RECENT_MS: u64 = 15 * MINUTE_MS;
/// Late minutes that are remembered for whoever passes windows on.
pub(crate) const MAX_LATE_MINUTES: usize = 1_440;

/// What a window is of. Append at the end: the position is the stored format.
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
    /// Everything that a fleet has ever counted, for counters that never go back.
    FleetTotal,
    /// Totals of a fleet in ten seconds. In a leader's memory also the endpoints and backends of a fleet and of its nodes.
    FleetLive,
}

/// Key of a window: by time before fleet, so that the oldest come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SeriesKey {
    pub tier: WindowTier,
    pub start_ms: Millis,
    pub fleet: FleetName,
    /// Nil for a fleet's.
    pub node_id: NodeId,
}

/// How far windows have been folded and passed on, and how much they may take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SeriesMeta {
    /// Minutes before this are part of their hours; 0 before the first sample.
    pub folded_until_ms: Millis,
    /// Above it the oldest windows go, minutes before hours.
    pub max_bytes: u64,
    /// Minutes before this were passed on; 0: nobody wants them.
    pub exported_until_ms: Millis,
    /// Folded minutes that changed since, oldest first, each with the log index of its last change. Only while
    /// windows are passed on.
    pub late: Vec<(Millis, u64)>,
    /// Windows that went before their time, for lack of room.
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

    /// For how long windows are kept; `None`: for good.
    pub fn retention_ms(self) -> Option<u64> {
        match self {
            Self::NodeDetail => Some(HOUR_MS),
            Self::NodeMinute | Self::FleetMinute => Some(24 * HOUR_MS),
            Self::NodeHour | Self::FleetHour => Some(30 * 24 * HOUR_MS),
            Self::FleetTotal => None,
            // Ten minutes, and what widening them to whole minutes adds.
            Self::FleetLive => Some(12 * MINUTE_MS),
        }
    }
}

impl SeriesKey {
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

/// The window's start.
pub(crate) fn align_down(at_ms: Millis, length_ms: u64) -> Millis {
    at_ms - at_ms % length_ms
}

/// When a sample counts: as of now, if it is from too far ahead.
pub(crate) fn effective_start_ms(start_ms: Millis, now: Millis) -> Millis {
    match start_ms > now + MAX_CLOCK_AHEAD_MS {
        true => now,
        false => start_ms,
    }
}
