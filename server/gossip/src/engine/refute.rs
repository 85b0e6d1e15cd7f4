//! Refutes false claims about the local member by raising its incarnation.

use super::GossipEngine;
use crate::member::MemberState;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// We raise our incarnation above that of another process with our id at most this often.
const SUPERSEDE_INTERVAL_MS: u64 = 1_000;

/// Tracks the incarnation that a refutation must exceed, and rate-limits refutations against another process with our id.
#[derive(Debug)]
pub(super) struct RefutationState {
    /// The highest incarnation of our id that we have seen in any record.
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
    /// Handles a record about our own id, and refutes it if it is wrong.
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
                // Lifeguard: being suspected is a sign that the local member may be slow.
                self.health.degrade();
            }
            return self.raise_incarnation();
        }
        // The record comes from an earlier run whose clock was ahead, or from a duplicate process. Rate-limit the refutation,
        // because a duplicate would refute us in turn, as fast as the network allows.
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
