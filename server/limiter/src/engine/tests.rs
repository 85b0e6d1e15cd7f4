//! Tests of single exchanges between engines. `krakend-limiter-bench` measures whole fleets.

mod member_changes;

use std::net::Ipv4Addr;
use std::time::Duration;

use super::*;
use crate::message::BucketUpdate;
use crate::{RateLimit, SECOND};

/// Engines on a network without delay. A node's index is its port.
struct TestFleet {
    engines: Vec<LimiterEngine>,
    now: Micros,
    /// Nodes that neither receive packets nor run timers.
    stalled: Vec<usize>,
    /// The packets that wait for a stalled node.
    queued: Vec<(usize, Transmit)>,
}

fn member(index: usize) -> Member {
    Member {
        id: MemberId(index as u64 + 1),
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, index as u16)),
        is_alive: true,
    }
}

fn hourly(tokens: u64) -> RateLimit {
    RateLimit::new(tokens as f64 / 3_600.0, tokens).unwrap()
}

impl TestFleet {
    fn new(nodes: usize) -> Self {
        let engines =
            (0..nodes).map(|it| LimiterEngine::new(member(it).id, LimiterConfig::default()));
        let mut fleet = Self {
            engines: engines.collect(),
            now: 0,
            stalled: Vec::new(),
            queued: Vec::new(),
        };
        fleet.set_members((0..nodes).map(member));
        fleet
    }

    fn set_members(&mut self, members: impl IntoIterator<Item = Member>) {
        let members: Arc<[Member]> = members.into_iter().collect();
        self.engines
            .iter_mut()
            .for_each(|it| it.set_members(self.now, members.clone()));
    }

    /// Replaces a node's engine with a new one, whose first list has these other nodes.
    fn start(&mut self, node: usize, others: std::ops::Range<usize>) {
        let mut engine = LimiterEngine::new(member(node).id, LimiterConfig::default());
        engine.set_members(self.now, others.map(member).collect());
        engine.announce_start(self.now);
        self.engines[node] = engine;
    }

    fn key_held_by(&mut self, owner: usize, deputy: usize) -> BucketKey {
        let replicas = [Some(member(owner)), Some(member(deputy))];
        (0..)
            .map(BucketKey)
            .find(|it| self.engines[0].membership.replicas(*it)[..2] == replicas)
            .unwrap()
    }

    /// Delivers the packets that have been sent so far, and returns whether there were any.
    fn deliver_once(&mut self) -> bool {
        for (from, engine) in self.engines.iter_mut().enumerate() {
            self.queued.extend(engine.transmits().map(|it| (from, it)));
        }
        let due: Vec<_> = self
            .queued
            .extract_if(.., |it| !self.stalled.contains(&it.1.to.port().into()))
            .collect();
        for (from, transmit) in &due {
            let engine = &mut self.engines[usize::from(transmit.to.port())];
            engine.handle_packet(self.now, member(*from).address, &transmit.packet);
        }
        !due.is_empty()
    }

    fn advance(&mut self, duration: Micros) {
        for _ in 0..duration / MILLISECOND {
            while self.deliver_once() {}
            self.now += MILLISECOND;
            let running = self
                .engines
                .iter_mut()
                .enumerate()
                .filter(|it| !self.stalled.contains(&it.0));
            running.for_each(|(_, it)| it.handle_timeout(self.now));
        }
    }

    fn request(&mut self, node: usize, key: BucketKey, limit: RateLimit) -> Decision {
        if let Admission::Decided(decision) = self.engines[node].admit(self.now, key, limit) {
            return decision;
        }
        while self.deliver_once() {}
        for _ in 0..50 {
            if let Some((_, decision)) = self.engines[node].decisions().next() {
                return decision;
            }
            self.advance(MILLISECOND);
        }
        panic!("no decision within 50 ms");
    }

    fn count_admitted(
        &mut self,
        node: usize,
        key: BucketKey,
        limit: RateLimit,
        requests: usize,
    ) -> usize {
        (0..requests)
            .filter(|_| self.request(node, key, limit).is_allowed())
            .count()
    }
}

#[test]
fn decisions_state_the_remaining_tokens_and_the_time_until_the_next() {
    let (mut fleet, limit) = (TestFleet::new(3), hourly(3));
    let decisions = [0, 1, 2, 0].map(|node| fleet.request(node, BucketKey(7), limit));
    assert_eq!(
        decisions[..3],
        [2, 1, 0].map(|remaining| Decision::Allow { remaining })
    );
    let Decision::Reject { retry_after } = decisions[3] else {
        panic!("{decisions:?}")
    };
    assert!(retry_after.abs_diff(Duration::from_secs(1_200)) < Duration::from_millis(1));
    fleet.now += retry_after.as_micros() as Micros;
    assert!(fleet.request(0, BucketKey(7), limit).is_allowed());
}

#[test]
fn a_burst_on_an_unknown_key_waits_for_one_round_trip() {
    let mut fleet = TestFleet::new(3);
    let (key, limit) = (
        fleet.key_held_by(1, 2),
        RateLimit::new(1_000.0, 1_000).unwrap(),
    );
    for _ in 0..1_500 {
        assert!(matches!(
            fleet.engines[0].admit(0, key, limit),
            Admission::Pending(_)
        ));
    }
    fleet.deliver_once();
    fleet.deliver_once();
    let decisions: Vec<_> = fleet.engines[0].decisions().collect();
    assert_eq!(
        (
            decisions.len(),
            decisions.iter().filter(|it| it.1.is_allowed()).count()
        ),
        (1_500, 1_000)
    );
}

#[test]
fn a_stalled_owner_charges_nothing_for_the_retries_that_its_deputy_served() {
    let mut fleet = TestFleet::new(3);
    let key = fleet.key_held_by(1, 2);
    fleet.stalled = vec![1];
    assert!(fleet.request(0, key, hourly(10)).is_allowed());
    assert!(fleet.engines[0].counters().retries >= 4);
    fleet.stalled.clear();
    fleet.advance(SECOND);
    assert_eq!(fleet.count_admitted(0, key, hourly(10), 20), 9);
}

#[test]
fn unused_tokens_return_to_the_owner() {
    let mut fleet = TestFleet::new(3);
    let (key, limit) = (
        fleet.key_held_by(1, 2),
        RateLimit::new(1_000.0, 10_000).unwrap(),
    );
    for _ in 0..1_000 {
        assert!(fleet.request(0, key, limit).is_allowed());
        fleet.advance(MILLISECOND);
    }
    assert!(fleet.engines[0].keys[&key].leased_tokens(fleet.now) >= 50);
    assert_eq!(fleet.count_admitted(2, key, limit, 5_000), 5_000);
    fleet.advance(300 * MILLISECOND);
    let Decision::Allow { remaining } = fleet.request(1, key, limit) else {
        panic!("rejected")
    };
    assert!(remaining >= 5_299, "{remaining}");
}

#[test]
fn a_changed_limit_keeps_the_share_that_is_used() {
    let mut fleet = TestFleet::new(3);
    assert_eq!(fleet.count_admitted(0, BucketKey(1), hourly(10), 6), 6);
    assert_eq!(fleet.count_admitted(1, BucketKey(1), hourly(100), 100), 40);
}

#[test]
fn a_deputy_continues_the_bucket_of_a_killed_owner() {
    let mut fleet = TestFleet::new(4);
    let key = fleet.key_held_by(1, 2);
    assert_eq!(fleet.count_admitted(0, key, hourly(10), 7), 7);
    fleet.advance(200 * MILLISECOND);
    fleet.stalled = vec![1];
    assert_eq!(fleet.count_admitted(3, key, hourly(10), 10), 3);
}

#[test]
fn a_minority_admits_its_share_unless_the_limit_allows_on_failure() {
    let mut fleet = TestFleet::new(10);
    fleet.set_members((0..10).map(|it| Member {
        is_alive: it < 2,
        ..member(it)
    }));
    assert_eq!(fleet.count_admitted(0, BucketKey(1), hourly(100), 200), 20);
    assert_eq!(
        fleet.count_admitted(0, BucketKey(2), hourly(100).allowing_on_failure(), 200),
        100
    );
}

#[test]
fn an_isolated_node_reports_it_stops_waiting_and_recovers() {
    let mut fleet = TestFleet::new(10);
    let key = fleet.key_held_by(1, 2);
    fleet.stalled = (1..10).collect();
    fleet.advance(2 * SECOND);
    assert_eq!(fleet.engines[0].connectivity().reachable, 1);
    let started = fleet.now;
    assert_eq!(
        (fleet.count_admitted(0, key, hourly(100), 100), fleet.now),
        (10, started)
    );
    fleet.stalled.clear();
    fleet.advance(SECOND);
    assert_eq!(fleet.engines[0].connectivity().reachable, 10);
    assert!(fleet.request(0, key, hourly(100)).is_allowed());
}

#[test]
fn idle_entries_are_removed() {
    let (mut fleet, limit) = (TestFleet::new(3), RateLimit::new(1.0, 1).unwrap());
    assert!((0..100).all(|key| fleet.request(0, BucketKey(key), limit).is_allowed()));
    fleet.advance(3 * SECOND);
    for engine in &fleet.engines {
        assert_eq!(
            (
                engine.counters().buckets,
                engine.counters().keys,
                engine.pending.len()
            ),
            (0, 0, 0)
        );
    }
}

#[test]
fn an_update_with_an_invalid_number_blocks_no_bucket() {
    for (used, consumed, refill_per_second) in [
        (f32::NAN, 0.0, 1.0),
        (0.0, f32::INFINITY, 1.0),
        (1.0, 0.0, 0.0),
        (1.0, 0.0, -1.0),
    ] {
        let mut fleet = TestFleet::new(2);
        let key = fleet.key_held_by(0, 1);
        let update = BucketUpdate {
            key,
            used,
            consumed,
            refill_per_second,
        };
        fleet.engines[1]
            .outbox
            .send(member(0).address, Message::Replicate(update));
        fleet.deliver_once();
        assert!(fleet.request(0, key, hourly(1)).is_allowed(), "{update:?}");
    }
}

#[test]
fn a_burst_over_several_nodes_gets_the_whole_capacity() {
    for (nodes, pause) in [(3, 0), (3, MILLISECOND), (10, 0), (10, 3 * MILLISECOND)] {
        let (mut fleet, limit) = (TestFleet::new(nodes), RateLimit::new(100.0, 100).unwrap());
        for round in 0..3 {
            for index in 0..100 {
                let decision = fleet.request(index * nodes / 100, BucketKey(1), limit);
                assert!(decision.is_allowed(), "{nodes} nodes: {round}, {index}");
                fleet.advance(pause);
            }
            fleet.advance(1_500 * MILLISECOND);
        }
    }
}

#[test]
fn a_node_that_receives_nothing_does_not_empty_the_buckets_of_the_others() {
    for (owner, deputy) in [(0, 2), (2, 0)] {
        let mut fleet = TestFleet::new(3);
        let key = fleet.key_held_by(owner, deputy);
        for _ in 0..3_000 {
            fleet.stalled = vec![2];
            fleet.advance(MILLISECOND);
            fleet.queued.retain(|it| it.1.to.port() != 2);
            fleet.engines[2].handle_timeout(fleet.now);
        }
        assert_eq!(fleet.count_admitted(2, key, hourly(30), 30), 10);
        fleet.advance(200 * MILLISECOND);
        fleet.engines[2].handle_timeout(fleet.now);
        fleet.advance(MILLISECOND);
        assert_eq!(fleet.count_admitted(1, key, hourly(30), 30), 20);
    }
}

#[test]
fn an_idle_client_refills_at_the_rate_of_a_raised_limit() {
    let mut fleet = TestFleet::new(3);
    let key = fleet.key_held_by(0, 1);
    assert_eq!(fleet.count_admitted(2, key, hourly(5), 10), 5);
    fleet.advance(2 * SECOND);
    assert_eq!(
        fleet.count_admitted(2, key, RateLimit::new(8.0, 8).unwrap(), 10),
        8
    );
}

#[test]
fn a_refunded_token_can_be_used_again() {
    for (members, node) in [(3, 0), (3, 1), (0, 2)] {
        let mut fleet = TestFleet::new(3);
        let key = fleet.key_held_by(0, 1);
        fleet.set_members((0..members).map(member));
        for _ in 0..10 {
            assert!(fleet.request(node, key, hourly(3)).is_allowed());
            fleet.engines[node].refund(fleet.now, key);
            fleet.advance(50 * MILLISECOND);
        }
        assert_eq!(fleet.count_admitted(2, key, hourly(3), 5), 3);
    }
}

#[test]
fn a_majority_admits_the_whole_limit_in_a_partition_that_gossip_misses() {
    let mut fleet = TestFleet::new(5);
    fleet.stalled = vec![3, 4];
    for round in 0..2 {
        for key in (0..100).map(|it| BucketKey(round * 100 + it)) {
            let admitted: usize = (0..3)
                .map(|node| fleet.count_admitted(node, key, hourly(12), 6))
                .sum();
            assert!(round == 0 || admitted == 12, "{key:?}: {admitted}");
        }
        fleet.advance(2 * SECOND);
    }
}
