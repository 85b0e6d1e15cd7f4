//! Instantiates openraft's generic types once, so that the rest of the crate can use plain aliases.

use std::fmt;

use bytes::Bytes;
use krakend_domain::{CommandError, CommandOutput};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::store::StateMachine;

openraft::declare_raft_types!(
    pub(crate) TypeConfig:
        D = CommandPayload,
        R = ApplyResponse,
        NodeId = MemberId,
        Node = GroupMember,
        AsyncRuntime = crate::rt::Runtime,
        // Allow only one leader per term, as in standard Raft. openraft's default allows several.
        LeaderId = openraft::impls::leader_id_std::LeaderId<u64, MemberId>,
);

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;
pub(crate) type RaftEntry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<MemberId, GroupMember>;
pub(crate) type EntryPayload = openraft::EntryPayload<CommandPayload, Membership>;
pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type Snapshot =
    openraft::type_config::alias::SnapshotOf<TypeConfig, krakend_storage::SnapshotFile>;

/// A manager's id, wrapped for use as openraft's node id.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub(crate) struct MemberId(pub Uuid);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
impl From<u64> for MemberId {
    fn from(id: u64) -> Self {
        Self(Uuid::from_u128(id.into()))
    }
}

/// A manager's name and addresses (`host:port`). Addresses are only hints: the manager that responds there must still prove its
/// id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagerNode {
    pub name: String,
    /// The address that other managers connect to (port 7001).
    pub raft_address: String,
    /// The address that nodes connect to (port 7000).
    pub node_address: String,
    /// The address of the HTTP API (port 9897).
    pub http_address: String,
}

/// A manager's record in the Raft membership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GroupMember {
    pub node: ManagerNode,
    /// Identifies the data directory. A wiped directory gets a new store id, and no longer counts as the same member.
    pub store_id: Uuid,
}

/// A [`krakend_domain::LogEntry`] that the leader encodes once. The log, replication and the state machine all use these bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommandPayload(pub Bytes);

impl fmt::Debug for CommandPayload {
    /// Commands may carry secrets, so only their size is shown.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CommandPayload({} bytes)", self.0.len())
    }
}

impl fmt::Display for CommandPayload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry, which is returned to the proposer.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum ApplyResponse {
    /// The entry was a blank or membership entry, and held no command.
    None,
    Command(Result<CommandOutput, CommandError>),
}
