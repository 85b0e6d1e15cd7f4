//! What managers tell each other, in JSON: managers of other versions leave out what they do not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    alarm::{AlarmsByManager, ManagerAlarm},
    propagation::PropagationSample,
};

/// Gossip packets that were not believed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RejectedPackets {
    /// Not authentic, or not gossip.
    pub refused: u64,
    /// Authentic, and seen before.
    pub replayed: u64,
}

/// What one manager tells the leader of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct MetricsReport {
    pub manager: Uuid,
    /// Of its log's fsyncs in the last ten minutes, in microseconds.
    pub fsync_p99_us: Option<u64>,
    /// In the last day.
    pub packets: RejectedPackets,
    /// Members that have gone, as gossip told it since its last report, and how many milliseconds ago.
    pub heard: Vec<(Uuid, u64)>,
    /// The newest minute that it has been told.
    pub known: u64,
    pub alarms: Vec<ManagerAlarm>,
}

/// What the leader knows of one manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberMetrics {
    pub id: Uuid,
    /// As [`krakend_raft::MemberPace`] has them, in milliseconds.
    pub heard_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    pub fsync_p99_us: Option<u64>,
}

/// One minute of the group, as its leader of that time measured it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MinuteMetrics {
    /// Since 1970, UTC.
    pub minute: u64,
    /// Together with the minute before: a quiet group commits once a minute.
    pub commit_p99_us: Option<u64>,
    /// Entries that each manager was behind when it was looked at last.
    pub behind: BTreeMap<Uuid, u64>,
}

/// The newest snapshot file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SnapshotFileInfo {
    pub index: u64,
    pub written_ms: u64,
}

/// What the leader knows; without one, what the asked manager knows by itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupMetrics {
    pub members: Vec<MemberMetrics>,
    /// In the last ten minutes, or since it leads.
    pub commit_p99_us: Option<u64>,
    pub entries_per_s: Option<f64>,
    pub state_bytes: u64,
    pub snapshot: Option<SnapshotFileInfo>,
    pub probe_p50_us: Option<u64>,
    pub probe_p99_us: Option<u64>,
    /// Of all managers that tell theirs.
    pub packets: RejectedPackets,
    /// The last hour, oldest first.
    pub minutes: Vec<MinuteMetrics>,
    pub spreads: Vec<PropagationSample>,
    /// Of all managers that told theirs lately.
    pub alarms: AlarmsByManager,
}

impl GroupMetrics {
    /// Without the minutes that `report` knows as they were at their end.
    pub fn trim_for(mut self, report: &MetricsReport) -> Self {
        self.minutes.retain(|it| it.minute + 1 >= report.known);
        self
    }
}
