//! Spreads the hint about leader, managers and generation by piggybacking it on gossip packets.

use super::GossipEngine;
use crate::hint::{ClusterHint, VersionedHint};
use crate::message::GossipMessage;

/// Only one in this many `Compare` messages carries the hint, because the hint is longer than the rest of the packet.
const COMPARES_PER_HINT: u8 = 4;

/// The current hint, and how many more times it is to be transmitted.
#[derive(Debug, Default)]
pub(super) struct HintBroadcast {
    hint: VersionedHint,
    changed: bool,
    transmissions_left: u8,
    compares_sent: u8,
}

impl HintBroadcast {
    pub(super) fn is_pending(&self) -> bool {
        self.transmissions_left > 0
    }

    pub(super) fn take_changed(&mut self) -> Option<ClusterHint> {
        std::mem::take(&mut self.changed).then(|| self.hint.hint.clone())
    }

    /// Returns the hint to piggyback on `message`, if any. Every packet carries a new hint. After that, `Hello`, `HelloAck`,
    /// `Buckets` and some `Compare` messages still do, so that no member keeps a stale one.
    pub(super) fn hint_for(
        &mut self,
        message: &GossipMessage,
        max_transmissions: u8,
    ) -> Option<VersionedHint> {
        self.transmissions_left = self.transmissions_left.min(max_transmissions);
        let always = match message {
            GossipMessage::Hello { .. }
            | GossipMessage::HelloAck { .. }
            | GossipMessage::Buckets { .. } => true,
            GossipMessage::Compare { .. } => {
                self.compares_sent = (self.compares_sent + 1) % COMPARES_PER_HINT;
                self.compares_sent == 1
            }
            _ => false,
        };
        let has_hint = self.hint.hint != ClusterHint::default();
        if !has_hint || !(always || self.transmissions_left > 0) {
            return None;
        }
        self.transmissions_left = self.transmissions_left.saturating_sub(1);
        Some(self.hint.clone())
    }
}

impl GossipEngine {
    /// Offers a hint. Each part that is newer than the current one is stored and spread; the rest is ignored. Only the leader may
    /// set `leader` and `managers`.
    pub fn set_hint(&mut self, now_ms: u64, hint: ClusterHint) {
        self.advance_clock(now_ms);
        if self.hints.hint.set(hint) {
            self.spread_hint();
        }
    }

    /// Returns the current hint about leader, managers and generation.
    pub fn hint(&self) -> ClusterHint {
        self.hints.hint.hint.clone()
    }

    pub(super) fn merge_hint(&mut self, hint: &VersionedHint) {
        if self.hints.hint.merge(hint) {
            self.spread_hint();
        }
    }

    fn spread_hint(&mut self) {
        self.hints.changed = true;
        self.hints.transmissions_left = self.retransmit_limit();
    }
}
