//! On-demand liveness checks, for callers that need fresh proof that a member is alive.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::{BUCKETS, GossipMessage};
use crate::peers::bucket;
use crate::record::MemberRecord;

/// The maximum number of members whose check results are stored.
const MAX_LIVENESS_CHECKS: usize = 1_024;
/// A check result may be dropped if the member has not been checked again for this long.
const CHECK_TTL_MS: u64 = 60_000;

/// The members whose liveness the caller wants confirmed.
///
/// The member list can be stale: after a partition or a pause, it may show a member as alive that has died meanwhile. An ack
/// proves that the member was alive after the probe began.
#[derive(Debug, Default)]
pub(super) struct LivenessChecks(BTreeMap<Uuid, LivenessCheck>);

/// The state of the checks of one member. Times are monotonic milliseconds.
#[derive(Debug)]
struct LivenessCheck {
    last_requested: u64,
    /// The start time of the latest probe that was acked.
    confirmed_at: Option<u64>,
}

impl LivenessChecks {
    /// Records that a check of this member was requested. Returns false if the table is full.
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

/// The digest buckets that contain a checked member which is down or unknown. They are requested explicitly, because digests
/// cover only active members: a leave that happened while we were away would otherwise never reach us.
#[derive(Debug, Default)]
pub(super) struct MissingMemberBuckets {
    mask: u64,
    last_bucket: usize,
}

impl MissingMemberBuckets {
    fn insert(&mut self, id: Uuid) {
        self.mask |= 1 << bucket(id);
    }

    /// Removes the next bucket in round-robin order, and returns it as a bit mask.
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
    /// Probes an active member, unless a probe of it is in flight. If the member is down or unknown, its record is requested from
    /// other members instead.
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

    /// Requests the records of one bucket from one member per call, so that traffic does not grow with the number of down
    /// members.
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

    /// Returns the monotonic start time of the latest probe that this member acked, directly or indirectly. Available only for
    /// members that were recently passed to `check_liveness`.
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
        // Repeated requests for the same bucket must not starve the other buckets.
        missing.mask |= 1 << 5;
        assert_eq!(missing.next(), Some(1 << 63));
        assert_eq!(missing.next(), Some(1));
        assert_eq!(missing.next(), Some(1 << 5));
        assert_eq!(missing.next(), None);
    }
}
