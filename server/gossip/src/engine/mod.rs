//! The pure core of the protocol. Its inputs are packets, the time and the caller's commands; its outputs are packets, events and
//! hint changes.

mod address_change;
mod contact;
mod dissemination;
mod down_members;
mod duplicate_ids;
mod exchange;
mod hints;
mod leave;
mod liveness_check;
mod membership;
mod pre_suspicion;
mod probe;
mod refute;
mod rounds;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use uuid::Uuid;

use crate::broadcast_queue::BroadcastQueue;
use crate::config::{GossipConfig, retransmit_limit};
use crate::counters::GossipCounters;
use crate::error::GossipError;
use crate::health::LocalHealth;
use crate::hint::ClusterHint;
use crate::identity::MemberIdentity;
use crate::keys::KeyRing;
use crate::member::{DuplicateMemberId, GossipMember, MemberDetails, MemberEvent, MemberState};
use crate::message::{GossipMessage, PacketBody};
use crate::packet_codec::{PacketCodec, PacketError};
use crate::peers::{MAX_MEMBERS, PeerEntry, PeerTable};
use crate::record::MemberRecord;
use crate::suspicion::MemberSuspicion;
use crate::timers::{GossipTimer, TimerQueue};

use contact::ContactSchedule;
use duplicate_ids::DuplicateIdDetector;
use hints::HintBroadcast;
use leave::LeaveProgress;
use liveness_check::{LivenessChecks, MissingMemberBuckets};
use membership::RecordSource;
use probe::ProbeTracker;
use refute::RefutationState;
use rounds::ProbeRounds;

/// How many members are retained although they have been down for longer than `forget_after_s`.
const MAX_RETAINED_DOWN: usize = 64;

/// The parameters for creating a [`GossipEngine`].
#[derive(Debug, Clone)]
pub struct GossipEngineOptions {
    /// The local member. Its `incarnation` should be higher than in any earlier run.
    pub identity: MemberIdentity,
    /// The keys that authenticate the pool's packets.
    pub keys: KeyRing,
    /// The protocol's periods and fan-outs.
    pub config: GossipConfig,
    /// The seed for all random choices. It need not be secret.
    pub seed: u64,
    /// Identifies this process in the replay windows of other members. Must be a new random number at each start.
    pub instance: u64,
    /// The current monotonic time in milliseconds, from any origin.
    pub now_ms: u64,
}

/// The packets and notifications that the caller must deliver after each call to the engine.
#[derive(Debug, Default)]
pub struct GossipOutput {
    /// Datagrams to send. The caller may drop a datagram that cannot be sent.
    pub packets: Vec<(SocketAddr, Bytes)>,
    /// Members that are new or have changed, in order.
    pub events: Vec<MemberEvent>,
    /// The hint, when it has changed.
    pub hint: Option<ClusterHint>,
}

/// One member's protocol state. See [`GossipEngineOptions`] and [`GossipOutput`].
#[derive(Debug)]
pub struct GossipEngine {
    config: GossipConfig,
    /// The local member's record. It always claims to be alive; a leave is tracked in `leaving`.
    local: MemberRecord,
    peers: PeerTable,
    suspicions: BTreeMap<Uuid, MemberSuspicion>,
    broadcasts: BroadcastQueue,
    hints: HintBroadcast,
    rounds: ProbeRounds,
    probes: ProbeTracker,
    liveness_checks: LivenessChecks,
    missing_buckets: MissingMemberBuckets,
    health: LocalHealth,
    contacts: ContactSchedule,
    leaving: Option<LeaveProgress>,
    refutation: RefutationState,
    duplicates: DuplicateIdDetector,
    timers: TimerQueue,
    /// The monotonic time in microseconds. Zero if the caller supplies only milliseconds.
    clock_us: u64,
    rng: StdRng,
    codec: PacketCodec,
    counters: GossipCounters,
    output: GossipOutput,
}

impl GossipEngine {
    /// Creates an engine. Fails if the configuration is invalid or the advertised address is unusable.
    pub fn new(start: GossipEngineOptions) -> Result<Self, GossipError> {
        start.config.validate()?;
        let local = start.identity;
        if local.addr.ip().is_unspecified() || local.addr.port() == 0 {
            return Err(GossipError::Advertise(local.addr));
        }
        let pause_ms = start.config.probe_duration_ms().saturating_mul(2).max(500);
        let instance = short_instance(start.instance);
        let mut engine = Self {
            local: MemberRecord::alive(local, instance),
            peers: PeerTable::new(MAX_MEMBERS),
            suspicions: BTreeMap::new(),
            broadcasts: BroadcastQueue::default(),
            hints: HintBroadcast::default(),
            rounds: ProbeRounds::default(),
            probes: ProbeTracker::default(),
            liveness_checks: LivenessChecks::default(),
            missing_buckets: MissingMemberBuckets::default(),
            health: LocalHealth::default(),
            contacts: ContactSchedule::default(),
            leaving: None,
            refutation: RefutationState::new(local.incarnation),
            duplicates: DuplicateIdDetector::default(),
            timers: TimerQueue::new(pause_ms, start.now_ms),
            clock_us: 0,
            rng: StdRng::seed_from_u64(start.seed),
            codec: PacketCodec::new(start.keys, start.instance),
            counters: GossipCounters::default(),
            output: GossipOutput::default(),
            config: start.config,
        };
        engine.schedule_periodic_timers();
        Ok(engine)
    }

    /// Starts each periodic timer at a random offset, so that members do not all act at the same time.
    fn schedule_periodic_timers(&mut self) {
        let config = &self.config;
        let periodic = [
            (GossipTimer::Probe, config.probe_period_ms),
            (GossipTimer::Gossip, config.gossip_period_ms),
            (GossipTimer::Contact, config.contact_period_ms / 4),
            (GossipTimer::Exchange, config.exchange_period_ms / 8),
            (GossipTimer::Sweep, 60_000),
        ];
        for (timer, period) in periodic {
            let first_delay = self.rng.random_range(1..=period);
            self.timers.schedule(timer, first_delay);
        }
    }

    /// Adds members as alive without any contact. For simulations of pools so large that joining would take longer than the
    /// simulated scenario.
    pub fn assume_alive(&mut self, members: &[(MemberIdentity, u64)]) {
        let now = self.timers.now();
        self.peers.reserve(members.len());
        for (member, instance) in members {
            let instance = short_instance(*instance);
            if member.id != self.local.id {
                self.peers.put(PeerEntry {
                    record: MemberRecord::alive(*member, instance),
                    since: now,
                    previous_instance: 0,
                });
            }
        }
    }

    /// Returns the local member's identity with its current incarnation.
    pub fn identity(&self) -> MemberIdentity {
        self.local.identity()
    }

    /// Returns all known members except the local one, in no particular order.
    pub fn members(&self) -> Vec<GossipMember> {
        self.peers.iter().map(PeerEntry::member).collect()
    }

    /// Returns the member with this id, if it is known.
    pub fn member(&self, id: Uuid) -> Option<GossipMember> {
        self.peers.get(id).map(PeerEntry::member)
    }

    /// Returns a member's state, incarnation and latest round-trip time.
    pub fn member_details(&self, id: Uuid) -> Option<MemberDetails> {
        let record = self.peers.get(id)?.record;
        Some(MemberDetails {
            state: record.state(),
            incarnation: record.incarnation,
            round_trip_ms: self.probes.round_trips.get(&id).copied(),
        })
    }

    /// Returns the round-trip times of the latest probes whose first ping was acked, in microseconds: at most 1,024, oldest
    /// first.
    pub fn round_trips_us(&self) -> Vec<u64> {
        self.probes.recent_round_trips_us.iter().copied().collect()
    }

    /// Sets the monotonic time for the next call in microseconds, so that round trips below a millisecond can be measured.
    /// Simulations need not call this.
    pub fn set_clock_us(&mut self, now_us: u64) {
        self.clock_us = now_us;
    }

    /// Returns the ids that two processes were recently seen to share, at most 256.
    pub fn duplicates(&self) -> Vec<DuplicateMemberId> {
        self.duplicates.list(self.timers.now())
    }

    /// Returns the counts of packets sent, received and rejected so far.
    pub fn counters(&self) -> GossipCounters {
        GossipCounters {
            health: u64::from(self.health.score()),
            ..self.counters
        }
    }

    /// Counts a datagram that the socket failed to send.
    pub fn count_send_failure(&mut self) {
        self.counters.send_failed += 1;
    }

    /// Replaces the key ring, effective from the next packet.
    pub fn set_keys(&mut self, keys: KeyRing) {
        self.codec.set_keys(keys);
    }

    /// Takes the output that has accumulated since the last call.
    pub fn take_output(&mut self) -> GossipOutput {
        self.output.hint = self.hints.take_changed();
        std::mem::take(&mut self.output)
    }

    /// Returns the monotonic time at which [`GossipEngine::poll`] should be called next.
    pub fn next_deadline_ms(&self) -> u64 {
        self.timers
            .next_deadline()
            .map_or(u64::MAX, |at| self.timers.monotonic(at))
    }

    /// Fires the timers that are due. Call this at [`GossipEngine::next_deadline_ms`] or later.
    pub fn poll(&mut self, now_ms: u64) {
        self.advance_clock(now_ms);
        while let Some(timer) = self.timers.pop_due() {
            self.handle_timer(timer);
        }
    }

    fn advance_clock(&mut self, now_ms: u64) {
        if self.timers.advance(now_ms) {
            // A process that was starved of CPU once is likely to be starved again.
            self.health.degrade();
        }
    }

    fn handle_timer(&mut self, timer: GossipTimer) {
        match timer {
            GossipTimer::Probe => self.handle_round_timer(),
            GossipTimer::ProbeRetry(seq) => self.retry_probe(seq),
            GossipTimer::ProbeTimeout(seq) => self.handle_probe_timeout(seq),
            GossipTimer::RelayRetry(seq) => self.retry_relay(seq),
            GossipTimer::RelayTimeout(seq) => self.handle_relay_timeout(seq),
            GossipTimer::PreSuspicionTimeout(seq) => self.end_pre_suspicion(seq),
            GossipTimer::Suspicion { id, incarnation } => self.suspicion_due(id, incarnation),
            GossipTimer::Accuse { id, incarnation } => self.ping_suspect(id, incarnation),
            GossipTimer::Verify { id, incarnation } => self.verify(id, incarnation),
            GossipTimer::Gossip => self.gossip(),
            GossipTimer::Contact => self.contact_absent(),
            GossipTimer::Exchange => self.exchange(),
            GossipTimer::Leave => self.continue_leave(),
            GossipTimer::SupersedeDuplicate => self.supersede_duplicate(),
            GossipTimer::Sweep => self.sweep(),
        }
    }

    /// Handles a received datagram. One that is forged, replayed or malformed is only counted.
    pub fn handle_packet(&mut self, now_ms: u64, packet: &[u8]) {
        self.advance_clock(now_ms);
        self.counters.packets_in += 1;
        self.counters.bytes_in += packet.len() as u64;
        let body = match self.codec.open(packet) {
            Ok(body) => body,
            Err(rejection) => return self.count_rejection(rejection),
        };
        match PacketBody::parse(&body) {
            Some(body) => self.handle_body(instance_of(packet), body),
            None => self.counters.malformed += 1,
        }
    }

    fn count_rejection(&mut self, rejection: PacketError) {
        match rejection {
            PacketError::Oversized => self.counters.oversized += 1,
            PacketError::Malformed => self.counters.malformed += 1,
            PacketError::BadMac => self.counters.bad_mac += 1,
            PacketError::Replayed => self.counters.replayed += 1,
            PacketError::Echo => {}
        }
    }

    fn handle_body(&mut self, instance: u32, body: PacketBody) {
        if self.leaving.is_some() {
            // A leaving member does not respond, so that no peer marks it as alive again.
            if let GossipMessage::LeaveAck { from, incarnation } = body.message {
                self.handle_leave_ack(from, incarnation);
            }
            return;
        }
        let from = sender(&body.message);
        if let Some(from) = from.filter(|from| from.id == self.local.id) {
            return self.handle_packet_with_own_id(from);
        }
        if let Some(hint) = &body.hint {
            self.merge_hint(hint);
        }
        let source = match body.message {
            GossipMessage::SyncRecords | GossipMessage::SyncRequest { .. } => {
                RecordSource::Exchange
            }
            _ => RecordSource::Broadcast,
        };
        let mut sender_is_stale = false;
        for record in &body.records {
            sender_is_stale |= self.is_stale_accusation(record);
            self.merge_record(record, source);
        }
        if let Some(from) = from {
            self.merge_record(from, RecordSource::Broadcast);
        }
        self.handle_message(instance, body.message, sender_is_stale);
    }

    fn handle_message(&mut self, instance: u32, message: GossipMessage, sender_is_stale: bool) {
        match message {
            GossipMessage::Updates | GossipMessage::SyncRecords => {}
            GossipMessage::Ping { seq, to, from } => {
                // Ignore a ping from an unknown instance. The probe's next ping will include the sender's record.
                let known_sender = || self.peers.by_instance(instance).map(|peer| peer.record);
                if let Some(from) = from.or_else(known_sender) {
                    self.handle_ping(seq, to, &from, sender_is_stale);
                }
            }
            GossipMessage::Ack { seq } => self.handle_ack(seq),
            GossipMessage::PingReq {
                seq,
                to,
                addr,
                from,
            } => self.handle_ping_req(seq, to, addr, &from),
            GossipMessage::Nack { seq } => self.probes.nack(seq),
            GossipMessage::Hello { from } => self.handle_hello(&from),
            GossipMessage::HelloAck { from } => self.compare_with(&from),
            GossipMessage::Compare { from, digest } => self.handle_compare(&from, digest),
            GossipMessage::Buckets { from, digests } => self.handle_buckets(&from, &digests),
            GossipMessage::SyncRequest { from, mask } => self.send_bucket_records(&from, mask),
            GossipMessage::Leave { from } => self.handle_leave(&from),
            GossipMessage::LeaveAck { .. } => {}
            GossipMessage::Confirm {
                seq,
                to,
                addr,
                from,
            } => self.handle_confirm(seq, to, addr, &from),
            GossipMessage::ConfirmNack { seq } => self.handle_confirm_nack(instance, seq),
        }
    }

    /// The number of active members, including the local one.
    fn pool_size(&self) -> usize {
        self.peers.active_count() + 1
    }

    fn retransmit_limit(&self) -> u8 {
        retransmit_limit(self.pool_size())
    }

    /// The local record to include in digests. `None` while leaving, because digests cover only active members.
    fn local_if_active(&self) -> Option<&MemberRecord> {
        self.leaving.is_none().then_some(&self.local)
    }

    /// Varies a period by up to 20 %, so that the timers of different members do not synchronise.
    fn jittered(&mut self, period_ms: u64) -> u64 {
        let fifth = period_ms / 5;
        self.rng.random_range(period_ms - fifth..=period_ms + fifth)
    }

    /// Forgets members that have been gone for longer than `forget_after_s`. The last ones that went down are retained, because
    /// after an even longer partition they are the way to reach the other side.
    fn sweep(&mut self) {
        self.timers.schedule(GossipTimer::Sweep, 60_000);
        let gone = self.peers.iter().filter(|peer| self.is_long_gone(peer));
        let (mut down, gone): (Vec<PeerEntry>, Vec<PeerEntry>) = gone
            .copied()
            .partition(|peer| peer.record.state() == MemberState::Down);
        down.sort_unstable_by_key(|peer| Reverse(peer.since));
        for peer in gone.iter().chain(down.iter().skip(MAX_RETAINED_DOWN)) {
            self.peers.remove(peer.record.id);
            self.broadcasts.forget(peer.record.id);
        }
        let is_known = |id: &Uuid| self.peers.get(*id).is_some();
        self.probes.round_trips.retain(|id, _| is_known(id));
    }

    fn is_long_gone(&self, peer: &PeerEntry) -> bool {
        let since_ms = self.timers.now().saturating_sub(peer.since);
        !peer.record.state().is_active() && since_ms >= self.config.forget_ms()
    }
}

/// Returns the instance number of a packet's sender, in the 32-bit form that records use.
fn instance_of(packet: &[u8]) -> u32 {
    short_instance(crate::packet_codec::instance_of(packet))
}

fn short_instance(instance: u64) -> u32 {
    (crate::identity::mix(instance) >> 32) as u32
}

/// Returns the sender's record, if the message includes it.
fn sender(message: &GossipMessage) -> Option<&MemberRecord> {
    match message {
        GossipMessage::Ping { from, .. } => from.as_ref(),
        GossipMessage::PingReq { from, .. }
        | GossipMessage::Confirm { from, .. }
        | GossipMessage::Hello { from }
        | GossipMessage::HelloAck { from }
        | GossipMessage::Compare { from, .. }
        | GossipMessage::Buckets { from, .. }
        | GossipMessage::SyncRequest { from, .. } => Some(from),
        // The record in a `Leave` is merged separately, by `handle_leave`.
        GossipMessage::Leave { .. }
        | GossipMessage::Updates
        | GossipMessage::SyncRecords
        | GossipMessage::Ack { .. }
        | GossipMessage::Nack { .. }
        | GossipMessage::ConfirmNack { .. }
        | GossipMessage::LeaveAck { .. } => None,
    }
}
