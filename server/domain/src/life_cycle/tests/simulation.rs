//! A randomised simulation in which nodes crash, return, flap and leave while the leader changes.

use super::*;

/// The real state of a simulated node, which the recorded state should converge to.
#[derive(Clone, Copy, PartialEq)]
enum ActualNodeState {
    Running,
    Silent,
    LeftGossip,
    /// The node's lease has expired.
    Withdrawn,
}

struct SeededRng(u64);

impl SeededRng {
    /// Returns a pseudo-random number less than `below`, using SplitMix64.
    fn next(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % below
    }
}

struct LifeCycleSimulation {
    group: TestCluster,
    actual: Vec<ActualNodeState>,
    silent_since: Vec<u64>,
    ever_seen: Vec<bool>,
    flaps: Vec<FlapHistory>,
    elected_ms: u64,
    /// Until this time, the leader's gossip view is stale and still shows silent nodes as alive.
    stale_until: u64,
    limit: u32,
}

impl LifeCycleSimulation {
    fn new(nodes: usize) -> Self {
        Self {
            group: TestCluster::bootstrapped(),
            actual: vec![ActualNodeState::Silent; nodes],
            silent_since: vec![START; nodes],
            ever_seen: vec![false; nodes],
            flaps: vec![FlapHistory::default(); nodes],
            elected_ms: START,
            stale_until: START,
            limit: MAX_NODES,
        }
    }

    fn number(index: usize) -> u128 {
        index as u128 + 1
    }

    /// Advances by 250 ms: running nodes register, then the leader plans and applies transitions, all of which must be legal.
    fn step(&mut self) {
        self.group.now += 250;
        let now = self.group.now;
        let mut observed = BTreeMap::new();
        for index in 0..self.actual.len() {
            let is_running = self.actual[index] == ActualNodeState::Running;
            let node = self.group.state.node(id(Self::number(index)));
            let seated = node
                .is_some_and(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
            if is_running && !seated {
                let _ = self.group.join(Self::number(index));
            }
            if is_running {
                self.silent_since[index] = now;
                self.ever_seen[index] = true;
            }
            let gossip = match self.actual[index] {
                ActualNodeState::Running => GossipLiveness::Alive,
                ActualNodeState::Silent if now < self.stale_until => GossipLiveness::Alive,
                ActualNodeState::Silent => GossipLiveness::Down,
                ActualNodeState::Withdrawn => GossipLiveness::Withdrawn,
                ActualNodeState::LeftGossip => GossipLiveness::Left,
            };
            let liveness = NodeLiveness {
                has_session: is_running,
                gossip,
                silent_ms: now - self.silent_since[index].max(self.elected_ms),
                ever_seen: self.ever_seen[index],
                left: gossip == GossipLiveness::Left,
                left_permanently: false,
                responded: is_running,
                blocked_ms: 0,
                flaps: self.flaps[index].count(now),
            };
            observed.insert(id(Self::number(index)), liveness);
        }
        for step in plan_life_cycle(&self.group.state, &observed, now, &settings()) {
            if let Command::SetNodeState {
                node_id, from, to, ..
            } = &step
            {
                assert!(is_legal(*from, *to), "{from:?} to {to:?}");
                let index = node_id.0.as_u128() as usize - 1;
                assert!(
                    *to != NodeState::Active || self.actual[index] == ActualNodeState::Running,
                    "node {index} is silent and was called active"
                );
                if *to == NodeState::Unreachable {
                    self.flaps[index].record(now);
                }
            }
            self.group.apply(step).expect("planned on this very state");
        }
        let seats_used = self.group.state.seats_used(now);
        assert!(
            seats_used <= self.limit,
            "{seats_used} seats of {}",
            self.limit
        );
    }

    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 250 {
            self.step();
        }
    }

    /// Asserts that every node's recorded state matches its actual state.
    fn assert_converged(&self, seed: u64) {
        let running = self
            .actual
            .iter()
            .filter(|it| **it == ActualNodeState::Running)
            .count();
        let active = self
            .group
            .state
            .nodes()
            .filter(|it| it.state == NodeState::Active);
        let active = active.count();
        assert_eq!(active, running.min(self.limit as usize), "seed {seed}");
        for (index, actual) in self.actual.iter().enumerate() {
            let node = self.group.state.node(id(Self::number(index)));
            let state = node.map(|it| it.state);
            match actual {
                ActualNodeState::Running => assert!(
                    !matches!(state, Some(NodeState::Unreachable)),
                    "seed {seed}"
                ),
                ActualNodeState::Silent | ActualNodeState::Withdrawn => assert!(
                    !matches!(state, Some(NodeState::Active | NodeState::Unreachable)),
                    "seed {seed}: node {index} is silent and {state:?}"
                ),
                ActualNodeState::LeftGossip => assert!(
                    matches!(state, None | Some(NodeState::Removed)),
                    "seed {seed}: node {index} left and is {state:?}"
                ),
            }
        }
    }
}

fn is_legal(from: NodeState, to: NodeState) -> bool {
    use NodeState::{Active, Down, Removed, Unreachable};
    matches!(
        (from, to),
        (Active, Unreachable) | (Unreachable, Active | Down) | (Down, Removed)
    )
}

#[test]
fn whatever_happens_states_converge_to_the_truth_and_seats_stay_within_the_limit() {
    for seed in 0..60 {
        let mut rng = SeededRng(seed);
        let mut simulation = LifeCycleSimulation::new(14);
        for _ in 0..30 {
            match rng.next(8) {
                // Half of the nodes are cut off, or all come back.
                0 => simulation
                    .actual
                    .iter_mut()
                    .step_by(2)
                    .for_each(|it| *it = ActualNodeState::Silent),
                1 => simulation
                    .actual
                    .iter_mut()
                    .for_each(|it| *it = ActualNodeState::Running),
                // Elect a new leader, which starts without any observations.
                2 => {
                    simulation.elected_ms = simulation.group.now;
                    simulation.stale_until = simulation.group.now + rng.next(8_000);
                    simulation.ever_seen.fill(false);
                    simulation.flaps.fill(FlapHistory::default());
                }
                _ => {
                    let index = rng.next(14) as usize;
                    simulation.actual[index] = match rng.next(5) {
                        0 => ActualNodeState::Silent,
                        1 => ActualNodeState::LeftGossip,
                        2 => ActualNodeState::Withdrawn,
                        _ => ActualNodeState::Running,
                    };
                }
            }
            simulation.run(rng.next(40_000));
        }
        // Allow for the slowest convergence: the flap delay, the grace period and a five-minute seat reservation.
        simulation.run(500_000);
        simulation.assert_converged(seed);
        for events in simulation
            .group
            .state
            .nodes()
            .map(|node| event_kinds(&simulation.group, node))
        {
            assert!(is_valid_sequence(&events), "seed {seed}: {events:?}");
        }
    }
}

/// A node's events, oldest first.
fn event_kinds(group: &TestCluster, node: &NodeRecord) -> Vec<EventKind> {
    let events = group.state.events();
    let mut kinds: Vec<_> = events
        .filter(|event| event.subject_id == Some(node.id.0))
        .map(|event| event.kind)
        .collect();
    kinds.reverse();
    kinds
}

/// Whether a node's events start with its joining, never repeat back to back, and reach `down` only through `unreachable`.
fn is_valid_sequence(events: &[EventKind]) -> bool {
    use EventKind::{NodeActive, NodeDown, NodeJoined, NodeRemoved, NodeUnreachable};
    let follows = |pair: &[EventKind]| {
        matches!(
            (pair[0], pair[1]),
            (NodeJoined | NodeActive, NodeUnreachable | NodeRemoved)
                | (NodeUnreachable, NodeActive | NodeDown | NodeRemoved)
                | (NodeDown, NodeActive | NodeRemoved)
                | (NodeRemoved, NodeActive)
        )
    };
    events.first() == Some(&NodeJoined) && events.windows(2).all(follows)
}

#[test]
fn a_hundred_nodes_that_restart_at_once_keep_their_ids_and_seats() {
    let mut simulation = LifeCycleSimulation::new(100);
    simulation.group.install_license(100);
    simulation.limit = 100;
    simulation.actual.fill(ActualNodeState::Running);
    simulation.run(1_000);
    simulation.actual.fill(ActualNodeState::Silent);
    simulation.run(20_000);
    simulation.actual.fill(ActualNodeState::Running);
    simulation.run(1_000);
    simulation.assert_converged(0);
    let held = simulation
        .group
        .state
        .nodes()
        .filter(|it| it.seat == SeatStatus::Held);
    assert_eq!(held.count(), 100);
}

#[test]
fn partitioned_nodes_keep_their_identity_after_healing() {
    let mut simulation = LifeCycleSimulation::new(10);
    simulation.actual.fill(ActualNodeState::Running);
    simulation.run(1_000);
    simulation.actual[..5].fill(ActualNodeState::Silent);
    simulation.run(120_000);
    let down = simulation
        .group
        .state
        .nodes()
        .filter(|it| it.state == NodeState::Down);
    assert_eq!(down.count(), 5);
    simulation.actual.fill(ActualNodeState::Running);
    simulation.run(2_000);
    simulation.assert_converged(0);
    assert_eq!(simulation.group.state.nodes().count(), 10);
}
