//! Tests of when incidents open and end.

mod blame;
mod canaries;
mod crash_loops;
mod large_outages;
mod lockouts;
mod notifications;
mod quiet_fleets;
mod refusing_nodes;
mod relapses;
mod restored_endpoints;
mod simulated_leader;
mod unrouted;
mod unserved;

use self::simulated_leader::*;
use super::*;
use crate::series::tests::{TestCluster, backend, endpoint, id, sample};
use crate::{
    ClusterState, Command, Digest, EndpointSet, HealthLimits, HealthReport, HealthSymptom,
    LiveSample, LiveSeries, MINUTE_MS, OUTAGE_SHARE, SampleStreamId, StatisticsSample,
    VersionPublication, check_health,
};

#[test]
fn an_endpoint_that_fails_is_one_incident_while_the_fleet_hovers_around_its_limit() {
    let mut leader = SimulatedLeader::new();
    let started_ms = leader.group.now;
    for _ in 0..3 {
        leader.serve(2 * MINUTE_MS, traffic(&[("/a", 0, 10), ("/b", 700, 0)]));
        leader.fail_over();
        leader.serve(2 * MINUTE_MS, traffic(&[("/a", 0, 10), ("/b", 1_300, 0)]));
    }
    assert!(leader.only_incident("requests-failing").is_open());
    let repaired_ms = leader.group.now;
    leader.serve(20 * MINUTE_MS, traffic(HEALTHY));
    let incident = leader.only_incident("endpoint-failing");
    assert_eq!(incident.started_ms, started_ms);
    assert_eq!(incident.ended_ms(), Some(repaired_ms + 2 * STEP_MS));
    let worst = incident.worst.expect("a value");
    assert_eq!((Some(worst.count), incident.version), (worst.total, None));
    assert!(!leader.only_incident("requests-failing").is_open());
}

#[test]
fn a_repair_within_a_minute_shows_before_that_minute_ends_and_opens_nothing_again() {
    let mut leader = SimulatedLeader::new();
    leader.serve(2 * MINUTE_MS + STEP_MS, traffic(A_FAILS));
    leader.serve(3 * STEP_MS, traffic(HEALTHY));
    let status = leader.only_incident("endpoint-failing").status;
    assert!(
        matches!(status, IncidentStatus::Recovering { .. }),
        "{status:?}"
    );
    leader.serve(5 * MINUTE_MS, traffic(&[("/a", 1, 0), ("/b", 1_000, 1)]));
    assert!(!leader.only_incident("endpoint-failing").is_open());
}

#[test]
fn a_backend_that_a_rollback_removes_ends_soon_and_does_not_return() {
    let mut leader = SimulatedLeader::new();
    leader.publish();
    leader.serve(
        3 * MINUTE_MS + STEP_MS,
        Traffic {
            endpoints: A_FAILS,
            failed_backend_calls: 3,
            ..Traffic::default()
        },
    );
    leader.publish();
    leader.serve(3 * MINUTE_MS, traffic(HEALTHY));
    assert!(!leader.only_incident("backend-failing").is_open());
    leader.serve(20 * MINUTE_MS, traffic(HEALTHY));
    for kind in ["endpoint-failing", "backend-failing"] {
        assert_eq!(leader.only_incident(kind).version, Some(2), "{kind}");
    }
}

#[test]
fn a_backend_that_a_later_version_calls_again_begins_with_that_version() {
    let mut leader = SimulatedLeader::new();
    for version in [2, 4] {
        let published_ms = leader.group.now;
        leader.publish();
        leader.serve(
            2 * MINUTE_MS,
            Traffic {
                endpoints: A_FAILS,
                failed_backend_calls: 3,
                ..Traffic::default()
            },
        );
        let incident = leader
            .incidents("backend-failing")
            .pop()
            .expect("an incident");
        assert_eq!(
            (incident.started_ms, incident.version),
            (published_ms, Some(version))
        );
        leader.publish();
        leader.serve(7 * MINUTE_MS, traffic(HEALTHY));
    }
}

#[test]
fn failures_that_return_with_a_later_version_are_blamed_on_it() {
    let mut leader = SimulatedLeader::new();
    leader.publish();
    leader.serve(2 * MINUTE_MS, traffic(A_FAILS));
    leader.publish();
    leader.serve(MINUTE_MS, traffic(&[("/a", 20, 0), ("/b", 1_000, 0)]));
    leader.publish();
    leader.serve(MINUTE_MS, traffic(A_FAILS));
    let incident = leader
        .incidents("endpoint-failing")
        .pop()
        .expect("an incident");
    assert_eq!((incident.is_recurrence, incident.version), (false, Some(4)));
}

#[test]
fn an_unrelated_version_does_not_end_the_incident_of_an_endpoint_that_failed_after_it() {
    let mut leader = SimulatedLeader::new();
    let only_b = traffic(&[("/b", 1_000, 0)]);
    leader.serve(3 * MINUTE_MS, traffic(A_FAILS));
    leader.serve(STEP_MS, only_b);
    leader.publish();
    leader.serve(STEP_MS, traffic(A_FAILS));
    leader.serve(5 * MINUTE_MS, only_b);
    assert_eq!(
        leader.only_incident("endpoint-failing").status,
        IncidentStatus::Active
    );
}

#[test]
fn a_burst_below_the_limit_opens_nothing_when_the_next_minute_begins() {
    let mut leader = SimulatedLeader::new();
    let steady = traffic(&[("/a", 20, 0), ("/b", 1_000, 1)]);
    leader.serve(3 * MINUTE_MS + STEP_MS, steady);
    leader.serve(2 * STEP_MS, traffic(&[("/a", 0, 20), ("/b", 1_000, 1)]));
    leader.serve(3 * MINUTE_MS, steady);
    assert_eq!(leader.incidents("endpoint-failing"), []);
}

#[test]
fn a_rarely_used_endpoint_is_one_incident_until_its_requests_succeed() {
    let mut leader = SimulatedLeader::new();
    leader.serve(2 * MINUTE_MS, traffic(&[("/rare", 0, 1), ("/b", 1_000, 0)]));
    for _ in 0..6 {
        leader.serve(4 * MINUTE_MS, traffic(HEALTHY));
        leader.serve(STEP_MS, traffic(&[("/rare", 0, 1)]));
    }
    assert_eq!(
        leader.only_incident("endpoint-failing").status,
        IncidentStatus::Active
    );
    leader.serve(3 * MINUTE_MS, traffic(&[("/rare", 1, 0), ("/b", 1_000, 0)]));
    assert!(!leader.only_incident("endpoint-failing").is_open());
}

#[test]
fn a_spike_ends_although_background_errors_stay_close_to_the_limit() {
    let mut leader = SimulatedLeader::new();
    let background = traffic(&[("/b", 992, 8)]);
    leader.serve(5 * MINUTE_MS, background);
    leader.serve(MINUTE_MS, traffic(&[("/b", 900, 100)]));
    leader.serve(7 * MINUTE_MS, background);
    assert!(!leader.only_incident("requests-failing").is_open());
}

#[test]
fn a_version_is_blamed_only_for_failures_that_begin_with_it() {
    let failing = traffic(&[("/b", 950, 50)]);
    let just_below = traffic(&[("/b", 991, 9)]);
    for (before, right_after, later, expected) in [
        (traffic(HEALTHY), failing, failing, Some(2)),
        (just_below, failing, failing, Some(2)),
        (failing, failing, failing, None),
        (just_below, just_below, traffic(&[("/b", 988, 12)]), None),
        (just_below, traffic(&[("/b", 988, 12)]), just_below, None),
        (traffic(HEALTHY), traffic(HEALTHY), failing, None),
    ] {
        let mut leader = SimulatedLeader::new();
        leader.serve(MINUTE_MS + 3 * STEP_MS, before);
        leader.publish();
        leader.serve(2 * MINUTE_MS, right_after);
        leader.serve(5 * MINUTE_MS, later);
        let version = leader.only_incident("requests-failing").version;
        assert_eq!(
            version, expected,
            "{:?} {:?} {:?}",
            before.endpoints, right_after.endpoints, later.endpoints
        );
    }
}

#[test]
fn a_problem_that_keeps_returning_opens_at_most_two_incidents() {
    let mut leader = SimulatedLeader::new();
    for _ in 0..10 {
        leader.serve(MINUTE_MS, traffic(A_FAILS));
        leader.serve(3 * MINUTE_MS, traffic(HEALTHY));
    }
    let incidents = leader.incidents("endpoint-failing");
    assert_eq!(
        incidents.iter().map(Incident::is_open).collect::<Vec<_>>(),
        [false, true]
    );
}

#[test]
fn a_new_leader_waits_for_the_alarms_of_the_others_before_it_ends_an_incident() {
    let mut leader = SimulatedLeader::new();
    let disk_low = [observation("disk-low", IncidentSeverity::Warning)];
    leader.observe(&disk_low);
    leader.fail_over();
    leader.observe_for(14_000, &[]);
    assert_eq!(
        leader.only_incident("disk-low").status,
        IncidentStatus::Active
    );
    leader.observe_for(30_000, &[]);
    assert!(!leader.only_incident("disk-low").is_open());
}

#[test]
fn time_without_a_leader_does_not_end_a_recovering_incident() {
    let mut leader = SimulatedLeader::new();
    leader.serve(2 * MINUTE_MS, traffic(A_FAILS));
    leader.observe_for(10_000, &[]);
    leader.group.advance(MINUTE_MS);
    leader.fail_over();
    leader.observe_for(40_000, &[]);
    assert!(leader.only_incident("endpoint-failing").is_open());
    leader.observe_for(10_000, &[]);
    assert!(!leader.only_incident("endpoint-failing").is_open());
}

#[test]
fn a_manager_that_restarts_quickly_opens_no_incident() {
    let mut leader = SimulatedLeader::new();
    let unreachable = [observation(
        MANAGER_UNREACHABLE_KIND,
        IncidentSeverity::Warning,
    )];
    for _ in 0..2 {
        leader.observe_for(28_000, &unreachable);
        leader.observe(&[]);
    }
    assert_eq!(leader.incidents(MANAGER_UNREACHABLE_KIND), []);
    leader.observe_for(32_000, &unreachable);
    assert!(leader.only_incident(MANAGER_UNREACHABLE_KIND).is_open());
}

#[test]
fn short_outages_that_keep_returning_are_one_incident() {
    use IncidentSeverity::{Critical, Warning};
    for (kind, severity, pause_ms, incidents) in [
        (NODES_UNREACHABLE_KIND, Critical, 6_000, 1),
        (MANAGER_UNREACHABLE_KIND, Warning, 6_000, 1),
        (NODES_UNREACHABLE_KIND, Warning, 6_000, 0),
        (NODES_UNREACHABLE_KIND, Critical, 6 * MINUTE_MS, 0),
    ] {
        let mut leader = SimulatedLeader::new();
        for _ in 0..9 {
            leader.observe_for(14_000, &[observation(kind, severity)]);
            leader.observe_for(pause_ms, &[]);
        }
        assert_eq!(
            leader.incidents(kind).len(),
            incidents,
            "{kind} {severity:?}"
        );
    }
}

#[test]
fn the_oldest_ended_incident_is_pruned_and_an_open_one_never() {
    let mut leader = SimulatedLeader::new();
    leader.observe(&[observation("open", IncidentSeverity::Warning)]);
    for id in 2..=MAX_INCIDENTS as u64 + 1 {
        leader.apply(IncidentCommand::Observe(observation(
            "ended",
            IncidentSeverity::Warning,
        )));
        leader.apply(IncidentCommand::BeginRecovery { id });
        leader.apply(IncidentCommand::End { id });
    }
    let oldest = leader.group.state.incidents().rev().take(2);
    assert_eq!(oldest.map(|it| it.id).collect::<Vec<_>>(), [1, 3]);
}

#[test]
fn the_incident_of_a_removed_fleet_ends_without_waiting_for_a_relapse() {
    let mut leader = SimulatedLeader::new();
    let mut problem = observation("requests-failing", IncidentSeverity::Critical);
    problem.key.fleet = Some("removed".parse().unwrap());
    leader.observe(&[problem]);
    leader.observe_for(10_000, &[]);
    assert!(!leader.only_incident("requests-failing").is_open());
}

#[test]
fn a_new_leader_escalates_a_share_only_after_the_nodes_have_had_time_to_report() {
    let share = |severity| IncidentObservation {
        value: Some(IncidentValue::share(1, 2)),
        ..observation("requests-failing", severity)
    };
    let mut leader = SimulatedLeader::new();
    leader.observe(&[share(IncidentSeverity::Warning)]);
    leader.fail_over();
    for expected in [IncidentSeverity::Warning, IncidentSeverity::Critical] {
        leader.observe_for(10_000, &[share(IncidentSeverity::Critical)]);
        assert_eq!(leader.only_incident("requests-failing").severity, expected);
    }
}
