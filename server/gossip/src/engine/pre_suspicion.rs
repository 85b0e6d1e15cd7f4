//! The pre-suspicion check: after a failed probe, a few other members try to reach the target before a suspicion is broadcast.

use std::net::SocketAddr;

use super::GossipEngine;
use super::probe::{MAX_PROBES, RelayedProbe};
use crate::identity::MemberIdentity;
use crate::message::GossipMessage;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// How many pings a helper sends for a `Confirm` request, and the interval between them.
const CONFIRM_PINGS: u8 = 5;
const CONFIRM_PING_INTERVAL_MS: u64 = 70;

/// A check by a few helpers of a member that failed a probe, before any suspicion is broadcast.
///
/// Every suspicion spreads to the whole pool, and so does its refutation. With random packet loss each member would raise one now
/// and then, so the traffic per member would grow with the pool. The cost of ten `Confirm` requests does not, and a single ack to
/// any helper ends the check.
#[derive(Debug)]
pub(super) struct PreSuspicionCheck {
    helpers: usize,
    /// The tags of the helpers that received no ack either.
    confirmed_by: Vec<u32>,
}

impl GossipEngine {
    /// Starts the check after a failed probe. If the member is already a suspect, skips the check and adds our accusation.
    pub(super) fn begin_pre_suspicion(&mut self, seq: u32) {
        let Some(target) = self.probes.own.get(&seq).map(|probe| probe.target) else {
            return;
        };
        let suspected = self.suspicions.get(&target.id);
        let suspected = suspected.is_some_and(|it| it.incarnation == target.incarnation);
        let is_eligible =
            |record: &MemberRecord| record.id != target.id && record.state().is_active();
        let count = self.config.confirmations * 3 + 1;
        let helpers = if suspected {
            Vec::new()
        } else {
            self.peers.sample(&mut self.rng, count, is_eligible)
        };
        if helpers.is_empty() {
            self.probes.own.remove(&seq);
            return self.accuse(&target, &[]);
        }
        if let Some(probe) = self.probes.own.get_mut(&seq) {
            probe.pre_suspicion = Some(PreSuspicionCheck {
                helpers: helpers.len(),
                confirmed_by: Vec::new(),
            });
        }
        let message = GossipMessage::Confirm {
            seq,
            to: MemberIdentity::tag(target.id),
            addr: target.addr,
            from: self.local,
        };
        for helper in helpers {
            let priority = self.buddy_record(&helper);
            self.send(helper.addr, &message, priority);
        }
        let timeout = self.health.scale_suspicion(self.config.pre_suspicion_ms);
        self.timers
            .schedule(GossipTimer::PreSuspicionTimeout(seq), timeout);
        self.retry_probe(seq);
    }

    /// Handles a request to confirm a failed probe. Pings the target in quick succession, to finish within the requester's
    /// pre-suspicion check.
    pub(super) fn handle_confirm(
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
            retry: Some((to, addr, CONFIRM_PINGS)),
        };
        self.probes.relays.insert(own_seq, relay);
        self.retry_relay(own_seq);
        let timeout = CONFIRM_PING_INTERVAL_MS * u64::from(CONFIRM_PINGS);
        self.timers
            .schedule(GossipTimer::RelayTimeout(own_seq), timeout);
    }

    pub(super) fn retry_relay(&mut self, seq: u32) {
        let relay = self.probes.relays.get_mut(&seq);
        let Some((to, addr, remaining)) = relay.and_then(|relay| relay.retry.as_mut()) else {
            return;
        };
        let (to, addr) = (*to, *addr);
        *remaining = remaining.saturating_sub(1);
        if *remaining > 0 {
            self.timers
                .schedule(GossipTimer::RelayRetry(seq), CONFIRM_PING_INTERVAL_MS);
        }
        let from = Some(self.local);
        self.send(addr, &GossipMessage::Ping { seq, to, from }, None);
    }

    pub(super) fn handle_confirm_nack(&mut self, instance: u32, seq: u32) {
        let peer = self.peers.by_instance(instance);
        let Some(tag) = peer.map(|peer| MemberIdentity::tag(peer.record.id)) else {
            return;
        };
        let probe = self.probes.own.get_mut(&seq);
        let Some(check) = probe.and_then(|probe| probe.pre_suspicion.as_mut()) else {
            return;
        };
        if !check.confirmed_by.contains(&tag) {
            check.confirmed_by.push(tag);
        }
        if check.confirmed_by.len() >= self.config.confirmations.min(check.helpers) {
            self.end_pre_suspicion(seq);
        }
    }

    /// Accuses the target, because enough helpers received no ack either or the check has timed out.
    pub(super) fn end_pre_suspicion(&mut self, seq: u32) {
        let Some(probe) = self.probes.own.remove(&seq) else {
            return;
        };
        let confirmed_by = probe.pre_suspicion.map(|check| check.confirmed_by);
        self.accuse(&probe.target, &confirmed_by.unwrap_or_default());
    }
}
