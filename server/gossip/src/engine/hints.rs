use super::GossipEngine;
use crate::hint::{ClusterHint, VersionedHint};
use crate::message::GossipMessage;

/// One comparison in so many carries the hint: it is longer than all the rest.
const COMPARES_PER_HINT: u8 = 4;

/// The hint, and how often it is still to be passed on.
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

    /// Any packet may carry it. While it is new every one does; meetings always
    /// do, and some comparisons, so that nobody stays behind.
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
    /// Offers a hint. Each part that is newer than what is known is kept and
    /// spread; the rest is ignored. The parts of a leader are for the leader
    /// alone to set.
    pub fn set_hint(&mut self, now_ms: u64, hint: ClusterHint) {
        self.advance_clock(now_ms);
        if self.hints.hint.set(hint) {
            self.spread_hint();
        }
    }

    /// What is known of leader, managers and generation.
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
