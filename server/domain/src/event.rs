//! The events that applying a command emits for operators.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{FleetName, Millis};

/// One entry of the cluster's event history, which is shown to operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterEvent {
    pub index: u64,
    /// Position among the events of the same entry, from 0.
    pub position: u32,
    pub time_ms: Millis,
    pub kind: EventKind,
    pub fleet: Option<FleetName>,
    /// Id of the node or manager that the event concerns.
    pub subject_id: Option<Uuid>,
    pub subject_name: Option<String>,
    /// The number of the version that the event concerns. This released record cannot gain a field, so an election stores its
    /// term here: use [`Self::config_version`] and [`Self::term`].
    pub version: Option<u64>,
    /// A human-readable, one-line description.
    pub message: String,
}

impl ClusterEvent {
    pub fn config_version(&self) -> Option<u64> {
        self.version
            .filter(|_| self.kind != EventKind::LeaderElected)
    }

    /// The term of an election that was recorded at level 12 or above.
    pub fn term(&self) -> Option<u64> {
        self.version
            .filter(|_| self.kind == EventKind::LeaderElected)
    }
}

/// The type of a cluster event. Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EventKind {
    GroupFormed,
    ManagerJoined,
    LeaderElected,
    NodeJoined,
    NodeActive,
    NodeUnreachable,
    NodeDown,
    NodeRemoved,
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
    GroupRestored,
    GroupRecovered,
    BackupFailed,
    BackupSaved,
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
    /// A change of the platform began or ceased to wait.
    ChangeAdvanced,
    /// A resource was set or removed, and no other kind reports that.
    ResourceChanged,
}
