//! API types for the event stream and the event history.

use serde::{Deserialize, Serialize};

/// What happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    GroupFormed,
    ManagerJoined,
    LeaderElected,
    NodeJoined,
    NodeActive,
    NodeUnreachable,
    NodeDown,
    NodeRemoved,
    NodeRefused,
    VersionPublished,
    VersionApplied,
    VersionRefused,
    LicenseInstalled,
    LicenseRemoved,
    LicenseStateChanged,
    TokenCreated,
    TokenRevoked,
    FleetCreated,
    ManagerPromoted,
    ManagerRemoved,
    ManagerMoved,
    LeadershipTransferred,
    ClockHeld,
    ClockConfirmed,
    ClockReset,
    ClockOff,
    ClockRight,
    FeatureLevelRaised,
    SecretRotated,
    LicenseNotice,
    LicenseUnverified,
    LicenseVerified,
    GossipBlocked,
    GossipOpen,
    GossipKeysChanged,
    StatisticsWindow,
    GroupRestored,
    GroupRecovered,
    BackupFailed,
    BackupSaved,
    NodeDrained,
    NodeUndrained,
    GatewayRestarted,
    GatewayRestartFailed,
    DriftFound,
    DriftGone,
    NodeLeaseEnded,
    NodeMoved,
    VersionsPruned,
    FleetRemoved,
    AlarmRaised,
    AlarmCleared,
    ManagerUnreachable,
    ManagerReachable,
    RolloutStarted,
    RolloutAdvanced,
    RolloutPaused,
    RolloutResumed,
    RolloutHalted,
    RolloutRolledBack,
    RolloutCompleted,
    PolicyChanged,
    FleetFrozen,
    FleetUnfrozen,
    EnrollmentRefused,
    AccessRevoked,
    TeamChanged,
    TeamPublicationAdvanced,
    TeamPublicationFailed,
    TeamPublicationReverted,
    ChangeAdvanced,
    /// A resource was set or removed, and no other kind reports that.
    ResourceChanged,
    /// Written by a newer manager; `message` still says what happened.
    #[serde(other)]
    Other,
}

/// One event. On `/v1/events` (Server-Sent Events) this is the data of a message whose id is
/// `{index}.{position}`: sent back as `Last-Event-ID`, on any manager, the stream goes on right after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Event {
    /// Log index of the entry that caused it.
    pub index: u64,
    /// Position among the events of the same entry, from 0.
    pub position: u32,
    pub time: String,
    pub kind: EventKind,
    pub fleet: Option<String>,
    /// Node or manager that it is about.
    pub subject_id: Option<String>,
    /// Its name, or the kind of an alarm.
    pub subject_name: Option<String>,
    /// Version number, where it is about one.
    pub version: Option<u64>,
    /// The Raft term of a `leader_elected` event. Absent for events recorded below feature level 12.
    #[serde(default)]
    pub term: Option<u64>,
    /// One line for people.
    pub message: String,
}

/// Answer of `GET /v1/events?history=true`: newest first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EventList {
    pub events: Vec<Event>,
    /// Oldest index from which the stream can be resumed.
    pub oldest_index: u64,
    /// Pass as `cursor` for the next page; absent on the last.
    #[serde(default)]
    pub next_cursor: Option<String>,
}
