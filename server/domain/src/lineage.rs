//! The history of group ids and epochs that a state passes through when it is restored or recovered.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{ManagerId, Millis};

/// The reason why a state continues under a new group id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewEpochReason {
    /// The state was restored from a backup.
    Restored,
    /// A surviving manager became a single-member group after the quorum was permanently lost.
    Recovered,
}

/// The first command of a new group that inherits another group's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewEpoch {
    /// Id of the new group. It must never have been used before.
    pub group_id: Uuid,
    /// The new epoch. It must exceed the previous epoch and any epoch in which nodes may have been assigned a version.
    pub epoch: u64,
    pub cause: NewEpochReason,
    /// The new group's only manager. Its record is retained if the state has one.
    pub manager_id: ManagerId,
    /// A human-readable, one-line description of where the state came from.
    pub message: String,
}

/// An earlier group whose state continues under a new id. Its members are recognised by the old id and rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerGroup {
    pub group_id: Uuid,
    /// The epoch that ended.
    pub epoch: u64,
    /// The log index just before the next group's `BeginEpoch` entry. This is not the index of this group's last entry, because a
    /// restore or recovery skips a large range of indexes.
    pub index: u64,
    pub ended_ms: Millis,
    pub cause: NewEpochReason,
}

impl FormerGroup {
    /// Maximum number of former groups that are retained. The oldest is evicted first.
    pub const MAX_RECORDS: usize = 64;
}
