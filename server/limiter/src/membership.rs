//! The fleet's nodes, which of them respond, and which two hold each bucket.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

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
pub(crate) struct Membership {
    own_id: MemberId,
    /// The caller's list, sorted by id.
    listed: Arc<[Member]>,
    /// Started nodes that the list lacks or has as down. They are members during their warm-up, so that a node which stops right
    /// after them can hand over to them.
    unlisted: BTreeMap<MemberId, Member>,
    /// Both of these without the stopping ones, sorted by id.
    members: Arc<[Member]>,
    alive: usize,
    /// Each entry is valid only in the generation that it names, so that a change of members does not have to clear them all.
    replicas_by_slot: Vec<(u32, ReplicaIndexes)>,
    generation: u32,
    /// Members that did not respond. They are skipped until they do, because gossip takes seconds to notice a failure.
    suspects: BTreeMap<MemberId, SocketAddr>,
    /// The end of each started member's warm-up.
    warming: BTreeMap<MemberId, Micros>,
    /// The end of each member's settling time, which follows its warm-up.
    settling: BTreeMap<MemberId, Micros>,
    /// The nodes that have reported their stop, each with the time from which the list counts again.
    stopping: BTreeMap<MemberId, Micros>,
    silent_rounds: u32,
    ping_cursor: usize,
}

impl Membership {
    pub fn new(own_id: MemberId) -> Self {
        Self {
            own_id,
            listed: Arc::new([]),
            unlisted: BTreeMap::new(),
            members: Arc::new([]),
            alive: 0,
            replicas_by_slot: vec![(0, [None; MAX_REPLICAS]); SLOTS],
            generation: 1,
            suspects: BTreeMap::new(),
            warming: BTreeMap::new(),
            settling: BTreeMap::new(),
            stopping: BTreeMap::new(),
            silent_rounds: 0,
            ping_cursor: mix(own_id.0) as u16 as usize,
        }
    }

    /// Returns whether the list has changed.
    pub fn set_members(&mut self, now: Micros, mut members: Arc<[Member]>) -> bool {
        if !members.is_sorted_by_key(|it| it.id) {
            Arc::make_mut(&mut members).sort_by_key(|it| it.id);
        }
        if members == self.listed {
            return false;
        }
        // A member that was only cut off still has its buckets, and the first list says nothing about who is new.
        for member in members.iter().filter(|it| it.is_alive) {
            let is_known =
                find(&self.members, member.id).is_some() || self.stopping.contains_key(&member.id);
            if !self.members.is_empty() && !is_known {
                self.warming.insert(member.id, now + WARM_UP_TIME);
            }
            self.unlisted.remove(&member.id);
        }
        self.listed = members;
        self.rebuild();
        true
    }

    fn rebuild(&mut self) {
        self.members = self.listed.clone();
        if !self.unlisted.is_empty() || !self.stopping.is_empty() {
            let mut all = Vec::with_capacity(self.listed.len() + self.unlisted.len());
            let mut rest = &self.listed[..];
            for member in self.unlisted.values() {
                all.extend_from_slice(&rest[..rest.partition_point(|it| it.id < member.id)]);
                all.push(*member);
                rest = &rest[rest.partition_point(|it| it.id <= member.id)..];
            }
            all.extend_from_slice(rest);
            let mut stopping = self.stopping.keys().peekable();
            all.retain(|member| {
                while stopping.next_if(|id| **id < member.id).is_some() {}
                stopping.peek() != Some(&&member.id)
            });
            self.members = all.into();
        }
        self.alive = self.members.iter().filter(|it| it.is_alive).count();
        self.suspects.retain(|id, _| is_alive(&self.members, *id));
        self.generation = self.generation.wrapping_add(1);
    }

    /// Makes a started node a member, unless this node limits by itself. Its warm-up must follow.
    pub fn add_started(&mut self, id: MemberId, address: SocketAddr) {
        if self.stopping.remove(&id).is_some() {
            self.rebuild();
        }
        if !self.listed.is_empty() && !is_alive(&self.members, id) {
            let is_alive = true;
            self.unlisted.insert(
                id,
                Member {
                    id,
                    address,
                    is_alive,
                },
            );
            self.warming.remove(&id);
            self.rebuild();
        }
    }

    /// Returns whether the node was a member.
    pub fn remove_stopping(&mut self, now: Micros, id: MemberId) -> bool {
        let is_member = find(&self.members, id).is_some();
        self.stopping.entry(id).or_insert(now + STOPPING_TIME);
        self.warming.remove(&id);
        self.unlisted.remove(&id);
        if is_member {
            self.rebuild();
        }
        is_member
    }

    /// Returns the nodes that reported their stop, and are still or again listed. They need a warm-up.
    pub fn end_stops(&mut self, now: Micros) -> Vec<MemberId> {
        let ended = self
            .stopping
            .extract_if(.., |_, end| *end <= now)
            .map(|it| it.0);
        let listed: Vec<_> = ended
            .filter(|id| find(&self.listed, *id).is_some())
            .collect();
        if !listed.is_empty() {
            self.rebuild();
        }
        listed
    }

    /// Returns whether the member is alive and was not warming up before.
    pub fn start_warm_up(&mut self, now: Micros, id: MemberId) -> bool {
        let begins = is_alive(&self.members, id) && !self.warming.contains_key(&id);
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
            self.unlisted.remove(&id);
            has_changed = true;
        }
        if has_changed {
            self.rebuild();
        }
    }

    /// Whether other nodes may consider another one the key's owner, or will in a moment.
    pub fn is_moving(&mut self, key: BucketKey) -> bool {
        if self.warming.is_empty() && self.settling.is_empty() && self.stopping.is_empty() {
            return false;
        }
        let mut replicas = self.replicas(key).into_iter().flatten();
        !is_alive(&self.members, self.own_id) || replicas.any(|it| self.is_new(it.id))
    }

    pub fn alive_peers(&self) -> impl Iterator<Item = &Member> {
        let alive = self.members.iter().filter(|it| it.is_alive);
        alive.filter(|it| it.id != self.own_id)
    }

    pub fn has_peers(&self) -> bool {
        self.members.iter().any(|it| it.id != self.own_id)
    }

    pub fn replicas(&mut self, key: BucketKey) -> Replicas {
        let slot = mix(key.0) as usize % SLOTS;
        if self.replicas_by_slot[slot].0 != self.generation {
            self.replicas_by_slot[slot] = (self.generation, self.rank_replicas(slot));
        }
        let indexes = self.replicas_by_slot[slot].1;
        indexes.map(|index| Some(self.members[usize::from(index?)]))
    }

    fn rank_replicas(&self, slot: usize) -> ReplicaIndexes {
        let current = best::<2>(&self.members, slot, None, |id| !self.is_warming(id));
        let mut ranked = Vec::from(current);
        if !self.warming.is_empty() || !self.settling.is_empty() {
            let previous = best::<2>(&self.members, slot, None, |id| !self.is_new(id));
            ranked.extend(previous);
            ranked.extend(best::<3>(&self.members, slot, previous[1], |id| {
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
        let mut replicas = self.replicas(key).into_iter().flatten();
        let is_isolated = self.is_isolated();
        replicas
            .find(|it| it.id == self.own_id || !(is_isolated || self.suspects.contains_key(&it.id)))
    }

    /// Returns whether the member was not a suspect before.
    pub fn suspect(&mut self, member: Member) -> bool {
        is_alive(&self.members, member.id)
            && self.suspects.insert(member.id, member.address).is_none()
    }

    pub fn record_packet_from(&mut self, id: MemberId) {
        self.silent_rounds = 0;
        self.suspects.remove(&id);
    }

    /// Starts a round of pings, and returns their addresses: all suspects, and the next member in turn. The latter reveals blocked
    /// UDP even while gossip, which has another socket, works.
    pub fn next_ping_round(&mut self) -> Vec<SocketAddr> {
        let count = self.members.len();
        let mut indexes = (1..=count).map(|offset| (self.ping_cursor + offset) % count);
        let next =
            indexes.find(|it| self.members[*it].is_alive && self.members[*it].id != self.own_id);
        self.ping_cursor = next.unwrap_or(0);
        self.silent_rounds = next.map_or(0, |_| self.silent_rounds.saturating_add(1));
        let next = next.map(|it| self.members[it].address);
        self.suspects.values().copied().chain(next).collect()
    }

    fn is_isolated(&self) -> bool {
        self.silent_rounds > MAX_SILENT_ROUNDS
    }

    pub fn connectivity(&self) -> Connectivity {
        let responding = if self.is_isolated() {
            0
        } else {
            self.alive - self.suspects.len()
        };
        Connectivity {
            members: self.members.len().max(1),
            reachable: responding.max(1),
        }
    }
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

fn find(members: &[Member], id: MemberId) -> Option<&Member> {
    let index = members.binary_search_by_key(&id, |it| it.id).ok()?;
    Some(&members[index])
}

fn is_alive(members: &[Member], id: MemberId) -> bool {
    find(members, id).is_some_and(|it| it.is_alive)
}

/// The finalizer of SplitMix64. It is part of the protocol, because all nodes must choose the same owners.
pub(crate) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
