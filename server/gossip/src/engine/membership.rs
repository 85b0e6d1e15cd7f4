//! The SWIM state transitions: merges received records into the member list, and runs suspicions until they are refuted or time
//! out.

use rand::RngExt;
use uuid::Uuid;

use super::GossipEngine;
use crate::identity::MemberIdentity;
use crate::member::MemberState;
use crate::peers::PeerEntry;
use crate::record::{MemberRecord, StateClaim};
use crate::suspicion::MemberSuspicion;
use crate::timers::GossipTimer;

/// How a member record reached us.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordSource {
    /// The record is a recent update, or the sender's own record.
    Broadcast,
    /// The record comes from a peer's member list, and may be old.
    Exchange,
}

impl GossipEngine {
    /// Whether the record is an accusation against the local member that it has already refuted.
    pub(super) fn is_stale_accusation(&self, record: &MemberRecord) -> bool {
        record.id == self.local.id
            && record.incarnation < self.local.incarnation
            && record.state() != MemberState::Alive
    }

    /// Merges a received record into the member list.
    pub(super) fn merge_record(&mut self, record: &MemberRecord, source: RecordSource) {
        if record.id == self.local.id {
            return self.refute_if_needed(record);
        }
        // Treat a long-gone member that turns out to be alive as new, so that it need not refute its old record.
        let outdated =
            |existing: &PeerEntry| record.state().is_active() && self.is_long_gone(existing);
        let existing = self.peers.get(record.id).copied();
        let Some(existing) = existing.filter(|existing| !outdated(existing)) else {
            return self.merge_new(record, source);
        };
        self.detect_duplicate(&existing, record);
        match record.claim {
            StateClaim::Alive => self.merge_alive(&existing, record),
            StateClaim::Suspect { by } => self.merge_suspect(&existing, record, by),
            StateClaim::Down { .. } if record.state() == MemberState::Withdrawn => {
                self.merge_left(&existing, record);
            }
            StateClaim::Down { by } => self.merge_down(&existing, record, by, source),
            StateClaim::Left => self.merge_left(&existing, record),
        }
    }

    fn merge_new(&mut self, record: &MemberRecord, source: RecordSource) {
        match record.claim {
            StateClaim::Suspect { by } => {
                self.update_peer(record.with_claim(StateClaim::Alive), 0);
                if let Some(existing) = self.peers.get(record.id).copied() {
                    self.merge_suspect(&existing, record, by);
                }
            }
            _ => self.update_peer(*record, 0),
        }
        // Do not broadcast an unknown member that a state exchange reports as not alive, because no peer is waiting for that
        // update.
        if source == RecordSource::Broadcast || record.claim == StateClaim::Alive {
            self.broadcasts.add(*record);
        }
    }

    fn merge_alive(&mut self, existing: &PeerEntry, record: &MemberRecord) {
        let old = &existing.record;
        let tie = record.incarnation == old.incarnation && old.claim == StateClaim::Alive;
        let wins = |new: &MemberRecord| (new.instance, new.addr) > (old.instance, old.addr);
        if record.incarnation > old.incarnation || (tie && wins(record)) {
            self.suspicions.remove(&record.id);
            self.update_peer(*record, self.previous_instance(existing, record));
            self.broadcasts.add(*record);
        }
    }

    fn merge_suspect(&mut self, existing: &PeerEntry, record: &MemberRecord, by: u32) {
        let old = &existing.record;
        let ended = !old.state().is_active();
        if record.incarnation < old.incarnation || (ended && record.incarnation == old.incarnation)
        {
            return;
        }
        let suspected_incarnation = self.suspicions.get(&record.id).map(|it| it.incarnation);
        let is_new = suspected_incarnation != Some(record.incarnation);
        let new_suspicion = || MemberSuspicion::new(record.incarnation);
        let suspicion = self
            .suspicions
            .entry(record.id)
            .or_insert_with(new_suspicion);
        if is_new {
            *suspicion = new_suspicion();
        }
        if !suspicion.add_accuser(by) {
            return;
        }
        let (is_own_suspicion, accusers) =
            (suspicion.own_since.is_some(), suspicion.accuser_count());
        if is_new {
            self.update_peer(*record, self.previous_instance(existing, record));
        }
        if accusers <= self.config.confirmations + 1 {
            self.broadcasts.add(*record);
        }
        if is_own_suspicion {
            self.schedule_suspicion(record.id, record.incarnation);
        } else if is_new {
            self.verify_later(record);
        }
    }

    /// Schedules a probe of the suspect for when the suspicion should be over, in case we miss its outcome. The jitter keeps the
    /// members from all probing at once.
    fn verify_later(&mut self, suspect: &MemberRecord) {
        let (id, incarnation) = (suspect.id, suspect.incarnation);
        let jitter = 5 * self.peers.active_count() as u64;
        let jitter = self
            .rng
            .random_range(0..=jitter.min(self.config.suspect_max_ms));
        let delay = self.config.suspect_min_ms * 3 + jitter;
        self.timers
            .schedule(GossipTimer::Verify { id, incarnation }, delay);
    }

    /// Accepts a `Down` record only if the suspicion arrived first, as it does after a real failure. A member that we consider
    /// alive is probed instead: after a partition each half reports the other as down, which must not make members flap.
    fn merge_down(
        &mut self,
        existing: &PeerEntry,
        record: &MemberRecord,
        by: u32,
        source: RecordSource,
    ) {
        let old = &existing.record;
        if record.precedence() <= old.precedence() {
            return;
        }
        let suspected = self.suspicions.get(&record.id);
        let was_suspected = suspected.is_some_and(|it| it.incarnation == record.incarnation);
        if !old.state().is_active() || (source == RecordSource::Broadcast && was_suspected) {
            return self.mark_inactive(existing, record);
        }
        let accusation = record.with_claim(StateClaim::Suspect { by });
        self.merge_suspect(existing, &accusation, by);
        let Some(suspicion) = self.suspicions.get_mut(&record.id) else {
            return;
        };
        if suspicion.reported_down {
            return;
        }
        suspicion.reported_down = true;
        let (id, incarnation) = (record.id, record.incarnation);
        let delay = match source {
            RecordSource::Broadcast => 0,
            // Spread the probes over time, because many such records arrive at once when a partition heals.
            RecordSource::Exchange => self.rng.random_range(0..self.config.suspect_max_ms),
        };
        self.timers
            .schedule(GossipTimer::Verify { id, incarnation }, delay);
    }

    pub(super) fn verify(&mut self, id: Uuid, incarnation: u64) {
        if let Some(suspect) = self.suspected(id, incarnation) {
            self.probe(&suspect);
        }
    }

    /// Merges a leave or withdrawal. The member announced it itself, so no probe is needed to verify it.
    fn merge_left(&mut self, existing: &PeerEntry, record: &MemberRecord) {
        if record.precedence() > existing.record.precedence() {
            self.mark_inactive(existing, record);
        }
    }

    /// Stores and broadcasts that a member is down, has left or has withdrawn, and ends any suspicion of it.
    pub(super) fn mark_inactive(&mut self, existing: &PeerEntry, record: &MemberRecord) {
        self.suspicions.remove(&record.id);
        self.update_peer(*record, self.previous_instance(existing, record));
        self.broadcasts.add(*record);
    }

    /// Starts our own suspicion of a member, after neither our probe nor the helpers received an ack.
    pub(super) fn accuse(&mut self, suspect: &MemberRecord, confirmed_by: &[u32]) {
        let by = MemberIdentity::tag(self.local.id);
        let accusation = suspect.with_claim(StateClaim::Suspect { by });
        let Some(existing) = self.peers.get(suspect.id).copied() else {
            return;
        };
        if !existing.record.state().is_active()
            || existing.record.incarnation != suspect.incarnation
        {
            return;
        }
        let new_suspicion = || MemberSuspicion::new(suspect.incarnation);
        let suspicion = self
            .suspicions
            .entry(suspect.id)
            .or_insert_with(new_suspicion);
        if suspicion.incarnation != suspect.incarnation {
            *suspicion = new_suspicion();
        }
        if suspicion.reported_down {
            return self.declare_down(suspect.id, suspect.incarnation);
        }
        if suspicion.own_since.is_some() {
            return;
        }
        suspicion.own_since = Some(self.timers.now());
        if suspicion.add_accuser(by) {
            self.broadcasts.add(accusation);
        }
        // The helpers' confirmations shorten our suspicion timeout, but need not be broadcast.
        for tag in confirmed_by {
            suspicion.add_accuser(*tag);
        }
        if existing.record.state() != MemberState::Suspect {
            self.update_peer(accusation, existing.previous_instance);
        }
        let (id, incarnation) = (suspect.id, suspect.incarnation);
        self.schedule_suspicion(id, incarnation);
        self.ping_suspect(id, incarnation);
    }

    /// Pings the suspect with the accusation, and repeats this until the suspicion ends.
    pub(super) fn ping_suspect(&mut self, id: Uuid, incarnation: u64) {
        let is_own_suspicion =
            |it: &MemberSuspicion| it.incarnation == incarnation && it.own_since.is_some();
        let Some(suspect) = self.suspected(id, incarnation) else {
            return;
        };
        if self.suspicions.get(&id).is_some_and(is_own_suspicion) {
            self.ping_untracked(&suspect);
            let timer = GossipTimer::Accuse { id, incarnation };
            self.timers.schedule(timer, self.config.accuse_period_ms);
        }
    }

    fn schedule_suspicion(&mut self, id: Uuid, incarnation: u64) {
        let now = self.timers.now();
        if let Some(due) = self.suspicion_deadline(id, incarnation) {
            let timer = GossipTimer::Suspicion { id, incarnation };
            self.timers.schedule(timer, due.saturating_sub(now));
        }
    }

    /// Returns when our own suspicion times out, given the current confirmations and local health.
    fn suspicion_deadline(&self, id: Uuid, incarnation: u64) -> Option<u64> {
        let suspicion = self
            .suspicions
            .get(&id)
            .filter(|it| it.incarnation == incarnation)?;
        let others = self.peers.active_count().saturating_sub(1);
        let timeout = suspicion.timeout_ms(&self.config, others);
        Some(suspicion.own_since? + self.health.scale_suspicion(timeout))
    }

    pub(super) fn suspicion_due(&mut self, id: Uuid, incarnation: u64) {
        let Some(due) = self.suspicion_deadline(id, incarnation) else {
            return;
        };
        if due <= self.timers.now() {
            self.declare_down(id, incarnation);
        } else if self.suspected(id, incarnation).is_some() {
            // The deadline has moved, because the local health score has worsened meanwhile.
            self.schedule_suspicion(id, incarnation);
        }
    }

    fn declare_down(&mut self, id: Uuid, incarnation: u64) {
        if let Some(suspect) = self.suspected(id, incarnation)
            && let Some(existing) = self.peers.get(id).copied()
        {
            let by = MemberIdentity::tag(self.local.id);
            self.mark_inactive(&existing, &suspect.with_claim(StateClaim::Down { by }));
        }
    }

    /// Returns a member's record if this incarnation of it is currently suspected.
    fn suspected(&self, id: Uuid, incarnation: u64) -> Option<MemberRecord> {
        let record = self.peers.get(id)?.record;
        let is_suspected =
            record.incarnation == incarnation && record.state() == MemberState::Suspect;
        is_suspected.then_some(record)
    }

    /// Stores the record in the peer table, and emits an event if the member is new or has changed.
    pub(super) fn update_peer(&mut self, record: MemberRecord, previous_instance: u32) {
        let existing = self.peers.get(record.id).map(|peer| (peer.member(), *peer));
        let state = record.state();
        let since = match existing {
            Some((member, peer)) if member.state == state => peer.since,
            _ => self.timers.now(),
        };
        let peer = PeerEntry {
            record,
            since,
            previous_instance,
        };
        let changed = existing.is_none_or(|(member, _)| member != peer.member());
        if self.peers.put(peer) && changed {
            self.output.events.push(peer.member());
        }
    }
}
