//! Decides about this node's requests, with tokens that it acquires from each key's owner.

use rand::RngExt as _;

use super::{Admission, LimiterEngine, WaiterId, remove_idle};
use crate::bucket_table::EVICTION_SAMPLES;
use crate::key_state::{KeyState, Lease, ReportedLevel};
use crate::message::{Acquire, Grant, Message, Release};
use crate::{BucketKey, MILLISECOND, Member, MemberId, Micros, RateLimit, SECOND};

const RETRY_INTERVAL: Micros = 4 * MILLISECOND;
/// An owner that has not responded within this time is a suspect, and the acquire goes to its deputy.
const FAILOVER_DELAY: Micros = 20 * MILLISECOND;
/// Leaves the caller a margin below the promised 50 ms.
const ACQUIRE_TIMEOUT: Micros = 44 * MILLISECOND;
/// The tokens of a grant that arrives after its acquire was decided are released, for this long.
const LATE_GRANT_TIMEOUT: Micros = SECOND;
/// Unused tokens are released after this time. It bounds how far a burst can exceed the capacity.
const LEASE_LIFETIME: Micros = 200 * MILLISECOND;
/// A busy key whose bucket is empty polls at these intervals. The jitter gives all nodes the same chance.
const POLL_INTERVAL: std::ops::Range<Micros> = 25 * MILLISECOND..75 * MILLISECOND;
/// A rejection is repeated for at most this long, because released tokens or a healed partition can end it early.
const MAX_BACKOFF: Micros = SECOND;

/// An acquire for which a grant may still arrive.
#[derive(Debug)]
pub(super) struct PendingAcquire {
    acquire: Acquire,
    sent: Micros,
    /// The node that gets the retries, or `None` once the acquire is decided.
    target: Option<Member>,
    has_failed_over: bool,
    /// The nodes that got the acquire, and whose grant has not arrived.
    awaited: [Option<Member>; 2],
}

impl LimiterEngine {
    /// Takes a token for one request.
    pub fn admit(&mut self, now: Micros, key: BucketKey, limit: RateLimit) -> Admission {
        let state = self.key_state(now, key, limit);
        state.record_request(now, limit);
        // A busy key over its limit polls in the background, so that a flood waits for no network.
        let is_exhausted = state.is_backing_off(now)
            || (state.exhausted_until.is_some() && state.lease_target() > 0);
        if let Some(decision) = state
            .take_token(now)
            .or_else(|| is_exhausted.then(|| state.rejection(now)))
        {
            self.acquire_if_needed(now, key);
            return Admission::Decided(decision);
        }
        self.last_id += 1;
        let waiter = WaiterId(self.last_id);
        self.keys[&key].waiters.push_back(waiter);
        self.acquire_if_needed(now, key);
        match self.decisions.pop_if(|it| it.0 == waiter) {
            Some((_, decision)) => Admission::Decided(decision),
            None => Admission::Pending(waiter),
        }
    }

    /// Returns the token of a request that another limit has rejected.
    pub fn refund(&mut self, now: Micros, key: BucketKey) {
        let Some(state) = self.keys.get_mut(&key) else {
            return;
        };
        if let Some(lease) = state.leases.back_mut() {
            lease.tokens += 1;
            return;
        }
        // A busy key keeps polling, or its requests would wait for the network again.
        if state.lease_target() == 0 {
            state.exhausted_until = None;
        }
        let (limit, granted_by) = (state.limit, state.level.owner);
        let release = Release {
            key,
            limit,
            tokens: 1,
        };
        match granted_by.and_then(|it| self.membership.get(it)) {
            Some(owner) => self.release(now, owner, release),
            None => self.release_to_fallback(now, &release),
        }
    }

    fn key_state(&mut self, now: Micros, key: BucketKey, limit: RateLimit) -> &mut KeyState {
        if self.keys.len() >= self.config.max_keys.max(1) && !self.keys.contains_key(&key) {
            // A key with an acquire in flight must stay. `max_pending` bounds their number.
            let samples =
                (0..EVICTION_SAMPLES).map(|_| self.random.random_range(0..self.keys.len()));
            let samples = samples.filter(|it| self.keys[*it].requested == 0);
            if let Some(index) = samples.min_by_key(|it| self.keys[*it].demand(now).to_bits()) {
                self.keys.swap_remove_index(index);
            }
        }
        self.keys.entry(key).or_insert_with(|| KeyState::new(limit))
    }

    /// Sends an acquire if a waiter is not covered by one, or if a busy key has used half of its tokens.
    fn acquire_if_needed(&mut self, now: Micros, key: BucketKey) {
        let state = &mut self.keys[&key];
        let (waiters, target) = (state.waiters.len() as u32, state.lease_target());
        let covered = state.leased_tokens(now).saturating_add(state.requested);
        let should_prefetch =
            target > 0 && covered <= waiters + target / 2 && !state.is_backing_off(now);
        if covered >= waiters && !should_prefetch {
            return;
        }
        let owner = self.membership.responsible_for(key);
        self.last_id += 1;
        let acquire = Acquire {
            id: self.last_id,
            key,
            limit: state.limit,
            tokens: waiters + target - covered,
            known_used: 0.0,
            knows_warm_up: owner.is_some_and(|it| self.membership.is_warming(it.id)),
        };
        state.requested += acquire.tokens;
        let owner =
            owner.filter(|it| it.id == self.id || self.pending.len() < self.config.max_pending);
        if let Some(remote) = self.send_acquire(now, acquire, owner) {
            let pending = PendingAcquire {
                acquire,
                sent: now,
                target: Some(remote),
                has_failed_over: false,
                awaited: [Some(remote), None],
            };
            self.pending.insert(acquire.id, pending);
        }
    }

    /// Sends the acquire to `owner` and returns it, or decides at once if this node is the owner or there is none. The owner's own
    /// requests lease their tokens like all others, or they would take each token before any other node could.
    fn send_acquire(
        &mut self,
        now: Micros,
        mut acquire: Acquire,
        owner: Option<Member>,
    ) -> Option<Member> {
        let state = self.keys.get(&acquire.key)?;
        if state.level.owner.is_some() && state.level.owner != owner.map(|it| it.id) {
            acquire.known_used = state.estimated_used(now) as f32;
        }
        let grant = match owner {
            Some(remote) if remote.id != self.id => {
                self.outbox.send(remote.address, Message::Acquire(acquire));
                self.retry_timers
                    .push_back((now + RETRY_INTERVAL, acquire.id));
                return Some(remote);
            }
            Some(_) => self.grant(now, &acquire),
            None => self.grant_from_fallback(now, &acquire),
        };
        self.apply_grant(now, &acquire, grant, owner);
        None
    }

    pub(super) fn retry(&mut self, now: Micros, id: u64) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        let Some(previous) = pending.target else {
            return;
        };
        let age = now.saturating_sub(pending.sent);
        let should_fail_over = age >= FAILOVER_DELAY && !pending.has_failed_over;
        let is_overdue = should_fail_over || age >= ACQUIRE_TIMEOUT;
        if is_overdue && self.membership.suspect(previous) {
            self.outbox.send(previous.address, Message::Ping);
        }
        let mut target = (age < ACQUIRE_TIMEOUT).then_some(previous);
        let has_started = self.membership.is_warming(previous.id) && !pending.acquire.knows_warm_up;
        if should_fail_over || has_started {
            pending.has_failed_over |= should_fail_over;
            let deputy = self.membership.responsible_for(pending.acquire.key);
            target = deputy
                .filter(|it| it.id == self.id || age < ACQUIRE_TIMEOUT)
                .or(target);
            let is_awaited = |id| pending.awaited.iter().flatten().any(|it| it.id == id);
            if target.is_some_and(|it| it.id != self.id && !is_awaited(it.id)) {
                pending.awaited[1] = target;
            }
        }
        pending.acquire.knows_warm_up = target.is_some_and(|it| self.membership.is_warming(it.id));
        let acquire = pending.acquire;
        // A node that is warming up comes after the owner and the deputy, but its copy is better than the fallback bucket.
        let target = target.or_else(|| {
            let next = self.membership.responsible_for(acquire.key);
            next.filter(|it| it.id == self.id)
        });
        self.counters.retries += 1;
        let target = self.send_acquire(now, acquire, target);
        self.set_target(now, id, target);
    }

    /// With `None`, the acquire is decided, and stays only for its late grants.
    fn set_target(&mut self, now: Micros, id: u64, target: Option<Member>) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        pending.target = target;
        if pending.awaited == [None; 2] {
            self.pending.remove(&id);
        } else if target.is_none() {
            self.late_grant_timers
                .push_back((now + LATE_GRANT_TIMEOUT, id));
        }
    }

    pub(super) fn handle_grant(&mut self, now: Micros, sender: MemberId, grant: Grant) {
        let Some(pending) = self.pending.get_mut(&grant.id) else {
            return;
        };
        let mut awaited = pending.awaited.iter_mut();
        let Some(owner) = awaited.find_map(|it| it.take_if(|it| it.id == sender)) else {
            return;
        };
        let (acquire, is_decided) = (pending.acquire, pending.target.is_none());
        let tokens = grant.tokens.min(acquire.tokens);
        if is_decided {
            self.release(
                now,
                owner,
                Release {
                    key: acquire.key,
                    limit: acquire.limit,
                    tokens,
                },
            );
        } else {
            self.apply_grant(now, &acquire, Grant { tokens, ..grant }, Some(owner));
        }
        self.set_target(now, grant.id, None);
    }

    /// Decides the oldest waiters, and leases the remaining tokens. Each grant decides as many waiters as its acquire covered, so
    /// that none waits for a later acquire.
    fn apply_grant(&mut self, now: Micros, acquire: &Acquire, grant: Grant, owner: Option<Member>) {
        let Some(state) = self.keys.get_mut(&acquire.key) else {
            return;
        };
        state.requested -= acquire.tokens;
        state.level = ReportedLevel {
            owner: owner.map(|it| it.id),
            at: now,
            used: grant.used.into(),
            retry_after: grant.retry_after,
        };
        let poll_interval = match state.lease_target() {
            0 => 0,
            _ => self.random.random_range(POLL_INTERVAL),
        };
        let backoff = grant.retry_after.clamp(poll_interval, MAX_BACKOFF);
        state.exhausted_until = (grant.tokens < acquire.tokens).then_some(now + backoff);
        if grant.tokens > 0 {
            let expires = now + LEASE_LIFETIME;
            state.leases.push_back(Lease {
                tokens: grant.tokens,
                expires,
                owner,
            });
        }
        for _ in 0..acquire.tokens {
            let Some(waiter) = state.waiters.pop_front() else {
                break;
            };
            let decision = state
                .take_token(now)
                .unwrap_or_else(|| state.rejection(now));
            self.decisions.push((waiter, decision));
        }
        if grant.tokens > 0 && !state.leases.is_empty() {
            self.lease_timers
                .push_back((now + LEASE_LIFETIME, acquire.key));
        }
    }

    pub(super) fn release_expired_leases(&mut self, now: Micros, key: BucketKey) {
        while let Some(state) = self.keys.get_mut(&key)
            && let Some(lease) = state.leases.pop_front_if(|it| it.expires <= now)
        {
            let (limit, tokens) = (state.limit, lease.tokens);
            if let Some(owner) = lease.owner {
                self.release(now, owner, Release { key, limit, tokens });
            }
        }
    }

    fn release(&mut self, now: Micros, owner: Member, release: Release) {
        if owner.id == self.id {
            self.handle_release(now, &release);
        } else if release.tokens > 0 {
            self.outbox.send(owner.address, Message::Release(release));
        }
    }

    pub(super) fn remove_idle_keys(&mut self, now: Micros) {
        remove_idle(&mut self.keys, &mut self.key_cursor, |it| it.is_idle(now));
    }
}
