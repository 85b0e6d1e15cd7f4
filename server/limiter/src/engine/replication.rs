//! Copies buckets to their other replica, so that a limit survives its owner, and hands them over when the members change.

use std::collections::VecDeque;
use std::net::SocketAddr;

use super::{LimiterEngine, MAX_SWEEP_ENTRIES, remove_idle};
use crate::membership::{Replicas, mix};
use crate::message::{BucketUpdate, Message};
use crate::{BucketKey, MILLISECOND, MemberId, Micros};

/// A killed owner loses the consumption of this much time. A bucket that is full again by then is not replicated at all.
const REPLICATION_DELAY: Micros = 100 * MILLISECOND;
/// Updates are sent in steps of this interval, which fills packets, and keeps a handover from overflowing the receivers' sockets.
const STEP_INTERVAL: Micros = 10 * MILLISECOND;

#[derive(Debug, Default)]
pub(super) struct ReplicationState {
    /// The changed buckets, with the time at which each is due.
    queue: VecDeque<(Micros, BucketKey)>,
    /// A handover goes through the table backwards, and has this many buckets left. An eviction moves only the last bucket, so none
    /// is missed.
    handover_remaining: usize,
    /// The members that have lost their buckets, and get them again in this handover.
    restarted: Vec<MemberId>,
    next_step: Micros,
    idle_cursor: usize,
}

impl ReplicationState {
    pub fn next_timeout(&self) -> Option<Micros> {
        let due = match self.handover_remaining {
            0 => self.queue.front()?.0,
            _ => 0,
        };
        Some(due.max(self.next_step))
    }
}

impl LimiterEngine {
    /// Whether every bucket has been sent to its current replicas. A stopping node waits for this.
    pub fn is_replicated(&self) -> bool {
        self.replication.next_timeout().is_none()
    }

    /// Sends a member its buckets again, after a restart that was too quick for gossip to notice.
    pub fn handle_restart(&mut self, now: Micros, member: MemberId) {
        self.membership.cancel_stop(member);
        self.membership.start_warm_up(now, member);
        self.resend_buckets(now, member);
    }

    /// A member repeats that it is starting, so only the first report counts.
    pub(super) fn handle_start(&mut self, now: Micros, member: MemberId, address: SocketAddr) {
        self.membership.add_started(member, address);
        if self.membership.start_warm_up(now, member) {
            self.resend_buckets(now, member);
        }
    }

    /// Leaves out a member that has stopped, before gossip notices.
    pub fn handle_stop(&mut self, now: Micros, member: MemberId) {
        let was_member = self.membership.remove_stopping(now, member);
        if member == self.id {
            self.replication.queue.iter_mut().for_each(|it| it.0 = now);
        }
        if was_member || member == self.id {
            self.start_handover(now);
        }
    }

    fn resend_buckets(&mut self, now: Micros, member: MemberId) {
        if !self.table.buckets.is_empty() {
            self.replication.restarted.push(member);
            self.start_handover(now);
        }
    }

    /// While a bucket moves, two nodes may decide about it, so each must learn of the other's consumption at once.
    pub(super) fn replicate_change(&mut self, now: Micros, key: BucketKey) {
        if self.membership.is_moving(key) {
            if let Some(index) = self.table.buckets.get_index_of(&key) {
                self.send_update(now, index, true);
            }
        } else if let Some(bucket) = self.table.buckets.get_mut(&key)
            && !std::mem::replace(&mut bucket.is_queued_for_replication, true)
        {
            self.replication
                .queue
                .push_back((now + REPLICATION_DELAY, key));
        }
    }

    pub(super) fn start_handover(&mut self, now: Micros) {
        self.replication.handover_remaining = self.table.buckets.len();
        self.replication.next_step = now;
    }

    pub(super) fn replicate(&mut self, now: Micros) {
        if self.replication.next_timeout().is_none_or(|it| now < it) {
            return;
        }
        self.replication.next_step = now + STEP_INTERVAL;
        while let Some(key) = super::pop_due(&mut self.replication.queue, now) {
            if let Some(index) = self.table.buckets.get_index_of(&key) {
                self.table.buckets[index].is_queued_for_replication = false;
                self.send_update(now, index, true);
            }
        }
        let end = self
            .replication
            .handover_remaining
            .min(self.table.buckets.len());
        self.replication.handover_remaining = end.saturating_sub(MAX_SWEEP_ENTRIES);
        for index in self.replication.handover_remaining..end {
            self.send_update(now, index, false);
        }
        if self.replication.handover_remaining == 0 {
            self.replication.restarted.clear();
        }
    }

    /// Sends the bucket at `index` to its replicas if it has changed, or if they have.
    fn send_update(&mut self, now: Micros, index: usize, has_changed: bool) {
        let Some((key, bucket)) = self.table.buckets.get_index_mut(index) else {
            return;
        };
        // Fallback buckets have no replicas, and a queued bucket is about to be sent anyway.
        if !has_changed && (bucket.replicas_hash == 0 || bucket.is_queued_for_replication) {
            return;
        }
        let replicas = self.membership.replicas(*key);
        let previous_hash = std::mem::replace(&mut bucket.replicas_hash, hash(replicas));
        let update = bucket.take_update(now, *key);
        let is_lost = replicas
            .iter()
            .flatten()
            .any(|it| self.replication.restarted.contains(&it.id));
        if update.used > 0.0 && (has_changed || is_lost || previous_hash != bucket.replicas_hash) {
            for replica in replicas.into_iter().flatten().filter(|it| it.id != self.id) {
                self.outbox
                    .send(replica.address, Message::Replicate(update));
            }
        }
    }

    pub(super) fn handle_update(&mut self, now: Micros, update: &BucketUpdate) {
        let replicas = self.membership.replicas(update.key);
        let bucket = self.table.get_or_insert(now, update.key, &mut self.random);
        bucket.merge(now, update);
        bucket.replicas_hash = hash(replicas);
    }

    pub(super) fn remove_full_buckets(&mut self, now: Micros) {
        let cursor = &mut self.replication.idle_cursor;
        remove_idle(&mut self.table.buckets, cursor, |it| it.is_idle(now));
    }
}

/// Never 0, and the same if owner and deputy swap.
fn hash(replicas: Replicas) -> u32 {
    let ids = replicas.into_iter().flatten().map(|it| mix(it.id.0));
    ids.fold(0, |hash, id| hash ^ id) as u32 | 1
}
