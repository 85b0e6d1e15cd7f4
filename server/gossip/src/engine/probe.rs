use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;

use uuid::Uuid;

use super::GossipEngine;
use super::pre_suspicion::PreSuspicionCheck;
use crate::identity::MemberIdentity;
use crate::message::GossipMessage;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// Probes under way at most: our own, and for others.
pub(super) const MAX_PROBES: usize = 1_024;
/// Pings of our own in one probe, the first one included.
const MAX_DIRECT_PINGS: u8 = 4;
/// With this one others are asked, too. Not earlier: of what is lost by chance most is found by asking again, which costs a
/// fifth of three questions to others.
const INDIRECT_PROBE_ATTEMPT: u8 = 3;

/// Answers whose time is remembered.
const MAX_ROUND_TRIP_SAMPLES: usize = 1_024;

/// Probes that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct ProbeTracker {
    pub(super) own: HashMap<u32, PendingProbe>,
    pub(super) relays: HashMap<u32, RelayedProbe>,
    /// Milliseconds of each member's newest answer to a first ping. After a second one nobody knows which was answered.
    pub(super) round_trips: HashMap<Uuid, u64>,
    /// Microseconds of the newest of these answers, whoever gave them, oldest first.
    pub(super) recent_round_trips_us: VecDeque<u64>,
}

#[derive(Debug)]
pub(super) struct PendingProbe {
    pub(super) target: MemberRecord,
    /// Monotonic.
    started_ms: u64,
    started_us: u64,
    attempts: u8,
    nacks: usize,
    /// Others are asked whether they have an answer.
    pub(super) pre_suspicion: Option<PreSuspicionCheck>,
}

/// Somebody's probe that we pass on.
#[derive(Debug)]
pub(super) struct RelayedProbe {
    pub(super) seq: u32,
    pub(super) requester: SocketAddr,
    /// What is asked again: tag, address and how often still. None for one ping.
    pub(super) retry: Option<(u32, SocketAddr, u8)>,
}

impl ProbeTracker {
    fn is_probed(&self, target: &MemberRecord) -> bool {
        self.own.values().any(|probe| probe.target.id == target.id)
    }

    pub(super) fn nack(&mut self, seq: u32) {
        if let Some(probe) = self.own.get_mut(&seq) {
            probe.nacks += 1;
        }
    }
}

impl GossipEngine {
    /// Begins a probe, unless one of this member is under way.
    pub(super) fn probe(&mut self, target: &MemberRecord) {
        if self.probes.own.len() >= MAX_PROBES || self.probes.is_probed(target) {
            return;
        }
        let seq = self.rounds.next_seq();
        let probe = PendingProbe {
            target: *target,
            started_ms: self.monotonic_now(),
            started_us: self.monotonic_us(),
            attempts: 1,
            nacks: 0,
            pre_suspicion: None,
        };
        self.probes.own.insert(seq, probe);
        self.ping(target, seq, None);
        let timeout = self.health.scale(self.config.probe_timeout_ms);
        let duration = self.health.scale(self.config.probe_duration_ms());
        self.timers.schedule(GossipTimer::ProbeRetry(seq), timeout);
        self.timers
            .schedule(GossipTimer::ProbeTimeout(seq), duration);
    }

    fn ping(&mut self, target: &MemberRecord, seq: u32, from: Option<MemberRecord>) {
        let message = GossipMessage::Ping {
            seq,
            to: MemberIdentity::tag(target.id),
            from,
        };
        let priority = self.buddy_record(target);
        self.send(target.addr, &message, priority);
    }

    /// A ping whose answer matters by the news that it brings.
    pub(super) fn ping_untracked(&mut self, target: &MemberRecord) {
        let seq = self.rounds.next_seq();
        self.ping(target, seq, Some(self.local));
    }

    /// No answer yet: the ping or the ack may have been lost, or our own way to
    /// the target is broken.
    pub(super) fn retry_probe(&mut self, seq: u32) {
        let Some(probe) = self.probes.own.get_mut(&seq) else {
            return;
        };
        let target = probe.target;
        if probe.pre_suspicion.is_some() {
            let interval = self.config.accuse_period_ms;
            self.timers.schedule(GossipTimer::ProbeRetry(seq), interval);
            return self.ping(&target, seq, Some(self.local));
        }
        if probe.attempts >= MAX_DIRECT_PINGS {
            return;
        }
        probe.attempts += 1;
        let attempts = probe.attempts;
        self.ping(&target, seq, Some(self.local));
        let timeout = self.health.scale(self.config.probe_timeout_ms);
        if attempts == INDIRECT_PROBE_ATTEMPT {
            self.probe_indirectly(&target, seq);
            // What is left of the probe's time is for both.
            self.timers
                .schedule(GossipTimer::ProbeRetry(seq), timeout * 2 / 3);
        } else if attempts < MAX_DIRECT_PINGS {
            self.timers.schedule(GossipTimer::ProbeRetry(seq), timeout);
        }
    }

    fn probe_indirectly(&mut self, target: &MemberRecord, seq: u32) {
        let is_eligible =
            |record: &MemberRecord| record.id != target.id && record.state().is_active();
        let count = self.config.indirect_probes;
        let helpers = self.peers.sample(&mut self.rng, count, is_eligible);
        let message = GossipMessage::PingReq {
            seq,
            to: MemberIdentity::tag(target.id),
            addr: target.addr,
            from: self.local,
        };
        for helper in helpers {
            let priority = self.buddy_record(&helper);
            self.send(helper.addr, &message, priority);
        }
    }

    pub(super) fn handle_probe_timeout(&mut self, seq: u32) {
        let Some(probe) = self.probes.own.get(&seq) else {
            return;
        };
        self.counters.probes_failed += 1;
        // Helpers that answer "neither had I" show that the fault is not here.
        if probe.nacks == 0 {
            self.health.degrade();
        }
        self.begin_pre_suspicion(seq);
    }

    pub(super) fn handle_ping(
        &mut self,
        seq: u32,
        to: u32,
        from: &MemberRecord,
        sender_is_stale: bool,
    ) {
        self.rounds.observe_seq(seq);
        self.synchronize_round();
        if to != MemberIdentity::tag(self.local.id) {
            // Somebody else lived at our address: say who does now.
            return self.send(from.addr, &GossipMessage::Hello { from: self.local }, None);
        }
        let priority = match sender_is_stale {
            true => Some(self.local),
            false => self.buddy_record(from),
        };
        self.send(from.addr, &GossipMessage::Ack { seq }, priority);
    }

    pub(super) fn handle_ack(&mut self, seq: u32) {
        if let Some(probe) = self.probes.own.remove(&seq) {
            if probe.attempts == 1 {
                let elapsed_ms = self.monotonic_now().saturating_sub(probe.started_ms);
                self.probes.round_trips.insert(probe.target.id, elapsed_ms);
                self.record_round_trip(probe.started_us);
            }
            self.liveness_checks
                .record_ack(probe.target.id, probe.started_ms);
            self.health.improve();
        } else if let Some(relay) = self.probes.relays.remove(&seq) {
            self.send(
                relay.requester,
                &GossipMessage::Ack { seq: relay.seq },
                None,
            );
        }
    }

    fn record_round_trip(&mut self, started_us: u64) {
        let elapsed_us = self.monotonic_us().saturating_sub(started_us);
        let timeout_ms = self.health.scale(self.config.probe_timeout_ms);
        // Later than a second ping would have gone out: it lay in the socket while this process stood still.
        if elapsed_us > 2_000 * timeout_ms {
            return;
        }
        if self.probes.recent_round_trips_us.len() == MAX_ROUND_TRIP_SAMPLES {
            self.probes.recent_round_trips_us.pop_front();
        }
        self.probes.recent_round_trips_us.push_back(elapsed_us);
    }

    /// As exact as the caller tells the time.
    fn monotonic_us(&self) -> u64 {
        self.clock_us.max(self.monotonic_now() * 1_000)
    }

    pub(super) fn handle_ping_req(
        &mut self,
        seq: u32,
        to: u32,
        addr: SocketAddr,
        from: &MemberRecord,
    ) {
        if self.probes.relays.len() >= MAX_PROBES {
            return;
        }
        let own_seq = self.rounds.next_seq();
        let relay = RelayedProbe {
            seq,
            requester: from.addr,
            retry: None,
        };
        self.probes.relays.insert(own_seq, relay);
        let message = GossipMessage::Ping {
            seq: own_seq,
            to,
            from: Some(self.local),
        };
        self.send(addr, &message, None);
        let timeout = self.config.probe_timeout_ms;
        self.timers
            .schedule(GossipTimer::RelayTimeout(own_seq), timeout);
    }

    /// The asker hears that we live, though the target does not answer.
    pub(super) fn handle_relay_timeout(&mut self, seq: u32) {
        if let Some(relay) = self.probes.relays.remove(&seq) {
            let seq = relay.seq;
            let response = match relay.retry {
                Some(_) => GossipMessage::ConfirmNack { seq },
                None => GossipMessage::Nack { seq },
            };
            self.send(relay.requester, &response, None);
        }
    }
}
