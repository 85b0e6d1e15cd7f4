//! Tests the policy of a fleet that has stored none.

use super::*;

fn unconfigured(nodes: usize) -> TestFleet {
    let mut world = TestFleet::new(nodes, None);
    world.apply_ok(Command::SetPolicy {
        fleet: fleet(),
        policy: None,
        by: "maria".into(),
    });
    world
}

fn run_idle(world: &mut TestFleet, seconds: u64) {
    world.run(seconds, |_| TestTraffic::new(&[]));
}

fn is_next_version_staged(world: &mut TestFleet) -> bool {
    let published = world.publish(2, RolloutOptions::default());
    published.expect("published");
    world.state.latest_rollout(&fleet()).is_some()
}

#[test]
fn a_version_that_fails_its_requests_is_rolled_back_from_one_canary() {
    let mut world = unconfigured(3);
    world.run_healthy(60);
    assert!(is_next_version_staged(&mut world));
    world.settle();
    assert_eq!(world.serving(), [2, 1, 1]);
    world.run(60, |version| match version {
        2 => TestTraffic::new(&[("/orders", 500, 200), ("/users", 500, 100)]),
        _ => TestTraffic::healthy(),
    });
    assert_eq!(world.rollout().phase, RolloutPhase::RolledBack);
    assert_eq!(world.serving(), [1, 1, 1]);
}

#[test]
fn a_canary_without_requests_proceeds_as_unjudged() {
    let mut world = unconfigured(2);
    world.run_healthy(20);
    assert!(is_next_version_staged(&mut world));
    run_idle(&mut world, 90);
    assert_eq!(world.rollout().phase, RolloutPhase::Complete);
    assert!(world.rollout().is_unjudged());
}

#[test]
fn only_a_fleet_that_is_empty_or_known_to_be_idle_switches_at_once() {
    assert!(!is_next_version_staged(&mut unconfigured(0)));
    assert!(
        is_next_version_staged(&mut unconfigured(2)),
        "no sample yet"
    );
    for (idle_s, silent_s, is_staged) in [(70, 0, false), (30, 0, true), (70, 60, true)] {
        let mut world = unconfigured(2);
        world.run_healthy(20);
        run_idle(&mut world, idle_s);
        world.now += silent_s * 1_000;
        let staged = is_next_version_staged(&mut world);
        assert_eq!(staged, is_staged, "{idle_s} s idle, {silent_s} s silent");
    }
}

#[test]
fn the_opt_out_and_level_14_send_a_version_to_all_nodes_at_once() {
    let mut at_level_14 = unconfigured(2);
    at_level_14.state.meta.feature_level = 14;
    for mut world in [TestFleet::new(2, None), at_level_14] {
        world.run_healthy(20);
        assert!(!is_next_version_staged(&mut world));
    }
}

#[test]
fn options_that_choose_steps_replace_the_default_and_others_add_to_it() {
    let world = unconfigured(3);
    let rules = |policy| {
        let options = RolloutOptions {
            policy,
            ..RolloutOptions::default()
        };
        plan_batches(
            &world.state,
            &fleet(),
            RolloutChange::Version,
            &options,
            &[],
        )
        .rules
    };
    let halting = rules(RolloutPolicy {
        on_failure: Some(FailureAction::Halt),
        ..RolloutPolicy::default()
    });
    assert!(halting.has_canary && halting.verify_ms == 60_000);
    assert_eq!(rules(canary_of_one()).when_quiet, LowTrafficAction::Wait);
}

#[test]
fn an_enforced_default_admits_no_shorter_window() {
    let mut world = unconfigured(2);
    world.apply_ok(Command::SetEnforcement {
        fleet: fleet(),
        enforcement: Some(PolicyEnforcement::default()),
        by: "admin".into(),
    });
    for (policy, is_admitted) in [(RolloutPolicy::opt_out(), false), (canary_of_one(), true)] {
        let options = RolloutOptions {
            policy,
            ..RolloutOptions::default()
        };
        assert_eq!(world.publish(2, options).is_ok(), is_admitted);
    }
}
