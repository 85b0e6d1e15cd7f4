//! Tests of outages that show as redirects or 4xx responses, or that multiply the traffic.

use super::*;

const WORKS: &[(&str, u64, u64)] = &[("/a", 10, 0), ("/b", 10, 0)];
const A_REDIRECTS: &[(&str, u64, u64)] = &[("/a", 0, 200), ("/b", 10, 0)];
const REDIRECTING_KIND: &str = "endpoint-redirecting";

fn with_status(status: u16, endpoints: &'static [(&'static str, u64, u64)]) -> Traffic {
    Traffic {
        status: Some(status),
        ..traffic(endpoints)
    }
}

fn healthy_until(second: u64) -> SimulatedLeader {
    let mut leader = SimulatedLeader::new();
    leader.serve(7 * MINUTE_MS + second * 1_000, traffic(WORKS));
    leader
}

#[test]
fn an_endpoint_that_begins_to_redirect_all_requests_is_an_incident() {
    for (second, version) in [(0, Some(2)), (30, Some(2)), (50, Some(2)), (30, None)] {
        let mut leader = healthy_until(second);
        if version.is_some() {
            leader.publish();
        }
        leader.serve(15 * MINUTE_MS, with_status(301, A_REDIRECTS));
        let incident = leader.only_incident(REDIRECTING_KIND);
        assert_eq!(
            (incident.status, incident.version),
            (IncidentStatus::Active, version),
            "{second}"
        );
        leader.serve(3 * MINUTE_MS, traffic(WORKS));
        assert!(!leader.only_incident(REDIRECTING_KIND).is_open());
    }
}

/// All requests get 200, and the second number of each endpoint says how many of these responses are incomplete.
fn with_incomplete(endpoints: &'static [(&'static str, u64, u64)]) -> Traffic {
    with_status(crate::EndpointSample::INCOMPLETE, endpoints)
}

#[test]
fn an_endpoint_whose_responses_all_become_incomplete_is_an_incident() {
    for (second, version) in [(0, Some(2)), (50, Some(2)), (30, None)] {
        let mut leader = healthy_until(second);
        if version.is_some() {
            leader.publish();
        }
        leader.serve(
            12 * MINUTE_MS,
            with_incomplete(&[("/a", 100, 100), ("/always-empty", 50, 50)]),
        );
        let incident = leader.only_incident("endpoint-incomplete");
        assert_eq!(
            (incident.status, incident.version),
            (IncidentStatus::Active, version),
            "{second}"
        );
        leader.serve(3 * MINUTE_MS, with_incomplete(&[("/a", 100, 10)]));
        assert!(!leader.only_incident("endpoint-incomplete").is_open());
    }
}

#[test]
fn a_version_that_turns_incomplete_responses_into_errors_is_named() {
    let mut leader = healthy_until(0);
    leader.serve(4 * MINUTE_MS, with_incomplete(&[("/a", 100, 100)]));
    assert!(leader.only_incident("endpoint-incomplete").is_open());
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(&[("/a", 0, 100)]));
    assert_eq!(leader.only_incident("endpoint-failing").version, Some(2));
}

#[test]
fn redirects_beside_the_usual_successes_and_304_responses_open_nothing() {
    const BESIDE: &[(&str, u64, u64)] = &[("/a", 10, 200), ("/login", 0, 100)];
    for responses in [with_status(302, BESIDE), with_status(304, A_REDIRECTS)] {
        let mut leader = healthy_until(30);
        leader.publish();
        leader.serve(12 * MINUTE_MS, responses);
        assert_eq!(leader.group.state.incidents().count(), 0);
    }
}

#[test]
fn the_end_of_retries_is_no_drop_in_traffic_but_the_end_of_all_requests_is() {
    const ALL_FAIL: &[(&str, u64, u64)] = &[("/a", 0, 300), ("/b", 0, 300)];
    // A client that reloads its page also repeats the requests that work.
    const A_FAILS: &[(&str, u64, u64)] = &[("/a", 0, 300), ("/b", 300, 0)];
    for (status, endpoints) in [
        (500, ALL_FAIL),
        (500, A_FAILS),
        (401, ALL_FAIL),
        (499, A_FAILS),
        (301, ALL_FAIL),
    ] {
        for (after, drops) in [(traffic(WORKS), 0), (Traffic::default(), 1)] {
            let mut leader = healthy_until(30);
            leader.publish();
            leader.serve(7 * MINUTE_MS, with_status(status, endpoints));
            leader.publish();
            leader.serve(6 * MINUTE_MS, after);
            assert_eq!(
                leader.incidents(TRAFFIC_FALLEN_KIND).len(),
                drops,
                "{status} {endpoints:?}"
            );
        }
    }
}

#[test]
fn the_end_of_a_scan_is_no_drop_in_traffic() {
    let mut leader = healthy_until(0);
    leader.serve(
        7 * MINUTE_MS,
        with_status(404, &[("/a", 10, 500), ("/b", 10, 0)]),
    );
    leader.publish();
    leader.serve(6 * MINUTE_MS, traffic(WORKS));
    assert_eq!(leader.group.state.incidents().count(), 0);
}

#[test]
fn an_endpoint_whose_requests_all_get_4xx_is_one_incident_and_critical_if_nothing_else_succeeds() {
    use IncidentSeverity::{Critical, Warning};
    const ONLY_A: &[(&str, u64, u64)] = &[("/a", 0, 10), ("/b", 10, 0)];
    for second in [0, 30, 50] {
        for (status, endpoints, is_published, expected) in [
            (404, ONLY_A, false, ("endpoint-client-errors", Warning)),
            (
                403,
                &[("/a", 0, 10)],
                false,
                ("endpoint-client-errors", Critical),
            ),
            (401, ONLY_A, false, ("endpoint-unauthorized", Warning)),
            (404, ONLY_A, true, (REQUESTS_REFUSED_KIND, Warning)),
        ] {
            let mut leader = healthy_until(second);
            if is_published {
                leader.publish();
            }
            leader.serve(15 * MINUTE_MS, with_status(status, endpoints));
            assert_eq!(leader.group.state.open_incidents().count(), 1);
            leader.serve(4 * MINUTE_MS, traffic(WORKS));
            let all = leader
                .group
                .state
                .incidents()
                .map(|it| (it.key.kind.as_str(), it.severity, it.is_open()));
            assert_eq!(
                all.collect::<Vec<_>>(),
                [(expected.0, expected.1, false)],
                "{second} {status}"
            );
        }
    }
}

#[test]
fn missing_and_partial_statistics_after_a_lost_quorum_make_no_warning_critical() {
    const ONLY_A: &[(&str, u64, u64)] = &[("/a", 0, 10)];
    let on_both_nodes = Traffic {
        second_node: &[("/b", 40, 0)],
        ..with_status(404, ONLY_A)
    };
    for (second, gap_ms) in [(0, 130_000), (50, 80_000)] {
        let mut leader = healthy_until(second);
        leader.serve(4 * MINUTE_MS, on_both_nodes);
        leader.group.advance(gap_ms);
        leader.fail_over();
        leader.serve(2 * STEP_MS, Traffic::default());
        leader.group.advance(gap_ms);
        leader.fail_over();
        leader.serve(STEP_MS, with_status(404, &[("/a", 0, 100)]));
        leader.serve(2 * MINUTE_MS, on_both_nodes);
        let incident = leader.only_incident("endpoint-client-errors");
        assert_eq!(incident.severity, IncidentSeverity::Warning, "{second}");
    }
}

#[test]
fn an_outage_that_turns_into_4xx_stays_reported() {
    const FAILS: &[(&str, u64, u64)] = &[("/a", 0, 30)];
    for second in (0..60).step_by(10) {
        for (first, minutes, then, kind) in [
            (503, 3, 404, "endpoint-client-errors"),
            (503, 20, 401, "endpoint-unauthorized"),
            (499, 3, 403, "endpoint-client-errors"),
        ] {
            let mut leader = healthy_until(second);
            leader.serve(minutes * MINUTE_MS, with_status(first, FAILS));
            for step in 0..30 {
                leader.serve(STEP_MS, with_status(then, FAILS));
                let mut open = leader.group.state.open_incidents();
                assert!(open.next().is_some(), "{second} {first} {then} {step}");
            }
            assert!(leader.only_incident(kind).is_open());
        }
    }
}

#[test]
fn an_endpoint_that_never_succeeded_may_go_from_500_to_400() {
    const BAD_INPUT: &[(&str, u64, u64)] = &[("/new", 0, 30), ("/b", 10, 0)];
    let mut leader = healthy_until(0);
    for status in [500, 400] {
        leader.serve(6 * MINUTE_MS, with_status(status, BAD_INPUT));
    }
    assert_eq!(leader.group.state.open_incidents().count(), 0);
}

#[test]
fn a_fleet_whose_quiet_endpoints_all_get_4xx_is_one_incident() {
    const QUIET: &[(&str, u64, u64)] = &[("/c", 1, 0), ("/d", 1, 0), ("/e", 1, 0), ("/f", 1, 0)];
    const REJECTED: &[(&str, u64, u64)] = &[("/c", 0, 1), ("/d", 0, 1), ("/e", 0, 1), ("/f", 0, 1)];
    for (second, status, minutes_of_503) in [(0, 401, 0), (30, 404, 0), (50, 404, 4)] {
        let mut leader = SimulatedLeader::new();
        leader.serve(7 * MINUTE_MS + second * 1_000, traffic(QUIET));
        leader.serve(minutes_of_503 * MINUTE_MS, with_status(503, REJECTED));
        for minutes in [4, 15] {
            leader.serve(minutes * MINUTE_MS, with_status(status, REJECTED));
            let open = leader
                .group
                .state
                .open_incidents()
                .filter(|it| it.status == IncidentStatus::Active);
            assert_eq!(
                open.map(|it| it.key.kind.as_str()).collect::<Vec<_>>(),
                [REQUESTS_REFUSED_KIND],
                "{second} {minutes}"
            );
        }
        leader.serve(4 * MINUTE_MS, traffic(QUIET));
        assert_eq!(leader.group.state.open_incidents().count(), 0);
    }
}

#[test]
fn a_4xx_outage_is_reported_again_after_some_minutes_of_5xx() {
    for second in [0, 30] {
        let mut leader = healthy_until(second);
        for status in [404, 503, 404] {
            leader.serve(4 * MINUTE_MS, with_status(status, &[("/a", 0, 30)]));
        }
        let open = leader
            .group
            .state
            .open_incidents()
            .map(|it| it.key.kind.as_str());
        assert_eq!(open.collect::<Vec<_>>(), ["endpoint-client-errors"]);
    }
}

#[test]
fn retries_that_a_rate_limit_rejects_do_not_hide_an_outage() {
    for (status, kind) in [
        (499, "endpoint-hanging"),
        (500, "endpoint-failing"),
        (401, "endpoint-unauthorized"),
    ] {
        let mut leader = healthy_until(20);
        let retries = Traffic {
            other_status: Some(429),
            ..with_status(status, &[("/a", 200, 30)])
        };
        for minutes in [3, 10] {
            leader.serve(minutes * MINUTE_MS, retries);
            assert_eq!(
                leader.only_incident(kind).status,
                IncidentStatus::Active,
                "{kind}"
            );
        }
    }
}

#[test]
fn clients_that_leave_early_show_a_hang_only_while_nobody_is_served() {
    const SOME_WAIT: &[(&str, u64, u64)] = &[("/a", 10, 20)];
    let leaving_after = |wait_ms, endpoints| Traffic {
        failure_ms: Some(wait_ms),
        ..with_status(499, endpoints)
    };
    for (wait_ms, endpoints) in [(5_000.0, SOME_WAIT), (120.0, &[("/a", 0, 30)])] {
        let mut leader = healthy_until(20);
        leader.serve(3 * MINUTE_MS, leaving_after(10.0, &[("/quiet", 0, 5)]));
        leader.serve(5 * MINUTE_MS, leaving_after(120.0, SOME_WAIT));
        assert_eq!(leader.group.state.incidents().count(), 0);
        leader.serve(2 * MINUTE_MS, leaving_after(wait_ms, endpoints));
        assert!(
            leader.only_incident("endpoint-hanging").is_open(),
            "{wait_ms}"
        );
        leader.serve(3 * MINUTE_MS, leaving_after(120.0, SOME_WAIT));
        assert!(
            !leader.only_incident("endpoint-hanging").is_open(),
            "{wait_ms}"
        );
    }
}

#[test]
fn a_third_of_the_clients_that_wait_in_vain_show_a_hang_unless_they_always_did() {
    let third_hangs = Traffic {
        failure_ms: Some(5_000.0),
        ..with_status(499, &[("/a", 20, 10), ("/new", 20, 10)])
    };
    for second in [0, 20, 50] {
        let mut leader = healthy_until(second);
        leader.publish();
        leader.serve(12 * MINUTE_MS, third_hangs);
        let incident = leader.only_incident("endpoint-hanging");
        assert_eq!(
            (incident.status, incident.version),
            (IncidentStatus::Active, Some(2)),
            "{second}"
        );
    }
}

#[test]
fn a_client_that_always_got_401_shows_an_outage_only_if_others_join_it() {
    for (later, incidents) in [(&[("/a", 0, 7)], 0), (&[("/a", 0, 37)], 1)] {
        for second in [0, 30] {
            let mut leader = healthy_until(second);
            leader.serve(4 * MINUTE_MS, with_status(401, &[("/a", 30, 7)]));
            leader.serve(8 * MINUTE_MS, with_status(401, later));
            assert_eq!(
                leader.group.state.incidents().count(),
                incidents,
                "{second}"
            );
        }
    }
}
