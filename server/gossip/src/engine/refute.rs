use super::GossipEngine;
use crate::member::MemberState;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// Another process of our id is outbid at most this often.
const SUPERSEDE_INTERVAL_MS: u64 = 1_000;

/// Our incarnation against what others say of us.
#[derive(Debug)]
pub(super) struct RefutationState {
    /// The highest incarnation of our id that anybody has spoken of.
    highest_incarnation: u64,
    last_ms: Option<u64>,
    is_scheduled: bool,
}

impl RefutationState {
    pub(super) fn new(incarnation: u64) -> Self {
        Self {
            highest_incarnation: incarnation,
            last_ms: None,
            is_scheduled: false,
        }
    }
}

impl GossipEngine {
    /// Somebody speaks of our id: refute what is not true.
    pub(super) fn refute_if_needed(&mut self, record: &MemberRecord) {
        if self.leaving.is_some() || record.incarnation < self.local.incarnation {
            return;
        }
        let is_own_instance = record.instance == self.local.instance;
        let alive = record.state() == MemberState::Alive;
        if is_own_instance && alive {
            return;
        }
        self.refutation.highest_incarnation =
            self.refutation.highest_incarnation.max(record.incarnation);
        if is_own_instance {
            self.counters.refuted += 1;
            if record.state() == MemberState::Suspect {
                // Lifeguard: who is suspected may well be slow.
                self.health.degrade();
            }
            return self.raise_incarnation();
        }
        // A former process of ours with a clock ahead, or a second one now. The
        // second would outbid us in turn, at the speed of the network.
        if alive {
            self.track_own_duplicate(record);
        }
        let now = self.timers.now();
        let earliest = self
            .refutation
            .last_ms
            .map_or(0, |last| last + SUPERSEDE_INTERVAL_MS);
        if earliest <= now {
            self.refutation.last_ms = Some(now);
            self.raise_incarnation();
        } else if !self.refutation.is_scheduled {
            self.refutation.is_scheduled = true;
            self.timers
                .schedule(GossipTimer::SupersedeDuplicate, earliest - now);
        }
    }

    pub(super) fn supersede_duplicate(&mut self) {
        self.refutation.is_scheduled = false;
        self.refutation.last_ms = Some(self.timers.now());
        if self.leaving.is_none() && self.refutation.highest_incarnation >= self.local.incarnation {
            self.raise_incarnation();
        }
    }

    pub(super) fn raise_incarnation(&mut self) {
        let highest_incarnation = self
            .refutation
            .highest_incarnation
            .max(self.local.incarnation);
        let Some(incarnation) = highest_incarnation.checked_add(1) else {
            tracing::warn!("gossip cannot come back: no higher incarnation is left");
            return;
        };
        self.refutation.highest_incarnation = incarnation;
        self.local.incarnation = incarnation;
        self.broadcasts.add(self.local);
    }
}
