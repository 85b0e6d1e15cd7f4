//! Authenticates the limiter's packets. They are not encrypted, because they carry only keyed hashes and counts.
//!
//! A packet is the sender's id, the id of its run, a counter, the payload, and a truncated HMAC-SHA256 that also covers the
//! receiver's id. A packet that arrives after a later one is dropped like a replay, which the protocol treats as a loss.

use std::collections::HashMap;
use std::net::SocketAddr;

use hmac::{Hmac, KeyInit as _, Mac as _};
use indexmap::IndexMap;
use sha2::Sha256;

use crate::{MAX_PACKET_BYTES, Member, MemberId};

const HEADER_BYTES: usize = 24;
const TAG_BYTES: usize = 16;
/// The size of the largest datagram.
pub const MAX_SEALED_BYTES: usize = HEADER_BYTES + MAX_PACKET_BYTES + TAG_BYTES;
/// Beyond this number of runs, the older half is forgotten.
const MAX_SENDERS: usize = 20_000;

/// Seals and opens the packets of one run of a node.
#[derive(Debug)]
pub struct PacketAuthenticator {
    id: MemberId,
    run: u64,
    counter: u64,
    /// The first one seals.
    keys: Vec<Hmac<Sha256>>,
    members: HashMap<SocketAddr, MemberId>,
    /// The highest counter of each sender's run.
    counters: IndexMap<(MemberId, u64), u64>,
    /// The last sender at each address. A node that has just joined sends before it is a member, perhaps from a dead one's address.
    senders: IndexMap<SocketAddr, MemberId>,
}

/// An authentic packet.
#[derive(Debug, PartialEq, Eq)]
pub struct OpenedPacket<'p> {
    pub payload: &'p [u8],
    /// The sender, if this is the first packet of its new run.
    pub restarted: Option<MemberId>,
    /// Another member, if the sender has just taken its address.
    pub replaced: Option<MemberId>,
}

impl PacketAuthenticator {
    /// `run` must be random. Without keys, nothing is sealed or opened.
    pub fn new(id: MemberId, run: u64) -> Self {
        Self {
            id,
            run,
            counter: 0,
            keys: Vec::new(),
            members: HashMap::new(),
            counters: IndexMap::new(),
            senders: IndexMap::new(),
        }
    }

    /// Derives this fleet's keys from secrets that other fleets and protocols use too.
    pub fn set_keys(&mut self, secrets: &[[u8; 32]], fleet_seed: &[u8]) {
        let derive = |secret: &[u8; 32]| {
            let mac = Hmac::<Sha256>::new_from_slice(secret).ok()?;
            let key = mac
                .chain_update(b"limiter packets")
                .chain_update(fleet_seed);
            Hmac::new_from_slice(&key.finalize().into_bytes()).ok()
        };
        self.keys = secrets.iter().filter_map(derive).collect();
    }

    pub fn set_members(&mut self, members: &[Member]) {
        // A dead node's address may belong to its successor.
        let alive = members.iter().filter(|it| it.is_alive);
        let members: HashMap<_, _> = alive.map(|it| (it.address, it.id)).collect();
        for (address, id) in &members {
            if self.members.get(address) != Some(id) {
                self.senders.swap_remove(address);
            }
        }
        self.members = members;
    }

    /// Returns `None` if no node is known at this address.
    pub fn seal(&mut self, to: SocketAddr, payload: &[u8]) -> Option<Vec<u8>> {
        let receiver = self.senders.get(&to).or(self.members.get(&to))?;
        self.counter += 1;
        let header = [self.id.0, self.run, self.counter].map(u64::to_le_bytes);
        let mut packet = [header.as_flattened(), payload].concat();
        let tag = mac(self.keys.first()?, *receiver, &packet).finalize();
        packet.extend(&tag.into_bytes()[..TAG_BYTES]);
        Some(packet)
    }

    /// Returns `None` for a packet that is forged, replayed or meant for another node.
    pub fn open<'p>(&mut self, from: SocketAddr, packet: &'p [u8]) -> Option<OpenedPacket<'p>> {
        let (signed, tag) = packet.split_last_chunk::<TAG_BYTES>()?;
        let (sender, rest) = signed.split_first_chunk()?;
        let (run, rest) = rest.split_first_chunk()?;
        let (counter, payload) = rest.split_first_chunk()?;
        let [sender, run, counter] = [*sender, *run, *counter].map(u64::from_le_bytes);
        let is_authentic = |key| mac(key, self.id, signed).verify_truncated_left(tag).is_ok();
        let (sender, mut keys) = (MemberId(sender), self.keys.iter());
        let previous = self.counters.get(&(sender, run)).copied();
        if previous >= Some(counter) || !keys.any(is_authentic) {
            return None;
        }
        let has_restarted = previous.is_none() && self.counters.keys().any(|it| it.0 == sender);
        forget_older_half(&mut self.counters);
        forget_older_half(&mut self.senders);
        self.counters.insert((sender, run), counter);
        self.senders.insert(from, sender);
        Some(OpenedPacket {
            payload,
            restarted: has_restarted.then_some(sender),
            replaced: self
                .members
                .get(&from)
                .copied()
                .filter(|it| previous.is_none() && ![sender, self.id].contains(it)),
        })
    }
}

fn mac(key: &Hmac<Sha256>, receiver: MemberId, signed: &[u8]) -> Hmac<Sha256> {
    key.clone()
        .chain_update(receiver.0.to_le_bytes())
        .chain_update(signed)
}

fn forget_older_half<K, V>(entries: &mut IndexMap<K, V>) {
    if entries.len() >= MAX_SENDERS {
        entries.drain(..MAX_SENDERS / 2);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(id: u16) -> SocketAddr {
        ([127, 0, 0, 1], id).into()
    }

    fn node(id: u64, run: u64, secrets: &[[u8; 32]], fleet: &[u8]) -> PacketAuthenticator {
        let mut node = PacketAuthenticator::new(MemberId(id), run);
        node.set_keys(secrets, fleet);
        node.set_members(&[Member {
            id: MemberId(2),
            address: address(2),
            is_alive: true,
        }]);
        node
    }

    #[test]
    fn only_the_receiver_in_the_same_fleet_opens_an_unchanged_packet_and_only_once() {
        let packet = node(1, 7, &[[1; 32]], b"a")
            .seal(address(2), b"hi")
            .expect("sealed");
        for (id, secret, fleet) in [(3, [1; 32], b"a"), (2, [9; 32], b"a"), (2, [1; 32], b"b")] {
            assert_eq!(
                node(id, 8, &[secret], fleet).open(address(1), &packet),
                None
            );
        }
        let mut receiver = node(2, 8, &[[9; 32], [1; 32]], b"a");
        for index in 0..packet.len() {
            let mut changed = packet.clone();
            changed[index] ^= 1;
            assert_eq!(receiver.open(address(1), &changed), None, "byte {index}");
        }
        assert!(receiver.seal(address(1), b"").is_none());
        let opened = receiver.open(address(1), &packet).expect("authentic");
        assert_eq!((opened.payload, opened.restarted), (&b"hi"[..], None));
        assert_eq!(receiver.open(address(1), &packet), None);
        assert!(
            receiver.seal(address(1), b"").is_some(),
            "a sender gets responses"
        );
    }

    #[test]
    fn a_node_at_the_address_of_a_listed_one_replaces_it_and_can_open_the_responses() {
        let [mut listener, mut successor] = [2, 3].map(|id| node(id, 7, &[[1; 32]], b"a"));
        listener.set_members(&[Member {
            id: MemberId(1),
            address: address(1),
            is_alive: true,
        }]);
        let packet = successor.seal(address(2), b"").expect("sealed");
        let opened = listener.open(address(1), &packet).expect("authentic");
        assert_eq!(opened.replaced, Some(MemberId(1)));
        let response = listener.seal(address(1), b"").expect("sealed");
        assert!(successor.open(address(2), &response).is_some());
    }

    #[test]
    fn a_new_run_is_reported_and_does_not_reopen_the_packets_of_the_old_one() {
        let [old, new] = [7, 8].map(|run| {
            node(1, run, &[[1; 32]], b"a")
                .seal(address(2), b"")
                .expect("sealed")
        });
        let mut receiver = node(2, 9, &[[1; 32]], b"a");
        let restarts =
            [&old, &new, &old].map(|it| receiver.open(address(1), it).map(|it| it.restarted));
        assert_eq!(restarts, [Some(None), Some(Some(MemberId(1))), None]);
    }
}
