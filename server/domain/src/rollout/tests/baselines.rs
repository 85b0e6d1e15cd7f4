//! The two baselines, and what the difference between two configurations rules out.

use super::*;

/// A fleet that has served `traffic` for three minutes, and goes on with it through a rollout of v2.
fn rolled_out(nodes: usize, impact: Impact, traffic: impl Fn(usize, u64) -> Traffic) -> World {
    let mut world = World::new(nodes, Some(canary_of_one()));
    world.impact = impact;
    world.run_each(180, &traffic);
    world.publish(2, How::default()).expect("published");
    world.run_each(300, &traffic);
    world
}

fn ends(world: &World, phase: Phase, reason: &str) {
    assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    assert!(world.reason().starts_with(reason), "{}", world.reason());
}

fn orders(impact: EndpointImpact) -> Impact {
    Impact([(("/orders".into(), "GET".into()), impact)].into())
}

fn with_status(status: u16, count: u64) -> Traffic {
    Traffic::of(&[("/orders", 200, 200 - count), ("/orders", status, count)])
}

fn taking(ms: f64) -> Traffic {
    let mut traffic = with_status(404, 0);
    traffic.answers[0].3 = ms;
    traffic
}

#[test]
fn a_node_s_own_past_explains_its_zone_and_its_clients() {
    let oddities = [taking(130.0), with_status(500, 10), with_status(401, 40)];
    for odd in oddities {
        for odd_node in [0, 1] {
            let usual = with_status(401, 0);
            let traffic = |at, _| if at == odd_node { &odd } else { &usual }.clone();
            ends(
                &rolled_out(3, Impact::default(), traffic),
                Phase::Complete,
                "",
            );
        }
    }
}

#[test]
fn a_slow_zone_does_not_hide_a_version_that_is_slower_still() {
    let traffic = |at, version| match (at, version) {
        (0, 2) => taking(800.0),
        (0, _) => taking(130.0),
        _ => taking(10.0),
    };
    let world = rolled_out(3, Impact::default(), traffic);
    ends(&world, Phase::RolledBack, "endpoint GET /orders: p99 is ");
}

#[test]
fn a_failed_attempt_does_not_excuse_the_next() {
    let traffic = |_, version| with_status(500, if version == 1 { 0 } else { 10 });
    let mut world = World::new(1, Some(canary_of_one()));
    world.run_each(120, traffic);
    world.publish(2, How::default()).expect("published");
    world.steer(Action::Pause).expect("paused");
    world.steer(Action::Resume).expect("resumed");
    world.run(10, |_| with_status(500, 200));
    world.run_each(10, traffic);
    world.publish(3, How::default()).expect("published");
    world.run_each(300, traffic);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /orders: 5.0 % fail",
    );
}

#[test]
fn a_new_endpoint_that_failed_in_one_attempt_fails_in_the_next() {
    let traffic = |_, version| {
        let added = if version == 1 { 0 } else { 20 };
        Traffic::of(&[("/orders", 200, 200), ("/added", 500, added)])
    };
    let mut world = rolled_out(2, Impact::default(), traffic);
    world.steer(Action::Retry).expect("retried");
    world.run_each(300, traffic);
    assert_eq!(world.rollout().id, 2);
    ends(&world, Phase::RolledBack, "endpoint GET /added: 100 % fail");
}

#[test]
fn the_404s_of_an_endpoint_that_is_added_again_are_no_baseline() {
    let added = EndpointImpact {
        is_changed: true,
        is_added: true,
        ..EndpointImpact::default()
    };
    let world = rolled_out(3, orders(added), |_, version| match version {
        1 => with_status(404, 200),
        _ => with_status(401, 40),
    });
    ends(&world, Phase::Complete, "");
}

#[test]
fn new_redirects_are_a_finding_and_revalidations_are_not() {
    let with = |status| {
        rolled_out(2, Impact::default(), move |_, version| {
            with_status(status, (version - 1) * 200)
        })
    };
    ends(
        &with(301),
        Phase::RolledBack,
        "endpoint GET /orders: 100 % are redirected",
    );
    ends(&with(304), Phase::Complete, "");
}

#[test]
fn an_outage_that_is_over_excuses_nothing() {
    let mut world = World::new(3, Some(canary_of_one()));
    world.run(180, |_| with_status(500, 100));
    world.publish(2, How::default()).expect("published");
    world.run(60, |version| with_status(500, (version - 1) * 20));
    ends(&world, Phase::RolledBack, "endpoint GET /orders: 10 % fail");
}

#[test]
fn a_burst_on_the_canary_is_no_finding() {
    let mut world = World::new(3, Some(canary_of_one()));
    world.run(180, |_| with_status(500, 0));
    world.publish(2, How::default()).expect("published");
    world.run(20, |_| with_status(500, 0));
    world.run(20, |version| with_status(500, (version - 1) * 60));
    world.run(60, |_| with_status(500, 0));
    ends(&world, Phase::Complete, "");
}

#[test]
fn a_rare_endpoint_that_worked_before_must_not_fail_now() {
    let traffic = |_, version| {
        let status = if version == 2 { 500 } else { 200 };
        Traffic::of(&[("/orders", 200, 5_000), ("/report", status, 1)])
    };
    let world = rolled_out(2, Impact::default(), traffic);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /report: 100 % fail",
    );
}

#[test]
fn an_endpoint_that_always_fails_is_reported_and_does_not_block() {
    let traffic = |_, _| Traffic::of(&[("/orders", 200, 100), ("/broken", 500, 50)]);
    let world = rolled_out(3, Impact::default(), traffic);
    ends(&world, Phase::Complete, "");
    assert_eq!(world.events(EventKind::RolloutPaused), 0);
    let rollout = world.rollout();
    let (_, details) = world.state.comparison_details(&rollout).expect("details");
    assert!(
        details.notes[0]
            .to_string()
            .starts_with("endpoint GET /broken fails with")
    );
}

#[test]
fn a_refilled_quota_and_a_cold_cache_count_only_where_their_settings_changed() {
    let refilled = |_, version| with_status(429, if version == 2 { 0 } else { 80 });
    let cold = |_, version| taking(if version == 2 { 300.0 } else { 1.0 });
    let changed = EndpointImpact {
        is_changed: true,
        access_changed: true,
        has_cache: true,
        ..EndpointImpact::default()
    };
    ends(
        &rolled_out(3, orders(changed.clone()), refilled),
        Phase::Complete,
        "",
    );
    ends(
        &rolled_out(3, orders(changed.clone()), cold),
        Phase::Complete,
        "",
    );
    let other_limit = EndpointImpact {
        limit_changed: true,
        ..changed
    };
    let world = rolled_out(3, orders(other_limit), refilled);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /orders: 0 % get 401",
    );
}

#[test]
fn an_unchanged_endpoint_cannot_have_lost_its_validator() {
    let traffic = |_, version| with_status(401, if version == 2 { 0 } else { 80 });
    ends(
        &rolled_out(3, orders(EndpointImpact::default()), traffic),
        Phase::Complete,
        "",
    );
}

#[test]
fn without_a_baseline_a_version_is_not_judged_unless_it_mostly_fails() {
    let alone = |when_quiet, errors| {
        let policy = Policy {
            when_quiet: Some(when_quiet),
            ..canary_of_one()
        };
        let mut world = World::new(1, Some(policy));
        world.publish(2, How::default()).expect("published");
        world.run(120, |_| with_status(500, errors));
        world
    };
    assert!(alone(WhenQuiet::Wait, 20).rollout().waits_for_traffic());
    let world = alone(WhenQuiet::Proceed, 20);
    assert!(world.rollout().phase == Phase::Complete && world.rollout().is_unjudged());
    ends(
        &alone(WhenQuiet::Proceed, 200),
        Phase::RolledBack,
        "all endpoints: 100 % fail",
    );
}

#[test]
fn a_window_lasts_until_latency_has_been_judged() {
    for (verify_s, warm_up_s) in [(30, None), (5, None), (10, Some(60))] {
        let policy = Policy {
            verify_s: Some(verify_s),
            ..canary_of_one()
        };
        let mut world = World::new(2, Some(policy));
        let mut options = JudgeOptions::default();
        options.settings.warm_up_s = warm_up_s;
        world
            .publish_with(2, How::default(), options)
            .expect("published");
        world.run(120, |version| {
            taking(if version == 2 { 800.0 } else { 5.0 })
        });
        ends(&world, Phase::RolledBack, "endpoint GET /orders: p99 is ");
    }
}

#[test]
fn after_completion_crashes_go_back_and_clean_restarts_do_not() {
    for is_clean in [true, false] {
        let mut world = rolled_out(3, Impact::default(), |_, _| Traffic::good());
        // A pod that joined after completion is watched too.
        world.join(FIRST_POD);
        world.run_well(20);
        for number in [0, 1, FIRST_POD] {
            if is_clean {
                world.stop(number);
                world.join(number);
            }
            world.runs.insert(id(number), 1);
            world.run_well(20);
        }
        assert_eq!(
            world.rollout().phase == Phase::Complete,
            is_clean,
            "{}",
            world.reason()
        );
    }
}

#[test]
fn errors_of_other_nodes_excuse_only_as_many_4xx() {
    let traffic = |at, version| match (at, version) {
        (0, 2) => with_status(400, 200),
        (0, _) => with_status(500, 0),
        _ => with_status(500, 160),
    };
    let world = rolled_out(3, Impact::default(), traffic);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /orders: 100 % get 4xx",
    );
    assert_eq!(world.rollout().at, 0);
}

#[test]
fn errors_that_began_just_before_the_switch_are_not_the_version_s() {
    let mut world = World::new(1, Some(canary_of_one()));
    world.run(600, |_| with_status(500, 0));
    world.run(60, |_| with_status(500, 8));
    world.publish(2, How::default()).expect("published");
    world.run(300, |_| with_status(500, 8));
    ends(&world, Phase::Complete, "");
}

#[test]
fn a_replaced_canary_does_not_excuse_its_successor() {
    let mut world = World::new(0, Some(canary_of_one()));
    let traffic = |version| with_status(500, (version - 1) * 8);
    world.join(FIRST_POD);
    world.run(180, traffic);
    world.publish(2, How::default()).expect("published");
    world.run(20, traffic);
    world.stop(FIRST_POD);
    world.join(FIRST_POD + 1);
    world.settle();
    world.run(300, traffic);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /orders: 4.0 % fail",
    );
}

#[test]
fn a_canary_that_the_balancer_drops_after_some_probes_fails() {
    for (idle_s, phase) in [(30, Phase::Complete), (200, Phase::RolledBack)] {
        let mut world = World::new(3, Some(canary_of_one()));
        world.run_well(180);
        world.publish(2, How::default()).expect("published");
        world.run_well(40);
        world.run(idle_s, |version| match version {
            1 => Traffic::good(),
            _ => Traffic::of(&[]),
        });
        world.run_well(120);
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn a_moved_backend_is_compared_with_the_one_that_it_replaces() {
    let impact = orders(EndpointImpact {
        is_changed: true,
        backends: vec!["/stock".into(), "/v2/stock".into()],
        former_backends: vec!["/stock".into()],
        ..EndpointImpact::default()
    });
    for (errors, phase) in [([140, 140], Phase::Complete), ([2, 40], Phase::RolledBack)] {
        let traffic = |_, version: u64| Traffic {
            backend: ["/stock", "/v2/stock"][version as usize - 1],
            backend_errors: errors[version as usize - 1],
            ..with_status(500, 0)
        };
        ends(&rolled_out(2, impact.clone(), traffic), phase, "");
    }
}

/// Publishes v2, and v3 as soon as that has completed.
fn back_to_back(traffic: impl Fn(usize, u64) -> Traffic) -> World {
    let mut world = World::new(3, Some(canary_of_one()));
    world.run_each(180, &traffic);
    for content in [2, 3] {
        world.publish(content, How::default()).expect("published");
        for _ in 0..30 {
            if world.rollout().is_under_way() {
                world.run_each(10, &traffic);
            }
        }
    }
    world
}

#[test]
fn a_rollout_right_after_another_still_knows_the_canary_s_past() {
    for odd in [with_status(401, 40), taking(400.0)] {
        let world = back_to_back(|at, _| if at == 0 { odd.clone() } else { taking(10.0) });
        ends(&world, Phase::Complete, "");
        assert_eq!(world.rollout().from, 2);
    }
}

#[test]
fn the_past_of_a_removed_endpoint_does_not_excuse_the_others() {
    let mut world = World::new(3, Some(canary_of_one()));
    let traffic = |_, version| {
        let removed = ("/old", if version < 2 { 200 } else { 404 }, 50);
        let preflight = match version {
            3 => ("(no route)", 405, 50),
            _ => ("(preflight)", 204, 50),
        };
        Traffic::of(&[("/orders", 200, 50), removed, preflight])
    };
    world.run_each(20, &traffic);
    let unchanged = (("/old".into(), "GET".into()), EndpointImpact::default());
    for (content, impact) in [(2, Impact([unchanged].into())), (3, Impact::default())] {
        world.impact = impact;
        world.publish(content, How::default()).expect("published");
        for _ in 0..30 {
            if world.rollout().is_under_way() {
                world.run_each(10, &traffic);
            }
        }
    }
    assert_eq!(world.rollout().from, 2);
    ends(&world, Phase::RolledBack, "");
}

#[test]
fn the_version_before_the_last_excuses_nothing() {
    for (good, bad) in [
        (with_status(401, 3), with_status(401, 0)),
        (taking(10.0), taking(900.0)),
    ] {
        let world = back_to_back(|_, version| if version == 2 { &good } else { &bad }.clone());
        assert_eq!(
            (world.rollout().from, world.rollout().phase),
            (2, Phase::RolledBack)
        );
    }
}

#[test]
fn a_renamed_route_is_compared_with_its_former_name() {
    let mut impact = orders(EndpointImpact {
        also_counts_for: Some("/renamed".into()),
        ..EndpointImpact::default()
    });
    let changed = EndpointImpact {
        is_changed: true,
        ..EndpointImpact::default()
    };
    impact.0.insert(("/renamed".into(), "GET".into()), changed);
    let traffic = |_, version| match version {
        1 => with_status(500, 0),
        _ => Traffic::of(&[("/renamed", 200, 160), ("/renamed", 500, 40)]),
    };
    let world = rolled_out(2, impact, traffic);
    ends(
        &world,
        Phase::RolledBack,
        "endpoint GET /renamed: 20 % fail",
    );
}

#[test]
fn lost_roles_show_beside_the_tokens_that_are_still_rejected() {
    let traffic = |_, version| {
        let forbidden = if version == 1 { 403 } else { 200 };
        let counts = [(200, 100), (401, 30), (forbidden, 40)];
        Traffic::of(&counts.map(|(status, count)| ("/orders", status, count)))
    };
    ends(
        &rolled_out(2, Impact::default(), traffic),
        Phase::RolledBack,
        "endpoint GET /orders: 17 %",
    );
}

#[test]
fn a_removed_endpoint_counts_although_its_clients_reach_only_old_nodes() {
    let impact = orders(EndpointImpact {
        is_changed: true,
        is_removed: true,
        ..EndpointImpact::default()
    });
    let traffic = |at, _| Traffic::of(&[("/users", 200, 50), ("/orders", 200, at as u64)]);
    let mut world = rolled_out(2, impact, traffic);
    ends(&world, Phase::RolledBack, "endpoint GET /orders is removed");
    world.fail_over();
}
