//! Sends messages with piggybacked membership updates, and periodically pushes pending updates.

use std::net::SocketAddr;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::{GossipMessage, PacketBodyWriter};
use crate::packet_codec::MAX_BODY_BYTES;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

impl GossipEngine {
    /// Sends a message with as many pending updates as fit. `priority` goes before them (Lifeguard's buddy system: a suspect
    /// learns of the suspicion first).
    pub(super) fn send(
        &mut self,
        to: SocketAddr,
        message: &GossipMessage,
        priority: Option<MemberRecord>,
    ) {
        let hint = self.hints.hint_for(message, self.retransmit_limit());
        let mut writer = PacketBodyWriter::new(message, hint.as_ref(), MAX_BODY_BYTES);
        let mut written = None;
        if let Some(priority) = priority {
            writer.record(&priority);
            written = Some(priority);
        }
        let limit = self.retransmit_limit();
        self.broadcasts.fill(limit, |record| {
            written == Some(*record) || writer.record(record)
        });
        self.send_body(to, &writer.finish());
    }

    pub(super) fn send_body(&mut self, to: SocketAddr, body: &[u8]) {
        let Some(packet) = self.codec.seal(body) else {
            tracing::debug!(bytes = body.len(), "a gossip body does not fit a packet");
            return;
        };
        self.counters.packets_out += 1;
        self.counters.bytes_out += packet.len() as u64;
        self.output.packets.push((to, packet));
    }

    /// Returns our record of `member` if the member should receive it before any other update: when we do not consider it alive,
    /// or know a later incarnation of it.
    pub(super) fn buddy_record(&self, member: &MemberRecord) -> Option<MemberRecord> {
        let record = self.peers.get(member.id)?.record;
        let is_superseded = record.precedence() > member.precedence();
        let should_send = is_superseded || record.state() != MemberState::Alive;
        should_send.then_some(record)
    }

    /// Pushes pending updates to a few random members.
    pub(super) fn gossip(&mut self) {
        self.timers
            .schedule(GossipTimer::Gossip, self.config.gossip_period_ms);
        if self.leaving.is_some() {
            return;
        }
        for _ in 0..self.config.fan_out {
            if self.broadcasts.is_empty() && !self.hints.is_pending() {
                return;
            }
            let active = |record: &MemberRecord| record.state().is_active();
            let Some(to) = self.peers.sample(&mut self.rng, 1, active).pop() else {
                return;
            };
            let priority = self.buddy_record(&to);
            self.send(to.addr, &GossipMessage::Updates, priority);
        }
    }
}
