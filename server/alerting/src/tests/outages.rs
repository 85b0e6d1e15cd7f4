//! Tests which traffic is an outage without any objective, and when an outage is over.

use krakend_domain::{
    EndpointSample, HOUR_MS, IncidentSeverity, IncidentStatus, MINUTE_MS, NO_ROUTE,
};

use super::leader::*;
use crate::{AlarmKind, CallFailure};

/// The ways in which `/users` can fail without a 5xx of its backend.
fn unserved(count: u64) -> [(Load, AlarmKind); 7] {
    let users = |status| responses("/users", status, count);
    [
        (
            users(503).marked(EndpointSample::LIMITED_AS_503),
            AlarmKind::EndpointFailing,
        ),
        (
            users(500).marked(EndpointSample::BACKEND_4XX_AS_500),
            AlarmKind::EndpointFailing,
        ),
        (users(499), AlarmKind::EndpointHanging),
        (users(401), AlarmKind::EndpointUnauthorized),
        (users(404), AlarmKind::EndpointClientErrors),
        (users(302), AlarmKind::EndpointRedirecting),
        (
            users(200).marked(EndpointSample::INCOMPLETE),
            AlarmKind::EndpointIncomplete,
        ),
    ]
}

#[test]
fn rejections_beside_the_usual_successes_open_nothing() {
    for (load, _) in unserved(200) {
        let mut leader = TestLeader::new();
        leader.serve(15 * MINUTE_MS, &except([ok("/users"), load]));
        leader.assert_no_incidents();
    }
}

#[test]
fn a_collapse_of_successes_pages_whatever_the_status_until_they_return() {
    for (load, kind) in unserved(20) {
        let mut leader = TestLeader::new();
        leader.serve(90_000, &except([load.clone()]));
        assert_eq!(leader.pages.len(), 1, "{kind:?}");
        leader.serve(70 * MINUTE_MS, &except([load]));
        assert_eq!(leader.only_incident(kind).status, IncidentStatus::Active);
        leader.serve(3 * MINUTE_MS, &healthy());
        leader.assert_recovered();
        leader.only_page();
    }
}

#[test]
fn a_collapse_pages_right_after_an_outage_of_another_kind() {
    for (load, kind) in unserved(20) {
        let mut leader = TestLeader::new();
        leader.serve(14 * MINUTE_MS, &except([responses("/users", 502, 20)]));
        leader.serve(70_000, &healthy());
        leader.serve(100_000, &except([load]));
        let is_reported = leader.state.open_incidents().any(|incident| {
            AlarmKind::of(&incident.key) == Some(kind) && incident.status == IncidentStatus::Active
        });
        assert!(is_reported, "{kind:?}");
    }
}

#[test]
fn an_outage_ends_although_a_third_of_the_requests_are_for_unknown_ids() {
    let unknown_ids = responses("/users", 500, 10).marked(EndpointSample::BACKEND_4XX_AS_500);
    let usual = except([ok("/users"), unknown_ids]);
    let mut leader = TestLeader::new();
    leader.serve(20 * MINUTE_MS, &usual);
    leader.serve(5 * MINUTE_MS, &except([responses("/users", 500, 30)]));
    leader.only_page();
    leader.serve(5 * MINUTE_MS, &usual);
    leader.assert_recovered();
}

#[test]
fn a_fleet_s_lasting_errors_end_although_some_requests_are_for_unknown_ids() {
    let unknown_ids = responses("/users", 500, 7).marked(EndpointSample::BACKEND_4XX_AS_500);
    let usual = except([ok("/users"), unknown_ids]);
    let mut failing = usual.clone();
    failing.extend(PATHS.map(|path| responses(path, 500, 3)));
    let mut leader = TestLeader::new();
    leader.serve(20 * MINUTE_MS, &usual);
    leader.serve(15 * MINUTE_MS, &failing);
    leader.only_incident(AlarmKind::RequestsFailing);
    leader.serve(10 * MINUTE_MS, &usual);
    leader.assert_recovered();
}

#[test]
fn a_scanner_is_no_outage_if_the_successes_fall_long_after_it_began() {
    let mut leader = TestLeader::new();
    let traffic = |served, scanned| {
        except([
            responses("/users", 200, served),
            responses("/users", 401, scanned),
        ])
    };
    leader.serve(30 * MINUTE_MS, &traffic(200, 1));
    leader.serve(6 * MINUTE_MS, &traffic(200, 100));
    leader.serve(12 * MINUTE_MS, &traffic(100, 100));
    leader.assert_no_incidents();
}

#[test]
fn a_redeploy_of_ten_seconds_and_steady_errors_of_two_percent_open_nothing() {
    let mut leader = TestLeader::new();
    let steady = PATHS
        .map(|path| [responses(path, 200, 49), responses(path, 500, 1)])
        .concat();
    for _ in 0..6 {
        leader.serve(5 * MINUTE_MS, &steady);
        leader.serve(STEP_MS, &PATHS.map(|path| responses(path, 500, 50)));
    }
    leader.assert_no_incidents();
}

#[test]
fn an_endpoint_that_fails_from_its_first_request_pages() {
    let mut leader = TestLeader::new();
    leader.serve(HOUR_MS, &[ok("/orders/a")]);
    leader.serve(90_000, &[ok("/orders/a"), responses("/users", 500, 2)]);
    leader.only_page();
}

#[test]
fn the_retries_that_a_limit_rejects_do_not_hide_an_outage() {
    let mut leader = TestLeader::new();
    leader.serve(
        2 * MINUTE_MS,
        &except([refused("/users"), responses("/users", 429, 500)]),
    );
    assert!(
        leader
            .only_page()
            .starts_with("users:8000 refuses connections")
    );
}

#[test]
fn requests_that_reach_no_endpoint_page_only_in_place_of_the_successes() {
    let mut leader = TestLeader::new();
    let unrouted = responses(NO_ROUTE, 404, 80);
    leader.serve(5 * MINUTE_MS, &except([unrouted.clone()]));
    leader.serve(5 * MINUTE_MS, &healthy());
    leader.assert_no_incidents();
    leader.serve(2 * MINUTE_MS, &[unrouted]);
    assert!(leader.only_incident(AlarmKind::RequestsRefused).is_open());
    leader.only_page();
}

#[test]
fn neither_missing_samples_nor_missing_requests_nor_a_failover_end_an_incident() {
    let mut leader = TestLeader::new();
    leader.serve(2 * MINUTE_MS, &except([refused("/users")]));
    leader.lose_samples(2 * HOUR_MS);
    leader.fail_over();
    leader.lose_samples(MINUTE_MS);
    assert_eq!(
        leader.only_incident(AlarmKind::EndpointFailing).status,
        IncidentStatus::Active
    );
    leader.serve(MINUTE_MS, &except([refused("/users")]));
    leader.serve(5 * MINUTE_MS, &[ok("/orders/a")]);
    assert_eq!(
        leader.only_incident(AlarmKind::EndpointFailing).status,
        IncidentStatus::Active
    );
    leader.serve(3 * MINUTE_MS, &healthy());
    leader.assert_recovered();
}

#[test]
fn an_outage_that_changes_its_status_stays_open() {
    let mut leader = TestLeader::new();
    leader.serve(3 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(
        20 * MINUTE_MS,
        &except([responses("/users", 404, 20).with_failure(CallFailure::Status(404))]),
    );
    assert!(leader.only_incident(AlarmKind::EndpointFailing).is_open());
    leader.only_page();
}

#[test]
fn an_outage_that_returns_is_reported_after_a_pause_of_any_length() {
    for pause_s in [40, 70, 100, 140, 170, 400] {
        for outage in [responses("/users", 401, 20), refused("/users")] {
            let mut leader = TestLeader::new();
            let outage = except([outage]);
            leader.serve(4 * MINUTE_MS, &outage);
            leader.serve(pause_s * 1_000, &healthy());
            leader.serve(4 * MINUTE_MS, &outage);
            let mut open = leader.state.open_incidents();
            assert!(
                open.any(|incident| incident.status == IncidentStatus::Active),
                "{pause_s}"
            );
        }
    }
}

#[test]
fn a_scan_hides_no_outage_that_follows_it_and_opens_nothing_if_it_outlasts_the_clients() {
    let mut leader = TestLeader::new();
    leader.serve(
        6 * MINUTE_MS,
        &except([ok("/users"), responses("/users", 401, 60)]),
    );
    leader.serve(2 * MINUTE_MS, &healthy());
    leader.serve(2 * MINUTE_MS, &except([responses("/users", 401, 20)]));
    leader.only_page();

    let mut leader = TestLeader::new();
    let probe = responses("/users", 401, 2);
    leader.serve(HOUR_MS, &except([ok("/users"), probe.clone()]));
    leader.serve(20 * MINUTE_MS, &except([probe]));
    leader.assert_no_incidents();
}

#[test]
fn an_endpoint_is_slow_at_ten_times_its_usual_latency_and_over_a_second() {
    for (usual_ms, current_ms, warnings) in
        [(20.0, 2_000.0, 1), (20.0, 800.0, 0), (500.0, 2_000.0, 0)]
    {
        let mut leader = TestLeader::new();
        leader.serve(30 * MINUTE_MS, &except([ok("/users").taking(usual_ms)]));
        leader.serve(5 * MINUTE_MS, &except([ok("/users").taking(current_ms)]));
        assert_eq!(
            leader.incidents(AlarmKind::EndpointSlow).len(),
            warnings,
            "{usual_ms} {current_ms}"
        );
        assert!(leader.pages.is_empty());
    }
}

#[test]
fn traffic_that_stops_is_a_warning_only_if_it_was_busy() {
    for (loads, warnings) in [(healthy(), 1), (vec![responses("/users", 200, 2)], 0)] {
        let mut leader = TestLeader::new();
        leader.serve(HOUR_MS, &loads);
        leader.serve(4 * MINUTE_MS, &[]);
        assert_eq!(leader.incidents(AlarmKind::TrafficFallen).len(), warnings);
        assert!(leader.pages.is_empty());
    }
}

#[test]
fn explicit_limits_keep_their_meaning() {
    let three_percent = PATHS
        .map(|path| [responses(path, 200, 97), responses(path, 500, 3)])
        .concat();
    let mut leader = TestLeader::new();
    leader.serve(15 * MINUTE_MS, &three_percent);
    leader.assert_no_incidents();
    leader.limits.fleet_error_rate = Some(0.01);
    leader.serve(MINUTE_MS, &three_percent);
    assert_eq!(
        leader.only_incident(AlarmKind::RequestsFailing).severity,
        IncidentSeverity::Warning
    );

    let mut leader = TestLeader::new();
    leader.limits.fleet_error_rate = None;
    leader.limits.individual_error_rate = None;
    leader.serve(5 * MINUTE_MS, &orders_are_down());
    leader.assert_no_incidents();
}

#[test]
fn a_backend_that_crashes_every_two_minutes_is_one_page() {
    let incomplete = responses("/users", 200, 20).marked(EndpointSample::INCOMPLETE);
    for load in [refused("/users"), incomplete] {
        let mut leader = TestLeader::new();
        for _ in 0..15 {
            leader.serve(40_000, &except([load.clone()]));
            leader.serve(80_000, &healthy());
        }
        leader.only_page();
        leader.serve(20 * MINUTE_MS, &healthy());
        leader.assert_recovered();
    }
}

#[test]
fn a_client_that_has_spent_its_limit_only_warns() {
    let mut leader = TestLeader::new();
    leader.serve(20 * MINUTE_MS, &except([responses("/users", 429, 20)]));
    let incident = leader.only_incident(AlarmKind::EndpointClientErrors);
    assert_eq!(incident.severity, IncidentSeverity::Warning);
    assert_eq!(leader.pages, [""; 0]);
}

#[test]
fn a_scanner_is_not_blamed_for_the_successes_that_a_spent_limit_has_cost() {
    let mut leader = TestLeader::new();
    let load = [
        responses("/users", 429, 18),
        responses("/users", 200, 2),
        responses("/users", 401, 40),
    ];
    leader.serve(10 * MINUTE_MS, &except(load));
    assert_eq!(leader.pages, [""; 0]);
}
