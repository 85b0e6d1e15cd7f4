//! Tests which of the judge's findings are suppressed when an endpoint is excluded from judging, the publisher declares a finding
//! as expected, or the change fixes requests that used to fail.

use super::*;

pub(super) const UNCHANGED: [bool; 2] = [false, false];
pub(super) const CHANGED: [bool; 2] = [true, false];
pub(super) const WITH_OTHER_BACKENDS: [bool; 2] = [true, true];

/// The impact of a change on `/orders` and `/users`, which call the same backend.
pub(super) fn sharing_a_backend(changes: [[bool; 2]; 2]) -> ChangeImpact {
    let endpoints = ["/orders", "/users"].into_iter().zip(changes);
    let endpoints = endpoints.map(|(path, [is_changed, backends_changed])| {
        let impact = EndpointImpact {
            is_changed,
            backends_changed,
            limit_changed: is_changed,
            backends: vec!["/stock".into()],
            ..EndpointImpact::default()
        };
        ((path.into(), "GET".into()), impact)
    });
    ChangeImpact(endpoints.collect())
}

pub(super) fn final_phase(
    impact: ChangeImpact,
    options: JudgeOptions,
    traffic: [TestTraffic; 2],
) -> RolloutPhase {
    let traffic = |_, version: u64| traffic[version as usize - 1].clone();
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.impact = impact;
    world.run_each(180, traffic);
    let published = world.publish_with(2, RolloutOptions::default(), options);
    published.expect("published");
    world.run_each(300, traffic);
    world.rollout().phase
}

#[test]
fn an_endpoint_s_excuse_covers_a_shared_backend_only_if_it_is_the_likely_cause() {
    let mut excluding = JudgeOptions::default();
    excluding.settings.exclude = vec!["/users".parse().expect("a pattern")];
    let failing = TestTraffic {
        backend_errors: 100,
        ..TestTraffic::healthy()
    };
    for options in [excluding, expecting("errors:/users")] {
        for (changes, phase) in [
            ([WITH_OTHER_BACKENDS, UNCHANGED], RolloutPhase::RolledBack),
            ([CHANGED, CHANGED], RolloutPhase::RolledBack),
            ([CHANGED, WITH_OTHER_BACKENDS], RolloutPhase::Complete),
            ([UNCHANGED, CHANGED], RolloutPhase::Complete),
            ([UNCHANGED, UNCHANGED], RolloutPhase::Complete),
        ] {
            let traffic = [TestTraffic::healthy(), failing.clone()];
            let actual = final_phase(sharing_a_backend(changes), options.clone(), traffic);
            assert_eq!(actual, phase, "{changes:?}, {options}");
        }
    }
}

#[test]
fn a_raised_limit_does_not_make_a_backend_s_usual_statuses_more_frequent() {
    for status in [302, 404, 500] {
        let limited = [
            ("/orders", 429, 160),
            ("/orders", 200, 20),
            ("/orders", status, 20),
        ];
        let raised = [("/orders", 200, 100), ("/orders", status, 100)];
        let actual = final_phase(
            sharing_a_backend([CHANGED, UNCHANGED]),
            expecting("rejections-gone:/orders"),
            [TestTraffic::new(&limited), TestTraffic::new(&raised)],
        );
        assert_eq!(actual, RolloutPhase::Complete, "{status}");
    }
}

#[test]
fn waiting_for_a_repaired_backend_is_no_slowdown() {
    for (errors_before, phase) in [(200, RolloutPhase::Complete), (0, RolloutPhase::RolledBack)] {
        let traffic = [(errors_before, 5.0), (0, 200.0)].map(|(backend_errors, ms)| TestTraffic {
            responses: vec![("/orders", 200, 200, ms)],
            backend_errors,
            ..TestTraffic::healthy()
        });
        let impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        assert_eq!(final_phase(impact, JudgeOptions::default(), traffic), phase);
    }
}

#[test]
fn a_raised_timeout_is_no_slowdown() {
    for (status_before, phase) in [
        (500, RolloutPhase::Complete),
        (200, RolloutPhase::RolledBack),
    ] {
        let traffic = [(status_before, 1_000.0), (200, 2_500.0)].map(|(status, ms)| TestTraffic {
            responses: vec![("/orders", 200, 185, 10.0), ("/orders", status, 15, ms)],
            ..TestTraffic::healthy()
        });
        let impact = sharing_a_backend([CHANGED, UNCHANGED]);
        assert_eq!(final_phase(impact, JudgeOptions::default(), traffic), phase);
    }
}

#[test]
fn a_raised_timeout_that_completes_partial_responses_is_no_slowdown() {
    for partial in [5, 40, 200] {
        let traffic = [(partial, 500.0), (0, 1_500.0)].map(|(backend_errors, ms)| TestTraffic {
            responses: vec![
                ("/orders", 200, 200 - partial, 10.0),
                ("/orders", 200, partial, ms),
            ],
            backend_errors,
            ..TestTraffic::healthy()
        });
        let impact = sharing_a_backend([CHANGED, UNCHANGED]);
        let actual = final_phase(impact, JudgeOptions::default(), traffic);
        assert_eq!(actual, RolloutPhase::Complete, "{partial}");
    }
}

#[test]
fn a_repair_does_not_excuse_a_slowdown_of_the_requests_that_worked() {
    for (failures, backend_errors) in [(8, 0), (40, 0), (0, 80)] {
        let before = TestTraffic {
            backend_errors,
            ..TestTraffic::new(&[("/orders", 200, 200 - failures), ("/orders", 500, failures)])
        };
        let after = TestTraffic {
            responses: vec![("/orders", 200, 200, 1_500.0)],
            ..TestTraffic::healthy()
        };
        let impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
        assert_eq!(
            actual,
            RolloutPhase::RolledBack,
            "{failures}, {backend_errors}"
        );
    }
}

#[test]
fn a_declared_removal_excuses_its_own_share_of_a_wider_route_s_failures() {
    for status in [404, 500] {
        for (is_replaced, failures, phase) in [
            (false, 40, RolloutPhase::Complete),
            (false, 120, RolloutPhase::RolledBack),
            (true, 40, RolloutPhase::RolledBack),
        ] {
            let removed = EndpointImpact {
                is_changed: true,
                is_removed: true,
                is_replaced,
                backends: vec!["/profile".into()],
                alias_path: Some("/users".into()),
                ..EndpointImpact::default()
            };
            let mut impact = sharing_a_backend([UNCHANGED, CHANGED]);
            impact.0.insert(("/me".into(), "GET".into()), removed);
            let before = TestTraffic::new(&[("/users", 200, 160), ("/me", 200, 40)]);
            let after = TestTraffic::new(&[
                ("/users", 200, 200 - failures),
                ("/users", status, failures),
            ]);
            let actual = final_phase(impact, expecting("removed:/me"), [before, after]);
            assert_eq!(
                actual, phase,
                "{failures} times {status}, replaced: {is_replaced}"
            );
        }
    }
}

#[test]
fn a_shared_backend_is_not_worse_because_its_healthy_calls_have_gone() {
    for (errors, phase) in [(25, RolloutPhase::Complete), (60, RolloutPhase::RolledBack)] {
        let traffic = [(300, 25), (100, errors)].map(|(calls, backend_errors)| TestTraffic {
            backend_calls: Some(calls),
            backend_errors,
            ..TestTraffic::healthy()
        });
        let impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        assert_eq!(final_phase(impact, JudgeOptions::default(), traffic), phase);
    }
}

#[test]
fn the_window_waits_for_the_timeouts_of_an_endpoint_that_hangs() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.impact = sharing_a_backend([CHANGED, UNCHANGED]);
    world.run_each(180, |_, _| TestTraffic::healthy());
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    for (seconds, timeouts, phase) in [
        (120, 0, RolloutPhase::Verifying),
        (60, 200, RolloutPhase::RolledBack),
    ] {
        world.run(seconds, |version| match version {
            1 => TestTraffic::healthy(),
            _ => TestTraffic::new(&[("/orders", 500, timeouts), ("/users", 200, 100)]),
        });
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn pauses_between_failed_attempts_do_not_bring_back_an_earlier_version_as_a_baseline() {
    let traffic = |version| {
        let ms = if version == 2 { 10.0 } else { 900.0 };
        TestTraffic {
            responses: vec![("/orders", 200, 200, ms)],
            ..TestTraffic::healthy()
        }
    };
    // In the second case, the only baseline period becomes long enough just at the switch, and the canary has no requests in it.
    for (pauses_s, is_canary_idle) in [(&[10, 10, 10][..], false), (&[20], true)] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run(180, traffic);
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        while world.rollout().is_in_progress() {
            world.run(10, traffic);
        }
        for (content, pause_s) in (3..).zip(pauses_s) {
            if content > 3 {
                world.run(10, traffic);
                world.steer(RolloutAction::Abort).expect("aborted");
            }
            world.run_each(*pause_s, |_, version| {
                if is_canary_idle {
                    TestTraffic::new(&[])
                } else {
                    traffic(version)
                }
            });
            world
                .publish(content, RolloutOptions::default())
                .expect("published");
        }
        // Time passes while the nodes prepare.
        world.now += 8_000;
        world.run(300, traffic);
        assert_eq!(
            world.rollout().phase,
            RolloutPhase::RolledBack,
            "{pauses_s:?}"
        );
    }
}

#[test]
fn requests_without_a_route_do_not_make_a_window_judged() {
    let stray = TestTraffic::new(&[("(no route)", 404, 50)]);
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world.run(180, |_| stray.clone());
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(120, |_| stray.clone());
    assert!(world.rollout().waits_for_traffic());
}

#[test]
fn a_client_on_the_node_that_lends_its_past_is_not_expected_on_a_new_canary() {
    for (everywhere, phase) in [(0, RolloutPhase::Complete), (60, RolloutPhase::RolledBack)] {
        let traffic = |index, version| {
            let sticky = if index == 0 { 30 } else { 0 };
            let rejected = if version == 1 { sticky + everywhere } else { 0 };
            TestTraffic::new(&[("/orders", 200, 200), ("/orders", 401, rejected)])
        };
        let policy = RolloutPolicy {
            canary: Some("name:gw-0001".parse().expect("a canary")),
            ..canary_of_one()
        };
        let mut world = TestFleet::new(1, None);
        world.join(2);
        world.run_each(180, traffic);
        // This node joins the zone of the first node.
        world.join(1);
        let options = RolloutOptions {
            policy,
            ..RolloutOptions::default()
        };
        world.publish(2, options).expect("published");
        while world.rollout().is_in_progress() {
            world.run_each(10, traffic);
        }
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn ordinary_4xx_do_not_hide_clients_that_are_locked_out() {
    let usual = [("/orders", 200, 140), ("/orders", 404, 60)];
    let locking = [
        ("/orders", 200, 126),
        ("/orders", 404, 54),
        ("(no route)", 400, 20),
    ];
    for (options, phase) in [
        (JudgeOptions::default(), RolloutPhase::RolledBack),
        (expecting("client-errors"), RolloutPhase::Complete),
    ] {
        let traffic = [TestTraffic::new(&usual), TestTraffic::new(&locking)];
        assert_eq!(
            final_phase(ChangeImpact::default(), options, traffic),
            phase
        );
    }
}

/// The impact of a change in which `/orders` calls different backends, while `/users` keeps calling `/stock`.
fn moving_backends(former: &[&str], added: &[&str]) -> ChangeImpact {
    let owned = |patterns: &[&str]| patterns.iter().map(|it| (*it).to_owned()).collect();
    let orders = EndpointImpact {
        is_changed: true,
        backends_changed: true,
        backends: owned(&[former, added].concat()),
        former_backends: owned(former),
        added_backends: owned(added),
        ..EndpointImpact::default()
    };
    let mut impact = sharing_a_backend([UNCHANGED, UNCHANGED]);
    impact.0.insert(("/orders".into(), "GET".into()), orders);
    impact
}

/// Traffic with the given calls and errors for `/stock` and for other backends.
fn backend_traffic(stock: (u64, u64), others: &[(&'static str, u64, u64)]) -> TestTraffic {
    TestTraffic {
        backend_calls: Some(stock.0),
        backend_errors: stock.1,
        other_backends: others.to_vec(),
        ..TestTraffic::healthy()
    }
}

#[test]
fn backends_that_move_together_may_keep_their_usual_failures() {
    for (errors, phase) in [(0, RolloutPhase::Complete), (60, RolloutPhase::RolledBack)] {
        let before = backend_traffic((100, 0), &[("/v1/a", 200, 0), ("/v1/b", 200, 60)]);
        let after = backend_traffic((100, 0), &[("/v2/a", 200, errors), ("/v2/b", 200, 60)]);
        let impact = moving_backends(&["/v1/a", "/v1/b"], &["/v2/a", "/v2/b"]);
        let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
        assert_eq!(actual, phase, "{errors}");
    }
}

#[test]
fn an_endpoint_takes_its_usual_failures_from_and_to_a_shared_backend() {
    for (errors, phase) in [(20, RolloutPhase::Complete), (50, RolloutPhase::RolledBack)] {
        let together = |errors| backend_traffic((300, errors), &[]);
        let apart = |errors| backend_traffic((240, 0), &[("/own", 60, errors)]);
        for (impact, traffic) in [
            (
                moving_backends(&["/stock"], &["/own"]),
                [together(20), apart(errors)],
            ),
            (
                moving_backends(&["/own"], &["/stock"]),
                [apart(20), together(errors)],
            ),
        ] {
            let actual = final_phase(impact, JudgeOptions::default(), traffic);
            assert_eq!(actual, phase, "{errors}");
        }
    }
}

#[test]
fn a_busy_caller_s_failures_do_not_hide_a_mistyped_backend() {
    let before = backend_traffic((300, 100), &[]);
    let after = backend_traffic((297, 99), &[("/stokc", 3, 3)]);
    let impact = moving_backends(&["/stock"], &["/stokc"]);
    let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
    assert_eq!(actual, RolloutPhase::RolledBack);
}

#[test]
fn a_new_token_check_may_reject_only_requests_that_used_to_succeed() {
    for status in [302, 500] {
        for (failures, phase) in [(12, RolloutPhase::Complete), (60, RolloutPhase::RolledBack)] {
            let traffic =
                [(0, 12), (170 - failures, failures)].map(|(rejected, failures)| TestTraffic {
                    backend_calls: Some(200 - rejected),
                    backend_errors: if status == 500 { failures } else { 0 },
                    ..TestTraffic::new(&[
                        ("/orders", 401, rejected),
                        ("/orders", status, failures),
                        ("/orders", 200, 200 - rejected - failures),
                    ])
                });
            let mut impact = sharing_a_backend([CHANGED, UNCHANGED]);
            impact.0.retain(|key, _| key.0 == "/orders");
            let actual = final_phase(impact, expecting("client-errors:/orders"), traffic);
            assert_eq!(actual, phase, "{failures} times {status}");
        }
    }
}

#[test]
fn a_status_that_clients_get_is_judged_at_the_endpoint_and_not_as_a_failed_call() {
    for (is_mirrored, status, phase) in [
        (true, 404, RolloutPhase::Complete),
        (true, 500, RolloutPhase::RolledBack),
        (false, 404, RolloutPhase::RolledBack),
    ] {
        let traffic = [(404, 0), (status, 40)].map(|(status, backend_errors)| TestTraffic {
            backend_errors,
            ..TestTraffic::new(&[("/orders", 200, 160), ("/orders", status, 40)])
        });
        let mut impact = sharing_a_backend([WITH_OTHER_BACKENDS, UNCHANGED]);
        let orders = impact.0.entry(("/orders".into(), "GET".into()));
        orders.or_default().mirrors_backend_status = is_mirrored;
        let actual = final_phase(impact, JudgeOptions::default(), traffic);
        assert_eq!(actual, phase, "{is_mirrored}, {status}");
    }
}

#[test]
fn a_repaired_backend_does_not_offset_a_newly_failing_one() {
    let phase = |old_errors: [u64; 2], new_errors: [u64; 2]| {
        let mut impact = moving_backends(&["/v1/a", "/v1/b"], &["/v2/a", "/v2/b"]);
        let orders = impact.0.get_mut(&("/orders".into(), "GET".into())).unwrap();
        orders.replaced_backends = ["a", "b"]
            .map(|name| BackendReplacement {
                former: format!("/v1/{name}"),
                added: format!("/v2/{name}"),
            })
            .into();
        let before = [("/v1/a", 200, old_errors[0]), ("/v1/b", 200, old_errors[1])];
        let after = [("/v2/a", 200, new_errors[0]), ("/v2/b", 200, new_errors[1])];
        let traffic = [before, after].map(|it| backend_traffic((100, 0), &it));
        final_phase(impact, JudgeOptions::default(), traffic)
    };
    for errors in [60, 200] {
        assert_eq!(
            phase([0, errors], [errors, 0]),
            RolloutPhase::RolledBack,
            "{errors}"
        );
        assert_eq!(
            phase([0, errors], [0, errors]),
            RolloutPhase::Complete,
            "{errors}"
        );
    }
}

#[test]
fn a_dropped_dead_backend_does_not_offset_a_mistyped_one() {
    for (errors, phase) in [(0, RolloutPhase::Complete), (200, RolloutPhase::RolledBack)] {
        let before = backend_traffic((100, 0), &[("/v1/a", 200, 0), ("/v1/b", 200, 200)]);
        let after = backend_traffic((100, 0), &[("/v2/a", 200, errors)]);
        let impact = moving_backends(&["/v1/a", "/v1/b"], &["/v2/a"]);
        let actual = final_phase(impact, JudgeOptions::default(), [before, after]);
        assert_eq!(actual, phase, "{errors}");
    }
}
