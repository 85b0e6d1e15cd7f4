//! The metrics messages that managers exchange. They are JSON, so that managers of other releases can ignore unknown fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    alarm::{AlarmsByManager, ManagerAlarm},
    propagation::PropagationSample,
};

/// Counts of rejected gossip packets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RejectedPackets {
    /// Packets that failed authentication or were not valid gossip.
    pub refused: u64,
    /// Authentic packets that had been received before.
    pub replayed: u64,
}

/// The metrics that one manager reports to the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricsReport {
    pub manager: Uuid,
    /// The p99 fsync latency of the manager's Raft log over the last ten minutes, in microseconds.
    pub fsync_p99_us: Option<u64>,
    /// Gossip packets rejected in the last day.
    pub packets: RejectedPackets,
    /// The departed members that gossip announced since the last report, each with the age of the announcement in milliseconds.
    pub heard: Vec<(Uuid, u64)>,
    /// The newest minute of history that the reporting manager already has.
    pub known: u64,
    pub alarms: Vec<ManagerAlarm>,
}

/// The leader's metrics for one manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberMetrics {
    pub id: Uuid,
    /// This field and `lag_ms` are the values of [`krakend_raft::ReplicationLag`], in milliseconds.
    pub heard_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    pub fsync_p99_us: Option<u64>,
}

/// The group's metrics for one minute, as measured by the leader at the time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MinuteMetrics {
    /// Minutes since the Unix epoch.
    pub minute: u64,
    /// The p99 commit latency over this and the previous minute, because an idle group commits only once a minute.
    pub commit_p99_us: Option<u64>,
    /// How many log entries each manager lagged behind at the last reading.
    pub behind: BTreeMap<Uuid, u64>,
}

/// The newest snapshot file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotFileInfo {
    pub index: u64,
    pub written_ms: u64,
}

/// The group's metrics as the leader sees them. Without a leader, only the local manager's data is filled in.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMetrics {
    pub members: Vec<MemberMetrics>,
    /// The p99 commit latency over the last ten minutes, or since the leader's election if that is later.
    pub commit_p99_us: Option<u64>,
    pub entries_per_s: Option<f64>,
    pub state_bytes: u64,
    pub snapshot: Option<SnapshotFileInfo>,
    pub probe_p50_us: Option<u64>,
    pub probe_p99_us: Option<u64>,
    /// Rejected gossip packets, summed over all reporting managers.
    pub packets: RejectedPackets,
    /// The history of the last hour, oldest first.
    pub minutes: Vec<MinuteMetrics>,
    pub spreads: Vec<PropagationSample>,
    /// The alarms of all managers that reported recently.
    pub alarms: AlarmsByManager,
}

impl GroupMetrics {
    /// Drops the minutes whose final values the sender of `report` already has.
    pub fn trim_for(mut self, report: &MetricsReport) -> Self {
        self.minutes.retain(|it| it.minute + 1 >= report.known);
        self
    }
}
