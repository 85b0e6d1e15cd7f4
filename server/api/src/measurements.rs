//! API types for the leader's Raft and gossip metrics.

use serde::{Deserialize, Serialize};

/// Answer of `GET /v1/measurements`: what the leader measures, and the last hour. While nobody leads, what the asked manager knows.
///
/// Percentiles of commits are rounded up to two digits. What nobody has measured is absent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Measurements {
    /// Of writes in the last ten minutes, from their arrival at the leader until they were applied: on the disks of a majority.
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub commit_p99_ms: Option<f64>,
    /// Log entries in the same time.
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub entries_per_s: Option<f64>,
    /// What the applied state's records take, uncompressed.
    pub state_bytes: u64,
    /// The last entry in the newest snapshot file.
    pub snapshot_index: Option<u64>,
    pub snapshot_at: Option<String>,
    /// Of the newest 1,024 gossip pings that were answered at once.
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub probe_p50_ms: Option<f64>,
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub probe_p99_ms: Option<f64>,
    /// From the first manager that heard by gossip that a member had gone to the last one: of the newest 100 in the last day.
    pub spread_p99_ms: Option<u64>,
    /// Gossip packets that were not authentic or not gossip, at all managers in the last day.
    pub packets_refused: u64,
    /// Gossip packets that had been seen before, likewise. A member that starts again leaves some.
    pub packets_replayed: u64,
    /// Begin of the first minute of the lists, which have a value a minute, and null where nobody measured.
    #[cfg_attr(feature = "openapi", schema(format = DateTime))]
    pub minutes_from: String,
    /// As `commit_p99_ms`, of two minutes each: this one and the one before.
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub minutes_commit_p99_ms: Vec<Option<f64>>,
    pub minutes_behind: Vec<ManagerBehind>,
}

/// How far one manager was behind the leader of that time, minute by minute.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ManagerBehind {
    pub id: String,
    pub name: String,
    pub entries: Vec<Option<u64>>,
}
