//! The table of known members, with its digests and the probe order.

use std::collections::HashMap;
use std::net::SocketAddr;

use rand::RngExt;
use rand::rngs::StdRng;
use uuid::Uuid;

use crate::identity::mix;
use crate::member::{GossipMember, MemberState};
use crate::message::BUCKETS;
use crate::record::MemberRecord;

/// The maximum number of members in the table. When it is full, members that left are evicted first, then those that have been
/// down longest.
pub const MAX_MEMBERS: usize = 20_000;

/// One member's entry in the peer table.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerEntry {
    pub(crate) record: MemberRecord,
    /// Protocol time of the last change of state.
    pub(crate) since: u64,
    /// The instance number of the process that used this id before the current one, or 0 if there was none.
    pub(crate) previous_instance: u32,
}

impl PeerEntry {
    pub(crate) fn member(&self) -> GossipMember {
        GossipMember {
            id: self.record.id,
            role: self.record.role,
            addr: self.record.addr,
            state: self.record.state(),
        }
    }
}

/// All known members except the local one, whether active or not. Also maintains the digests of the active members and the ring
/// that determines probe targets.
#[derive(Debug)]
pub(crate) struct PeerTable {
    slots: Vec<PeerEntry>,
    index: HashMap<Uuid, u32>,
    /// Maps a process's instance number to its member id.
    instances: HashMap<u32, Uuid>,
    active_count: usize,
    bucket_digests: [u32; BUCKETS],
    digest: u64,
    /// The sorted ids of the active members. All members derive the same ring.
    ring: Vec<Uuid>,
    capacity: usize,
}

impl PeerTable {
    pub(crate) fn new(capacity: usize) -> Self {
        Self {
            slots: Vec::new(),
            index: HashMap::new(),
            instances: HashMap::new(),
            active_count: 0,
            bucket_digests: [0; BUCKETS],
            digest: 0,
            ring: Vec::new(),
            capacity,
        }
    }

    pub(crate) fn reserve(&mut self, members: usize) {
        self.slots.reserve_exact(members);
        self.index.reserve(members);
        self.instances.reserve(members);
        self.ring.reserve_exact(members);
    }

    /// Returns the number of members that are alive or suspected.
    pub(crate) fn active_count(&self) -> usize {
        self.active_count
    }

    pub(crate) fn get(&self, id: Uuid) -> Option<&PeerEntry> {
        let slot = *self.index.get(&id)? as usize;
        self.slots.get(slot)
    }

    /// Returns the member whose process has this instance number.
    pub(crate) fn by_instance(&self, instance: u32) -> Option<&PeerEntry> {
        self.get(*self.instances.get(&instance)?)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &PeerEntry> {
        self.slots.iter()
    }

    /// Returns the digest of all active members, including `local` if it is given.
    pub(crate) fn digest(&self, local: Option<&MemberRecord>) -> u64 {
        local.map_or(self.digest, |local| {
            self.digest.wrapping_add(local.digest())
        })
    }

    /// Like [`Self::digest`], but returns one digest for each bucket.
    pub(crate) fn bucket_digests(&self, local: Option<&MemberRecord>) -> Vec<u32> {
        let mut bucket_digests = self.bucket_digests;
        if let Some(local) = local {
            let bucket_digest = &mut bucket_digests[bucket(local.id)];
            *bucket_digest = bucket_digest.wrapping_add(local.digest() as u32);
        }
        bucket_digests.to_vec()
    }

    /// Inserts or replaces a member's entry. Returns false if there is no room for a new member.
    pub(crate) fn put(&mut self, peer: PeerEntry) -> bool {
        if let Some(slot) = self.index.get(&peer.record.id) {
            let slot = *slot as usize;
            let old = std::mem::replace(&mut self.slots[slot], peer);
            self.remove_from_active(&old.record);
            if old.record.instance != peer.record.instance {
                self.instances.remove(&old.record.instance);
            }
        } else {
            if self.slots.len() >= self.capacity && !self.evict_inactive() {
                return false;
            }
            let slot = u32::try_from(self.slots.len()).unwrap_or(u32::MAX);
            self.index.insert(peer.record.id, slot);
            self.slots.push(peer);
        }
        self.instances.insert(peer.record.instance, peer.record.id);
        self.add_to_active(&peer.record);
        true
    }

    pub(crate) fn remove(&mut self, id: Uuid) {
        let Some(slot) = self.index.remove(&id) else {
            return;
        };
        let removed = self.slots.swap_remove(slot as usize);
        self.remove_from_active(&removed.record);
        self.instances.remove(&removed.record.instance);
        if let Some(moved) = self.slots.get(slot as usize) {
            self.index.insert(moved.record.id, slot);
        }
    }

    /// Returns the member that `local` probes in this round. All members use the same offset along the ring, so each is probed by
    /// exactly one other, provided that they agree on the member list and the round.
    pub(crate) fn probe_target(&self, local: Uuid, round: u32) -> Option<MemberRecord> {
        let others = self.ring.len();
        if others == 0 {
            return None;
        }
        let local_index = self.ring.partition_point(|id| *id < local);
        let step = 1 + mix(u64::from(round)) as usize % others;
        let index = (local_index + step) % (others + 1);
        let index = if index > local_index {
            index - 1
        } else {
            index
        };
        self.get(*self.ring.get(index)?).map(|peer| peer.record)
    }

    /// Returns up to `count` distinct random members that satisfy `predicate`.
    pub(crate) fn sample(
        &self,
        rng: &mut StdRng,
        count: usize,
        predicate: impl Fn(&MemberRecord) -> bool,
    ) -> Vec<MemberRecord> {
        let mut chosen: Vec<MemberRecord> = Vec::with_capacity(count);
        let try_add = |record: &MemberRecord, chosen: &mut Vec<MemberRecord>| {
            if predicate(record) && !chosen.iter().any(|it| it.id == record.id) {
                chosen.push(*record);
            }
        };
        // Random picks are cheap and usually suffice. Rare matches need the full scan below.
        for _ in 0..count * 4 {
            if self.slots.is_empty() || chosen.len() >= count {
                return chosen;
            }
            let slot = rng.random_range(0..self.slots.len());
            try_add(&self.slots[slot].record, &mut chosen);
        }
        if chosen.len() < count {
            let start = rng.random_range(0..self.slots.len());
            let rotated = self.slots[start..].iter().chain(&self.slots[..start]);
            for peer in rotated {
                try_add(&peer.record, &mut chosen);
                if chosen.len() >= count {
                    break;
                }
            }
        }
        chosen
    }

    pub(crate) fn has_active_at(&self, addr: SocketAddr) -> bool {
        let mut all = self.slots.iter().map(|peer| &peer.record);
        all.any(|record| record.addr == addr && record.state().is_active())
    }

    fn add_to_active(&mut self, record: &MemberRecord) {
        if record.state().is_active() {
            self.active_count += 1;
            if let Err(index) = self.ring.binary_search(&record.id) {
                self.ring.insert(index, record.id);
            }
            self.digest = self.digest.wrapping_add(record.digest());
            let bucket_digest = &mut self.bucket_digests[bucket(record.id)];
            *bucket_digest = bucket_digest.wrapping_add(record.digest() as u32);
        }
    }

    fn remove_from_active(&mut self, record: &MemberRecord) {
        if record.state().is_active() {
            self.active_count -= 1;
            if let Ok(index) = self.ring.binary_search(&record.id) {
                self.ring.remove(index);
            }
            self.digest = self.digest.wrapping_sub(record.digest());
            let bucket_digest = &mut self.bucket_digests[bucket(record.id)];
            *bucket_digest = bucket_digest.wrapping_sub(record.digest() as u32);
        }
    }

    fn evict_inactive(&mut self) -> bool {
        let oldest = |state: MemberState| {
            let of_state = self.slots.iter().filter(|p| p.record.state() == state);
            of_state.min_by_key(|p| p.since).map(|p| p.record.id)
        };
        let victim = oldest(MemberState::Left)
            .or_else(|| oldest(MemberState::Withdrawn))
            .or_else(|| oldest(MemberState::Down));
        if let Some(id) = victim {
            self.remove(id);
        }
        victim.is_some()
    }
}

/// Returns the digest bucket that an id belongs to.
pub(crate) fn bucket(id: Uuid) -> usize {
    crate::identity::MemberIdentity::tag(id) as usize % BUCKETS
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;
    use crate::identity::{MemberIdentity, MemberRole};
    use crate::record::StateClaim;

    fn peer(id: u128, claim: StateClaim, since: u64) -> PeerEntry {
        let member = MemberIdentity {
            id: Uuid::from_u128(id),
            role: MemberRole::Node,
            addr: ([127, 0, 0, 1], 7000).into(),
            incarnation: 1,
        };
        PeerEntry {
            record: MemberRecord::alive(member, 1).with_claim(claim),
            since,
            previous_instance: 0,
        }
    }

    #[test]
    fn a_full_table_evicts_left_members_first_and_never_active_ones() {
        let mut peers = PeerTable::new(3);
        peers.put(peer(1, StateClaim::Down { by: 0 }, 1));
        peers.put(peer(2, StateClaim::Alive, 2));
        peers.put(peer(3, StateClaim::Left, 3));
        for id in 4..7 {
            peers.put(peer(id, StateClaim::Alive, 4));
        }
        let mut ids: Vec<u128> = peers.iter().map(|p| p.record.id.as_u128()).collect();
        ids.sort_unstable();
        assert_eq!(ids, [2, 4, 5]);
    }

    #[test]
    fn digests_are_equal_where_the_same_members_live_whatever_came_before() {
        let (mut one, mut other) = (PeerTable::new(100), PeerTable::new(100));
        for id in 0..50 {
            one.put(peer(id, StateClaim::Alive, 1));
        }
        for id in (0..60).rev() {
            other.put(peer(id, StateClaim::Alive, 9));
        }
        assert_ne!(one.digest(None), other.digest(None));
        for id in 50..55 {
            other.put(peer(id, StateClaim::Down { by: 1 }, 9));
        }
        for id in 55..60 {
            other.remove(Uuid::from_u128(id));
        }
        other.put(peer(7, StateClaim::Suspect { by: 3 }, 9));
        assert_eq!(one.digest(None), other.digest(None));
        assert_eq!(one.bucket_digests(None), other.bucket_digests(None));
        assert_eq!((one.active_count(), other.active_count()), (50, 50));
    }

    #[test]
    fn everybody_who_lives_is_probed_once_in_a_round_and_by_all_in_turn() {
        let views: Vec<(Uuid, PeerTable)> = (0..20)
            .filter(|local| *local != 5)
            .map(|local| {
                let mut peers = PeerTable::new(100);
                // Each member learns of the others in a different order.
                for id in (0..20)
                    .map(|id| (id * 7 + local) % 20)
                    .filter(|id| *id != local)
                {
                    peers.put(peer(id, StateClaim::Alive, 1));
                }
                peers.put(peer(5, StateClaim::Down { by: 0 }, 1));
                (Uuid::from_u128(local), peers)
            })
            .collect();
        let mut pairs = std::collections::BTreeSet::new();
        for round in 0..400 {
            let mut probed = Vec::new();
            for (local, peers) in &views {
                let target = peers.probe_target(*local, round).unwrap().id;
                assert_ne!(target, *local, "round {round}");
                pairs.insert((*local, target));
                probed.push(target);
            }
            probed.sort_unstable();
            probed.dedup();
            assert_eq!(probed.len(), 19, "round {round}");
        }
        assert_eq!(pairs.len(), 19 * 18);
    }

    #[test]
    fn one_who_is_alone_probes_nobody_and_two_probe_each_other() {
        let mut peers = PeerTable::new(10);
        assert!(peers.probe_target(Uuid::from_u128(1), 3).is_none());
        peers.put(peer(2, StateClaim::Alive, 1));
        for local in [1, 3] {
            let target = peers.probe_target(Uuid::from_u128(local), 3).unwrap();
            assert_eq!(target.id, Uuid::from_u128(2));
        }
        peers.remove(Uuid::from_u128(2));
        assert!(peers.probe_target(Uuid::from_u128(1), 3).is_none());
    }

    #[test]
    fn a_sample_has_different_members_and_finds_the_rare_one() {
        let mut peers = PeerTable::new(1_000);
        for id in 0..500 {
            peers.put(peer(id, StateClaim::Alive, 1));
        }
        peers.put(peer(77, StateClaim::Left, 1));
        let mut rng = StdRng::seed_from_u64(1);
        let left = |record: &MemberRecord| record.state() == MemberState::Left;
        assert_eq!(peers.sample(&mut rng, 3, left).len(), 1);
        let mut some = peers.sample(&mut rng, 5, |_| true);
        some.dedup_by_key(|record| record.id);
        assert_eq!(some.len(), 5);
    }
}
