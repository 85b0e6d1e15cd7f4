use std::collections::BTreeMap;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::DuplicateMemberId;
use crate::peers::PeerEntry;
use crate::record::{MemberRecord, StateClaim};

/// Ids that are remembered as used twice.
const MAX_DUPLICATES: usize = 256;
/// A pair that was not seen for so long is over.
const CONFLICT_TTL_MS: u64 = 30_000;
/// Two processes take each other's place for good. One that has ended does it for as long as its last records surface: few do.
const MIN_TAKEOVERS: u32 = 4;

/// Ids that two living processes use.
///
/// A process draws an instance number at its start. After a restart the old
/// number never speaks again, whatever address it had; where two processes
/// share an id, each outbids the other, so that one that was outdone returns.
#[derive(Debug, Default)]
pub(super) struct DuplicateIdDetector {
    conflicts: BTreeMap<Uuid, IdConflict>,
    own_duplicate: Option<DuplicateProcess>,
}

/// Another process of our own id.
#[derive(Debug, Clone, Copy)]
struct DuplicateProcess {
    instance: u32,
    /// The highest incarnation that it was heard of under.
    incarnation: u64,
    /// How often it came back.
    sightings: u32,
}

#[derive(Debug)]
struct IdConflict {
    pair: [MemberRecord; 2],
    /// How often one of them took the place of the other.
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

    /// True when that proves, for the first time, that both live.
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
    /// The instance before the one that is known after this record.
    pub(super) fn previous_instance(&self, existing: &PeerEntry, record: &MemberRecord) -> u32 {
        match existing.record.instance == record.instance {
            true => existing.previous_instance,
            false => existing.record.instance,
        }
    }

    /// A process that another one had taken the place of speaks again.
    pub(super) fn detect_duplicate(&mut self, existing: &PeerEntry, record: &MemberRecord) {
        let returned = record.instance == existing.previous_instance
            && record.instance != existing.record.instance
            && record.incarnation > existing.record.incarnation
            && record.claim == StateClaim::Alive;
        if returned {
            self.report_conflict([existing.record, *record], 1);
        }
    }

    /// A packet from a process that speaks as ourselves. Below our incarnation
    /// it is of an earlier run of ours and was sent again, or of a living twin
    /// that will have heard of us, and outbid us, before it speaks the next
    /// times: only that proves that it lives.
    pub(super) fn handle_packet_with_own_id(&mut self, from: &MemberRecord) {
        if from.incarnation < self.local.incarnation {
            self.counters.replayed += 1;
            return;
        }
        self.counters.same_id += 1;
        self.refute_if_needed(from);
    }

    /// We or others know another process of our id. The one that ended before
    /// we began cannot outbid us again and again.
    pub(super) fn track_own_duplicate(&mut self, record: &MemberRecord) {
        let existing = self.duplicates.own_duplicate;
        let sightings = match existing.filter(|other| other.instance == record.instance) {
            // Many say the same of it.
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
