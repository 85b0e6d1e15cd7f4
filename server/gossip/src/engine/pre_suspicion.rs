use std::net::SocketAddr;

use super::GossipEngine;
use super::probe::{MAX_PROBES, RelayedProbe};
use crate::identity::MemberIdentity;
use crate::message::GossipMessage;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// Pings of a member that is asked for its opinion, and the time between two.
const CONFIRM_PINGS: u8 = 5;
const CONFIRM_PING_INTERVAL_MS: u64 = 70;

/// What was asked about a member that answers no probe, before anything is said
/// about it in public.
///
/// Every suspicion travels to the whole pool, and so does its refutation. Where
/// packets are lost by chance each member would begin one now and then, so what
/// each has to carry would grow with the pool. Ten questions do not, and one
/// answer of the member to anybody ends the doubt.
#[derive(Debug)]
pub(super) struct PreSuspicionCheck {
    helpers: usize,
    /// Tags of those who had no answer either.
    confirmed_by: Vec<u32>,
}

impl GossipEngine {
    /// A probe has failed. Where the pool knows a suspicion already, ours is
    /// one more.
    pub(super) fn begin_pre_suspicion(&mut self, seq: u32) {
        let Some(target) = self.probes.own.get(&seq).map(|probe| probe.target) else {
            return;
        };
        let suspected = self.suspicions.get(&target.id);
        let suspected = suspected.is_some_and(|it| it.incarnation == target.incarnation);
        let is_eligible =
            |record: &MemberRecord| record.id != target.id && record.state().is_active();
        let count = self.config.confirmations * 3 + 1;
        let helpers = match suspected {
            true => Vec::new(),
            false => self.peers.sample(&mut self.rng, count, is_eligible),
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

    /// Somebody asks for our opinion: pings as close as a doubt has time for.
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

    /// Enough have no answer either, or there is no time to hear more.
    pub(super) fn end_pre_suspicion(&mut self, seq: u32) {
        let Some(probe) = self.probes.own.remove(&seq) else {
            return;
        };
        let confirmed_by = probe.pre_suspicion.map(|check| check.confirmed_by);
        self.accuse(&probe.target, &confirmed_by.unwrap_or_default());
    }
}
