//! The pure core: what arrives, what the clock says and what the caller wants
//! go in; packets, events and changed hints come out.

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

/// Members that are down for longer than `forget_after_s` and still remembered.
const MAX_RETAINED_DOWN: usize = 64;

/// What an engine needs to begin.
#[derive(Debug, Clone)]
pub struct GossipEngineOptions {
    /// Who we are; `bump` should be higher than in any life before.
    pub identity: MemberIdentity,
    /// Keys of the pool.
    pub keys: KeyRing,
    /// Periods and fan-outs.
    pub config: GossipConfig,
    /// Seed of all choices. Not secret.
    pub seed: u64,
    /// Random, drawn anew at each start: names this sender to replay windows.
    pub instance: u64,
    /// Monotonic milliseconds, any origin.
    pub now_ms: u64,
}

/// What the caller must do after any call.
#[derive(Debug, Default)]
pub struct GossipOutput {
    /// Datagrams to send. One that cannot be sent may be dropped.
    pub packets: Vec<(SocketAddr, Bytes)>,
    /// Members that are new or have changed, in order.
    pub events: Vec<MemberEvent>,
    /// The hint, when it has changed.
    pub hint: Option<ClusterHint>,
}

/// One member's protocol state. See [`Start`] and [`Output`].
#[derive(Debug)]
pub struct GossipEngine {
    config: GossipConfig,
    /// Ourselves, always alive here: who leaves says so in `leaving`.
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
    /// Zero where the caller tells milliseconds alone.
    clock_us: u64,
    rng: StdRng,
    codec: PacketCodec,
    counters: GossipCounters,
    output: GossipOutput,
}

impl GossipEngine {
    /// Refuses settings that do not fit and an address nobody could reach.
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

    /// Members begin at different moments of their periods.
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

    /// Takes members for alive that were never heard: for simulations of pools
    /// so large that joining would take longer than what is simulated.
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

    /// Ourselves, in our present incarnation.
    pub fn identity(&self) -> MemberIdentity {
        self.local.identity()
    }

    /// Everybody ever seen but ourselves, in no order.
    pub fn members(&self) -> Vec<GossipMember> {
        self.peers.iter().map(PeerEntry::member).collect()
    }

    /// What is known of one member.
    pub fn member(&self, id: Uuid) -> Option<GossipMember> {
        self.peers.get(id).map(PeerEntry::member)
    }

    /// How gossip stands with one member.
    pub fn member_details(&self, id: Uuid) -> Option<MemberDetails> {
        let record = self.peers.get(id)?.record;
        Some(MemberDetails {
            state: record.state(),
            incarnation: record.incarnation,
            round_trip_ms: self.probes.round_trips.get(&id).copied(),
        })
    }

    /// Microseconds from our newest pings that were answered at once to their
    /// answers: at most 1,024, oldest first.
    pub fn round_trips_us(&self) -> Vec<u64> {
        self.probes.recent_round_trips_us.iter().copied().collect()
    }

    /// The monotonic time that the next call tells in milliseconds, for round
    /// trips that are shorter. A simulation need not tell it.
    pub fn set_clock_us(&mut self, now_us: u64) {
        self.clock_us = now_us;
    }

    /// Ids under which two processes were seen lately, at most 256.
    pub fn duplicates(&self) -> Vec<DuplicateMemberId> {
        self.duplicates.list(self.timers.now())
    }

    /// What was sent, received and refused so far.
    pub fn counters(&self) -> GossipCounters {
        GossipCounters {
            health: u64::from(self.health.score()),
            ..self.counters
        }
    }

    /// Counts a datagram that the socket did not take.
    pub fn count_send_failure(&mut self) {
        self.counters.send_failed += 1;
    }

    /// From the next packet on.
    pub fn set_keys(&mut self, keys: KeyRing) {
        self.codec.set_keys(keys);
    }

    /// Takes what is to be done since the last call.
    pub fn take_output(&mut self) -> GossipOutput {
        self.output.hint = self.hints.take_changed();
        std::mem::take(&mut self.output)
    }

    /// Monotonic time at which [`Engine::poll`] has something to do.
    pub fn next_deadline_ms(&self) -> u64 {
        self.timers
            .next_deadline()
            .map_or(u64::MAX, |at| self.timers.monotonic(at))
    }

    /// Does what is due. Call at [`Engine::next_deadline_ms`], later is fine.
    pub fn poll(&mut self, now_ms: u64) {
        self.advance_clock(now_ms);
        while let Some(timer) = self.timers.pop_due() {
            self.handle_timer(timer);
        }
    }

    fn advance_clock(&mut self, now_ms: u64) {
        if self.timers.advance(now_ms) {
            // Who was starved once is likely to be so again.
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

    /// Takes a datagram in. Anything that is not authentic, new and well formed
    /// is counted and changes nothing else.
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
            // Who leaves answers nobody, so that nobody brings it back.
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
                // Nobody we know: the next ping of the probe says who it is.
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

    /// Members that live, ourselves included.
    fn pool_size(&self) -> usize {
        self.peers.active_count() + 1
    }

    fn retransmit_limit(&self) -> u8 {
        retransmit_limit(self.pool_size())
    }

    /// Ourselves, for digests: who leaves does not count any more.
    fn local_if_active(&self) -> Option<&MemberRecord> {
        self.leaving.is_none().then_some(&self.local)
    }

    /// Within a fifth, so that members do not fall into step.
    fn jittered(&mut self, period_ms: u64) -> u64 {
        let fifth = period_ms / 5;
        self.rng.random_range(period_ms - fifth..=period_ms + fifth)
    }

    /// Forgets who is gone for long, except the last that went down: after a
    /// partition that took longer, one of them is the way to its other side.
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

/// The instance of a packet's sender, as records have it.
fn instance_of(packet: &[u8]) -> u32 {
    short_instance(crate::packet_codec::instance_of(packet))
}

fn short_instance(instance: u64) -> u32 {
    (crate::identity::mix(instance) >> 32) as u32
}

/// Who a message is from, where it says so.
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
        // A leave is judged by its own rule.
        GossipMessage::Leave { .. }
        | GossipMessage::Updates
        | GossipMessage::SyncRecords
        | GossipMessage::Ack { .. }
        | GossipMessage::Nack { .. }
        | GossipMessage::ConfirmNack { .. }
        | GossipMessage::LeaveAck { .. } => None,
    }
}
