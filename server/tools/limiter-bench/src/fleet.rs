//! A fleet of engines on a simulated network.

use std::collections::{BTreeMap, HashMap};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::sync::Arc;

use krakend_limiter::{
    Admission, BucketKey, LimiterEngine, MILLISECOND, Member, MemberId, Micros, RateLimit, SECOND,
    WaiterId,
};
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::outcome::{IdealBucket, Outcome, SecondCounts};
use crate::scenario::{FAULT_TIME, Fault, Scenario};

/// The one-way delay within an availability zone.
pub const NETWORK_DELAY: Range<Micros> = 150..400;
/// Gossip declares a node down within this time.
const DETECTION_DELAY: Range<Micros> = 2_200 * MILLISECOND..2_700 * MILLISECOND;
/// Nodes learn of a joining or leaving node within this time, each at another moment.
const MEMBERSHIP_DELAY: Range<Micros> = 0..200 * MILLISECOND;
const REPLACEMENT_STEPS: usize = 4;
const PACKET_LOSS: f64 = 0.2;

enum Event {
    Request,
    FloodRequest,
    Packet {
        from: usize,
        to: usize,
        packet: Vec<u8>,
    },
    Timeout(usize),
    Members(usize, Arc<[Member]>),
    BeginFault,
    /// Step `n` ends the original nodes that step `n - 1` started successors for, and starts the next successors.
    ReplacementStep(usize),
    Stop(usize),
}

struct SimulatedNode {
    member: Member,
    /// `None` once the node has stopped.
    engine: Option<LimiterEngine>,
    /// Whether the node joins a running fleet, and has no list of members yet.
    is_starting: bool,
    scheduled_timeout: Micros,
    /// The arrival times of the measured key's waiting requests.
    waiters: HashMap<WaiterId, Micros>,
}

struct SimulatedFleet {
    scenario: Scenario,
    key: BucketKey,
    limit: RateLimit,
    ideal: IdealBucket,
    now: Micros,
    random: SmallRng,
    events: BTreeMap<(Micros, u64), Event>,
    last_event_id: u64,
    nodes: Vec<SimulatedNode>,
    /// The nodes to which the load balancer sends requests.
    serving: Vec<usize>,
    /// The nodes that have joined but are not ready yet, each with the position in `serving` that it will take.
    starting: Vec<(usize, usize)>,
    outcome: Outcome,
}

pub fn run(scenario: Scenario) -> Outcome {
    let mut random = SmallRng::seed_from_u64(scenario.seed);
    let mut fleet = SimulatedFleet {
        scenario,
        key: BucketKey(random.random()),
        limit: RateLimit::new(scenario.per_second, scenario.capacity).expect("a positive rate"),
        ideal: IdealBucket::new(&scenario),
        now: 0,
        random,
        events: BTreeMap::new(),
        last_event_id: 0,
        nodes: Vec::new(),
        serving: Vec::new(),
        starting: Vec::new(),
        outcome: Outcome::default(),
    };
    fleet.outcome.seconds = vec![SecondCounts::default(); scenario.seconds as usize];
    fleet.serving = (0..scenario.nodes).map(|_| fleet.start_node()).collect();
    fleet.announce(&fleet.serving.clone(), fleet.members(|_| true), 0..1);
    fleet.schedule(FAULT_TIME, Event::BeginFault);
    fleet.schedule_request(scenario.per_second * scenario.load, Event::Request);
    fleet.schedule_request(scenario.flood_per_second, Event::FloodRequest);
    while let Some(((time, _), event)) = fleet.events.pop_first()
        && time < (scenario.seconds + 1) * SECOND
    {
        fleet.now = time;
        fleet.handle(event);
    }
    fleet.finish()
}

impl SimulatedFleet {
    fn schedule(&mut self, delay: Micros, event: Event) {
        self.last_event_id += 1;
        self.events
            .insert((self.now + delay, self.last_event_id), event);
    }

    fn schedule_request(&mut self, per_second: f64, event: Event) {
        let delay = -(1.0 - self.random.random::<f64>()).ln() / per_second * SECOND as f64;
        if self.now as f64 + delay + 2.0 < (self.scenario.seconds * SECOND) as f64 {
            self.schedule((delay.round() as Micros).max(1), event);
        }
    }

    fn start_node(&mut self) -> usize {
        let (index, id) = (self.nodes.len(), MemberId(self.random.random()));
        self.nodes.push(SimulatedNode {
            member: Member {
                id,
                address: SocketAddr::from((Ipv4Addr::LOCALHOST, index as u16)),
                is_alive: true,
            },
            engine: Some(LimiterEngine::new(id, self.scenario.config)),
            is_starting: self.now > 0,
            scheduled_timeout: Micros::MAX,
            waiters: HashMap::new(),
        });
        index
    }

    fn members(&self, is_alive: impl Fn(usize) -> bool) -> Arc<[Member]> {
        let member = |index: &usize| Member {
            is_alive: is_alive(*index),
            ..self.nodes[*index].member
        };
        let all = self
            .serving
            .iter()
            .chain(self.starting.iter().map(|it| &it.0));
        let mut members: Vec<_> = all.map(member).collect();
        members.sort_by_key(|it| it.id);
        members.into()
    }

    fn announce(&mut self, nodes: &[usize], members: Arc<[Member]>, delay: Range<Micros>) {
        for node in nodes {
            let delay = self.random.random_range(delay.clone());
            self.schedule(delay, Event::Members(*node, members.clone()));
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Request => self.request(),
            Event::FloodRequest => {
                let (node, key, limit) = (
                    self.random_node(),
                    BucketKey(self.random.random()),
                    self.limit,
                );
                self.call(node, |engine, now| engine.admit(now, key, limit));
                self.schedule_request(self.scenario.flood_per_second, Event::FloodRequest);
            }
            Event::Packet { from, to, packet } => {
                let from = self.nodes[from].member.address;
                self.call(to, |engine, now| engine.handle_packet(now, from, &packet));
            }
            Event::Timeout(node) if self.nodes[node].scheduled_timeout == self.now => {
                self.nodes[node].scheduled_timeout = Micros::MAX;
                self.call(node, LimiterEngine::handle_timeout);
            }
            Event::Timeout(_) => {}
            Event::Members(node, members) => {
                self.call(node, |engine, now| engine.set_members(now, members));
                if std::mem::take(&mut self.nodes[node].is_starting) {
                    self.call(node, LimiterEngine::announce_start);
                }
            }
            Event::BeginFault => self.begin_fault(),
            Event::ReplacementStep(step) => self.replace(step),
            Event::Stop(node) => self.nodes[node].engine = None,
        }
    }

    fn random_node(&mut self) -> usize {
        self.serving[self.random.random_range(0..self.serving.len())]
    }

    fn request(&mut self) {
        let node = if self.scenario.is_on_one_node {
            self.serving[0]
        } else {
            self.random_node()
        };
        let (key, limit) = (self.key, self.limit);
        let admission = self.call(node, |engine, now| engine.admit(now, key, limit));
        let counts = &mut self.outcome.seconds[(self.now / SECOND) as usize];
        counts.offered += 1;
        counts.ideal += u64::from(self.ideal.admit(self.now));
        match admission.expect("a serving node runs") {
            Admission::Decided(decision) => counts.admitted += u64::from(decision.is_allowed()),
            Admission::Pending(waiter) => {
                counts.waited += 1;
                self.nodes[node].waiters.insert(waiter, self.now);
            }
        }
        self.schedule_request(
            self.scenario.per_second * self.scenario.load,
            Event::Request,
        );
    }

    /// Calls the node's engine if it runs, and then does what a node's driver does.
    fn call<T>(
        &mut self,
        index: usize,
        action: impl FnOnce(&mut LimiterEngine, Micros) -> T,
    ) -> Option<T> {
        let node = &mut self.nodes[index];
        let engine = node.engine.as_mut()?;
        let result = action(engine, self.now);
        for (waiter, decision) in engine.decisions() {
            if let Some(arrived) = node.waiters.remove(&waiter) {
                self.outcome.seconds[(arrived / SECOND) as usize].admitted +=
                    u64::from(decision.is_allowed());
                self.outcome.waits.push(self.now - arrived);
            }
        }
        let transmits: Vec<_> = engine.transmits().collect();
        let timeout = engine.next_timeout().max(self.now);
        if timeout < node.scheduled_timeout {
            node.scheduled_timeout = timeout;
            self.schedule(timeout - self.now, Event::Timeout(index));
        }
        for transmit in transmits {
            self.outcome.packets += 1;
            let (from, to, packet) = (index, transmit.to.port().into(), transmit.packet);
            if !self.is_dropped(from, to) {
                let delay = self.random.random_range(NETWORK_DELAY);
                self.schedule(delay, Event::Packet { from, to, packet });
            }
        }
        Some(result)
    }

    fn is_dropped(&mut self, from: usize, to: usize) -> bool {
        match self.scenario.fault {
            Fault::PacketLoss => self.random.random_bool(PACKET_LOSS),
            Fault::Partition => {
                self.now >= FAULT_TIME && is_in_minority(from) != is_in_minority(to)
            }
            Fault::UdpBlocked => self.now >= FAULT_TIME,
            _ => false,
        }
    }

    fn begin_fault(&mut self) {
        let all = self.serving.clone();
        match self.scenario.fault {
            Fault::OwnerKilled => {
                let key = self.key;
                let owner = self.call(0, |engine, _| engine.owner_of(key)).flatten();
                let index = self.nodes.iter().position(|it| Some(it.member.id) == owner);
                let index = index.expect("an owner");
                // The managers may be down, so the node stays in the list.
                self.announce(&all, self.members(|it| it != index), DETECTION_DELAY);
                self.nodes[index].engine = None;
                self.serving.retain(|it| *it != index);
            }
            Fault::PodsReplaced => {
                (0..=REPLACEMENT_STEPS).for_each(|step| {
                    self.schedule(step as u64 * SECOND, Event::ReplacementStep(step))
                });
            }
            Fault::Partition => {
                for side in [false, true] {
                    let is_on_side = |index| is_in_minority(index) == side;
                    let nodes: Vec<_> = all.iter().copied().filter(|it| is_on_side(*it)).collect();
                    self.announce(&nodes, self.members(is_on_side), DETECTION_DELAY);
                }
            }
            Fault::None | Fault::PacketLoss | Fault::UdpBlocked => {}
        }
    }

    /// As in a rolling update, a new node gets requests a second after it has joined, and its predecessor stops then.
    fn replace(&mut self, step: usize) {
        for (node, position) in std::mem::take(&mut self.starting) {
            let previous = std::mem::replace(&mut self.serving[position], node);
            self.call(previous, LimiterEngine::announce_stop);
            self.schedule(2 * MEMBERSHIP_DELAY.end, Event::Stop(previous));
        }
        for position in (0..self.serving.len()).filter(|it| it % REPLACEMENT_STEPS == step) {
            let node = self.start_node();
            self.starting.push((node, position));
        }
        let all = Vec::from_iter(0..self.nodes.len());
        self.announce(&all, self.members(|_| true), MEMBERSHIP_DELAY);
    }

    fn finish(mut self) -> Outcome {
        for node in &self.nodes {
            let Some(engine) = &node.engine else { continue };
            let (counters, connectivity) = (engine.counters(), engine.connectivity());
            self.outcome.undecided += node.waiters.len();
            self.outcome.max_entries = self
                .outcome
                .max_entries
                .max(counters.buckets + counters.keys);
            self.outcome.degraded_nodes +=
                usize::from(connectivity.reachable < connectivity.members);
        }
        self.outcome
    }
}

fn is_in_minority(node: usize) -> bool {
    node.is_multiple_of(3)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_overloaded_nodes_admit_about_what_the_ideal_bucket_does() {
        let total = run(Scenario::new(7, 3)).total();
        assert!(total.ideal < total.offered);
        assert!(total.admitted.abs_diff(total.ideal) < total.ideal / 20);
    }
}
