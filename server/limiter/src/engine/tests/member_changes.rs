//! Tests of buckets while nodes start and stop.

use super::*;

#[test]
fn idle_buckets_survive_the_replacement_of_all_nodes_at_once() {
    let mut fleet = TestFleet::new(6);
    fleet.set_members((0..3).map(member));
    let keys = (0..5_000).map(BucketKey);
    assert!(
        keys.clone()
            .all(|key| fleet.count_admitted(0, key, hourly(3), 2) == 2)
    );
    fleet.advance(SECOND);
    fleet.set_members((3..6).map(member));
    assert!(!fleet.engines[0].is_replicated());
    fleet.advance(100 * MILLISECOND);
    assert!(fleet.engines.iter().all(LimiterEngine::is_replicated));
    fleet.stalled = vec![0, 1, 2];
    assert!(
        keys.into_iter()
            .all(|key| fleet.count_admitted(3, key, hourly(3), 2) == 1)
    );
}

#[test]
fn an_owner_that_restarts_unnoticed_admits_nothing_before_it_has_its_buckets_back() {
    let mut fleet = TestFleet::new(3);
    let key = fleet.key_held_by(0, 1);
    assert_eq!(fleet.count_admitted(0, key, hourly(5), 10), 5);
    fleet.advance(SECOND);
    fleet.start(0, 1..3);
    fleet.deliver_once();
    assert_eq!(fleet.count_admitted(2, key, hourly(5), 10), 0);
    fleet.advance(2 * SECOND);
    fleet.set_members((0..3).map(member));
    fleet.stalled = vec![1, 2];
    assert_eq!(fleet.count_admitted(0, key, hourly(5), 10), 0);
}

#[test]
fn new_nodes_decide_nothing_until_the_previous_owner_has_learned_of_them() {
    let mut fleet = TestFleet::new(6);
    let keys = Vec::from_iter((0..200).map(BucketKey));
    fleet.set_members((0..3).map(member));
    for key in &keys {
        assert_eq!(fleet.count_admitted(0, *key, hourly(2), 2), 2);
    }
    fleet.advance(SECOND);
    let admits_any = |fleet: &mut TestFleet, node| {
        let mut keys = keys.iter();
        keys.any(|key| fleet.request(node, *key, hourly(2)).is_allowed())
    };
    fleet.start(3, 0..3);
    fleet.start(4, 0..4);
    fleet.start(5, 0..5);
    fleet.engines[1].set_members(fleet.now, (0..6).map(member).collect());
    while fleet.deliver_once() {}
    assert!(!admits_any(&mut fleet, 1) && !admits_any(&mut fleet, 5));
    fleet.advance(SECOND);
    fleet.set_members((0..6).map(member));
    fleet.advance(2 * SECOND);
    fleet.set_members((3..6).map(member));
    fleet.advance(100 * MILLISECOND);
    assert!(!admits_any(&mut fleet, 4));
}

#[test]
fn a_node_that_stops_hands_over_to_one_that_has_just_started_and_is_not_listed_yet() {
    let mut fleet = TestFleet::new(2);
    fleet.set_members([member(0)]);
    assert_eq!(fleet.count_admitted(0, BucketKey(1), hourly(3), 5), 3);
    fleet.advance(SECOND);
    fleet.start(1, 0..1);
    fleet.deliver_once();
    fleet.engines[0].announce_stop(fleet.now);
    fleet.advance(20 * MILLISECOND);
    fleet.stalled = vec![0];
    fleet.set_members([member(1)]);
    assert_eq!(fleet.count_admitted(1, BucketKey(1), hourly(3), 5), 0);
}

#[test]
fn a_node_that_missed_the_start_of_two_others_still_gets_no_tokens_from_them() {
    let mut fleet = TestFleet::new(4);
    let keys = Vec::from_iter((0..100).map(BucketKey));
    fleet.set_members([member(3)]);
    for key in &keys {
        assert_eq!(fleet.count_admitted(3, *key, hourly(1), 2), 1);
    }
    fleet.start(0, 1..4);
    fleet.engines[0].transmits().for_each(drop);
    fleet.start(1, 3..4);
    fleet.start(2, 3..4);
    assert!(
        keys.iter()
            .all(|key| !fleet.request(0, *key, hourly(1)).is_allowed())
    );
}

#[test]
fn a_small_limit_stays_exact_while_the_nodes_disagree_about_the_end_of_a_warm_up() {
    let mut fleet = TestFleet::new(6);
    fleet.set_members((0..3).map(member));
    (3..6).for_each(|node| fleet.start(node, 0..6));
    for step in 0..50 {
        // Each node learns of the new ones at another time, because their reports are lost.
        if step == 0 {
            (3..6).for_each(|node| fleet.engines[node].transmits().for_each(drop));
        }
        if step % 3 == 0 && step < 9 {
            fleet.engines[step / 3].set_members(fleet.now, (0..6).map(member).collect());
        }
        fleet.advance(100 * MILLISECOND);
        for key in (0..40)
            .map(|it| BucketKey(step as u64 * 40 + it))
            .filter(|_| step >= 9)
        {
            let admitted = (0..12).filter(|it| {
                while fleet.deliver_once() {}
                fleet.request(it % 6, key, hourly(5)).is_allowed()
            });
            assert_eq!(admitted.count(), 5, "step {step}, {key:?}");
        }
    }
}

#[test]
fn buckets_survive_when_most_nodes_stop_together() {
    let mut fleet = TestFleet::new(7);
    let keys = Vec::from_iter((0..200).map(BucketKey));
    for key in &keys {
        assert_eq!(fleet.count_admitted(0, *key, hourly(1), 1), 1);
    }
    for node in 2..7 {
        fleet.engines[node].announce_stop(fleet.now);
        fleet.engines[node].handle_timeout(fleet.now);
    }
    fleet.advance(20 * MILLISECOND);
    fleet.stalled = (2..7).collect();
    let started = fleet.now;
    assert!(
        keys.iter()
            .all(|key| !fleet.request(1, *key, hourly(1)).is_allowed())
    );
    assert_eq!(fleet.now, started, "a request waited for a stopped node");
}

#[test]
fn a_node_that_restarts_after_its_stop_gets_its_buckets_back_even_if_its_start_is_missed() {
    for is_missed in [false, true] {
        let mut fleet = TestFleet::new(2);
        let key = fleet.key_held_by(0, 1);
        assert_eq!(fleet.count_admitted(0, key, hourly(1), 1), 1);
        fleet.engines[0].announce_stop(fleet.now);
        fleet.advance(20 * MILLISECOND);
        fleet.start(0, 0..2);
        if is_missed {
            fleet.engines[0].transmits().for_each(drop);
        }
        fleet.advance(9 * SECOND);
        assert_eq!(fleet.engines[1].owner_of(key), Some(member(0).id));
        assert_eq!(fleet.count_admitted(0, key, hourly(1), 1), 0);
    }
}
