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
