//! Tests of which version an incident names, and which one a rollback returns to.

use super::*;

const BOTH_HEALTHY: &[(&str, u64, u64)] = &[("/a", 100, 0), ("/b", 100, 0)];
const ONLY_A_FAILS: &[(&str, u64, u64)] = &[("/a", 0, 100), ("/b", 100, 0)];
const BOTH_FAIL: &[(&str, u64, u64)] = &[("/a", 0, 100), ("/b", 0, 100)];

/// A leader whose fleet has been healthy until `second` of a minute.
fn healthy_until(second: u64) -> SimulatedLeader {
    let mut leader = SimulatedLeader::new();
    leader.serve(3 * MINUTE_MS + second * 1_000, traffic(BOTH_HEALTHY));
    leader
}

fn blamed_versions(leader: &SimulatedLeader) -> Vec<Option<u64>> {
    let incidents = leader.group.state.incidents().rev();
    incidents.map(|it| it.version).collect()
}

fn remedy_for(leader: &SimulatedLeader, version: u64) -> Option<u64> {
    let group = &leader.group;
    let fleet = FleetName::default_fleet();
    group.state.version_before(&fleet, version, group.now)
}

#[test]
fn a_version_is_blamed_only_if_it_came_right_before_the_outage_at_any_second_of_a_minute() {
    for second in (0..60).step_by(10) {
        // The steps from the publication to the outage.
        for delay in -9_i64..=6 {
            let (mut leader, distance_ms) = (healthy_until(second), delay.unsigned_abs() * STEP_MS);
            if delay < 0 {
                leader.serve(distance_ms, traffic(ONLY_A_FAILS));
                leader.publish();
            } else {
                leader.publish();
                leader.serve(distance_ms, traffic(BOTH_HEALTHY));
            }
            leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
            let expected = (0..2).contains(&delay).then_some(2);
            assert_eq!(blamed_versions(&leader), [expected; 2], "{second} {delay}");
        }
    }
}

#[test]
fn timeouts_are_blamed_on_a_version_only_if_their_requests_began_after_it() {
    for (timeout_s, hang_before_s, expected) in [(30, 20, None), (60, 50, None), (30, 0, Some(2))] {
        let (mut leader, only_b) = (healthy_until(0), traffic(&[("/b", 100, 0)]));
        leader.serve(hang_before_s * 1_000, only_b);
        leader.publish();
        leader.serve((timeout_s - hang_before_s) * 1_000, only_b);
        let timeouts = Traffic {
            failure_ms: Some(timeout_s as f64 * 1e3),
            ..traffic(ONLY_A_FAILS)
        };
        leader.serve(3 * MINUTE_MS, timeouts);
        let incident = leader.only_incident("endpoint-failing");
        assert_eq!(incident.version, expected, "{timeout_s} {hang_before_s}");
        assert_eq!(leader.only_incident("requests-failing").version, expected);
    }
}

#[test]
fn the_fleet_s_incident_names_no_version_that_came_after_it_opened() {
    let mut leader = healthy_until(0);
    leader.serve(4 * STEP_MS, traffic(&[("/a", 0, 50), ("/b", 100, 0)]));
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(&[("/a", 0, 50), ("/b", 0, 100)]));
    assert_eq!(leader.incidents("endpoint-failing")[1].version, Some(2));
    assert_eq!(leader.only_incident("requests-failing").version, None);
}

#[test]
fn an_endpoint_that_hovers_around_its_limit_is_not_blamed_on_a_later_version() {
    let mut leader = healthy_until(30);
    leader.serve(8 * STEP_MS, traffic(&[("/a", 76, 24)]));
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(&[("/a", 73, 27)]));
    assert_eq!(leader.only_incident("endpoint-failing").version, None);
}

#[test]
fn a_harmless_version_does_not_take_the_blame_of_the_one_just_before_it() {
    let mut leader = healthy_until(0);
    leader.publish();
    leader.serve(STEP_MS, traffic(ONLY_A_FAILS));
    leader.publish();
    leader.serve(2 * MINUTE_MS, traffic(ONLY_A_FAILS));
    assert_eq!(blamed_versions(&leader), [Some(2); 2]);
}

#[test]
fn a_new_leader_does_not_blame_a_version_that_the_previous_one_cleared() {
    let mut leader = healthy_until(10);
    leader.serve(2 * STEP_MS, traffic(ONLY_A_FAILS));
    leader.publish();
    leader.serve(MINUTE_MS, traffic(ONLY_A_FAILS));
    leader.fail_over();
    leader.serve(15 * MINUTE_MS, traffic(ONLY_A_FAILS));
    assert_eq!(blamed_versions(&leader), [None; 2]);
}

#[test]
fn a_rollback_keeps_the_good_versions_that_were_published_during_an_unrelated_outage() {
    let mut leader = healthy_until(0);
    for _ in 2..=4 {
        leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
        leader.publish();
    }
    leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
    for _ in 5..=6 {
        leader.publish();
        leader.serve(3 * MINUTE_MS, traffic(BOTH_FAIL));
    }
    assert_eq!(blamed_versions(&leader), [None, None, Some(5)]);
    let fleet = FleetName::default_fleet();
    assert_eq!(remedy_for(&leader, 5), Some(4));
    assert_eq!(leader.health().rollback_targets[&fleet], 4);
}

#[test]
fn a_version_that_makes_an_endpoint_hang_is_named_and_rejects_nothing() {
    let mut leader = healthy_until(20);
    let published_ms = leader.group.now;
    let hanging = Traffic {
        status: Some(499),
        ..traffic(ONLY_A_FAILS)
    };
    for _ in 2..=3 {
        leader.publish();
        leader.serve(3 * MINUTE_MS, hanging);
    }
    let incident = leader.only_incident("endpoint-hanging");
    assert!(incident.started_ms <= published_ms);
    assert_eq!(blamed_versions(&leader), [Some(2)]);
    assert_eq!(leader.health().rollback_targets.values().next(), Some(&1));
}

#[test]
fn a_node_that_delivers_its_failures_before_the_others_opens_no_incident() {
    let mut leader = SimulatedLeader::new();
    leader.observe_for(
        20_000,
        &[observation("node-failing", IncidentSeverity::Warning)],
    );
    assert_eq!(leader.incidents("node-failing"), []);
}

#[test]
fn an_outage_soon_after_a_fix_is_another_incident_without_a_version() {
    let mut leader = healthy_until(0);
    leader.publish();
    leader.serve(MINUTE_MS, traffic(ONLY_A_FAILS));
    leader.publish();
    leader.serve(5 * STEP_MS, traffic(BOTH_HEALTHY));
    leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
    let incidents = leader.incidents("endpoint-failing");
    let incidents: Vec<_> = incidents
        .iter()
        .map(|it| (it.version, it.is_open()))
        .collect();
    assert_eq!(incidents, [(Some(2), false), (None, true)]);
}

#[test]
fn a_remedy_never_returns_to_a_version_that_served_during_a_problem_that_is_fixed() {
    for (is_blamed, unrelated_versions) in [(true, 0), (true, 2), (false, 0)] {
        let mut leader = healthy_until(0);
        if is_blamed {
            leader.publish();
        }
        leader.serve(2 * MINUTE_MS, traffic(ONLY_A_FAILS));
        for _ in 0..unrelated_versions {
            leader.publish();
            leader.serve(MINUTE_MS, traffic(ONLY_A_FAILS));
        }
        leader.publish();
        let fix = 2 + u64::from(is_blamed) + unrelated_versions;
        for step in 0..30 {
            leader.serve(STEP_MS, traffic(&[("/a", 100, 0), ("/b", 0, 100)]));
            assert_eq!(remedy_for(&leader, fix), None, "v{fix}, step {step}");
        }
        assert_eq!(leader.incidents("endpoint-failing")[1].version, Some(fix));
    }
}

#[test]
fn a_remedy_returns_to_a_version_with_partial_responses_only_if_they_persist() {
    for (later_failed_calls, expected) in [(0, None), (30, Some(2))] {
        let with_calls = |failed_backend_calls, endpoints| Traffic {
            failed_backend_calls,
            ..traffic(endpoints)
        };
        let mut leader = healthy_until(0);
        leader.publish();
        leader.serve(MINUTE_MS, with_calls(30, BOTH_HEALTHY));
        assert_eq!(leader.only_incident("backend-failing").version, None);
        leader.publish();
        for step in 0..30 {
            leader.serve(STEP_MS, with_calls(later_failed_calls, ONLY_A_FAILS));
            let remedy = remedy_for(&leader, 3);
            assert!(
                remedy == expected || (remedy.is_none() && step < 12),
                "step {step}: {remedy:?}"
            );
        }
    }
}

#[test]
fn a_remedy_returns_to_the_fix_of_an_earlier_problem() {
    let mut leader = healthy_until(0);
    for endpoints in [ONLY_A_FAILS, BOTH_HEALTHY, BOTH_FAIL] {
        leader.publish();
        leader.serve(2 * MINUTE_MS, traffic(endpoints));
    }
    assert_eq!(remedy_for(&leader, 4), Some(3));
}

#[test]
fn an_endpoint_that_rejects_all_tokens_is_an_incident_unless_its_clients_are_still_served() {
    const ATTACK: &[(&str, u64, u64)] = &[("/a", 100, 50_000), ("/never", 0, 100)];
    for second in (0..60).step_by(10) {
        for (endpoints, expected) in [(ONLY_A_FAILS, 1), (ATTACK, 0)] {
            let mut leader = healthy_until(second);
            leader.serve(
                12 * MINUTE_MS,
                Traffic {
                    status: Some(401),
                    ..traffic(endpoints)
                },
            );
            assert_eq!(
                leader.group.state.open_incidents().count(),
                expected,
                "{second} {endpoints:?}"
            );
            leader.serve(3 * MINUTE_MS, traffic(BOTH_HEALTHY));
            assert_eq!(leader.incidents("endpoint-unauthorized").len(), expected);
            assert_eq!(leader.group.state.open_incidents().count(), 0);
        }
    }
}

#[test]
fn the_4xx_of_a_version_do_not_hide_the_401_of_another_endpoint() {
    let unauthorized = |endpoints| Traffic {
        status: Some(401),
        ..traffic(endpoints)
    };
    let mut leader = SimulatedLeader::new();
    let healthy = &[("/a", 100, 0), ("/b", 100, 0), ("/c", 2_000, 0)];
    leader.serve(6 * MINUTE_MS, traffic(healthy));
    leader.publish();
    let by_version = &[("/a", 50, 50), ("/b", 100, 0), ("/c", 2_000, 0)];
    leader.serve(7 * MINUTE_MS, unauthorized(by_version));
    let lockout = &[("/a", 50, 50), ("/b", 0, 100), ("/c", 2_000, 0)];
    leader.serve(3 * MINUTE_MS, unauthorized(lockout));
    assert!(leader.only_incident("endpoint-refusing").is_open());
    assert_eq!(leader.only_incident("endpoint-unauthorized").version, None);
}

#[test]
fn failures_right_after_a_version_stay_active_while_nobody_calls_the_endpoint() {
    let mut leader = SimulatedLeader::new();
    leader.publish();
    leader.serve(5 * STEP_MS, traffic(A_FAILS));
    leader.serve(6 * MINUTE_MS, traffic(&[("/b", 1_000, 0)]));
    let incident = leader.only_incident("endpoint-failing");
    assert_eq!(
        (incident.status, incident.version),
        (IncidentStatus::Active, Some(2))
    );
}

#[test]
fn a_bad_version_soon_after_a_fix_is_named() {
    for second in (0..60).step_by(10) {
        let mut leader = healthy_until(second);
        leader.publish();
        leader.serve(MINUTE_MS, traffic(ONLY_A_FAILS));
        leader.publish();
        leader.serve(9 * STEP_MS, traffic(BOTH_HEALTHY));
        leader.publish();
        leader.serve(2 * MINUTE_MS, traffic(ONLY_A_FAILS));
        let latest = leader.incidents("endpoint-failing").pop();
        assert_eq!(latest.and_then(|it| it.version), Some(4), "{second}");
    }
}

#[test]
fn an_endpoint_that_goes_from_one_kind_of_outage_to_another_always_has_an_incident() {
    const QUIET: &[(&str, u64, u64)] = &[("/a", 0, 2), ("/b", 1_000, 0)];
    let failing_with = |status| Traffic {
        status: Some(status),
        ..traffic(QUIET)
    };
    for (first, second, successor) in [
        (500, 499, "endpoint-hanging"),
        (499, 500, "endpoint-failing"),
    ] {
        let mut leader = healthy_until(0);
        leader.serve(9 * MINUTE_MS, failing_with(first));
        let open_kinds = |leader: &SimulatedLeader| {
            let open = leader.group.state.open_incidents();
            let own = open.filter(|it| matches!(it.key.subject, IncidentSubject::Endpoint { .. }));
            Vec::from_iter(own.map(|it| it.key.kind.clone()))
        };
        for step in 0..60 {
            leader.serve(STEP_MS, failing_with(second));
            assert!(!open_kinds(&leader).is_empty(), "{first}, step {step}");
        }
        assert_eq!(open_kinds(&leader), [successor]);
    }
}

#[test]
fn a_version_that_served_well_stays_cleared_when_another_follows_the_outage() {
    for second in (0..60).step_by(10) {
        let mut leader = healthy_until(second);
        leader.publish();
        leader.serve(4 * STEP_MS, traffic(BOTH_HEALTHY));
        leader.serve(STEP_MS, traffic(ONLY_A_FAILS));
        leader.publish();
        leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
        assert_eq!(blamed_versions(&leader), [None; 2], "{second}");
    }
}

#[test]
fn no_rollback_is_offered_once_only_an_unrelated_endpoint_fails() {
    for is_fixed_by_version in [true, false] {
        let mut leader = healthy_until(0);
        leader.publish();
        leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
        leader.serve(2 * MINUTE_MS, traffic(BOTH_FAIL));
        assert_eq!(remedy_for(&leader, 2), Some(1));
        if is_fixed_by_version {
            leader.publish();
        }
        leader.serve(2 * MINUTE_MS, traffic(&[("/a", 100, 0), ("/b", 0, 100)]));
        let findings = leader.health().findings;
        let named = Vec::from_iter(findings.iter().map(|it| it.version));
        assert_eq!((named, remedy_for(&leader, 2)), (vec![None; 2], None));
    }
}

#[test]
fn a_replaced_backend_recovers_once_however_many_versions_follow() {
    let broken = Traffic {
        failed_backend_calls: 100,
        ..traffic(ONLY_A_FAILS)
    };
    for (steps_between, fails_over) in [(3, false), (9, false), (9, true)] {
        let mut leader = healthy_until(0);
        leader.publish();
        leader.serve(4 * STEP_MS, broken);
        let mut has_recovered = false;
        for step in 0..24 {
            if step % steps_between == 0 {
                leader.publish();
            }
            leader.serve(STEP_MS, traffic(BOTH_HEALTHY));
            let is_active =
                leader.only_incident("backend-failing").status == IncidentStatus::Active;
            assert!(
                !(is_active && has_recovered),
                "{steps_between}, step {step}"
            );
            if fails_over && !is_active && !has_recovered {
                leader.fail_over();
            }
            has_recovered = !is_active;
        }
        assert!(
            !leader.only_incident("backend-failing").is_open(),
            "{steps_between}"
        );
    }
}

#[test]
fn a_new_leader_blames_a_version_only_if_the_outage_followed_at_once() {
    for second in (0..60).step_by(10) {
        for (healthy_steps, expected) in [(0, Some(2)), (4, None)] {
            let mut leader = healthy_until(second);
            leader.publish();
            leader.serve(healthy_steps * STEP_MS, traffic(BOTH_HEALTHY));
            leader.fail_over();
            leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
            assert_eq!(
                blamed_versions(&leader),
                [expected; 2],
                "{second} {healthy_steps}"
            );
        }
    }
}

#[test]
fn rejections_that_stop_without_a_version_end_soon_and_open_nothing_else() {
    for second in (0..60).step_by(10) {
        let mut leader = healthy_until(second);
        leader.publish();
        let forbidden = Traffic {
            status: Some(403),
            ..traffic(ONLY_A_FAILS)
        };
        leader.serve(2 * MINUTE_MS, forbidden);
        leader.serve(8 * STEP_MS, traffic(BOTH_HEALTHY));
        assert!(
            !leader.only_incident("requests-refused").is_open(),
            "{second}"
        );
        leader.serve(6 * MINUTE_MS, traffic(BOTH_HEALTHY));
        assert_eq!(leader.group.state.incidents().count(), 1, "{second}");
    }
}

#[test]
fn rejections_are_blamed_only_on_the_version_with_which_they_began() {
    let not_found = Traffic {
        status: Some(404),
        ..traffic(ONLY_A_FAILS)
    };
    for second in [0, 30, 50] {
        for (is_caused, steps_before) in [(false, 3), (false, 15), (false, 24), (true, 2)] {
            let mut leader = healthy_until(second);
            if is_caused {
                leader.publish();
            }
            leader.serve(steps_before * STEP_MS, not_found);
            leader.publish();
            leader.serve(14 * MINUTE_MS, not_found);
            let expected = [is_caused.then_some(2)];
            assert_eq!(
                blamed_versions(&leader),
                expected,
                "{second} {steps_before}"
            );
        }
    }
}

#[test]
fn a_timeout_that_turns_a_hang_into_failures_is_not_blamed() {
    let mut leader = healthy_until(0);
    let hanging = Traffic {
        status: Some(499),
        ..traffic(ONLY_A_FAILS)
    };
    leader.serve(3 * MINUTE_MS, hanging);
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(ONLY_A_FAILS));
    assert_eq!(blamed_versions(&leader), [None; 3]);
}

#[test]
fn of_two_versions_within_one_step_the_first_is_blamed() {
    let mut leader = healthy_until(0);
    leader.publish();
    leader.publish();
    leader.serve(STEP_MS, traffic(BOTH_FAIL));
    assert_eq!(blamed_versions(&leader), [Some(2)]);
    assert_eq!(remedy_for(&leader, 2), Some(1));
}

#[test]
fn a_version_that_served_well_stays_cleared_when_its_nodes_stop() {
    let mut leader = healthy_until(0);
    leader.publish();
    leader.serve(4 * STEP_MS, traffic(BOTH_HEALTHY));
    leader.serve(MINUTE_MS, traffic(ONLY_A_FAILS));
    for node_id in [id(1), id(2)] {
        let hold_seat = true;
        leader
            .group
            .apply(Command::LeaveNode { node_id, hold_seat });
    }
    let named = Vec::from_iter(leader.health().findings.iter().map(|it| it.version));
    assert_eq!(named, [None; 2]);
}

#[test]
fn an_earlier_removal_of_endpoints_withholds_the_remedy_only_if_a_version_may_have_undone_it() {
    for (lasts_ms, expected) in [(2_000, None), (2 * MINUTE_MS, Some(2))] {
        let mut leader = SimulatedLeader::new();
        leader.publish();
        let mut gone = observation(ENDPOINTS_GONE_KIND, IncidentSeverity::Warning);
        (gone.key.fleet, gone.version) = (Some(FleetName::default_fleet()), Some(2));
        leader.observe_for(MINUTE_MS, std::slice::from_ref(&gone));
        leader.publish();
        leader.observe_for(lasts_ms, &[gone]);
        assert_eq!(remedy_for(&leader, 3), expected);
        leader.observe_for(5 * MINUTE_MS, &[]);
        assert_eq!(remedy_for(&leader, 3), expected);
    }
}
