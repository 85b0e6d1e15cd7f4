//! The identity of a gossip member: id, role, address and incarnation.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Whether a member is a manager or a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum MemberRole {
    /// A member of the Raft group.
    Manager,
    /// A KrakenD node.
    Node,
}

/// The identity that a member announces. The id is stable across restarts; the incarnation is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct MemberIdentity {
    /// The member's stable id.
    pub id: Uuid,
    /// Whether the member is a manager or a node.
    pub role: MemberRole,
    /// The address at which the member receives gossip packets.
    pub addr: SocketAddr,
    /// SWIM's incarnation: Unix milliseconds at startup, raised by each refutation. The higher one wins, so a restart supersedes
    /// all earlier records.
    pub incarnation: u64,
}

impl MemberIdentity {
    /// Returns the 32-bit hash of an id, which identifies the member in accusations and pings.
    pub(crate) fn tag(id: Uuid) -> u32 {
        let (high, _) = id.as_u64_pair();
        let (_, low) = id.as_u64_pair();
        let mixed = mix(high ^ low.rotate_left(32));
        u32::try_from(mixed >> 32).unwrap_or(0)
    }
}

/// Spreads the bits of a number (the finaliser of splitmix64).
pub(crate) fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}
