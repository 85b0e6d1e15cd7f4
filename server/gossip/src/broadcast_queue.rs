//! The queue of membership updates that wait to be piggybacked on outgoing packets.

use std::collections::{BTreeMap, BTreeSet};

use uuid::Uuid;

use crate::record::{MemberRecord, StateClaim};

/// The maximum number of queued updates. When the queue is full, the most often transmitted one is dropped.
const CAPACITY: usize = 8_192;

/// A member id and an accuser's tag. A member has one queued update, except that a suspicion has one for each accuser, because
/// confirmations shorten its timeout.
type BroadcastKey = (Uuid, u32);

/// The updates to piggyback, the least often transmitted first.
#[derive(Debug, Default)]
pub(crate) struct BroadcastQueue {
    entries: BTreeMap<BroadcastKey, QueuedBroadcast>,
    order: BTreeSet<(u8, u64, BroadcastKey)>,
    sequence: u64,
}

#[derive(Debug)]
struct QueuedBroadcast {
    record: MemberRecord,
    transmissions: u8,
    sequence: u64,
}

impl BroadcastQueue {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Queues a record, and removes the queued records that it supersedes.
    pub(crate) fn add(&mut self, record: MemberRecord) {
        let all = (record.id, 0)..=(record.id, u32::MAX);
        let superseded: Vec<BroadcastKey> = self
            .entries
            .range(all)
            .filter(|(_, queued)| queued.record.precedence() <= record.precedence())
            .filter(|(_, queued)| !are_same_suspicion(&queued.record, &record))
            .map(|(key, _)| *key)
            .collect();
        for key in superseded {
            self.remove(key);
        }
        if self.entries.len() >= CAPACITY {
            let last = self.order.last().map(|(_, _, key)| *key);
            last.into_iter().for_each(|key| self.remove(key));
        }
        self.sequence += 1;
        let key = key_of(&record);
        self.remove(key);
        self.order.insert((0, self.sequence, key));
        let entry = QueuedBroadcast {
            record,
            transmissions: 0,
            sequence: self.sequence,
        };
        self.entries.insert(key, entry);
    }

    /// Removes all queued updates about this member.
    pub(crate) fn forget(&mut self, id: Uuid) {
        let keys: Vec<BroadcastKey> = self
            .entries
            .range((id, 0)..=(id, u32::MAX))
            .map(|(key, _)| *key)
            .collect();
        for key in keys {
            self.remove(key);
        }
    }

    /// Passes records to `try_write` until it returns false. A record is dropped after `limit` transmissions.
    pub(crate) fn fill(&mut self, limit: u8, mut try_write: impl FnMut(&MemberRecord) -> bool) {
        let mut sent = Vec::new();
        for (_, _, key) in &self.order {
            let Some(entry) = self.entries.get(key) else {
                continue;
            };
            if !try_write(&entry.record) {
                break;
            }
            sent.push(*key);
        }
        for key in sent {
            self.count_transmission(key, limit);
        }
    }

    fn count_transmission(&mut self, key: BroadcastKey, limit: u8) {
        let Some(entry) = self.entries.get_mut(&key) else {
            return;
        };
        self.order
            .remove(&(entry.transmissions, entry.sequence, key));
        entry.transmissions += 1;
        if entry.transmissions >= limit {
            self.entries.remove(&key);
        } else {
            self.order
                .insert((entry.transmissions, entry.sequence, key));
        }
    }

    fn remove(&mut self, key: BroadcastKey) {
        if let Some(entry) = self.entries.remove(&key) {
            self.order
                .remove(&(entry.transmissions, entry.sequence, key));
        }
    }
}

fn key_of(record: &MemberRecord) -> BroadcastKey {
    let by = match record.claim {
        StateClaim::Suspect { by } => by,
        _ => 0,
    };
    (record.id, by)
}

fn are_same_suspicion(queued: &MemberRecord, new: &MemberRecord) -> bool {
    matches!(
        (queued.claim, new.claim),
        (StateClaim::Suspect { .. }, StateClaim::Suspect { .. })
    ) && queued.incarnation == new.incarnation
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{MemberIdentity, MemberRole};

    fn record(id: u128, bump: u64, claim: StateClaim) -> MemberRecord {
        let member = MemberIdentity {
            id: Uuid::from_u128(id),
            role: MemberRole::Node,
            addr: ([127, 0, 0, 1], 7000).into(),
            incarnation: bump,
        };
        MemberRecord::alive(member, 1).with_claim(claim)
    }

    fn take(queue: &mut BroadcastQueue, max_records: usize, limit: u8) -> Vec<MemberRecord> {
        let mut taken = Vec::new();
        queue.fill(limit, |record| {
            let more = taken.len() < max_records;
            if more {
                taken.push(*record);
            }
            more
        });
        taken
    }

    #[test]
    fn news_goes_out_as_often_as_wanted_the_freshest_first() {
        let mut queue = BroadcastQueue::default();
        queue.add(record(1, 1, StateClaim::Alive));
        assert_eq!(take(&mut queue, 1, 3).len(), 1);
        queue.add(record(2, 1, StateClaim::Alive));
        assert_eq!(take(&mut queue, 1, 3)[0].id, Uuid::from_u128(2));
        assert_eq!(take(&mut queue, 9, 3).len(), 2);
        assert_eq!(take(&mut queue, 9, 3).len(), 2);
        assert!(take(&mut queue, 9, 3).is_empty() && queue.is_empty());
    }

    #[test]
    fn a_refutation_takes_the_place_of_all_accusations() {
        let mut queue = BroadcastQueue::default();
        queue.add(record(1, 5, StateClaim::Suspect { by: 7 }));
        queue.add(record(1, 5, StateClaim::Suspect { by: 8 }));
        assert_eq!(queue.entries.len(), 2);
        let refutation = record(1, 6, StateClaim::Alive);
        queue.add(refutation);
        assert_eq!(take(&mut queue, 9, 9), [refutation]);
    }

    #[test]
    fn a_full_queue_stays_full() {
        let mut queue = BroadcastQueue::default();
        for id in 0..CAPACITY as u128 + 10 {
            queue.add(record(id, 1, StateClaim::Alive));
        }
        assert_eq!(queue.entries.len(), CAPACITY);
        assert_eq!(queue.order.len(), CAPACITY);
    }
}
