//! Detects two running processes that use the same member id.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::DuplicateMemberId;
use crate::peers::PeerEntry;
use crate::record::{MemberRecord, StateClaim};

/// The maximum number of duplicate ids that are tracked.
const MAX_DUPLICATES: usize = 256;
/// A conflict that has not been seen for this long counts as resolved.
const CONFLICT_TTL_MS: u64 = 30_000;
/// How often two processes must supersede each other to count as duplicates. Running duplicates do so indefinitely, whereas a
/// stopped process appears to do so only while its last few records still circulate.
const MIN_TAKEOVERS: u32 = 4;

/// Tracks the ids that two running processes share.
///
/// A process draws a random instance number at startup. After a restart the old number never appears again, whatever address it
/// had. Two processes that share an id keep raising their incarnations above each other, so a superseded instance reappears.
#[derive(Debug, Default)]
pub(super) struct DuplicateIdDetector {
    conflicts: BTreeMap<Uuid, IdConflict>,
    own_duplicate: Option<DuplicateProcess>,
}

/// Another process that uses the local member's id.
#[derive(Debug, Clone, Copy)]
struct DuplicateProcess {
    instance: u32,
    /// The highest incarnation that was seen from that process.
    incarnation: u64,
    /// How often that process has appeared with a higher incarnation.
    sightings: u32,
}

#[derive(Debug)]
struct IdConflict {
    pair: [MemberRecord; 2],
    /// How often one of the two processes has superseded the other.
    takeovers: u32,
    first_ms: u64,
    last_ms: u64,
}

impl DuplicateIdDetector {
    pub(super) fn list(&self, now: u64) -> Vec<DuplicateMemberId> {
        let fresh = |conflict: &&IdConflict| {
            conflict.takeovers >= MIN_TAKEOVERS
                && now.saturating_sub(conflict.last_ms) <= CONFLICT_TTL_MS
        };
        let all = self.conflicts.values().filter(fresh);
        all.map(|conflict| DuplicateMemberId {
            id: conflict.pair[0].id,
            role: conflict.pair[0].role,
            addrs: conflict.pair.map(|record| record.addr),
            since_last_seen_ms: now.saturating_sub(conflict.last_ms),
            since_first_seen_ms: now.saturating_sub(conflict.first_ms),
        })
        .collect()
    }

    /// Records takeovers between two processes. Returns true when they first prove that both are running.
    fn record_conflict(&mut self, pair: [MemberRecord; 2], takeovers: u32, now: u64) -> bool {
        self.conflicts
            .retain(|_, conflict| now.saturating_sub(conflict.last_ms) <= CONFLICT_TTL_MS);
        let id = pair[0].id;
        if !self.conflicts.contains_key(&id) && self.conflicts.len() >= MAX_DUPLICATES {
            return false;
        }
        let conflict = self.conflicts.entry(id).or_insert(IdConflict {
            pair,
            takeovers: 0,
            first_ms: now,
            last_ms: now,
        });
        let was_confirmed = conflict.takeovers >= MIN_TAKEOVERS;
        if !was_confirmed && !is_same_pair(&conflict.pair, &pair) {
            (conflict.takeovers, conflict.first_ms) = (0, now);
        }
        conflict.takeovers = conflict.takeovers.saturating_add(takeovers);
        (conflict.pair, conflict.last_ms) = (pair, now);
        !was_confirmed && conflict.takeovers >= MIN_TAKEOVERS
    }
}

/// Whether these are the same two processes, in whatever order.
fn is_same_pair(one: &[MemberRecord; 2], other: &[MemberRecord; 2]) -> bool {
    let [a, b] = one.map(|record| record.instance);
    let [c, d] = other.map(|record| record.instance);
    (a, b) == (c, d) || (a, b) == (d, c)
}

impl GossipEngine {
    /// Returns the value that the peer's `previous_instance` has once `record` is applied.
    pub(super) fn previous_instance(&self, existing: &PeerEntry, record: &MemberRecord) -> u32 {
        if existing.record.instance == record.instance {
            existing.previous_instance
        } else {
            existing.record.instance
        }
    }

    /// Counts a takeover if the record comes from a process that another process with the same id had superseded.
    pub(super) fn detect_duplicate(&mut self, existing: &PeerEntry, record: &MemberRecord) {
        let returned = record.instance == existing.previous_instance
            && record.instance != existing.record.instance
            && record.incarnation > existing.record.incarnation
            && record.claim == StateClaim::Alive;
        if returned {
            self.report_conflict([existing.record, *record], 1);
        }
    }

    /// Handles a packet whose sender uses our id. With a lower incarnation than ours it counts as a replay from an earlier run.
    /// It could also come from a running duplicate, but that will soon learn of us and exceed our incarnation, which is the only
    /// proof that it is running.
    pub(super) fn handle_packet_with_own_id(&mut self, from: &MemberRecord) {
        if from.incarnation < self.local.incarnation {
            self.counters.replayed += 1;
            return;
        }
        self.counters.same_id += 1;
        self.refute_if_needed(from);
    }

    /// Tracks another process with our id, seen directly or through gossip. It is reported only after superseding us repeatedly,
    /// which an earlier run that has stopped cannot do.
    pub(super) fn track_own_duplicate(&mut self, record: &MemberRecord) {
        let existing = self.duplicates.own_duplicate;
        let sightings = match existing.filter(|other| other.instance == record.instance) {
            // Many members relay the same record, so count each incarnation only once.
            Some(other) if record.incarnation <= other.incarnation => return,
            Some(other) => other.sightings + 1,
            None => 1,
        };
        self.duplicates.own_duplicate = Some(DuplicateProcess {
            instance: record.instance,
            incarnation: record.incarnation,
            sightings,
        });
        if sightings > 2 {
            self.report_conflict([self.local, *record], MIN_TAKEOVERS);
        }
    }

    fn report_conflict(&mut self, pair: [MemberRecord; 2], takeovers: u32) {
        let now = self.timers.now();
        if self.duplicates.record_conflict(pair, takeovers, now) {
            let (id, one, other) = (pair[0].id, pair[0].addr, pair[1].addr);
            tracing::warn!(
                "two processes use the id {id}, at {one} and at {other}: was a data directory copied, \
                 or a machine cloned? Give one of them a directory of its own"
            );
        }
    }
}
