use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::identity::{MemberIdentity, MemberRole, mix};
use crate::member::MemberState;

/// What is said about one member, as it travels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MemberRecord {
    #[serde(with = "uuid::serde::compact")]
    pub(crate) id: Uuid,
    pub(crate) role: MemberRole,
    pub(crate) addr: SocketAddr,
    pub(crate) incarnation: u64,
    /// Which process says so: random, drawn at each start. Tells a restart
    /// from a second process with the same id.
    pub(crate) instance: u32,
    pub(crate) claim: StateClaim,
}

/// `by` is the tag of the member that had no answer, or the member's own: then it
/// has withdrawn. That is no claim of its own, because members of earlier
/// versions would not read packets with a new one; to them it is down.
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

    /// The mark of a leave for good is the instance, which means nothing any more once
    /// its process has ended: members of earlier versions pass it on unread.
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

    /// What wins: the higher incarnation, then the worse claim.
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

    /// Contribution of an active member to the digest of the pool. Suspicions
    /// do not count: they pass by themselves.
    pub(crate) fn digest(&self) -> u64 {
        let (high, low) = self.id.as_u64_pair();
        mix(mix(high ^ low.rotate_left(17)).wrapping_add(self.incarnation))
    }
}
