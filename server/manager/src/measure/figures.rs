//! What managers tell each other, in JSON: managers of other versions leave out what they do not know.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    alarm::{Alarms, OwnAlarm},
    spread::Taken,
};

/// Gossip packets that were not believed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Packets {
    /// Not authentic, or not gossip.
    pub refused: u64,
    /// Authentic, and seen before.
    pub replayed: u64,
}

/// What one manager tells the leader of itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    pub manager: Uuid,
    /// Of its log's fsyncs in the last ten minutes, in microseconds.
    pub fsync_p99_us: Option<u64>,
    /// In the last day.
    pub packets: Packets,
    /// Members that have gone, as gossip told it since its last report, and how many milliseconds ago.
    pub heard: Vec<(Uuid, u64)>,
    /// The newest minute that it has been told.
    pub known: u64,
    pub alarms: Vec<OwnAlarm>,
}

/// What the leader knows of one manager.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberFigures {
    pub id: Uuid,
    /// As [`krakend_raft::MemberPace`] has them, in milliseconds.
    pub heard_ms: Option<u64>,
    pub lag_ms: Option<u64>,
    pub fsync_p99_us: Option<u64>,
}

/// One minute of the group, as its leader of that time measured it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Minute {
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
pub struct Snapshot {
    pub index: u64,
    pub written_ms: u64,
}

/// What the leader knows; without one, what the asked manager knows by itself.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupFigures {
    pub members: Vec<MemberFigures>,
    /// In the last ten minutes, or since it leads.
    pub commit_p99_us: Option<u64>,
    pub entries_per_s: Option<f64>,
    pub state_bytes: u64,
    pub snapshot: Option<Snapshot>,
    pub probe_p50_us: Option<u64>,
    pub probe_p99_us: Option<u64>,
    /// Of all managers that tell theirs.
    pub packets: Packets,
    /// The last hour, oldest first.
    pub minutes: Vec<Minute>,
    pub spreads: Vec<Taken>,
    /// Of all managers that told theirs lately.
    pub alarms: Alarms,
}

impl GroupFigures {
    /// Without the minutes that `report` knows as they were at their end.
    pub fn to(mut self, report: &Report) -> Self {
        self.minutes.retain(|it| it.minute + 1 >= report.known);
        self
    }
}
