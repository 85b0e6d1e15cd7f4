//! Tests whether failures are attributed to the version, to its clients, or to its backends.

use super::exemptions::{CHANGED, UNCHANGED, WITH_OTHER_BACKENDS, final_phase, sharing_a_backend};
use super::*;

#[test]
fn requests_without_a_route_count_only_if_a_removed_endpoint_had_clients() {
    for (requests, phase) in [(0, RolloutPhase::Complete), (100, RolloutPhase::RolledBack)] {
        let mut impact = sharing_a_backend([CHANGED, CHANGED]);
        let users = impact.0.entry(("/users".into(), "GET".into()));
        users.or_default().is_removed = true;
        let unrouted = ("(no route)".into(), String::new());
        impact.0.insert(unrouted, EndpointImpact::default());
        let mut before = TestTraffic::new(&[("/orders", 200, 200), ("/users", 200, requests)]);
        before.responses.retain(|it| it.2 > 0);
        let after = TestTraffic::new(&[
            ("/orders", 200, 200),
            ("(no route)", 404, 100),
            ("(no route)", 400, 50),
        ]);
        // The fleet has a single node, so there are no old nodes whose traffic would show that a removed endpoint is still in use.
        let mut world = TestFleet::new(1, Some(canary_of_one()));
        world.impact = impact;
        world.run(180, |_| before.clone());
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(300, |_| after.clone());
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn an_endpoint_that_gave_404_may_have_its_backend_s_usual_errors_once_it_is_repaired() {
    for (errors, phase) in [
        (10, RolloutPhase::Complete),
        (150, RolloutPhase::RolledBack),
    ] {
        let before = TestTraffic::new(&[("/orders", 404, 200)]);
        let after = TestTraffic::new(&[("/orders", 200, 200 - errors), ("/orders", 500, errors)]);
        let impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
        assert_eq!(actual, phase, "{errors}");
    }
}

#[test]
fn an_added_endpoint_is_judged_after_an_outage_and_not_by_it() {
    for (status_after, phase) in [
        (200, RolloutPhase::Complete),
        (500, RolloutPhase::RolledBack),
    ] {
        let traffic = |orders, users| {
            move |version: u64| {
                TestTraffic::new(
                    &[("/orders", orders, 200), ("/users", users, 50)][..version as usize],
                )
            }
        };
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.impact = sharing_a_backend([UNCHANGED, CHANGED]);
        let users = world.impact.0.entry(("/users".into(), "GET".into()));
        users.or_default().is_added = true;
        world.run(180, traffic(200, 200));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(120, traffic(500, 500));
        assert_ne!(world.rollout().phase, RolloutPhase::RolledBack);
        world.run(400, traffic(200, status_after));
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn a_scanner_on_the_canary_is_distinguished_from_a_fault_by_the_remaining_successes() {
    for (change, status, successes, phase) in [
        (UNCHANGED, 500, 200, RolloutPhase::Complete),
        (UNCHANGED, 500, 100, RolloutPhase::RolledBack),
        (CHANGED, 404, 200, RolloutPhase::Complete),
        (CHANGED, 404, 100, RolloutPhase::RolledBack),
        (CHANGED, 500, 200, RolloutPhase::RolledBack),
        (WITH_OTHER_BACKENDS, 404, 200, RolloutPhase::RolledBack),
    ] {
        let mut impact = sharing_a_backend([change, UNCHANGED]);
        impact
            .0
            .values_mut()
            .for_each(|it| it.limit_changed = false);
        let before = TestTraffic::new(&[("/orders", 200, 200)]);
        let after = TestTraffic {
            backend_errors: if status == 500 { 100 } else { 0 },
            ..TestTraffic::new(&[("/orders", 200, successes), ("/orders", status, 100)])
        };
        let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
        assert_eq!(actual, phase, "{change:?}, {status}, {successes}");
    }
}

#[test]
fn an_added_endpoint_fails_if_its_clients_give_up_and_not_if_they_find_nothing() {
    for (status, phase) in [
        (499, RolloutPhase::RolledBack),
        (404, RolloutPhase::Complete),
    ] {
        let mut impact = sharing_a_backend([UNCHANGED, CHANGED]);
        let users = impact.0.entry(("/users".into(), "GET".into()));
        users.or_default().is_added = true;
        let responses = [("/orders", 200, 200), ("/users", status, 50)];
        let traffic = [
            TestTraffic::new(&responses[..1]),
            TestTraffic::new(&responses),
        ];
        assert_eq!(final_phase(impact, JudgeOptions::default(), traffic), phase);
    }
}

#[test]
fn a_declared_token_check_does_not_excuse_a_wrong_path_behind_it() {
    for (status, phase) in [
        (404, RolloutPhase::RolledBack),
        (200, RolloutPhase::Complete),
    ] {
        let before = TestTraffic::new(&[("/orders", 200, 200)]);
        let after = TestTraffic::new(&[("/orders", 401, 100), ("/orders", status, 100)]);
        let impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        let actual = final_phase(impact, expecting("client-errors:/orders"), [before, after]);
        assert_eq!(actual, phase);
    }
}

#[test]
fn a_changed_backend_waits_for_the_end_of_an_outage_that_began_before_the_rollout() {
    let traffic = |status| TestTraffic::new(&[("/orders", status, 20), ("/users", 200, 500)]);
    for (status_after, phase) in [
        (200, RolloutPhase::Complete),
        (500, RolloutPhase::RolledBack),
    ] {
        for seconds in [20, 90] {
            let mut world = TestFleet::new(3, Some(canary_of_one()));
            world.impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
            world.run(600, |_| traffic(200));
            world.run(seconds, |_| traffic(500));
            world
                .publish(2, RolloutOptions::default())
                .expect("published");
            world.run(200, |_| traffic(500));
            assert_eq!(world.serving(), [2, 1, 1], "{seconds} s");
            world.run(400, |version| {
                traffic(if version == 2 { status_after } else { 200 })
            });
            assert_eq!(world.rollout().phase, phase, "{seconds} s");
        }
    }
}

#[test]
fn a_new_leader_knows_the_canary_s_past_although_the_last_rollout_was_in_the_same_minute() {
    let traffic = |index, _| {
        TestTraffic::new(&[
            ("/orders", 200, 150),
            ("/orders", if index == 0 { 401 } else { 204 }, 50),
        ])
    };
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run_each(180, traffic);
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    while world.rollout().is_in_progress() {
        world.run_each(10, traffic);
    }
    world.run_each(40, traffic);
    world
        .publish(3, RolloutOptions::default())
        .expect("published");
    world.run_each(20, traffic);
    world.fail_over();
    world.run_each(300, traffic);
    assert_eq!(world.serving(), [3; 3], "{}", world.reason());
}

#[test]
fn a_canary_that_stays_broken_after_a_failed_attempt_does_not_pass_the_next() {
    for status in [401, 500] {
        let broken =
            |index, _| TestTraffic::new(&[("/orders", if index == 0 { status } else { 200 }, 200)]);
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run(180, |_| TestTraffic::new(&[("/orders", 200, 200)]));
        for content in [2, 3] {
            world
                .publish(content, RolloutOptions::default())
                .expect("published");
            world.run_each(300, broken);
            assert_eq!(
                world.rollout().phase,
                RolloutPhase::RolledBack,
                "{status}, v{content}"
            );
        }
    }
}

#[test]
fn a_probe_that_failed_while_a_node_started_does_not_excuse_a_lost_health_path() {
    let before = TestTraffic::new(&[("/orders", 200, 200), ("(no route)", 503, 1)]);
    let after = TestTraffic::new(&[("/orders", 200, 200), ("(no route)", 404, 50)]);
    let actual = final_phase(
        ChangeImpact::default(),
        JudgeOptions::default(),
        [before, after],
    );
    assert_eq!(actual, RolloutPhase::RolledBack);
}

#[test]
fn fast_rejections_that_attract_more_requests_count_if_forwarding_has_changed() {
    let mut impact = sharing_a_backend([CHANGED, UNCHANGED]);
    for endpoint in impact.0.values_mut() {
        (endpoint.limit_changed, endpoint.forwarding_changed) = (false, true);
    }
    let before = TestTraffic::new(&[("/orders", 200, 200)]);
    let after = TestTraffic::new(&[("/orders", 200, 200), ("/orders", 401, 100)]);
    let phase = final_phase(impact, JudgeOptions::default(), [before, after]);
    assert_eq!(phase, RolloutPhase::RolledBack);
}

#[test]
fn a_short_stall_of_the_backend_neither_hides_a_slow_tail_nor_counts_as_one() {
    let traffic = |slow: u64| TestTraffic {
        responses: vec![
            ("/orders", 200, 200 - slow, 10.0),
            ("/orders", 201, slow, 2_000.0),
        ],
        ..TestTraffic::healthy()
    };
    for (slow, phase) in [(0, RolloutPhase::Complete), (14, RolloutPhase::RolledBack)] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run(180, |_| traffic(0));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(20, |version| traffic(slow * (version - 1)));
        world.run(10, |_| traffic(120));
        world.run(300, |version| traffic(slow * (version - 1)));
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn clients_that_give_up_count_only_if_that_outlasts_a_stall() {
    for (seconds, phase) in [(10, RolloutPhase::Complete), (50, RolloutPhase::RolledBack)] {
        let traffic = |status| TestTraffic::new(&[("/orders", status, 200)]);
        let mut fleet = TestFleet::new(3, Some(canary_of_one()));
        fleet.run(180, |_| traffic(200));
        fleet
            .publish(2, RolloutOptions::default())
            .expect("published");
        fleet.run(seconds, |version| {
            traffic(if version == 2 { 499 } else { 200 })
        });
        fleet.run(300, |_| traffic(200));
        assert_eq!(fleet.rollout().phase, phase, "{}", fleet.reason());
    }
}

#[test]
fn a_canary_with_only_earlier_versions_to_compare_with_is_not_judged() {
    let only_canary =
        |node: usize, _| TestTraffic::new(&[("/orders", 200, 200)][..usize::from(node == 0)]);
    let mut fleet = TestFleet::new(3, Some(canary_of_one()));
    fleet.run_each(180, only_canary);
    for (content, is_judged) in [(2, true), (3, false)] {
        fleet
            .publish(content, RolloutOptions::default())
            .expect("published");
        fleet.run_each(70, only_canary);
        assert_eq!(fleet.rollout().phase == RolloutPhase::Complete, is_judged);
        assert_eq!(fleet.rollout().waits_for_traffic(), !is_judged);
    }
}
