use std::net::SocketAddr;

use uuid::Uuid;

use crate::identity::MemberRole;

/// What gossip knows of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum MemberState {
    /// It answers.
    Alive,
    /// Somebody had no answer; it may still refute.
    Suspect,
    /// It did not refute in time.
    Down,
    /// It said that it leaves, or somebody who must know said so.
    Left,
    /// It said that it runs on outside of the pool, and comes back by itself.
    Withdrawn,
}

impl MemberState {
    /// Alive or suspect: still counted as a living member.
    pub fn is_active(self) -> bool {
        matches!(self, Self::Alive | Self::Suspect)
    }
}

/// One member of the pool, other than ourselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipMember {
    /// Its id.
    pub id: Uuid,
    /// Manager or node.
    pub role: MemberRole,
    /// Its gossip address.
    pub addr: SocketAddr,
    /// What is known of it.
    pub state: MemberState,
}

/// A member that went down, for those who remember it over a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DownMember {
    /// Its id.
    pub id: Uuid,
    /// Manager or node.
    pub role: MemberRole,
    /// Its gossip address.
    pub addr: SocketAddr,
    /// Milliseconds since it went down.
    pub down_ms: u64,
}

/// What one member knows of another beyond its state, for people who ask how gossip stands with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemberDetails {
    /// See [`Member`].
    pub state: MemberState,
    /// SWIM's incarnation: Unix milliseconds at its start, raised by each refutation.
    pub incarnation: u64,
    /// Milliseconds between our newest ping that it answered at once and its answer. None before the first.
    pub round_trip_ms: Option<u64>,
}

/// A member is new, or its state, role or address has changed.
pub type MemberEvent = GossipMember;

/// Two living processes that use one id, seen by their taking turns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DuplicateMemberId {
    /// The id that both use.
    pub id: Uuid,
    /// Manager or node.
    pub role: MemberRole,
    /// Where both were heard. Equal when both advertise one address.
    pub addrs: [SocketAddr; 2],
    /// Milliseconds since this was last seen.
    pub since_last_seen_ms: u64,
    /// Milliseconds since this was first seen.
    pub since_first_seen_ms: u64,
}
