//! Tests of the judge's verdicts on errors, latency, crashes, outages and missing traffic.

use super::*;

/// Runs a rollout on four nodes for `seconds`. Nodes on v1 report `old`, and nodes on v2 report `new`.
fn run_canary(seconds: u64, old: &TestTraffic, new: &TestTraffic) -> TestFleet {
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(seconds, |version| {
        if version == 2 { new } else { old }.clone()
    });
    world
}

fn assert_rolled_back(world: &TestFleet, reason: &str) {
    assert_eq!(
        world.rollout().phase,
        RolloutPhase::RolledBack,
        "{}",
        world.reason()
    );
    assert!(world.reason().starts_with(reason), "{}", world.reason());
    assert_eq!(world.serving(), [1; 4]);
}

fn failing(errors: u64) -> TestTraffic {
    TestTraffic::new(&[("/orders", 200, 1_000 - errors), ("/orders", 500, errors)])
}

#[test]
fn a_gross_failure_goes_back_with_its_first_sample() {
    let world = run_canary(10, &failing(2), &failing(410));
    assert_rolled_back(
        &world,
        "endpoint GET /orders: 41 % fail with the change (410 of 1000), 0.2 % without it",
    );
    let rollout = world.rollout();
    let comparison = rollout.comparison().expect("what was compared");
    assert_eq!(
        (comparison.new.errors, comparison.old.requests),
        (410, 3_000)
    );
}

#[test]
fn a_small_increase_must_outlast_a_burst() {
    let after = |seconds| run_canary(seconds, &failing(2), &failing(41));
    assert_eq!(after(20).rollout().phase, RolloutPhase::Verifying);
    assert_rolled_back(&after(30), "endpoint GET /orders: 4.1 % fail");
}

#[test]
fn a_few_failures_in_few_requests_are_no_finding() {
    let old = TestTraffic::new(&[("/orders", 200, 2)]);
    let world = run_canary(10, &old, &TestTraffic::new(&[("/orders", 500, 5)]));
    assert_eq!(world.rollout().phase, RolloutPhase::Verifying);
    assert_eq!(
        run_canary(60, &failing(2), &failing(4)).rollout().phase,
        RolloutPhase::Complete
    );
}

#[test]
fn failures_that_are_spread_thinly_over_endpoints_count_together() {
    let paths = ["/a", "/b", "/c", "/d", "/e", "/f", "/g", "/h"];
    let all = |status| TestTraffic::new(&paths.map(|path| (path, status, 2)));
    assert_rolled_back(
        &run_canary(10, &all(200), &all(502)),
        "all endpoints: 100 % fail",
    );
}

#[test]
fn a_backend_that_fails_behind_answers_of_200_is_noticed() {
    let partial = TestTraffic {
        backend_errors: 100,
        ..TestTraffic::healthy()
    };
    assert_rolled_back(
        &run_canary(10, &TestTraffic::healthy(), &partial),
        "backend /stock: 33 % fail",
    );
}

#[test]
fn a_lost_endpoint_fails_the_canary_unless_its_removal_was_confirmed() {
    let lost = TestTraffic::new(&[
        ("/orders", 200, 190),
        ("/orders", 401, 10),
        ("/users", 404, 100),
    ]);
    assert_rolled_back(
        &run_canary(10, &TestTraffic::healthy(), &lost),
        "endpoint GET /users: 100 % get 4xx",
    );
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    let removed = EndpointImpact {
        is_removed: true,
        is_changed: true,
        ..EndpointImpact::default()
    };
    world
        .impact
        .0
        .insert(("/users".into(), "GET".into()), removed);
    let confirmed = RolloutOptions {
        removals_confirmed: true,
        ..RolloutOptions::default()
    };
    world.publish(2, confirmed).expect("published");
    world.run(60, |version| {
        if version == 2 {
            lost.clone()
        } else {
            TestTraffic::healthy()
        }
    });
    assert_eq!(world.serving(), [2; 4], "{}", world.reason());
}

#[test]
fn a_lost_validator_fails_the_canary_although_it_looks_healthy() {
    let open = TestTraffic::new(&[("/orders", 200, 200), ("/users", 200, 100)]);
    assert_rolled_back(
        &run_canary(60, &TestTraffic::healthy(), &open),
        "endpoint GET /orders: 0 % get 401, 403 or 429",
    );
}

#[test]
fn latency_counts_after_the_warm_up() {
    let mut slow = TestTraffic::healthy();
    slow.responses[2].3 = 300.0;
    assert_eq!(
        run_canary(10, &TestTraffic::healthy(), &slow)
            .rollout()
            .phase,
        RolloutPhase::Verifying
    );
    assert_rolled_back(
        &run_canary(50, &TestTraffic::healthy(), &slow),
        "endpoint GET /users: p99 is ",
    );
    slow.responses[2].3 = 40.0;
    assert_eq!(
        run_canary(60, &TestTraffic::healthy(), &slow)
            .rollout()
            .phase,
        RolloutPhase::Complete
    );
}

#[test]
fn a_gateway_that_crashes_or_leaks_goes_back_and_one_that_is_just_larger_does_not() {
    let crashing = TestTraffic {
        restarts: 1,
        ..TestTraffic::healthy()
    };
    assert_rolled_back(
        &run_canary(10, &TestTraffic::healthy(), &crashing),
        "the gateway on gw-0000 crashed 1 time",
    );
    let larger = TestTraffic {
        memory_mib: 400,
        ..TestTraffic::healthy()
    };
    assert_eq!(
        run_canary(60, &TestTraffic::healthy(), &larger)
            .rollout()
            .phase,
        RolloutPhase::Complete
    );
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    let mut leaked = 0;
    world.run(60, |version| {
        leaked += 30 * (version - 1);
        TestTraffic {
            memory_mib: 60 + leaked * (version - 1),
            ..TestTraffic::healthy()
        }
    });
    assert_rolled_back(&world, "memory on gw-0000 grew from 90 to 180 MiB");
}

#[test]
fn a_backend_that_fails_for_everybody_pauses_the_rollout_until_it_recovers() {
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    world.run(180, |_| failing(0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(120, |_| failing(500));
    assert!(world.rollout().is_paused() && world.reason().ends_with("a backend is to blame"));
    assert_eq!(world.events(EventKind::RolloutPaused), 1);
    world.run(120, |_| failing(0));
    assert_eq!(world.serving(), [2; 4]);
}

#[test]
fn a_fix_gets_through_while_the_old_nodes_fail() {
    assert_eq!(
        run_canary(60, &failing(900), &failing(100)).serving(),
        [2; 4]
    );
}

#[test]
fn a_backend_that_begins_to_fail_does_not_count_against_whoever_reports_first() {
    let mut world = run_canary(20, &failing(0), &failing(0));
    world.now += SAMPLE_MS;
    for node in world.active() {
        world.report(&node, failing(1_000).sample(world.now - SAMPLE_MS));
        world.settle();
        assert_eq!(
            world.rollout().phase,
            RolloutPhase::Verifying,
            "{}",
            world.reason()
        );
    }
}

#[test]
fn a_canary_without_requests_fails_while_its_peers_have_some() {
    let world = run_canary(60, &TestTraffic::healthy(), &TestTraffic::new(&[]));
    assert_rolled_back(
        &world,
        "gw-0000 got no requests while the old nodes got 5400",
    );
}

#[test]
fn a_quiet_fleet_waits_for_traffic_or_approval_or_goes_on_as_the_policy_says() {
    let quiet = TestTraffic::new(&[]);
    let mut world = run_canary(600, &quiet, &quiet);
    assert!(world.rollout().waits_for_traffic() && world.rollout().reason.is_none());
    world.run_healthy(10);
    assert_eq!(world.serving(), [2; 4]);

    let mut world = run_canary(60, &quiet, &quiet);
    world.steer(RolloutAction::Approve).expect("approved");
    world.settle();
    assert_eq!(world.serving(), [2; 4]);

    let policy = RolloutPolicy {
        when_quiet: Some(LowTrafficAction::Proceed),
        ..canary_of_one()
    };
    let mut world = TestFleet::new(4, Some(policy));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(60, |_| quiet.clone());
    assert_eq!(world.serving(), [2; 4]);
}

#[test]
fn a_single_node_is_compared_with_itself_before() {
    let mut world = TestFleet::new(1, Some(canary_of_one()));
    world.run(120, |_| failing(0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(30, |_| failing(100));
    assert_eq!(world.serving(), [1]);
    assert!(
        world
            .rollout()
            .comparison()
            .is_some_and(|it| it.against_history)
    );
}

#[test]
fn a_completed_version_is_watched_for_an_hour_and_errors_then_raise_an_alarm_without_going_back() {
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    world.run(120, |_| failing(0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(600, |_| failing(0));
    world.run(140, |_| failing(500));
    assert!(world.reason().starts_with("endpoint GET /orders") && world.serving() == [2; 4]);
    let blocks_promotion = |world: &TestFleet, owner| world.state.has_regressed(&fleet(), &owner);
    assert!(blocks_promotion(&world, crate::Owner::Platform));
    assert!(!blocks_promotion(
        &world,
        crate::Owner::Team("other".into())
    ));
    world.run(120, |_| failing(0));
    assert_eq!(world.reason(), "");
    assert!(!blocks_promotion(&world, crate::Owner::Platform));
    world.now += WATCH_MS - 120_000;
    world.settle();
    assert!(!world.rollout().is_watched() && !world.rollout().allows(RolloutAction::Abort));
}

#[test]
fn a_canary_that_sends_no_statistics_is_not_taken_for_good() {
    let mut world = run_canary(0, &TestTraffic::healthy(), &TestTraffic::healthy());
    world.now += 300_000;
    world.settle();
    assert_rolled_back(&world, "the switched nodes send no statistics");
}

#[test]
fn a_canary_beside_idle_nodes_is_compared_with_the_past_or_must_mostly_succeed() {
    let idle = TestTraffic::new(&[]);
    assert_rolled_back(
        &run_canary(10, &idle, &failing(900)),
        "all endpoints: 90 % fail",
    );
    let mut world = TestFleet::new(4, Some(canary_of_one()));
    world.run(180, |_| failing(0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(30, |version| {
        if version == 2 {
            failing(100)
        } else {
            idle.clone()
        }
    });
    assert_rolled_back(&world, "endpoint GET /orders: 10 % fail");
}

#[test]
fn an_outage_that_began_shortly_before_the_rollout_does_not_pause_it() {
    let traffic = |status| TestTraffic::new(&[("/orders", 200, 100), ("/reports", status, 50)]);
    for seconds in [20, 30, 50, 90] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run(600, |_| traffic(200));
        world.run(seconds, |_| traffic(500));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(300, |_| traffic(500));
        assert_eq!(world.serving(), [2; 3], "{seconds} s: {}", world.reason());
        assert_eq!(world.events(EventKind::RolloutPaused), 0, "{seconds} s");
    }
}
