use std::cmp::Reverse;

use super::{GossipEngine, MAX_RETAINED_DOWN};
use crate::identity::MemberIdentity;
use crate::member::{DownMember, MemberState};
use crate::peers::PeerEntry;
use crate::record::{MemberRecord, StateClaim};

/// Members that are down, over a restart of our own: after a partition they are
/// the way to its other side.
impl GossipEngine {
    /// Those that went down last, the newest first, as many as are remembered
    /// for good.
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

    /// Remembers what [`Engine::lost`] said in an earlier run. They are greeted
    /// like all that are down; whatever else is heard of them counts for more.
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
