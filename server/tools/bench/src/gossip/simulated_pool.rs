//! Runs gossip engines on a simulated network. Delays, packet loss and failures all derive from one seed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::net::SocketAddr;

use krakend_gossip::{
    GossipConfig, GossipEngine, GossipEngineOptions, KeyRing, MemberEvent, MemberIdentity,
    MemberRole, MemberState, PacketKey,
};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// A min-heap entry: the virtual time in milliseconds, a sequence number that breaks ties, and a member index or packet slot.
type ScheduledEvent = Reverse<(u64, u64, usize)>;

pub struct SimulatedPool {
    pub now: u64,
    pub engines: Vec<Option<GossipEngine>>,
    /// Every time that a member was declared down, as (time, observer, member).
    pub downs: Vec<(u64, usize, usize)>,
    pub packets: u64,
    pub bytes: u64,
    loss: f64,
    polls: BinaryHeap<ScheduledEvent>,
    poll_deadlines: Vec<u64>,
    deliveries: BinaryHeap<ScheduledEvent>,
    packet_slots: Vec<Option<(usize, Vec<u8>)>>,
    free_slots: Vec<usize>,
    sequence: u64,
    rng: StdRng,
}

fn addr_of(index: usize) -> SocketAddr {
    let [_, _, high, low] = u32::try_from(index + 1).unwrap_or(0).to_be_bytes();
    ([10, 0, high, low], 7000).into()
}

fn index_of(addr: SocketAddr) -> usize {
    match addr.ip() {
        std::net::IpAddr::V4(ip) => u32::from(ip) as usize % (1 << 16) - 1,
        std::net::IpAddr::V6(_) => 0,
    }
}

fn identity(index: usize, bump: u64) -> MemberIdentity {
    MemberIdentity {
        id: uuid::Uuid::from_u128(index as u128 + 1),
        role: if index < 3 {
            MemberRole::Manager
        } else {
            MemberRole::Node
        },
        addr: addr_of(index),
        incarnation: bump,
    }
}

impl SimulatedPool {
    /// Creates a pool in which all members already know each other.
    pub fn new(members: usize, loss: f64, seed: u64) -> Self {
        let mut pool = Self {
            now: 0,
            engines: Vec::new(),
            downs: Vec::new(),
            packets: 0,
            bytes: 0,
            loss,
            polls: BinaryHeap::new(),
            poll_deadlines: vec![u64::MAX; members],
            deliveries: BinaryHeap::new(),
            packet_slots: Vec::new(),
            free_slots: Vec::new(),
            sequence: 0,
            rng: StdRng::seed_from_u64(seed),
        };
        let all: Vec<(MemberIdentity, u64)> = (0..members)
            .map(|index| (identity(index, 1_000_000), pool.rng.random()))
            .collect();
        for (member, instance) in &all {
            let mut engine = pool.engine(*member, *instance);
            engine.assume_alive(&all);
            pool.engines.push(Some(engine));
        }
        for index in 0..members {
            pool.schedule_poll(index);
        }
        pool
    }

    fn engine(&mut self, identity: MemberIdentity, instance: u64) -> GossipEngine {
        let keys = KeyRing::new(vec![PacketKey::new([1; 32])]).expect("one key is a ring");
        let start = GossipEngineOptions {
            identity,
            keys,
            config: GossipConfig::lan(),
            seed: self.rng.random(),
            instance,
            now_ms: self.now,
        };
        GossipEngine::new(start).expect("the default settings fit")
    }

    pub fn random_member(&mut self) -> usize {
        self.rng.random_range(0..self.engines.len())
    }

    /// Returns a random duration below `limit_ms`.
    pub fn random_ms(&mut self, limit_ms: u64) -> u64 {
        self.rng.random_range(0..limit_ms)
    }

    pub fn kill(&mut self, index: usize) {
        self.engines[index] = None;
    }

    /// Starts a member again; it joins through another one.
    pub fn restart(&mut self, index: usize) {
        let instance = self.rng.random();
        let engine = self.engine(identity(index, 1_000_000 + self.now), instance);
        self.engines[index] = Some(engine);
        let seed = (index + 1) % self.engines.len();
        self.drive(index, |engine, now| engine.join(now, &[addr_of(seed)]));
    }

    pub fn alive_count(&self) -> usize {
        self.engines.iter().flatten().count()
    }

    pub fn run(&mut self, for_ms: u64) {
        let until = self.now + for_ms;
        while self.step(until) {}
    }

    /// Processes the next event. Returns false if none is due by `until`.
    pub fn step(&mut self, until: u64) -> bool {
        let poll = self.polls.peek().map_or(u64::MAX, |Reverse((at, ..))| *at);
        let packet = self
            .deliveries
            .peek()
            .map_or(u64::MAX, |Reverse((at, ..))| *at);
        if poll.min(packet) > until {
            self.now = until;
            return false;
        }
        if packet <= poll {
            let Some(Reverse((at, _, slot))) = self.deliveries.pop() else {
                return false;
            };
            self.now = self.now.max(at);
            if let Some((to, bytes)) = self.packet_slots[slot].take() {
                self.free_slots.push(slot);
                self.drive(to, |engine, now| engine.handle_packet(now, &bytes));
            }
            return true;
        }
        let Some(Reverse((at, _, index))) = self.polls.pop() else {
            return false;
        };
        if self.poll_deadlines[index] == at {
            self.poll_deadlines[index] = u64::MAX;
            self.now = self.now.max(at);
            self.drive(index, |engine, now| engine.poll(now));
        }
        true
    }

    fn drive(&mut self, index: usize, drive: impl FnOnce(&mut GossipEngine, u64)) {
        let now = self.now;
        let Some(engine) = &mut self.engines[index] else {
            return;
        };
        drive(engine, now);
        let output = engine.take_output();
        for event in output.events {
            self.record_event(index, event);
        }
        for (to, packet) in output.packets {
            self.packets += 1;
            self.bytes += packet.len() as u64;
            if !self.rng.random_bool(self.loss) {
                self.schedule_delivery(index_of(to), packet.to_vec());
            }
        }
        self.schedule_poll(index);
    }

    fn record_event(&mut self, observer: usize, event: MemberEvent) {
        if event.state == MemberState::Down {
            let member = event.id.as_u128() as usize - 1;
            self.downs.push((self.now, observer, member));
        }
    }

    fn schedule_delivery(&mut self, to: usize, bytes: Vec<u8>) {
        let slot = self.free_slots.pop().unwrap_or_else(|| {
            self.packet_slots.push(None);
            self.packet_slots.len() - 1
        });
        self.packet_slots[slot] = Some((to, bytes));
        self.sequence += 1;
        let at = self.now + self.rng.random_range(1..=5);
        self.deliveries.push(Reverse((at, self.sequence, slot)));
    }

    fn schedule_poll(&mut self, index: usize) {
        let Some(engine) = &self.engines[index] else {
            return;
        };
        let next = engine.next_deadline_ms();
        if next < self.poll_deadlines[index] {
            self.poll_deadlines[index] = next;
            self.sequence += 1;
            self.polls.push(Reverse((next, self.sequence, index)));
        }
    }
}
