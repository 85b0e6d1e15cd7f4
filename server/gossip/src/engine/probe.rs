//! SWIM's failure detection: direct pings, indirect pings through other members, and their acks.

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;

use uuid::Uuid;

use super::GossipEngine;
use super::pre_suspicion::PreSuspicionCheck;
use crate::identity::MemberIdentity;
use crate::message::GossipMessage;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// The maximum number of probes in flight. It applies separately to our own probes and to relayed ones.
pub(super) const MAX_PROBES: usize = 1_024;
/// The number of direct pings in one probe, including the first.
const MAX_DIRECT_PINGS: u8 = 4;
/// The attempt at which indirect pings are sent as well. They do not start earlier, because a direct retry recovers from most
/// random loss at a fifth of the cost of three indirect pings.
const INDIRECT_PROBE_ATTEMPT: u8 = 3;

/// How many recent round-trip times are retained.
const MAX_ROUND_TRIP_SAMPLES: usize = 1_024;

/// The probes that wait for an ack, and the round-trip times of completed ones.
#[derive(Debug, Default)]
pub(super) struct ProbeTracker {
    pub(super) own: HashMap<u32, PendingProbe>,
    pub(super) relays: HashMap<u32, RelayedProbe>,
    /// Each member's latest round-trip time in milliseconds. Only first pings count, because after a retry it is unknown which
    /// ping an ack belongs to.
    pub(super) round_trips: HashMap<Uuid, u64>,
    /// The latest round-trip times across all members, in microseconds, oldest first.
    pub(super) recent_round_trips_us: VecDeque<u64>,
}

#[derive(Debug)]
pub(super) struct PendingProbe {
    pub(super) target: MemberRecord,
    /// The monotonic time at which the probe began.
    started_ms: u64,
    started_us: u64,
    attempts: u8,
    nacks: usize,
    /// Set after the probe has failed, while helpers try to reach the target.
    pub(super) pre_suspicion: Option<PreSuspicionCheck>,
}

/// A probe that we perform on behalf of another member.
#[derive(Debug)]
pub(super) struct RelayedProbe {
    pub(super) seq: u32,
    pub(super) requester: SocketAddr,
    /// The target's tag and address, and the number of pings left to send. `None` if only one ping is sent.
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
    /// Starts a probe, unless this member is already being probed.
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

    /// Sends a ping without tracking it as a probe. Its ack matters only for the updates that are piggybacked on it.
    pub(super) fn ping_untracked(&mut self, target: &MemberRecord) {
        let seq = self.rounds.next_seq();
        self.ping(target, seq, Some(self.local));
    }

    /// Retries a probe that has no ack yet. The ping or the ack may have been lost, or our direct path to the target may be
    /// broken.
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
            // Split the probe's remaining time between this attempt and the last one.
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
        // A nack from a helper shows that our own network works, so local health degrades only if there is none.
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
            // The ping is for a member that had our address before. Introduce ourselves instead of acking.
            return self.send(from.addr, &GossipMessage::Hello { from: self.local }, None);
        }
        let priority = if sender_is_stale {
            Some(self.local)
        } else {
            self.buddy_record(from)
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
        // Discard the sample if a retry was long overdue: the ack waited in the socket while this process was paused.
        if elapsed_us > 2_000 * timeout_ms {
            return;
        }
        if self.probes.recent_round_trips_us.len() == MAX_ROUND_TRIP_SAMPLES {
            self.probes.recent_round_trips_us.pop_front();
        }
        self.probes.recent_round_trips_us.push_back(elapsed_us);
    }

    /// Returns the monotonic time in microseconds, at the precision that the caller supplies.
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

    /// Sends a nack, which shows the requester that we are reachable although the target did not respond.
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
