//! One node's limiter. It requests tokens for its own requests (`requester`), grants those of the keys that it owns (`owner`), and
//! copies their buckets to a deputy (`replication`).

mod owner;
mod replication;
mod requester;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use indexmap::IndexMap;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use crate::bucket_table::BucketTable;
use crate::key_state::KeyState;
use crate::membership::{Membership, WARM_UP_TIME};
use crate::message::{self, Message};
use crate::outbox::Outbox;
use crate::{BucketKey, Connectivity, Decision, MILLISECOND, Member, MemberId, Micros, Transmit};
use owner::RecentGrants;
use replication::ReplicationState;
use requester::PendingAcquire;

/// The interval of pings, and of the removal of idle entries.
const MAINTENANCE_INTERVAL: Micros = 250 * MILLISECOND;
/// One call examines at most this many entries of a table, so that requests do not wait behind it.
const MAX_SWEEP_ENTRIES: usize = 1_024;

/// The bounds on a node's memory.
#[derive(Clone, Copy, Debug)]
pub struct LimiterConfig {
    /// The buckets that the node holds as owner or deputy.
    pub max_buckets: usize,
    /// The keys whose recent requests the node tracks.
    pub max_keys: usize,
    /// The acquires in flight. Beyond that, the fallback bucket decides.
    pub max_pending: usize,
}

impl Default for LimiterConfig {
    fn default() -> Self {
        Self {
            max_buckets: 900_000,
            max_keys: 50_000,
            max_pending: 20_000,
        }
    }
}

/// Identifies a request that waits for its decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WaiterId(u64);

/// The result of [`LimiterEngine::admit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Decided(Decision),
    /// [`LimiterEngine::decisions`] returns the decision within 44 ms.
    Pending(WaiterId),
}

/// Totals since the engine's start, and the sizes of its tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LimiterCounters {
    pub retries: u64,
    /// Acquires that the fallback bucket decided, because no replica responded.
    pub fallbacks: u64,
    /// Buckets that were evicted before they were full again.
    pub evicted_buckets: u64,
    pub buckets: usize,
    pub keys: usize,
}

/// After each call, send [`Self::transmits`], deliver [`Self::decisions`], and wait until [`Self::next_timeout`].
#[derive(Debug)]
pub struct LimiterEngine {
    id: MemberId,
    config: LimiterConfig,
    membership: Membership,
    outbox: Outbox,
    random: SmallRng,
    counters: LimiterCounters,
    next_maintenance: Micros,
    warm_up_end: Micros,
    is_stopping: bool,

    keys: IndexMap<BucketKey, KeyState>,
    key_cursor: usize,
    pending: HashMap<u64, PendingAcquire>,
    /// The source of ids for acquires and waiters.
    last_id: u64,
    /// The three timer queues each have a constant delay, and so stay sorted.
    retry_timers: VecDeque<(Micros, u64)>,
    late_grant_timers: VecDeque<(Micros, u64)>,
    lease_timers: VecDeque<(Micros, BucketKey)>,
    decisions: Vec<(WaiterId, Decision)>,

    table: BucketTable,
    recent_grants: RecentGrants,
    replication: ReplicationState,
}

impl LimiterEngine {
    /// Until [`Self::set_members`] names other nodes, the engine limits by itself.
    pub fn new(id: MemberId, config: LimiterConfig) -> Self {
        Self {
            id,
            config,
            membership: Membership::new(id),
            outbox: Outbox::new(id),
            random: SmallRng::seed_from_u64(id.0),
            counters: LimiterCounters::default(),
            next_maintenance: 0,
            warm_up_end: 0,
            is_stopping: false,
            keys: IndexMap::new(),
            key_cursor: 0,
            pending: HashMap::new(),
            last_id: 0,
            retry_timers: VecDeque::new(),
            late_grant_timers: VecDeque::new(),
            lease_timers: VecDeque::new(),
            decisions: Vec::new(),
            table: BucketTable::new(config.max_buckets),
            recent_grants: RecentGrants::default(),
            replication: ReplicationState::default(),
        }
    }

    /// Sets the fleet's nodes, including this one.
    pub fn set_members(&mut self, now: Micros, members: Arc<[Member]>) {
        if self.membership.set_members(now, members) {
            self.start_handover(now);
        }
    }

    /// Reports to all members that this node lacks its buckets, and learns which of them do too. Call it after the first
    /// [`Self::set_members`], because a quick restart changes nobody's list.
    pub fn announce_start(&mut self, now: Micros) {
        self.warm_up_end = now + WARM_UP_TIME;
        self.membership.start_warm_up(now, self.id);
        for member in self.membership.alive_peers() {
            self.outbox.send(member.address, Message::Starting);
            self.outbox.send(member.address, Message::Ping);
        }
    }

    /// Reports to all members that this node stops, and hands its buckets over. Keep it running for a moment after
    /// [`Self::is_replicated`], because a receiver may be stopping too, and the buckets then go to another.
    pub fn announce_stop(&mut self, now: Micros) {
        for member in self.membership.alive_peers() {
            self.outbox.send(member.address, Message::Stopping);
        }
        self.is_stopping = true;
        self.handle_stop(now, self.id);
    }

    /// Handles a packet that the caller has authenticated. A sender that is not a known member is served too, because it may have
    /// just joined.
    pub fn handle_packet(&mut self, now: Micros, from: SocketAddr, packet: &[u8]) {
        let Some((sender, messages)) = message::decode(packet) else {
            return;
        };
        self.membership.record_packet_from(sender);
        for message in messages {
            // The sender missed this node's stop, or has started since.
            if self.is_stopping && matches!(message, Message::Replicate(_) | Message::Starting) {
                self.outbox.send(from, Message::Stopping);
            }
            match message {
                // The requester missed this node's start, and may know a node that has the bucket.
                Message::Acquire(acquire)
                    if now < self.warm_up_end && !acquire.knows_warm_up && !self.is_stopping =>
                {
                    self.outbox.send(from, Message::Starting);
                }
                Message::Acquire(acquire) => {
                    let grant = self.grant_once(now, sender, &acquire);
                    self.outbox.send(from, Message::Grant(grant));
                }
                Message::Grant(grant) => self.handle_grant(now, sender, grant),
                Message::Release(release) => self.handle_release(now, &release),
                Message::Replicate(update) => self.handle_update(now, &update),
                Message::Ping if now < self.warm_up_end && !self.is_stopping => {
                    self.outbox.send(from, Message::Starting);
                }
                Message::Ping => self.outbox.send(from, Message::Pong),
                Message::Starting => self.handle_start(now, sender, from),
                Message::Stopping => self.handle_stop(now, sender),
                Message::Pong => {}
            }
        }
    }

    /// Runs the timers that are due. Handle received packets first, or a stall of this process looks like a failure of its peers.
    pub fn handle_timeout(&mut self, now: Micros) {
        while let Some(id) = pop_due(&mut self.retry_timers, now) {
            self.retry(now, id);
        }
        while let Some(id) = pop_due(&mut self.late_grant_timers, now) {
            self.pending.remove(&id);
        }
        while let Some(key) = pop_due(&mut self.lease_timers, now) {
            self.release_expired_leases(now, key);
        }
        self.replicate(now);
        if now >= self.next_maintenance {
            self.next_maintenance = now + MAINTENANCE_INTERVAL;
            for address in self.membership.next_ping_round() {
                self.outbox.send(address, Message::Ping);
            }
            self.membership.end_warm_ups(now);
            for member in self.membership.end_stops(now) {
                self.handle_restart(now, member);
            }
            self.recent_grants.expire(now);
            self.remove_idle_keys(now);
            self.remove_full_buckets(now);
        }
    }

    pub fn next_timeout(&self) -> Micros {
        let timers = [
            self.retry_timers.front().map(|it| it.0),
            self.lease_timers.front().map(|it| it.0),
            self.replication.next_timeout(),
        ];
        timers
            .into_iter()
            .flatten()
            .fold(self.next_maintenance, Micros::min)
    }

    pub fn has_transmits(&self) -> bool {
        !self.outbox.is_empty()
    }

    pub fn transmits(&mut self) -> impl Iterator<Item = Transmit> {
        self.outbox.drain()
    }

    pub fn decisions(&mut self) -> impl Iterator<Item = (WaiterId, Decision)> {
        self.decisions.drain(..)
    }

    /// The node that owns the key while it responds.
    pub fn owner_of(&mut self, key: BucketKey) -> Option<MemberId> {
        let mut replicas = self.membership.replicas(key).into_iter().flatten();
        replicas.next().map(|it| it.id)
    }

    pub fn has_peers(&self) -> bool {
        self.membership.has_peers()
    }

    pub fn connectivity(&self) -> Connectivity {
        self.membership.connectivity()
    }

    pub fn counters(&self) -> LimiterCounters {
        LimiterCounters {
            evicted_buckets: self.table.evicted,
            buckets: self.table.buckets.len(),
            keys: self.keys.len(),
            ..self.counters
        }
    }
}

fn pop_due<T>(timers: &mut VecDeque<(Micros, T)>, now: Micros) -> Option<T> {
    timers.pop_front_if(|it| it.0 <= now).map(|it| it.1)
}

/// Examines the next entries from `cursor` on, and removes the idle ones.
fn remove_idle<V>(
    entries: &mut IndexMap<BucketKey, V>,
    cursor: &mut usize,
    is_idle: impl Fn(&V) -> bool,
) {
    for _ in 0..MAX_SWEEP_ENTRIES.min(entries.len()) {
        if *cursor >= entries.len() {
            *cursor = 0;
        }
        if is_idle(&entries[*cursor]) {
            entries.swap_remove_index(*cursor);
        } else {
            *cursor += 1;
        }
    }
}
