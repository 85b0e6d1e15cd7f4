//! Exports and restores the list of down members, so that it survives a restart.

use std::cmp::Reverse;

use super::{GossipEngine, MAX_RETAINED_DOWN};
use crate::identity::MemberIdentity;
use crate::member::{DownMember, MemberState};
use crate::peers::PeerEntry;
use crate::record::{MemberRecord, StateClaim};

/// Down members are preserved across a local restart, because after a partition they are the way to reach the other side.
impl GossipEngine {
    /// Returns the members that went down most recently, newest first and at most `MAX_RETAINED_DOWN`.
    pub fn down_members(&self) -> Vec<DownMember> {
        let now = self.timers.now();
        let down = |peer: &&PeerEntry| peer.record.state() == MemberState::Down;
        let mut down_members: Vec<&PeerEntry> = self.peers.iter().filter(down).collect();
        down_members.sort_unstable_by_key(|peer| (Reverse(peer.since), peer.record.id));
        down_members.truncate(MAX_RETAINED_DOWN);
        let down_members = down_members.into_iter().map(|peer| DownMember {
            id: peer.record.id,
            role: peer.record.role,
            addr: peer.record.addr,
            down_ms: now.saturating_sub(peer.since),
        });
        down_members.collect()
    }

    /// Restores the members that [`GossipEngine::down_members`] returned in an earlier run. They are contacted like any down
    /// member, and any record received about them takes precedence.
    pub fn restore_down_members(&mut self, now_ms: u64, members: &[DownMember]) {
        self.advance_clock(now_ms);
        let now = self.timers.now();
        for member in members {
            if member.id == self.local.id || self.peers.get(member.id).is_some() {
                continue;
            }
            let identity = MemberIdentity {
                id: member.id,
                role: member.role,
                addr: member.addr,
                incarnation: 0,
            };
            let by = MemberIdentity::tag(self.local.id);
            self.peers.put(PeerEntry {
                record: MemberRecord::alive(identity, 0).with_claim(StateClaim::Down { by }),
                since: now.saturating_sub(member.down_ms),
                previous_instance: 0,
            });
        }
    }
}
