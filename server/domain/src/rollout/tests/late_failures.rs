//! Tests of failures that begin while a canary awaits approval, or that a canary causes on the old nodes.

use super::*;

/// A sample in which this percentage of the requests fails.
fn failing(percent: u64) -> TestTraffic {
    TestTraffic::new(&[("/orders", 200, 100 - percent), ("/orders", 500, percent)])
}

fn on_canary(percent: u64) -> impl Fn(u64) -> TestTraffic {
    move |version| failing(if version == 2 { percent } else { 0 })
}

fn start(policy: RolloutPolicy) -> TestFleet {
    let mut world = TestFleet::new(3, Some(policy));
    world.run(180, on_canary(0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world
}

fn awaiting_approval_for(seconds: u64) -> TestFleet {
    let mut world = start(RolloutPolicy {
        approval: Some(true),
        ..canary_of_one()
    });
    world.run(120 + seconds, on_canary(0));
    assert_eq!(world.rollout().phase, RolloutPhase::AwaitingApproval);
    world
}

#[test]
fn a_canary_that_begins_to_fail_is_rolled_back_however_long_it_has_waited() {
    for waited_s in [10, 60, 600, 7_200] {
        let mut world = awaiting_approval_for(waited_s);
        world.run(50, on_canary(40));
        assert_eq!(world.serving(), [1; 3], "after {waited_s} s");
    }
}

#[test]
fn approval_is_refused_while_a_regression_is_suspected_and_allowed_after_a_burst() {
    for waited_s in [10, 600] {
        let mut world = awaiting_approval_for(waited_s);
        world.run(10, on_canary(100));
        let error = world.steer(RolloutAction::Approve).expect_err("refused");
        assert!(
            error.to_string().contains("regression is suspected"),
            "{error}"
        );
        world.run(200, on_canary(0));
        world.steer(RolloutAction::Approve).expect("approved");
    }
}

#[test]
fn an_outage_that_the_canary_partly_hides_pauses_the_rollout() {
    for (canary_percent, is_paused) in [(4, true), (13, true), (0, false)] {
        let mut world = start(canary_of_one());
        world.settle();
        world.run(150, |version| {
            failing(if version == 2 { canary_percent } else { 40 })
        });
        let rollout = world.rollout();
        let blames_backend = matches!(rollout.reason, Some(RolloutReason::Backend { .. }));
        assert_eq!(
            blames_backend, is_paused,
            "{canary_percent} %: {:?}",
            rollout.phase
        );
    }
}

/// A node's traffic when v2 makes `calls` backend calls per request, and hides the failure of all but one.
fn with_backend(version: u64, calls: u64, failing_percent: u64, ms: f64) -> TestTraffic {
    let calls = if version == 2 { calls } else { 1 };
    TestTraffic {
        backend_calls: Some(100 * calls),
        backend_errors: failing_percent * calls,
        backend_ms: Some(ms),
        ..failing(if calls > 1 { 0 } else { failing_percent })
    }
}

fn start_with_backend(judge_options: JudgeOptions) -> TestFleet {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run(180, |_| with_backend(1, 1, 0, 10.0));
    let published = world.publish_with(2, RolloutOptions::default(), judge_options);
    published.expect("published");
    world
}

#[test]
fn a_version_whose_additional_calls_overload_a_backend_is_rolled_back() {
    for (percent, ms, effect) in [
        (30, 10.0, "30 % of the old nodes' calls fail"),
        (0, 400.0, "calls take over 65 ms"),
    ] {
        let mut world = start_with_backend(JudgeOptions::default());
        world.run(40, |version| with_backend(version, 3, percent, ms));
        assert_eq!(world.serving(), [1; 3]);
        let reason = world.reason();
        assert!(
            reason.contains("3.0 times as often") && reason.contains(effect),
            "{reason}"
        );
    }
}

#[test]
fn an_impaired_backend_is_not_blamed_on_a_version_without_additional_calls_or_after_a_burst() {
    let mut world = start_with_backend(JudgeOptions::default());
    world.run(90, |version| with_backend(version, 1, 0, 400.0));
    assert_eq!(world.serving(), [2; 3]);

    let mut world = start_with_backend(JudgeOptions::default());
    world.run(20, |version| with_backend(version, 3, 30, 400.0));
    world.run(90, |version| with_backend(version, 3, 0, 10.0));
    assert_eq!(world.serving(), [2; 3]);

    let mut world = start_with_backend(expecting("slow"));
    world.run(90, |version| with_backend(version, 3, 0, 400.0));
    assert_eq!(world.serving(), [2; 3]);
}

#[test]
fn a_possible_overload_that_begins_later_pauses_the_rollout_until_it_ends() {
    let mut world = TestFleet::new(
        3,
        Some(RolloutPolicy {
            verify_s: Some(120),
            ..canary_of_one()
        }),
    );
    world.run(180, |_| with_backend(1, 1, 0, 10.0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(60, |version| with_backend(version, 3, 0, 10.0));
    world.run(600, |version| with_backend(version, 3, 30, 10.0));
    assert_eq!(world.serving(), [2, 1, 1], "{}", world.reason());
    world.run(300, |version| with_backend(version, 3, 0, 10.0));
    assert_eq!(world.serving(), [2; 3]);
}

#[test]
fn requests_that_clients_give_up_are_named_in_the_finding() {
    let mut world = start(canary_of_one());
    world.run(60, |version| {
        TestTraffic::new(&[("/orders", if version == 2 { 499 } else { 200 }, 100)])
    });
    assert!(world.reason().contains("gave up"), "{}", world.reason());
}

#[test]
fn after_an_election_approval_waits_for_the_new_leaders_first_comparison() {
    let mut world = awaiting_approval_for(10);
    let elect = |world: &mut TestFleet, term| {
        world.now += SAMPLE_MS;
        world.fail_over();
        let manager_id = Uuid::from_u128(9);
        world.apply_ok(Command::LeaderElected { manager_id, term });
    };
    let must_wait = |world: &TestFleet, term| {
        (world.state).is_unjudged_since_election(&world.rollout(), term, world.now)
    };
    elect(&mut world, 2);
    assert!(must_wait(&world, 2));
    world.run(10, on_canary(0));
    assert!(!must_wait(&world, 2));
    assert!(must_wait(&world, 3), "the election is not yet in the state");
    elect(&mut world, 3);
    world.now += STATISTICS_TIMEOUT_MS;
    assert!(!must_wait(&world, 3), "no statistics will come");
}
