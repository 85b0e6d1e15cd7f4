//! The gRPC protocol between managers, on TCP port 7001.

mod address_book;
mod address_checks;
mod capacities;
mod client;
mod clocks;
mod dialer;
mod election_connections;
mod factory;
mod freshness;
mod local_manager;
mod low_disks;
mod message;
mod peer_client;
mod purge_floor;
mod rejection_log;
mod release;
mod secrets;
mod server;
mod snapshot_receiver;
mod unresponsive_peers;

pub use address_checks::WrongAddress;
pub use server::{PeerCertVerifier, PeerService};

pub(crate) use address_book::AddressBook;
pub(crate) use client::{CHUNK_BYTES, envelope};
pub(crate) use clocks::{PeerClocks, WallClock};
pub(crate) use dialer::{PeerDialer, Transport};
pub(crate) use factory::NetworkFactory;
pub(crate) use local_manager::LocalManager;
pub(crate) use message::{
    BootstrapGrantRequest, ConfirmLeaderExitReply, ConfirmLeaderExitRequest, ConfirmLeaderRequest,
    FetchSnapshotRequest, GrantReply, JoinReply, JoinRequest, MemberProgress, MemberProgressReply,
    MembershipChange, MembershipChangeReply, ProbeReply, ProbeRequest, ProcessRunId,
    ProposeRequest, ReadIndexReply, ReadIndexRequest, RelayReply, RelayRequest, ReplaceMemberReply,
    ReplaceMemberRequest, StateHashReply, StateHashRequest,
};
pub(crate) use peer_client::{PeerClient, PeerRequestError};
pub(crate) use secrets::ReportedSecrets;
pub(crate) use snapshot_receiver::receive_snapshot;

/// Maximum size of an encoded command. Larger documents are proposed in chunks.
pub const MAX_COMMAND_BYTES: usize = 3 * 1024 * 1024;
/// Maximum size of a message on the wire. A batch of entries may exceed its 1 MiB target by one entry.
pub(crate) const MAX_MESSAGE_BYTES: usize = 8 * 1024 * 1024;
/// Version of the peer protocol. Both ends must use the same one.
pub(crate) const PROTOCOL_VERSION: u32 = 1;
