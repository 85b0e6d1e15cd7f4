//! The messages that managers exchange in addition to Raft's own.

use krakend_domain::Command;
use krakend_storage::GrantMember;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{
    error::MembershipError,
    types::{ManagerNode, MemberId},
    wire::{LogId, SnapshotMeta, Vote},
};

/// A command forwarded to the leader.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ProposeRequest {
    pub command: Command,
    /// How long the caller waits, in milliseconds.
    pub timeout_ms: u64,
}

/// Sent by a leader to check that the recipient has not since voted for another candidate.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmLeaderRequest {
    pub leader: MemberId,
    pub term: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ReadIndexRequest {
    /// How long the caller waits, in milliseconds.
    pub timeout_ms: u64,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReadIndexReply {
    /// A state that has applied this index is fresh enough.
    Index(u64),
    NotLeader,
    Failed {
        reason: String,
    },
}

/// An opaque application request for the recipient's relay handler.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RelayRequest {
    pub body: Vec<u8>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum RelayReply {
    Response(Vec<u8>),
    NotLeader,
}

/// A membership change for the leader to perform.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum MembershipChange {
    AddLearner {
        id: MemberId,
        store_id: Uuid,
        node: ManagerNode,
    },
    Promote(MemberId),
    Remove(MemberId),
    Replace(ReplaceMemberRequest),
    Transfer(MemberId),
    FinishJoint,
    Move {
        id: MemberId,
        node: ManagerNode,
    },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum MembershipChangeReply {
    Done,
    NotLeader,
    Failed(MembershipError),
}

/// The members' replication progress and reachability, which only the leader knows.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct MemberProgressReply {
    /// `None` if the responding manager is not the leader.
    pub members: Option<Vec<MemberProgress>>,
    pub last_log_index: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct MemberProgress {
    pub id: MemberId,
    pub matched: Option<u64>,
    pub reachable: bool,
}

/// Identifies one run of a manager's process. It changes with every restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessRunId(pub Uuid);

/// Requests confirmation that the recipient has also seen the leader's process exit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmLeaderExitRequest {
    pub leader: MemberId,
    pub term: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConfirmLeaderExitReply {
    pub is_confirmed: bool,
    pub last_log: Option<LogId>,
}

/// Requests the identity of the manager at an address.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ProbeRequest {
    /// The caller's name and addresses, if it is a member that is announcing them.
    pub advertised: Option<ManagerNode>,
}

/// The identity of a probed manager.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProbeReply {
    pub manager_id: Uuid,
    pub store_id: Uuid,
    pub group_id: Option<Uuid>,
    pub node: ManagerNode,
    /// The members whose address the responder knows to differ from the membership.
    pub moved: Vec<(MemberId, ManagerNode)>,
}

/// Requests a promise to join a group that is being bootstrapped.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BootstrapGrantRequest {
    pub group_id: Uuid,
    pub initiator: Uuid,
    pub round: u64,
    pub members: Vec<GrantMember>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GrantReply {
    Granted,
    Refused { reason: String },
}

/// A request to join an existing group.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    pub manager_id: Uuid,
    pub store_id: Uuid,
    pub node: ManagerNode,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum JoinReply {
    Joined,
    Failed(MembershipError),
}

/// Sent by a manager whose log was damaged, to replace its old id with its new one.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ReplaceMemberRequest {
    /// The old ids. They must match the membership, which proves that the data directory is the same.
    pub old: GrantMember,
    pub id: MemberId,
    pub store_id: Uuid,
    pub node: ManagerNode,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum ReplaceMemberReply {
    Done,
    /// The replacement failed or is not possible yet. Retrying is safe.
    Failed(MembershipError),
}

/// Requests the hash of the state at a log index.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StateHashRequest {
    pub index: u64,
    /// The majority's hash. A recipient with a different hash quarantines itself.
    pub expected: Option<[u8; 32]>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StateHashReply {
    /// `None` if the hash at that index is unavailable or still being computed.
    pub hash: Option<[u8; 32]>,
}

/// Requests a snapshot that includes entry `min_index`.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct FetchSnapshotRequest {
    pub min_index: u64,
}

/// The first message of a snapshot transfer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotHeader {
    pub vote: Vote,
    pub meta: SnapshotMeta,
}
