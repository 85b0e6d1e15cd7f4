//! The errors of opening, forming and serving the group, and of writes, reads and membership changes.

use std::{io, time::Duration};

use krakend_domain::CommandError;
use krakend_storage::{
    DataDirLockError, IdentityError, LogStoreError, SnapshotError, StateStoreError,
};
use uuid::Uuid;

/// The group cannot be opened. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Lock(#[from] DataDirLockError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("{0}. The data directory is unchanged")]
    FeatureLevel(#[from] crate::FeatureLevelError),
    #[error(transparent)]
    Log(#[from] LogStoreError),
    #[error(
        "{0}. No other manager is known to recover it from: restore a backup, or move the data directory away and start a new group"
    )]
    DamagedAlone(#[source] LogStoreError),
    #[error(
        "neither the applied state nor a snapshot reaches the start of the log (entry {purged}), and no other manager is known to recover them from: restore a backup"
    )]
    StateLost { purged: u64 },
    #[error(transparent)]
    File(#[from] krakend_storage::FileError),
    #[error(transparent)]
    State(#[from] StateStoreError),
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error("the group's timers are inconsistent: {0}")]
    Timers(String),
    #[error("cannot start Raft: {0}")]
    Raft(String),
    #[error("a thread for Raft cannot be started: {0}")]
    Thread(#[source] io::Error),
}

/// The group cannot be formed or joined with the given settings.
#[derive(Debug, thiserror::Error)]
pub enum FormGroupError {
    #[error(
        "bootstrap_expect is {expect}, but {peers} peers are listed: list exactly the managers that form the group, this one included"
    )]
    PeerCount { expect: usize, peers: usize },
    #[error(
        "this manager's data directory belongs to group {ours}, but {peer} belongs to group {theirs}: correct `peers`, or give this manager an empty `data_dir`"
    )]
    OtherGroup {
        ours: Uuid,
        theirs: Uuid,
        peer: String,
    },
    #[error("cannot save the identity: {0}")]
    Identity(#[from] IdentityError),
    #[error("cannot initialise the group: {0}")]
    Raft(String),
    #[error("{0}")]
    Refused(MembershipError),
    #[error("the group is stopped")]
    Stopped,
}

/// A command was not applied, or may not have been.
///
/// This type is sent between managers with variants and fields encoded by position, so add new ones at the end.
#[derive(Debug, thiserror::Error, serde::Serialize, serde::Deserialize)]
pub enum ProposeError {
    /// The command was committed, but the state machine rejected it. The state is unchanged.
    #[error("{rejected}")]
    Rejected { index: u64, rejected: CommandError },
    /// No leader was available. Nothing was written.
    #[error(
        "the group has no leader, so nothing was written: a majority of managers must be up and reach each other"
    )]
    NoLeader,
    /// The command may or may not have been written. A retry with the same idempotency key is safe.
    #[error("the outcome of this write is unknown: {reason}")]
    Indeterminate { reason: String },
    /// This manager is stopping. Nothing was written.
    #[error("this manager is stopping, so nothing was written")]
    Stopped,
    /// The encoded command exceeds the size limit. Nothing was written.
    #[error("a command of {bytes} bytes exceeds the limit of {limit}: nothing was written")]
    TooLarge { bytes: usize, limit: usize },
    /// The leader's clock is too far from the other voters' clocks. Nothing was written.
    #[error(
        "the leader's clock is {off} the others', so it writes nothing and transfers leadership: correct its clock (NTP)"
    )]
    ClockOff { off: String },
    /// The command needs a higher feature level than the group's. Nothing was written.
    #[error(
        "this needs feature level {needs}, the group is at {is}: when all managers run this version, raise it with `krakend-cluster-manager feature-level raise`"
    )]
    FeatureLevel { needs: u32, is: u32 },
    /// A voter is not known to support the requested feature level. Nothing was written.
    #[error(
        "feature level {level} is not supported by {manager}: upgrade it, or wait until it has answered"
    )]
    NotSupported { level: u32, manager: String },
    /// Disk space is too low for non-essential writes. Nothing was written.
    #[error("the group is read-only, so nothing was written: {reason}")]
    ReadOnly { reason: String },
    /// A voter is not known to hold the group secret. Nothing was written.
    #[error(
        "the group secret {secret} is not held by {manager}: put it into that manager's secret file as the first line, it is noticed within seconds; `krakend-cluster-manager secret status` shows which managers hold it"
    )]
    SecretNotHeld { secret: String, manager: String },
    /// The proposal timed out before it was submitted to Raft. Nothing was written, and nothing will be.
    #[error(
        "timed out in the leader's queue, so nothing was written: the group is busy or waiting for a majority, retry with a longer timeout"
    )]
    NotBegun,
    /// The leader does not accept the token that the command was sent with. Nothing was written.
    #[error(
        "the token was revoked, so nothing was written: sign in again, or ask an admin for another"
    )]
    CallerRevoked,
}

impl ProposeError {
    /// Whether the command may have been written despite the error.
    pub fn is_indeterminate(&self) -> bool {
        matches!(self, Self::Indeterminate { .. })
    }
}

/// A linearizable read could not be served.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(
        "the group has no leader: a majority of managers must be up and reach each other; stale reads still work"
    )]
    NoLeader,
    #[error("the leader could not confirm within {waited:.1?} that it still leads: {reason}")]
    Timeout { waited: Duration, reason: String },
    #[error(
        "the state of this manager differs from the majority's, so it refuses reads: ask another manager, and restart this one"
    )]
    Quarantined,
    #[error("this manager is stopping")]
    Stopped,
}

/// A membership change failed, or did not complete.
#[derive(Debug, thiserror::Error, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MembershipError {
    #[error("the group has no leader, so its members cannot be changed")]
    NoLeader,
    #[error("there is no manager {0} in the group")]
    NoSuchManager(Uuid),
    #[error("manager {0} is the last voter and cannot be removed")]
    LastVoter(Uuid),
    #[error(
        "manager {0} is a member with another data directory: a wiped manager needs a new id, so remove `identity.json` from its data directory"
    )]
    Wiped(Uuid),
    #[error("manager {0} still answers: only a stopped manager with a damaged log can be replaced")]
    StillThere(Uuid),
    #[error("manager {id} is {behind} entries behind and has to catch up first")]
    CatchingUp { id: Uuid, behind: u64 },
    #[error(
        "without manager {id} only {reachable} of the {remaining} voters that remain would answer, and the group could not write any more: bring the others back, or remove a dead one first"
    )]
    QuorumAtRisk {
        id: Uuid,
        reachable: usize,
        remaining: usize,
    },
    #[error("the change was not confirmed in time, it may still happen: {0}")]
    Indeterminate(String),
    #[error("Raft refused the change: {0}")]
    Refused(String),
    #[error(
        "manager {0} was removed from the group, and ids cannot be reused: to add this machine again, empty its `data_dir` and give it a new join token (`krakend-cluster-manager managers add`)"
    )]
    Removed(Uuid),
    #[error(
        "manager {0} does not answer, and with a vote it could keep the group from writing: start it, or see why the leader does not reach it"
    )]
    Silent(Uuid),
    #[error(
        "the manager {name} cannot be reached at {address}, which it advertises ({error}): set its `advertise` to an address at which the other managers reach it, and restart it"
    )]
    WrongAddress {
        name: String,
        address: String,
        error: String,
    },
}

/// The port for other managers cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error("serving other managers failed: {0}")]
    Transport(String),
}
