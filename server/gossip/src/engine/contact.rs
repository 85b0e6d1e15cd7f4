//! Joins the pool and heals partitions by periodically sending `Hello` to seeds and down members.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rand::seq::IteratorRandom;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::GossipMessage;
use crate::peers::PeerEntry;
use crate::record::MemberRecord;
use crate::timers::GossipTimer;

/// The maximum number of seed addresses. Further ones are ignored.
const MAX_SEEDS: usize = 64;

/// A member without peers uses a shorter contact period this many times in a row, because at 20 % packet loss one of two hellos
/// gets no response.
const MAX_FAST_CONTACTS: u8 = 20;
/// The first few state exchanges also use a shorter period, to make up for packet loss.
const MAX_FAST_EXCHANGES: u8 = 3;
const FAST_PERIOD_DIVISOR: u64 = 4;

/// The members that have been down longest are contacted once in `2^MAX_BACKOFF_EXPONENT` rounds.
const MAX_BACKOFF_EXPONENT: u32 = 6;

/// The seed addresses, and the counters that pace contact attempts and state exchanges.
#[derive(Debug, Default)]
pub(super) struct ContactSchedule {
    seeds: BTreeSet<SocketAddr>,
    rounds_alone: u8,
    exchanges: u8,
    rounds: u32,
}

impl ContactSchedule {
    fn next_contact_period(&mut self, period_ms: u64, alone: bool) -> u64 {
        self.rounds_alone = if alone {
            self.rounds_alone.saturating_add(1)
        } else {
            0
        };
        let is_fast = (1..=MAX_FAST_CONTACTS).contains(&self.rounds_alone);
        if is_fast {
            period_ms / FAST_PERIOD_DIVISOR
        } else {
            period_ms
        }
    }

    /// Returns the delay until the next state exchange.
    pub(super) fn next_exchange_period(&mut self, period_ms: u64, alone: bool) -> u64 {
        self.exchanges = self.exchanges.saturating_add(u8::from(!alone));
        let is_fast = self.exchanges <= MAX_FAST_EXCHANGES;
        if is_fast {
            period_ms / FAST_PERIOD_DIVISOR / 2
        } else {
            period_ms
        }
    }

    /// Returns how long a member may have been down to be contacted in this round, in spans of `forget_after_s`. Each further
    /// span halves how often a member is contacted. Every 64th round has no limit.
    fn next_max_down_spans(&mut self) -> u64 {
        self.rounds = self.rounds.wrapping_add(1);
        match self.rounds.trailing_zeros() {
            MAX_BACKOFF_EXPONENT.. => u64::MAX,
            spans => spans.into(),
        }
    }
}

impl GossipEngine {
    /// Contacts the seeds that are not active members, and keeps retrying until they are.
    pub fn join(&mut self, now_ms: u64, seeds: &[SocketAddr]) {
        self.advance_clock(now_ms);
        for seed in seeds {
            if self.contacts.seeds.len() < MAX_SEEDS && *seed != self.local.addr {
                self.contacts.seeds.insert(*seed);
            }
        }
        for seed in seeds.iter().take(MAX_SEEDS) {
            if !self.peers.has_active_at(*seed) {
                self.send_hello(*seed, None);
            }
        }
    }

    fn send_hello(&mut self, to: SocketAddr, priority: Option<MemberRecord>) {
        if to != self.local.addr && self.leaving.is_none() {
            self.send(to, &GossipMessage::Hello { from: self.local }, priority);
        }
    }

    pub(super) fn handle_hello(&mut self, from: &MemberRecord) {
        let priority = self.buddy_record(from);
        self.send(
            from.addr,
            &GossipMessage::HelloAck { from: self.local },
            priority,
        );
    }

    /// Contacts seeds that are not active members, and members that are down. This is how an isolated member finds the pool, and
    /// how partitions of any length heal.
    pub(super) fn contact_absent(&mut self) {
        let alone = self.peers.active_count() == 0;
        let period = self
            .contacts
            .next_contact_period(self.config.contact_period_ms, alone);
        let period = self.jittered(period);
        self.timers.schedule(GossipTimer::Contact, period);
        if self.leaving.is_some() {
            return;
        }
        let seeds = if alone { MAX_SEEDS } else { 1 };
        let seeds = self
            .contacts
            .seeds
            .iter()
            .copied()
            .sample(&mut self.rng, seeds);
        for seed in seeds {
            if !self.peers.has_active_at(seed) {
                self.send_hello(seed, None);
            }
        }
        self.contact_down_members(self.config.fan_out * if alone { 3 } else { 1 });
        self.request_missing_bucket();
    }

    /// Returns up to `count` random addresses of seeds and down members, which may be running without our knowledge.
    pub(super) fn sample_absent_addresses(&mut self, count: usize) -> Vec<SocketAddr> {
        let down = |peer: &&PeerEntry| peer.record.state() == MemberState::Down;
        let down = self.peers.iter().filter(down).map(|peer| peer.record.addr);
        let seeds = self.contacts.seeds.iter().copied();
        seeds.chain(down).sample(&mut self.rng, count)
    }

    /// Sends `Hello` to up to `count` down members. The longer a member has been down, the less often it is eligible.
    fn contact_down_members(&mut self, count: usize) {
        let max_down_spans = self.contacts.next_max_down_spans();
        let (now, span_ms, peers) = (self.timers.now(), self.config.forget_ms(), &self.peers);
        let due = |peer: &PeerEntry| now.saturating_sub(peer.since) / span_ms <= max_down_spans;
        let down = |record: &MemberRecord| {
            record.state() == MemberState::Down && peers.get(record.id).is_some_and(due)
        };
        for member in peers.sample(&mut self.rng, count, down) {
            // Another member may have taken over the address.
            if !self.peers.has_active_at(member.addr) {
                // Include the member's `Down` record, so that it can refute immediately.
                self.send_hello(member.addr, Some(member));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_down_for_longer_are_contacted_less_often_but_never_given_up() {
        let mut contacts = ContactSchedule::default();
        let limits: Vec<u64> = (0..128).map(|_| contacts.next_max_down_spans()).collect();
        let times_contacted = |spans: u64| limits.iter().filter(|it| spans <= **it).count();
        let times = [0, 1, 2, 3, 4, 5, 6, 1_000].map(times_contacted);
        assert_eq!(times, [128, 64, 32, 16, 8, 4, 2, 2]);
    }
}
