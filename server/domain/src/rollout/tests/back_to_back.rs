//! Tests of the judge's baselines when a rollout directly follows another.

use super::baselines::{assert_ends, with_latency, with_status};
use super::*;

/// Publishes v2, and v3 as soon as that has completed.
fn back_to_back(traffic: impl Fn(usize, u64) -> TestTraffic) -> TestFleet {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run_each(180, &traffic);
    for content in [2, 3] {
        world
            .publish(content, RolloutOptions::default())
            .expect("published");
        for _ in 0..30 {
            if world.rollout().is_in_progress() {
                world.run_each(10, &traffic);
            }
        }
    }
    world
}

#[test]
fn a_rollout_right_after_another_still_knows_the_canary_s_past() {
    for outlier in [with_status(401, 40), with_latency(400.0)] {
        let world = back_to_back(|index, _| {
            if index == 0 {
                outlier.clone()
            } else {
                with_latency(10.0)
            }
        });
        assert_ends(&world, RolloutPhase::Complete, "");
        assert_eq!(world.rollout().from, 2);
    }
}

#[test]
fn the_past_of_a_removed_endpoint_does_not_excuse_the_others() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    let traffic = |_, version| {
        let removed = ("/old", if version < 2 { 200 } else { 404 }, 50);
        let preflight = match version {
            3 => ("(no route)", 405, 50),
            _ => ("(preflight)", 204, 50),
        };
        TestTraffic::new(&[("/orders", 200, 50), removed, preflight])
    };
    world.run_each(20, &traffic);
    let unchanged = (("/old".into(), "GET".into()), EndpointImpact::default());
    for (content, impact) in [
        (2, ChangeImpact([unchanged].into())),
        (3, ChangeImpact::default()),
    ] {
        world.impact = impact;
        world
            .publish(content, RolloutOptions::default())
            .expect("published");
        for _ in 0..30 {
            if world.rollout().is_in_progress() {
                world.run_each(10, &traffic);
            }
        }
    }
    assert_eq!(world.rollout().from, 2);
    assert_ends(&world, RolloutPhase::RolledBack, "");
}

#[test]
fn the_version_before_the_last_excuses_nothing() {
    for (good, bad) in [
        (with_status(401, 3), with_status(401, 0)),
        (with_latency(10.0), with_latency(900.0)),
    ] {
        let world = back_to_back(|_, version| if version == 2 { &good } else { &bad }.clone());
        assert_eq!(
            (world.rollout().from, world.rollout().phase),
            (2, RolloutPhase::RolledBack)
        );
    }
}

#[test]
fn a_version_that_supersedes_the_first_engine_change_takes_its_canary_back() {
    for is_urgent in [false, true] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.apply_ok(Command::BeginRollout {
            fleet: fleet(),
            gateway: Some(GatewayKind::Krakend),
            options: Box::default(),
            by: "maria".into(),
        });
        while let Some(step) = world.next_command() {
            world.apply_ok(step);
        }
        let gateways = |world: &TestFleet| {
            let nodes = world.active();
            Vec::from_iter(nodes.iter().filter_map(|it| world.state.order(it).gateway))
        };
        assert_eq!(gateways(&world), [GatewayKind::Krakend]);
        let options = RolloutOptions {
            urgent: is_urgent.then(|| "an outage".into()),
            ..Default::default()
        };
        world.publish(2, options).expect("published");
        assert_eq!(gateways(&world), [GatewayKind::Embedded]);
        world.run_healthy(300);
        assert_eq!(world.serving(), [2; 3]);
        assert_eq!(gateways(&world), [GatewayKind::Embedded]);
    }
}
