//! Announces a change of the local member's address.

use std::net::SocketAddr;

use super::GossipEngine;
use crate::message::GossipMessage;
use crate::record::MemberRecord;

/// How many members are sent the new address directly. The others learn it by gossip.
const ANNOUNCE_FAN_OUT: usize = 8;

impl GossipEngine {
    /// Changes the advertised address, and announces it with a higher incarnation. Does nothing if the address is unchanged or
    /// unusable.
    pub fn set_address(&mut self, now_ms: u64, addr: SocketAddr) {
        self.advance_clock(now_ms);
        let usable = !addr.ip().is_unspecified() && addr.port() != 0;
        if !usable || addr == self.local.addr || self.leaving.is_some() {
            return;
        }
        self.local.addr = addr;
        self.raise_incarnation();
        let active = |record: &MemberRecord| record.state().is_active();
        for member in self.peers.sample(&mut self.rng, ANNOUNCE_FAN_OUT, active) {
            let priority = self.buddy_record(&member);
            self.send(
                member.addr,
                &GossipMessage::Hello { from: self.local },
                priority,
            );
        }
    }
}
