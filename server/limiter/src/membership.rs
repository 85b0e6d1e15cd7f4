//! The fleet's nodes, which of them respond, and which two hold each bucket.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::member_list::MemberList;
use crate::{BucketKey, MILLISECOND, Micros};

/// Keys are assigned to nodes in this many slots, so that the assignment can be cached.
const SLOTS: usize = 4_096;
/// A node that has received nothing during this many rounds of pings is isolated.
const MAX_SILENT_ROUNDS: u32 = 6;
/// A node that has started only receives copies of its buckets for this long, because the others learn of it at different times.
pub const WARM_UP_TIME: Micros = 1_500 * MILLISECOND;
/// Nodes end a warm-up at different times. For this long afterwards, any of them may still send acquires to the previous owner.
const SETTLING_TIME: Micros = 1_500 * MILLISECOND;
/// A node that has reported its stop is left out for this long, by when gossip has reported it too.
const STOPPING_TIME: Micros = 5_000 * MILLISECOND;

/// Identifies a node across its restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MemberId(#[serde(with = "postcard::fixint::le")] pub u64);

/// A node of the fleet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: MemberId,
    pub address: SocketAddr,
    /// False while gossip considers the node down. It then holds no buckets, but still counts towards the size of the fleet.
    pub is_alive: bool,
}

/// How much of the fleet a node can reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connectivity {
    pub members: usize,
    /// Includes the node itself.
    pub reachable: usize,
}

impl Connectivity {
    /// The share of each limit that the reachable nodes admit. Half of the fleet admits it all, so that clients do not notice dead
    /// nodes.
    pub fn share(self) -> f64 {
        if 2 * self.reachable >= self.members {
            1.0
        } else {
            self.reachable as f64 / self.members as f64
        }
    }
}

/// A slot's [`Replicas`], as indexes of members.
type ReplicaIndexes = [Option<u16>; MAX_REPLICAS];
/// The nodes that hold a bucket, in the order in which they decide about it: its owner and its deputy, and then any others that
/// may be its owner in another node's view, because nodes have just started.
pub(crate) type Replicas = [Option<Member>; MAX_REPLICAS];
const MAX_REPLICAS: usize = 7;

#[derive(Debug)]
struct Suspect {
    address: SocketAddr,
    /// The rounds of pings to which it has not responded.
    silent_rounds: u32,
}

#[derive(Debug)]
pub(crate) struct Membership {
    own_id: MemberId,
    members: MemberList,
    /// Each entry is valid only in the generation that it names, so that a change of members does not have to clear them all.
    replicas_by_slot: Vec<(u32, ReplicaIndexes)>,
    generation: u32,
    /// Members that did not respond. They are skipped until they do, because gossip takes seconds to notice a failure.
    suspects: BTreeMap<MemberId, Suspect>,
    /// The end of each started member's warm-up.
    warming: BTreeMap<MemberId, Micros>,
    /// The end of each member's settling time, which follows its warm-up.
    settling: BTreeMap<MemberId, Micros>,
    silent_rounds: u32,
    ping_cursor: usize,
}

impl Membership {
    pub fn new(own_id: MemberId) -> Self {
        Self {
            own_id,
            members: MemberList::default(),
            replicas_by_slot: vec![(0, [None; MAX_REPLICAS]); SLOTS],
            generation: 1,
            suspects: BTreeMap::new(),
            warming: BTreeMap::new(),
            settling: BTreeMap::new(),
            silent_rounds: 0,
            ping_cursor: mix(own_id.0) as u16 as usize,
        }
    }

    /// Returns whether the list has changed.
    pub fn set_members(&mut self, now: Micros, mut members: Arc<[Member]>) -> bool {
        if !members.is_sorted_by_key(|it| it.id) {
            Arc::make_mut(&mut members).sort_by_key(|it| it.id);
        }
        if *members == *self.members.listed() {
            return false;
        }
        // A member that was only cut off still has its buckets, and the first list says nothing about who is new.
        for member in members.iter().filter(|it| it.is_alive) {
            let is_known =
                self.members.get(member.id).is_some() || self.members.is_stopping(member.id);
            if !self.members.listed().is_empty() && !is_known {
                self.warming.insert(member.id, now + WARM_UP_TIME);
            }
        }
        self.members.set_listed(members);
        self.handle_change();
        true
    }

    fn handle_change(&mut self) {
        self.suspects.retain(|id, _| self.members.is_alive(*id));
        self.generation = self.generation.wrapping_add(1);
    }

    /// Makes a started node a member, unless this node limits by itself. Its warm-up must follow.
    pub fn add_started(&mut self, id: MemberId, address: SocketAddr) {
        if self.members.is_alive(id) {
            return;
        }
        self.members.cancel_stop(id);
        if !self.members.listed().is_empty() && !self.members.is_alive(id) {
            let is_alive = true;
            self.members.add_unlisted(Member {
                id,
                address,
                is_alive,
            });
        }
        self.warming.remove(&id);
        self.handle_change();
    }

    /// Returns whether the node was a member.
    pub fn remove_stopping(&mut self, now: Micros, id: MemberId) -> bool {
        let was_member = self.members.get(id).is_some();
        self.members.begin_stop(id, now + STOPPING_TIME);
        self.warming.remove(&id);
        self.handle_change();
        was_member
    }

    pub fn cancel_stop(&mut self, id: MemberId) {
        self.members.cancel_stop(id);
        self.handle_change();
    }

    /// Returns the nodes that reported their stop, and are still or again listed. They need a warm-up.
    pub fn end_stops(&mut self, now: Micros) -> Vec<MemberId> {
        let listed = self.members.expire_stops(now);
        if !listed.is_empty() {
            self.handle_change();
        }
        listed
    }

    /// Returns whether the member is alive and was not warming up before.
    pub fn start_warm_up(&mut self, now: Micros, id: MemberId) -> bool {
        let begins = self.members.is_alive(id) && !self.warming.contains_key(&id);
        if begins {
            self.warming.insert(id, now + WARM_UP_TIME);
            self.generation = self.generation.wrapping_add(1);
        }
        begins
    }

    pub fn is_warming(&self, id: MemberId) -> bool {
        self.warming.contains_key(&id)
    }

    fn is_new(&self, id: MemberId) -> bool {
        self.is_warming(id) || self.settling.contains_key(&id)
    }

    pub fn end_warm_ups(&mut self, now: Micros) {
        let mut has_changed = self.settling.extract_if(.., |_, end| *end <= now).count() > 0;
        for (id, _) in self.warming.extract_if(.., |_, end| *end <= now) {
            self.settling.insert(id, now + SETTLING_TIME);
            self.members.remove_unlisted(id);
            has_changed = true;
        }
        if has_changed {
            self.handle_change();
        }
    }

    /// Whether other nodes may consider another one the key's owner, or will in a moment.
    pub fn is_moving(&mut self, key: BucketKey) -> bool {
        let has_new_members = !self.warming.is_empty() || !self.settling.is_empty();
        self.members.is_stopping(self.own_id)
            || (has_new_members
                && self
                    .replicas(key)
                    .iter()
                    .flatten()
                    .any(|it| self.is_new(it.id)))
    }

    pub fn alive_peers(&self) -> impl Iterator<Item = &Member> {
        let alive = self.members.all().iter().filter(|it| it.is_alive);
        alive.filter(|it| it.id != self.own_id)
    }

    pub fn has_peers(&self) -> bool {
        self.members.all().iter().any(|it| it.id != self.own_id)
    }

    pub fn replicas(&mut self, key: BucketKey) -> Replicas {
        let slot = slot_of(key);
        if self.replicas_by_slot[slot].0 != self.generation {
            self.replicas_by_slot[slot] = (self.generation, self.rank_replicas(slot));
        }
        let indexes = self.replicas_by_slot[slot].1;
        indexes.map(|index| Some(self.members.all()[usize::from(index?)]))
    }

    fn rank_replicas(&self, slot: usize) -> ReplicaIndexes {
        let current = best::<2>(self.members.all(), slot, None, |id| !self.is_warming(id));
        let mut ranked = Vec::from(current);
        if !self.warming.is_empty() || !self.settling.is_empty() {
            let previous = best::<2>(self.members.all(), slot, None, |id| !self.is_new(id));
            ranked.extend(previous);
            ranked.extend(best::<3>(self.members.all(), slot, previous[1], |id| {
                self.is_new(id)
            }));
        }
        let mut indexes = [None; MAX_REPLICAS];
        for (position, (_, index)) in ranked
            .into_iter()
            .enumerate()
            .filter_map(|(at, it)| Some((at, it?)))
        {
            if !indexes.contains(&Some(index)) {
                indexes[position] = Some(index);
            }
        }
        indexes
    }

    /// The node that decides about the key now. Returns `None` if no replica responds.
    pub fn responsible_for(&mut self, key: BucketKey) -> Option<Member> {
        let (replicas, is_isolated) = (self.replicas(key), self.is_isolated());
        let mut members = replicas.into_iter().flatten();
        members
            .find(|it| it.id == self.own_id || !(is_isolated || self.suspects.contains_key(&it.id)))
            .or_else(|| self.substitute_for(key, replicas).filter(|_| !is_isolated))
    }

    /// The next member in rank, if all replicas have long been silent. Gossip misses a partition that a manager bridges.
    fn substitute_for(&self, key: BucketKey, replicas: Replicas) -> Option<Member> {
        let is_lost = |id| {
            self.suspects
                .get(&id)
                .is_some_and(|it| it.silent_rounds > MAX_SILENT_ROUNDS)
        };
        if replicas[0].is_none() || !replicas.iter().flatten().all(|it| is_lost(it.id)) {
            return None;
        }
        let members = self.members.all();
        let [next] = best(members, slot_of(key), None, |id| {
            !self.suspects.contains_key(&id)
        });
        Some(members[usize::from(next?.1)])
    }

    pub fn get(&self, id: MemberId) -> Option<Member> {
        self.members.get(id).copied()
    }

    /// Returns whether the member was not a suspect before.
    pub fn suspect(&mut self, Member { id, address, .. }: Member) -> bool {
        let is_new = self.members.is_alive(id) && !self.suspects.contains_key(&id);
        if is_new {
            self.suspects.insert(
                id,
                Suspect {
                    address,
                    silent_rounds: 0,
                },
            );
        }
        is_new
    }

    pub fn record_packet_from(&mut self, id: MemberId) {
        self.silent_rounds = 0;
        self.suspects.remove(&id);
    }

    /// Starts a round of pings, and returns their addresses: all suspects, and the next member in turn. The latter reveals blocked
    /// UDP even while gossip, which has another socket, works.
    pub fn next_ping_round(&mut self) -> Vec<SocketAddr> {
        let count = self.members.all().len();
        let mut indexes = (1..=count).map(|offset| (self.ping_cursor + offset) % count);
        let next = indexes.find(|it| {
            self.members.all()[*it].is_alive && self.members.all()[*it].id != self.own_id
        });
        self.ping_cursor = next.unwrap_or(0);
        self.silent_rounds = next.map_or(0, |_| self.silent_rounds.saturating_add(1));
        let next = next.map(|it| self.members.all()[it].address);
        let suspects = self.suspects.values_mut().map(|it| {
            it.silent_rounds = it.silent_rounds.saturating_add(1);
            it.address
        });
        suspects.chain(next).collect()
    }

    fn is_isolated(&self) -> bool {
        self.silent_rounds > MAX_SILENT_ROUNDS
    }

    pub fn connectivity(&self) -> Connectivity {
        let responding = if self.is_isolated() {
            0
        } else {
            self.members.alive_count() - self.suspects.len()
        };
        Connectivity {
            members: self.members.all().len().max(1),
            reachable: responding.max(1),
        }
    }
}

fn slot_of(key: BucketKey) -> usize {
    mix(key.0) as usize % SLOTS
}

/// A member's score for a slot, and its index.
type Rank = Option<(u64, u16)>;

/// Returns the highest ranks above `floor` among the alive members. Rendezvous hashing moves only the keys that a change of members
/// must move.
fn best<const N: usize>(
    members: &[Member],
    slot: usize,
    floor: Rank,
    is_eligible: impl Fn(MemberId) -> bool,
) -> [Rank; N] {
    let mut best = [None; N];
    for (index, member) in (0..=u16::MAX).zip(members).filter(|(_, it)| it.is_alive) {
        let candidate = Some((mix(member.id.0 ^ mix(slot as u64)), index));
        if candidate > best[N - 1].max(floor) && is_eligible(member.id) {
            best[N - 1] = candidate;
            best.sort_by_key(|it| Reverse(*it));
        }
    }
    best
}

/// The finalizer of SplitMix64. It is part of the protocol, because all nodes must choose the same owners.
pub(crate) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
