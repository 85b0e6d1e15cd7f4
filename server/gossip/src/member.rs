//! The public types that describe the members of the gossip pool.

use std::net::SocketAddr;

use uuid::Uuid;

use crate::identity::MemberRole;

/// A member's state according to gossip.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// The member responds to probes.
    Alive,
    /// The member failed a probe, but may still refute the suspicion.
    Suspect,
    /// The member did not refute a suspicion in time.
    Down,
    /// The member announced its leave, or another member announced it on its behalf.
    Left,
    /// The member announced that it keeps running outside the pool and will rejoin by itself.
    Withdrawn,
}

impl MemberState {
    /// Whether the member is alive or suspected, and so still counts as part of the pool.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// A member of the pool other than the local one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipMember {
    /// The member's stable id.
    pub id: Uuid,
    /// Whether the member is a manager or a node.
    pub role: MemberRole,
    /// The member's gossip address.
    pub addr: SocketAddr,
    /// The member's state as seen by the local member.
    pub state: MemberState,
}

/// A member that went down, in a form that callers can store across a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownMember {
    /// The member's stable id.
    pub id: Uuid,
    /// Whether the member is a manager or a node.
    pub role: MemberRole,
    /// The member's last known gossip address.
    pub addr: SocketAddr,
    /// Milliseconds since the member went down.
    pub down_ms: u64,
}

/// Diagnostic details about another member, for display to operators.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberDetails {
    /// The member's state, as in [`GossipMember`].
    pub state: MemberState,
    /// SWIM's incarnation: Unix milliseconds at the member's startup, raised by each refutation.
    pub incarnation: u64,
    /// The round-trip time of the latest probe whose first ping the member acked, in milliseconds. `None` until there is one.
    pub round_trip_ms: Option<u64>,
}

/// A member is new, or its state, role or address has changed.
pub type MemberEvent = GossipMember;

/// An id that two running processes share, detected because they keep superseding each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DuplicateMemberId {
    /// The id that both processes use.
    pub id: Uuid,
    /// Whether the id belongs to a manager or a node.
    pub role: MemberRole,
    /// The advertised addresses of the two processes, which may be equal.
    pub addrs: [SocketAddr; 2],
    /// Milliseconds since the conflict was last seen.
    pub since_last_seen_ms: u64,
    /// Milliseconds since the conflict was first seen.
    pub since_first_seen_ms: u64,
}
