//! The membership record that gossip spreads, and the precedence between conflicting records.

use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::identity::{MemberIdentity, MemberRole, mix};
use crate::member::MemberState;

/// A claim about one member's state, as it is sent on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    #[serde(with = "uuid::serde::compact")]
    pub(crate) id: Uuid,
    pub(crate) role: MemberRole,
    pub(crate) addr: SocketAddr,
    pub(crate) incarnation: u64,
    /// Identifies the member's process by a random number drawn at each start. Distinguishes a restart from a second process with
    /// the same id.
    pub(crate) instance: u32,
    pub(crate) claim: StateClaim,
}

/// The state that a record claims. `by` is the tag of the member whose probe failed. `Down` with the member's own tag means that
/// it has withdrawn. That has no variant of its own, because earlier releases could not parse packets with a new variant; they
/// see the member as down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum StateClaim {
    Alive,
    Suspect { by: u32 },
    Down { by: u32 },
    Left,
}

impl MemberRecord {
    pub(crate) fn alive(member: MemberIdentity, instance: u32) -> Self {
        Self {
            id: member.id,
            role: member.role,
            addr: member.addr,
            incarnation: member.incarnation,
            instance,
            claim: StateClaim::Alive,
        }
    }

    pub(crate) fn identity(&self) -> MemberIdentity {
        MemberIdentity {
            id: self.id,
            role: self.role,
            addr: self.addr,
            incarnation: self.incarnation,
        }
    }

    pub(crate) fn state(&self) -> MemberState {
        match self.claim {
            StateClaim::Alive => MemberState::Alive,
            StateClaim::Suspect { .. } => MemberState::Suspect,
            StateClaim::Down { by } if by == MemberIdentity::tag(self.id) => MemberState::Withdrawn,
            StateClaim::Down { .. } => MemberState::Down,
            StateClaim::Left => MemberState::Left,
        }
    }

    pub(crate) fn withdrawn(self) -> Self {
        let by = MemberIdentity::tag(self.id);
        self.with_claim(StateClaim::Down { by })
    }

    /// Marks a leave as permanent by setting `instance` to the member's tag. The field has no other use once the process has
    /// ended, and members of earlier releases forward it unchanged.
    pub(crate) fn leaving_permanently(self) -> Self {
        let instance = MemberIdentity::tag(self.id);
        Self { instance, ..self }
    }

    pub(crate) fn has_left_permanently(&self) -> bool {
        self.claim == StateClaim::Left && self.instance == MemberIdentity::tag(self.id)
    }

    pub(crate) fn with_claim(self, claim: StateClaim) -> Self {
        Self { claim, ..self }
    }

    /// Orders conflicting records: the higher incarnation wins, then the more severe claim.
    pub(crate) fn precedence(&self) -> (u64, u8) {
        let rank = match self.state() {
            MemberState::Alive => 0,
            MemberState::Suspect => 1,
            MemberState::Down => 2,
            MemberState::Withdrawn => 3,
            MemberState::Left => 4,
        };
        (self.incarnation, rank)
    }

    /// Returns an active member's contribution to the digest of the pool. Suspicions do not affect it, because they resolve by
    /// themselves.
    pub(crate) fn digest(&self) -> u64 {
        let (high, low) = self.id.as_u64_pair();
        mix(mix(high ^ low.rotate_left(17)).wrapping_add(self.incarnation))
    }
}
