use super::*;

/// Four nodes; v2 serves as `new` says, v1 as `old` does.
fn tried(seconds: u64, old: &Traffic, new: &Traffic) -> World {
    let mut world = World::new(4, Some(canary_of_one()));
    world.publish(2, How::default()).expect("published");
    world.run(seconds, |version| {
        if version == 2 { new } else { old }.clone()
    });
    world
}

fn went_back(world: &World, because: &str) {
    assert_eq!(
        world.rollout().phase,
        Phase::RolledBack,
        "{}",
        world.reason()
    );
    assert!(world.reason().starts_with(because), "{}", world.reason());
    assert_eq!(world.serving(), [1; 4]);
}

fn failing(errors: u64) -> Traffic {
    Traffic::of(&[("/orders", 200, 1_000 - errors), ("/orders", 500, errors)])
}

#[test]
fn a_gross_failure_goes_back_with_its_first_sample() {
    let world = tried(10, &failing(2), &failing(410));
    went_back(
        &world,
        "endpoint GET /orders: 41 % fail with the change (410 of 1000), 0.2 % without it",
    );
    let rollout = world.rollout();
    let kept = rollout.comparison().expect("what was compared");
    assert_eq!((kept.new.errors, kept.old.requests), (410, 3_000));
}

#[test]
fn a_small_increase_must_outlast_a_burst() {
    let after = |seconds| tried(seconds, &failing(2), &failing(41));
    assert_eq!(after(20).rollout().phase, Phase::Verifying);
    went_back(&after(30), "endpoint GET /orders: 4.1 % fail");
}

#[test]
fn a_few_failures_in_few_requests_are_no_finding() {
    let old = Traffic::of(&[("/orders", 200, 2)]);
    let world = tried(10, &old, &Traffic::of(&[("/orders", 500, 5)]));
    assert_eq!(world.rollout().phase, Phase::Verifying);
    assert_eq!(
        tried(60, &failing(2), &failing(4)).rollout().phase,
        Phase::Complete
    );
}

#[test]
fn failures_that_are_spread_thinly_over_endpoints_count_together() {
    let paths = ["/a", "/b", "/c", "/d", "/e", "/f", "/g", "/h"];
    let all = |status| Traffic::of(&paths.map(|path| (path, status, 2)));
    went_back(
        &tried(10, &all(200), &all(502)),
        "all endpoints: 100 % fail",
    );
}

#[test]
fn a_backend_that_fails_behind_answers_of_200_is_noticed() {
    let partial = Traffic {
        backend_errors: 100,
        ..Traffic::good()
    };
    went_back(
        &tried(10, &Traffic::good(), &partial),
        "backend /stock: 33 % fail",
    );
}

#[test]
fn a_lost_endpoint_fails_the_canary_unless_its_removal_was_confirmed() {
    let lost = Traffic::of(&[
        ("/orders", 200, 190),
        ("/orders", 401, 10),
        ("/users", 404, 100),
    ]);
    went_back(
        &tried(10, &Traffic::good(), &lost),
        "endpoint GET /users: 100 % get 4xx",
    );
    let mut world = World::new(4, Some(canary_of_one()));
    let removed = EndpointImpact {
        is_removed: true,
        is_changed: true,
        ..EndpointImpact::default()
    };
    world
        .impact
        .0
        .insert(("/users".into(), "GET".into()), removed);
    let confirmed = How {
        removals_confirmed: true,
        ..How::default()
    };
    world.publish(2, confirmed).expect("published");
    world.run(60, |version| {
        if version == 2 {
            lost.clone()
        } else {
            Traffic::good()
        }
    });
    assert_eq!(world.serving(), [2; 4], "{}", world.reason());
}

#[test]
fn a_lost_validator_fails_the_canary_although_it_looks_healthy() {
    let open = Traffic::of(&[("/orders", 200, 200), ("/users", 200, 100)]);
    went_back(
        &tried(60, &Traffic::good(), &open),
        "endpoint GET /orders: 0 % get 401, 403 or 429",
    );
}

#[test]
fn latency_counts_after_the_warm_up() {
    let mut slow = Traffic::good();
    slow.answers[2].3 = 300.0;
    assert_eq!(
        tried(10, &Traffic::good(), &slow).rollout().phase,
        Phase::Verifying
    );
    went_back(
        &tried(50, &Traffic::good(), &slow),
        "endpoint GET /users: p99 is ",
    );
    slow.answers[2].3 = 40.0;
    assert_eq!(
        tried(60, &Traffic::good(), &slow).rollout().phase,
        Phase::Complete
    );
}

#[test]
fn a_gateway_that_crashes_or_leaks_goes_back_and_one_that_is_just_larger_does_not() {
    let crashing = Traffic {
        restarts: 1,
        ..Traffic::good()
    };
    went_back(
        &tried(10, &Traffic::good(), &crashing),
        "the gateway on gw-0000 crashed 1 time",
    );
    let larger = Traffic {
        memory_mib: 400,
        ..Traffic::good()
    };
    assert_eq!(
        tried(60, &Traffic::good(), &larger).rollout().phase,
        Phase::Complete
    );
    let mut world = World::new(4, Some(canary_of_one()));
    world.publish(2, How::default()).expect("published");
    let mut leaked = 0;
    world.run(60, |version| {
        leaked += 30 * (version - 1);
        Traffic {
            memory_mib: 60 + leaked * (version - 1),
            ..Traffic::good()
        }
    });
    went_back(&world, "memory on gw-0000 grew from 90 to 180 MiB");
}

#[test]
fn a_backend_that_fails_for_everybody_pauses_the_rollout_until_it_recovers() {
    let mut world = World::new(4, Some(canary_of_one()));
    world.run(180, |_| failing(0));
    world.publish(2, How::default()).expect("published");
    world.run(120, |_| failing(500));
    assert!(world.rollout().is_paused() && world.reason().ends_with("a backend is to blame"));
    assert_eq!(world.events(EventKind::RolloutPaused), 1);
    world.run(120, |_| failing(0));
    assert_eq!(world.serving(), [2; 4]);
}

#[test]
fn a_fix_gets_through_while_the_old_nodes_fail() {
    assert_eq!(tried(60, &failing(900), &failing(100)).serving(), [2; 4]);
}

#[test]
fn a_backend_that_begins_to_fail_does_not_count_against_whoever_reports_first() {
    let mut world = tried(20, &failing(0), &failing(0));
    world.now += SAMPLE_MS;
    for node in world.active() {
        world.report(&node, failing(1_000).sample(world.now - SAMPLE_MS));
        world.settle();
        assert_eq!(
            world.rollout().phase,
            Phase::Verifying,
            "{}",
            world.reason()
        );
    }
}

#[test]
fn a_canary_without_requests_fails_while_its_peers_have_some() {
    let world = tried(60, &Traffic::good(), &Traffic::of(&[]));
    went_back(
        &world,
        "gw-0000 got no requests while the old nodes got 5400",
    );
}

#[test]
fn a_quiet_fleet_waits_for_traffic_or_approval_or_goes_on_as_the_policy_says() {
    let quiet = Traffic::of(&[]);
    let mut world = tried(600, &quiet, &quiet);
    assert!(world.rollout().waits_for_traffic() && world.rollout().reason.is_none());
    world.run_well(10);
    assert_eq!(world.serving(), [2; 4]);

    let mut world = tried(60, &quiet, &quiet);
    world.steer(Action::Approve).expect("approved");
    world.settle();
    assert_eq!(world.serving(), [2; 4]);

    let policy = Policy {
        when_quiet: Some(WhenQuiet::Proceed),
        ..canary_of_one()
    };
    let mut world = World::new(4, Some(policy));
    world.publish(2, How::default()).expect("published");
    world.run(60, |_| quiet.clone());
    assert_eq!(world.serving(), [2; 4]);
}

#[test]
fn a_single_node_is_compared_with_itself_before() {
    let mut world = World::new(1, Some(canary_of_one()));
    world.run(120, |_| failing(0));
    world.publish(2, How::default()).expect("published");
    world.run(30, |_| failing(100));
    assert_eq!(world.serving(), [1]);
    assert!(
        world
            .rollout()
            .comparison()
            .is_some_and(|it| it.against_before)
    );
}

#[test]
fn a_completed_version_is_watched_for_an_hour_and_errors_then_raise_an_alarm_without_going_back() {
    let mut world = World::new(4, Some(canary_of_one()));
    world.run(120, |_| failing(0));
    world.publish(2, How::default()).expect("published");
    world.run(600, |_| failing(0));
    world.run(140, |_| failing(500));
    assert!(world.reason().starts_with("endpoint GET /orders") && world.serving() == [2; 4]);
    world.run(120, |_| failing(0));
    assert_eq!(world.reason(), "");
    world.now += WATCH_MS - 120_000;
    world.settle();
    assert!(!world.rollout().is_watched() && !world.rollout().allows(Action::Abort));
}

#[test]
fn a_canary_that_sends_no_statistics_is_not_taken_for_good() {
    let mut world = tried(0, &Traffic::good(), &Traffic::good());
    world.now += 300_000;
    world.settle();
    went_back(&world, "the switched nodes send no statistics");
}

#[test]
fn a_canary_beside_idle_nodes_is_compared_with_the_past_or_must_mostly_succeed() {
    let idle = Traffic::of(&[]);
    went_back(&tried(10, &idle, &failing(900)), "all endpoints: 90 % fail");
    let mut world = World::new(4, Some(canary_of_one()));
    world.run(180, |_| failing(0));
    world.publish(2, How::default()).expect("published");
    world.run(30, |version| {
        if version == 2 {
            failing(100)
        } else {
            idle.clone()
        }
    });
    went_back(&world, "endpoint GET /orders: 10 % fail");
}

#[test]
fn an_outage_that_began_shortly_before_the_rollout_does_not_pause_it() {
    let traffic = |status| Traffic::of(&[("/orders", 200, 100), ("/reports", status, 50)]);
    for seconds in [20, 30, 50, 90] {
        let mut world = World::new(3, Some(canary_of_one()));
        world.run(600, |_| traffic(200));
        world.run(seconds, |_| traffic(500));
        world.publish(2, How::default()).expect("published");
        world.run(300, |_| traffic(500));
        assert_eq!(world.serving(), [2; 3], "{seconds} s: {}", world.reason());
        assert_eq!(world.events(EventKind::RolloutPaused), 0, "{seconds} s");
    }
}
