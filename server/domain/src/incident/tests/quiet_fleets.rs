//! Tests of fleets with so few requests that single errors reach the limits.

use super::*;
use crate::HealthFinding;

const WORKS: &[(&str, u64, u64)] = &[("/a", 5, 0)];
const FAILS: &[(&str, u64, u64)] = &[("/a", 0, 5)];

fn quiet_until(second: u64) -> SimulatedLeader {
    let mut leader = SimulatedLeader::new();
    leader.serve(70 * MINUTE_MS + second * 1_000, traffic(WORKS));
    leader
}

#[test]
fn a_stray_error_neither_starts_a_later_outage_nor_hides_its_version() {
    for second in (0..60).step_by(10) {
        let mut leader = quiet_until(second);
        leader.serve(STEP_MS, traffic(&[("/a", 4, 1)]));
        leader.serve(MINUTE_MS, traffic(WORKS));
        let published_ms = leader.group.now;
        leader.publish();
        leader.serve(3 * MINUTE_MS, traffic(FAILS));
        let incident = leader.only_incident("requests-failing");
        assert_eq!(incident.version, Some(2), "{second}");
        assert!(incident.started_ms + MINUTE_MS > published_ms, "{second}");
    }
}

#[test]
fn no_warning_follows_a_short_outage() {
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(15 * MINUTE_MS + second * 1_000, Traffic::default());
        leader.serve(STEP_MS, traffic(&[("/a", 0, 5)]));
        leader.serve(15 * MINUTE_MS, traffic(&[("/a", 25, 0)]));
        let incident = leader.only_incident("requests-failing");
        assert_eq!(incident.severity, IncidentSeverity::Critical);
        assert!(!incident.is_open());
    }
}

#[test]
fn the_rest_of_an_outage_gets_its_warning_without_a_gap() {
    for second in (0..60).step_by(10) {
        let mut leader = quiet_until(second);
        leader.serve(MINUTE_MS, traffic(FAILS));
        for _ in 0..30 {
            leader.serve(STEP_MS, traffic(&[("/a", 24, 1)]));
            let incidents = leader.incidents("requests-failing");
            assert!(incidents.iter().any(Incident::is_open), "{second}");
        }
        let severities = leader
            .incidents("requests-failing")
            .into_iter()
            .map(|it| it.severity);
        assert!(severities.eq([IncidentSeverity::Critical, IncidentSeverity::Warning]));
    }
}

#[test]
fn a_version_that_renames_the_parameter_of_a_failing_endpoint_is_not_blamed() {
    let mut leader = quiet_until(0);
    for (version, path) in [(1, "/u/{id}"), (2, "/u/{user}")] {
        let endpoints = EndpointSet::from([(path.into(), ["GET".into()].into())]);
        leader.endpoints.insert(version, endpoints.into());
    }
    leader.serve(3 * MINUTE_MS, traffic(&[("/u/{id}", 0, 5)]));
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(&[("/u/{user}", 0, 5)]));
    let incidents = leader.incidents("endpoint-failing");
    assert_eq!(
        Vec::from_iter(incidents.iter().map(|it| it.version)),
        [None; 2]
    );
}

#[test]
fn a_node_whose_traffic_begins_with_a_backend_s_outage_is_not_blamed_for_it() {
    const A_IS_DOWN: &[(&str, u64, u64)] = &[("/a", 0, 20), ("/b", 20, 0)];
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(
            3 * MINUTE_MS + second * 1_000,
            traffic(&[("/a", 20, 0), ("/b", 20, 0)]),
        );
        for step in 0..12 {
            let both = Traffic {
                second_node: A_IS_DOWN,
                ..traffic(A_IS_DOWN)
            };
            leader.serve(STEP_MS, both);
            let is_about_node =
                |it: &HealthFinding| matches!(it.symptom, HealthSymptom::Node { .. });
            assert!(
                !leader.health().findings.iter().any(is_about_node),
                "{second} {step}"
            );
        }
    }
}

#[test]
fn of_two_versions_between_an_endpoint_s_requests_the_first_that_changed_it_is_named() {
    const WITH_A: &[(&str, u64, u64)] = &[("/a", 10, 0), ("/b", 20, 0)];
    const WITHOUT_A: &[(&str, u64, u64)] = &[("/b", 20, 0)];
    for (status, gap_ms) in [(500, 20_000), (500, 70_000), (500, 200_000), (404, 70_000)] {
        for (changes, between, expected) in [
            (&[2][..], WITHOUT_A, 2),
            (&[3], WITHOUT_A, 3),
            (&[2, 3], WITHOUT_A, 2),
            (&[2, 3], WITH_A, 3),
        ] {
            let mut leader = SimulatedLeader::new();
            leader.endpoint_changes = changes.into();
            leader.serve(5 * MINUTE_MS + 20_000, traffic(WITH_A));
            leader.publish();
            leader.serve(gap_ms, traffic(between));
            leader.publish();
            let broken = Traffic {
                status: Some(status),
                ..traffic(&[("/a", 0, 10), ("/b", 20, 0)])
            };
            leader.serve(3 * MINUTE_MS, broken);
            let named = leader.group.state.incidents().map(|it| it.version);
            let mut named: Vec<_> = named.collect();
            named.dedup();
            assert_eq!(
                named,
                [Some(expected)],
                "{status} {gap_ms} {changes:?} {between:?}"
            );
        }
    }
}
