//! Tests of the judge's two baselines, and of the findings that the configuration diff rules out.

use super::*;

/// A fleet that has served `traffic` for three minutes, and then throughout a rollout of v2.
fn rolled_out(
    nodes: usize,
    impact: ChangeImpact,
    traffic: impl Fn(usize, u64) -> TestTraffic,
) -> TestFleet {
    let mut world = TestFleet::new(nodes, Some(canary_of_one()));
    world.impact = impact;
    world.run_each(180, &traffic);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_each(300, &traffic);
    world
}

pub(super) fn assert_ends(world: &TestFleet, phase: RolloutPhase, reason: &str) {
    assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    assert!(world.reason().starts_with(reason), "{}", world.reason());
}

fn orders_impact(impact: EndpointImpact) -> ChangeImpact {
    ChangeImpact([(("/orders".into(), "GET".into()), impact)].into())
}

pub(super) fn with_status(status: u16, count: u64) -> TestTraffic {
    TestTraffic::new(&[("/orders", 200, 200 - count), ("/orders", status, count)])
}

pub(super) fn with_latency(ms: f64) -> TestTraffic {
    let mut traffic = with_status(404, 0);
    traffic.responses[0].3 = ms;
    traffic
}

#[test]
fn a_node_s_own_past_explains_its_zone_and_its_clients() {
    let outliers = [
        with_latency(130.0),
        with_status(500, 10),
        with_status(401, 40),
    ];
    for outlier in outliers {
        for outlier_node in [0, 1] {
            let usual = with_status(401, 0);
            let traffic = |index, _| {
                if index == outlier_node {
                    &outlier
                } else {
                    &usual
                }
                .clone()
            };
            assert_ends(
                &rolled_out(3, ChangeImpact::default(), traffic),
                RolloutPhase::Complete,
                "",
            );
        }
    }
}

#[test]
fn a_slow_zone_does_not_hide_a_version_that_is_slower_still() {
    let traffic = |index, version| match (index, version) {
        (0, 2) => with_latency(800.0),
        (0, _) => with_latency(130.0),
        _ => with_latency(10.0),
    };
    let world = rolled_out(3, ChangeImpact::default(), traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: p99 is ",
    );
}

#[test]
fn a_failed_attempt_does_not_excuse_the_next() {
    let traffic = |_, version| with_status(500, if version == 1 { 0 } else { 10 });
    let mut world = TestFleet::new(1, Some(canary_of_one()));
    world.run_each(120, traffic);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.steer(RolloutAction::Pause).expect("paused");
    world.steer(RolloutAction::Resume).expect("resumed");
    world.run(10, |_| with_status(500, 200));
    world.run_each(10, traffic);
    world
        .publish(3, RolloutOptions::default())
        .expect("published");
    world.run_each(300, traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 5.0 % fail",
    );
}

#[test]
fn a_new_endpoint_that_failed_in_one_attempt_fails_in_the_next() {
    let traffic = |_, version| {
        let added = if version == 1 { 0 } else { 20 };
        TestTraffic::new(&[("/orders", 200, 200), ("/added", 500, added)])
    };
    let mut world = rolled_out(2, ChangeImpact::default(), traffic);
    world.steer(RolloutAction::Retry).expect("retried");
    world.run_each(300, traffic);
    assert_eq!(world.rollout().id, 2);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /added: 100 % fail",
    );
}

#[test]
fn the_404s_of_an_endpoint_that_is_added_again_are_no_baseline() {
    let added = EndpointImpact {
        is_changed: true,
        is_added: true,
        ..EndpointImpact::default()
    };
    let world = rolled_out(3, orders_impact(added), |_, version| match version {
        1 => with_status(404, 200),
        _ => with_status(401, 40),
    });
    assert_ends(&world, RolloutPhase::Complete, "");
}

#[test]
fn new_redirects_are_a_finding_and_revalidations_are_not() {
    let roll_out = |status| {
        rolled_out(2, ChangeImpact::default(), move |_, version| {
            with_status(status, (version - 1) * 200)
        })
    };
    assert_ends(
        &roll_out(301),
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 100 % are redirected",
    );
    assert_ends(&roll_out(304), RolloutPhase::Complete, "");
}

#[test]
fn an_outage_that_is_over_excuses_nothing() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run(180, |_| with_status(500, 100));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(60, |version| with_status(500, (version - 1) * 20));
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 10 % fail",
    );
}

#[test]
fn a_burst_on_the_canary_is_no_finding() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run(180, |_| with_status(500, 0));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(20, |_| with_status(500, 0));
    world.run(20, |version| with_status(500, (version - 1) * 60));
    world.run(60, |_| with_status(500, 0));
    assert_ends(&world, RolloutPhase::Complete, "");
}

#[test]
fn a_rare_endpoint_that_worked_before_must_not_fail_now() {
    let traffic = |_, version| {
        let status = if version == 2 { 500 } else { 200 };
        TestTraffic::new(&[("/orders", 200, 5_000), ("/report", status, 1)])
    };
    let world = rolled_out(2, ChangeImpact::default(), traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /report: 100 % fail",
    );
}

#[test]
fn an_endpoint_that_always_fails_is_reported_and_does_not_block() {
    let traffic = |_, _| TestTraffic::new(&[("/orders", 200, 100), ("/broken", 500, 50)]);
    let world = rolled_out(3, ChangeImpact::default(), traffic);
    assert_ends(&world, RolloutPhase::Complete, "");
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
    let cold = |_, version| with_latency(if version == 2 { 300.0 } else { 1.0 });
    let changed = EndpointImpact {
        is_changed: true,
        access_changed: true,
        has_cache: true,
        ..EndpointImpact::default()
    };
    assert_ends(
        &rolled_out(3, orders_impact(changed.clone()), refilled),
        RolloutPhase::Complete,
        "",
    );
    assert_ends(
        &rolled_out(3, orders_impact(changed.clone()), cold),
        RolloutPhase::Complete,
        "",
    );
    let other_limit = EndpointImpact {
        limit_changed: true,
        ..changed
    };
    let world = rolled_out(3, orders_impact(other_limit), refilled);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 0 % get 401",
    );
}

#[test]
fn an_unchanged_endpoint_cannot_have_lost_its_validator() {
    let traffic = |_, version| with_status(401, if version == 2 { 0 } else { 80 });
    assert_ends(
        &rolled_out(3, orders_impact(EndpointImpact::default()), traffic),
        RolloutPhase::Complete,
        "",
    );
}

#[test]
fn without_a_baseline_a_version_is_not_judged_unless_it_mostly_fails() {
    let single_node = |when_quiet, errors| {
        let policy = RolloutPolicy {
            when_quiet: Some(when_quiet),
            ..canary_of_one()
        };
        let mut world = TestFleet::new(1, Some(policy));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(120, |_| with_status(500, errors));
        world
    };
    assert!(
        single_node(LowTrafficAction::Wait, 20)
            .rollout()
            .waits_for_traffic()
    );
    let world = single_node(LowTrafficAction::Proceed, 20);
    assert!(world.rollout().phase == RolloutPhase::Complete && world.rollout().is_unjudged());
    assert_ends(
        &single_node(LowTrafficAction::Proceed, 200),
        RolloutPhase::RolledBack,
        "all endpoints: 100 % fail",
    );
}

#[test]
fn a_window_lasts_until_latency_has_been_judged() {
    for (verify_s, warm_up_s) in [(30, None), (5, None), (10, Some(60))] {
        let policy = RolloutPolicy {
            verify_s: Some(verify_s),
            ..canary_of_one()
        };
        let mut world = TestFleet::new(2, Some(policy));
        let mut options = JudgeOptions::default();
        options.settings.warm_up_s = warm_up_s;
        world
            .publish_with(2, RolloutOptions::default(), options)
            .expect("published");
        world.run(120, |version| {
            with_latency(if version == 2 { 800.0 } else { 5.0 })
        });
        assert_ends(
            &world,
            RolloutPhase::RolledBack,
            "endpoint GET /orders: p99 is ",
        );
    }
}

#[test]
fn after_completion_crashes_go_back_and_clean_restarts_do_not() {
    for is_clean in [true, false] {
        let mut world = rolled_out(3, ChangeImpact::default(), |_, _| TestTraffic::healthy());
        // A pod that joined after completion is watched too.
        world.join(FIRST_POD);
        world.run_healthy(20);
        for number in [0, 1, FIRST_POD] {
            if is_clean {
                world.stop(number);
                world.join(number);
            }
            world.runs.insert(id(number), 1);
            world.run_healthy(20);
        }
        assert_eq!(
            world.rollout().phase == RolloutPhase::Complete,
            is_clean,
            "{}",
            world.reason()
        );
    }
}

#[test]
fn errors_of_other_nodes_excuse_only_as_many_4xx() {
    let traffic = |index, version| match (index, version) {
        (0, 2) => with_status(400, 200),
        (0, _) => with_status(500, 0),
        _ => with_status(500, 160),
    };
    let world = rolled_out(3, ChangeImpact::default(), traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 100 % get 4xx",
    );
    assert_eq!(world.rollout().batch_index, 0);
}

#[test]
fn errors_that_began_just_before_the_switch_are_not_the_version_s() {
    let mut world = TestFleet::new(1, Some(canary_of_one()));
    world.run(600, |_| with_status(500, 0));
    world.run(60, |_| with_status(500, 8));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(300, |_| with_status(500, 8));
    assert_ends(&world, RolloutPhase::Complete, "");
}

#[test]
fn a_replaced_canary_does_not_excuse_its_successor() {
    let mut world = TestFleet::new(0, Some(canary_of_one()));
    let traffic = |version| with_status(500, (version - 1) * 8);
    world.join(FIRST_POD);
    world.run(180, traffic);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(20, traffic);
    world.stop(FIRST_POD);
    world.join(FIRST_POD + 1);
    world.settle();
    world.run(300, traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 4.0 % fail",
    );
}

#[test]
fn a_canary_that_the_balancer_drops_after_some_probes_fails() {
    for (idle_s, phase) in [
        (30, RolloutPhase::Complete),
        (200, RolloutPhase::RolledBack),
    ] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run_healthy(180);
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run_healthy(40);
        world.run(idle_s, |version| match version {
            1 => TestTraffic::healthy(),
            _ => TestTraffic::new(&[]),
        });
        world.run_healthy(120);
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn a_moved_backend_is_compared_with_the_one_that_it_replaces() {
    let impact = orders_impact(EndpointImpact {
        is_changed: true,
        backends: vec!["/stock".into(), "/v2/stock".into()],
        former_backends: vec!["/stock".into()],
        ..EndpointImpact::default()
    });
    for (errors, phase) in [
        ([140, 140], RolloutPhase::Complete),
        ([2, 40], RolloutPhase::RolledBack),
    ] {
        let traffic = |_, version: u64| TestTraffic {
            backend: ["/stock", "/v2/stock"][version as usize - 1],
            backend_errors: errors[version as usize - 1],
            ..with_status(500, 0)
        };
        assert_ends(&rolled_out(2, impact.clone(), traffic), phase, "");
    }
}

#[test]
fn a_renamed_route_is_compared_with_its_former_name() {
    let mut impact = orders_impact(EndpointImpact {
        alias_path: Some("/renamed".into()),
        ..EndpointImpact::default()
    });
    let changed = EndpointImpact {
        is_changed: true,
        ..EndpointImpact::default()
    };
    impact.0.insert(("/renamed".into(), "GET".into()), changed);
    let traffic = |_, version| match version {
        1 => with_status(500, 0),
        _ => TestTraffic::new(&[("/renamed", 200, 160), ("/renamed", 500, 40)]),
    };
    let world = rolled_out(2, impact, traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /renamed: 20 % fail",
    );
}

#[test]
fn lost_roles_show_beside_the_tokens_that_are_still_rejected() {
    let traffic = |_, version| {
        let forbidden = if version == 1 { 403 } else { 200 };
        let counts = [(200, 100), (401, 30), (forbidden, 40)];
        TestTraffic::new(&counts.map(|(status, count)| ("/orders", status, count)))
    };
    assert_ends(
        &rolled_out(2, ChangeImpact::default(), traffic),
        RolloutPhase::RolledBack,
        "endpoint GET /orders: 17 %",
    );
}

#[test]
fn a_removed_endpoint_counts_although_its_clients_reach_only_old_nodes() {
    let impact = orders_impact(EndpointImpact {
        is_changed: true,
        is_removed: true,
        ..EndpointImpact::default()
    });
    let traffic =
        |index, _| TestTraffic::new(&[("/users", 200, 50), ("/orders", 200, index as u64)]);
    let mut world = rolled_out(2, impact, traffic);
    assert_ends(
        &world,
        RolloutPhase::RolledBack,
        "endpoint GET /orders is removed",
    );
    world.fail_over();
}
