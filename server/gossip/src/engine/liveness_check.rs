use std::collections::BTreeMap;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::{BUCKETS, GossipMessage};
use crate::peers::bucket;
use crate::record::MemberRecord;

/// Members whose answers are remembered.
const MAX_LIVENESS_CHECKS: usize = 1_024;
/// Who was not asked again for so long is forgotten.
const CHECK_TTL_MS: u64 = 60_000;

/// Members that the caller wants to be certain of.
///
/// What is believed of a member may be old: whoever was cut off or stood still
/// holds somebody for alive who died meanwhile. An answer to a question that
/// was asked after some moment proves a life after that moment.
#[derive(Debug, Default)]
pub(super) struct LivenessChecks(BTreeMap<Uuid, LivenessCheck>);

/// Monotonic milliseconds.
#[derive(Debug)]
struct LivenessCheck {
    last_requested: u64,
    /// When the newest probe began that had an answer.
    confirmed_at: Option<u64>,
}

impl LivenessChecks {
    /// False when there are too many.
    fn register(&mut self, id: Uuid, now: u64) -> bool {
        let fresh = |it: &LivenessCheck| now.saturating_sub(it.last_requested) <= CHECK_TTL_MS;
        if self.0.len() >= MAX_LIVENESS_CHECKS {
            self.0.retain(|_, it| fresh(it));
        }
        if self.0.len() >= MAX_LIVENESS_CHECKS && !self.0.contains_key(&id) {
            return false;
        }
        let confirmed_at = None;
        let check = self.0.entry(id).or_insert(LivenessCheck {
            last_requested: now,
            confirmed_at,
        });
        check.last_requested = now;
        true
    }

    pub(super) fn record_ack(&mut self, id: Uuid, started_at: u64) {
        if let Some(check) = self.0.get_mut(&id) {
            check.confirmed_at = check.confirmed_at.max(Some(started_at));
        }
    }
}

/// Parts of the pool in which somebody is missed. Digests count those who live:
/// who was away while a member said goodbye would never hear of it otherwise.
#[derive(Debug, Default)]
pub(super) struct MissingMemberBuckets {
    mask: u64,
    last_bucket: usize,
}

impl MissingMemberBuckets {
    fn insert(&mut self, id: Uuid) {
        self.mask |= 1 << bucket(id);
    }

    /// Each in turn.
    fn next(&mut self) -> Option<u64> {
        let rotation = (1..=BUCKETS).map(|step| (self.last_bucket + step) % BUCKETS);
        let mut missing = rotation.filter(|index| self.mask & 1 << index != 0);
        let index = missing.next()?;
        self.last_bucket = index;
        self.mask &= !(1 << index);
        Some(1 << index)
    }
}

impl GossipEngine {
    /// Probes a member that is held for alive, unless it is being probed. Of one
    /// that is down or unknown, others are asked what they have heard.
    pub fn check_liveness(&mut self, now_ms: u64, id: Uuid) {
        self.advance_clock(now_ms);
        if self.leaving.is_some() {
            return;
        }
        let known = self.peers.get(id).map(|peer| peer.record);
        match known.filter(|it| it.state() != MemberState::Down) {
            None => self.missing_buckets.insert(id),
            Some(target) if target.state().is_active() => {
                if self.liveness_checks.register(id, self.monotonic_now()) {
                    self.probe(&target);
                }
            }
            Some(_) => {}
        }
    }

    /// One member about one part at a time, so that a pool in which many are
    /// down costs no more.
    pub(super) fn request_missing_bucket(&mut self) {
        let Some(mask) = self.missing_buckets.next() else {
            return;
        };
        let active = |record: &MemberRecord| record.state().is_active();
        if let Some(to) = self.peers.sample(&mut self.rng, 1, active).pop() {
            let from = self.local;
            self.send(to.addr, &GossipMessage::SyncRequest { from, mask }, None);
        }
    }

    /// Monotonic time at which the newest probe began that this member has
    /// answered, by itself or through others. Only of members that were asked
    /// for lately.
    pub fn confirmed_alive_ms(&self, id: Uuid) -> Option<u64> {
        self.liveness_checks.0.get(&id)?.confirmed_at
    }

    pub(super) fn monotonic_now(&self) -> u64 {
        self.timers.monotonic(self.timers.now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_with_missing_members_are_requested_round_robin_and_once_each() {
        let mut missing = MissingMemberBuckets::default();
        assert_eq!(missing.next(), None);
        missing.mask = 1 << 63 | 1 << 5 | 1;
        assert_eq!(missing.next(), Some(1 << 5));
        // Somebody asks again and again for the same one.
        missing.mask |= 1 << 5;
        assert_eq!(missing.next(), Some(1 << 63));
        assert_eq!(missing.next(), Some(1));
        assert_eq!(missing.next(), Some(1 << 5));
        assert_eq!(missing.next(), None);
    }
}
