//! The fleet's nodes, which of them respond, and which two hold each bucket.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::BucketKey;

/// Keys are assigned to nodes in this many slots, so that the assignment can be cached.
const SLOTS: usize = 4_096;
/// A node that has received nothing during this many rounds of pings is isolated.
const MAX_SILENT_ROUNDS: u32 = 6;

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

/// A slot's owner and its deputy, as indexes of members.
type ReplicaIndexes = [Option<u32>; 2];

#[derive(Debug)]
pub(crate) struct Membership {
    own_id: MemberId,
    /// Sorted by id.
    members: Arc<[Member]>,
    alive: usize,
    replicas_by_slot: Vec<Option<ReplicaIndexes>>,
    /// Members that did not respond. They are skipped until they do, because gossip takes seconds to notice a failure.
    suspects: BTreeMap<MemberId, SocketAddr>,
    silent_rounds: u32,
    ping_cursor: usize,
}

impl Membership {
    pub fn new(own_id: MemberId) -> Self {
        Self {
            own_id,
            members: Arc::new([]),
            alive: 0,
            replicas_by_slot: vec![None; SLOTS],
            suspects: BTreeMap::new(),
            silent_rounds: 0,
            ping_cursor: mix(own_id.0) as u16 as usize,
        }
    }

    /// Returns whether the list has changed.
    pub fn set_members(&mut self, mut members: Arc<[Member]>) -> bool {
        if !members.is_sorted_by_key(|it| it.id) {
            Arc::make_mut(&mut members).sort_by_key(|it| it.id);
        }
        if members == self.members {
            return false;
        }
        self.alive = members.iter().filter(|it| it.is_alive).count();
        self.suspects.retain(|id, _| is_alive(&members, *id));
        self.members = members;
        self.replicas_by_slot.fill(None);
        true
    }

    pub fn has_peers(&self) -> bool {
        self.members.iter().any(|it| it.id != self.own_id)
    }

    /// The key's owner and its deputy, by rendezvous hashing: a change of members moves only the keys that it must.
    pub fn replicas(&mut self, key: BucketKey) -> [Option<Member>; 2] {
        let (members, slot) = (&self.members, mix(key.0) as usize % SLOTS);
        let indexes = self.replicas_by_slot[slot].get_or_insert_with(|| {
            let alive = (0..).zip(members.iter()).filter(|(_, it)| it.is_alive);
            let mut best = [None; 2];
            for (index, member) in alive {
                let candidate = Some((mix(member.id.0 ^ mix(slot as u64)), index));
                if candidate > best[1] {
                    best[1] = candidate;
                    best.sort_by_key(|it| Reverse(*it));
                }
            }
            best.map(|it| it.map(|(_, index)| index))
        });
        indexes.map(|index| Some(members[index? as usize]))
    }

    /// The node that decides about the key now. Returns `None` if neither replica responds.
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

fn is_alive(members: &[Member], id: MemberId) -> bool {
    let found = members.binary_search_by_key(&id, |it| it.id);
    found.is_ok_and(|index| members[index].is_alive)
}

/// The finalizer of SplitMix64. It is part of the protocol, because all nodes must choose the same owners.
pub(crate) fn mix(mut value: u64) -> u64 {
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
