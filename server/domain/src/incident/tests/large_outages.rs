//! Tests of outages with more failing endpoints than get an incident.

use super::*;
use crate::NodeState;

/// Four endpoints that fail, and `/pay` with these successes and failures.
const fn with_pay(good: u64, failed: u64) -> [(&'static str, u64, u64); 5] {
    [
        ("/1", 0, 50),
        ("/2", 0, 50),
        ("/3", 0, 50),
        ("/4", 0, 40),
        ("/pay", good, failed),
    ]
}

const PAY_WORKS: &[(&str, u64, u64)] = &with_pay(10, 0);
const ALL_FAIL: &[(&str, u64, u64)] = &with_pay(0, 30);

#[test]
fn older_incidents_do_not_hide_a_new_outage_and_one_outage_opens_only_three() {
    let mut leader = SimulatedLeader::new();
    for (endpoints, expected) in [(PAY_WORKS, 3), (ALL_FAIL, 4)] {
        let hanging = Traffic {
            status: Some(499),
            ..traffic(endpoints)
        };
        leader.serve(15 * MINUTE_MS, hanging);
        assert_eq!(leader.incidents("endpoint-hanging").len(), expected);
    }
}

#[test]
fn an_outage_that_begins_in_the_minute_in_which_others_were_reported_gets_its_own_incident() {
    let mut leader = SimulatedLeader::new();
    leader.serve(3 * MINUTE_MS, traffic(&[("/pay", 10, 0)]));
    for (endpoints, duration_ms, expected) in
        [(PAY_WORKS, 4 * STEP_MS, 3), (ALL_FAIL, 3 * MINUTE_MS, 4)]
    {
        leader.serve(duration_ms, traffic(endpoints));
        assert_eq!(leader.incidents("endpoint-failing").len(), expected);
    }
}

#[test]
fn an_endpoint_that_is_first_called_late_in_an_outage_is_no_new_outage() {
    for (before, uncalled_ms) in [
        (&[("/pay", 10, 0)], 4 * STEP_MS),
        (&[("/1", 10, 0)], 3 * MINUTE_MS),
    ] {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, traffic(before));
        leader.serve(uncalled_ms, traffic(&ALL_FAIL[..4]));
        leader.serve(3 * MINUTE_MS, traffic(ALL_FAIL));
        assert_eq!(
            leader.incidents("endpoint-failing").len(),
            3,
            "{uncalled_ms}"
        );
    }
}

#[test]
fn the_limit_of_three_applies_before_the_minutes_show_that_the_whole_fleet_fails() {
    let mut leader = SimulatedLeader::new();
    let healthy = &[
        ("/1", 50, 0),
        ("/2", 50, 0),
        ("/3", 50, 0),
        ("/4", 40, 0),
        ("/pay", 30, 0),
        ("/b", 200, 0),
    ];
    let failing = &[
        ("/1", 0, 50),
        ("/2", 0, 50),
        ("/3", 0, 50),
        ("/4", 0, 40),
        ("/pay", 0, 30),
        ("/b", 200, 0),
    ];
    leader.serve(3 * MINUTE_MS, traffic(healthy));
    leader.serve(3 * MINUTE_MS, traffic(failing));
    assert_eq!(leader.incidents("endpoint-failing").len(), 3);
}

#[test]
fn a_repair_opens_incidents_only_for_the_endpoints_that_still_fail() {
    // `/4` gets no requests after the repair.
    const REPAIRED: &[(&str, u64, u64)] =
        &[("/1", 50, 0), ("/2", 50, 0), ("/3", 50, 0), ("/pay", 30, 0)];
    const PAY_FAILS: &[(&str, u64, u64)] = &[
        ("/1", 50, 0),
        ("/2", 50, 0),
        ("/3", 50, 0),
        ("/4", 40, 0),
        ("/pay", 0, 30),
    ];
    for second in (0..60).step_by(10) {
        for (endpoints, expected) in [(REPAIRED, 3), (PAY_FAILS, 4)] {
            let mut leader = SimulatedLeader::new();
            leader.serve(3 * MINUTE_MS, traffic(&[("/b", 20, 0)]));
            leader.serve(2 * MINUTE_MS + second * 1_000, traffic(ALL_FAIL));
            leader.serve(12 * MINUTE_MS, traffic(endpoints));
            let incidents = leader.incidents("endpoint-failing");
            assert_eq!(incidents.len(), expected, "{second}: {incidents:#?}");
        }
    }
}

#[test]
fn the_successes_from_before_an_outage_do_not_lower_its_share() {
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS + second * 1_000, traffic(&[("/a", 20, 0)]));
        leader.serve(STEP_MS, traffic(&[("/a", 15, 5)]));
        leader.serve(3 * STEP_MS, traffic(&[("/a", 0, 20)]));
        for kind in ["endpoint-failing", "requests-failing"] {
            let worst = leader.only_incident(kind).worst.expect("a value");
            assert_eq!(Some(worst.count), worst.total, "{kind} at second {second}");
        }
    }
}

#[test]
fn the_share_of_a_quiet_endpoint_s_outage_does_not_fall_as_it_lasts() {
    let mut leader = SimulatedLeader::new();
    leader.serve(10 * MINUTE_MS + 3 * STEP_MS, traffic(&[("/quiet", 3, 0)]));
    leader.serve(2 * MINUTE_MS, traffic(&[("/quiet", 0, 3)]));
    for step in 0..24 {
        leader.serve(STEP_MS, traffic(&[("/quiet", 0, 3)]));
        let findings = leader.health().findings;
        let values: Vec<_> = findings.iter().map(|it| it.symptom.value()).collect();
        assert!(
            !values.is_empty() && values.iter().all(|it| Some(it.count) == it.total),
            "{step}: {values:?}"
        );
    }
}

#[test]
fn a_version_that_repairs_a_busy_endpoint_ends_its_failures_within_three_steps() {
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(
            2 * MINUTE_MS + second * 1_000,
            traffic(&[("/a", 0, 30), ("/b", 20, 1)]),
        );
        leader.publish();
        leader.serve(3 * STEP_MS, traffic(&[("/a", 30, 0), ("/b", 20, 1)]));
        let status = leader.only_incident("endpoint-failing").status;
        assert_ne!(status, IncidentStatus::Active, "at second {second}");
    }
}

#[test]
fn the_clients_that_left_while_the_nodes_were_paused_do_not_make_an_endpoint_hang() {
    for (later, expected) in [(&[("/a", 10, 0)], 0), (&[("/a", 0, 10)], 1)] {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, traffic(&[("/a", 10, 0)]));
        leader.set_states(1, &[NodeState::Unreachable]);
        leader.group.advance(2 * MINUTE_MS);
        leader.set_states(1, &[NodeState::Active]);
        let abandoned = |endpoints| Traffic {
            status: Some(499),
            ..traffic(endpoints)
        };
        leader.serve(STEP_MS, abandoned(&[("/a", 0, 200)]));
        leader.serve(3 * MINUTE_MS, abandoned(later));
        assert_eq!(leader.incidents("endpoint-hanging").len(), expected);
    }
}

#[test]
fn a_node_is_not_blamed_for_an_endpoint_that_no_other_node_gets_requests_for() {
    for (second_node, expected) in [(&[("/a", 20, 0)], 1), (&[("/b", 20, 0)], 0)] {
        let mut leader = SimulatedLeader::new();
        let uneven = Traffic {
            second_node,
            ..traffic(&[("/a", 0, 20)])
        };
        leader.serve(5 * MINUTE_MS, uneven);
        assert_eq!(leader.incidents("node-failing").len(), expected);
    }
}

#[test]
fn failures_that_return_with_a_version_after_a_minute_name_it_at_any_second() {
    let (works, fails) = (traffic(&[("/a", 30, 0)]), traffic(&[("/a", 0, 30)]));
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, works);
        leader.serve(2 * MINUTE_MS + second * 1_000, fails);
        leader.serve(70_000, works);
        leader.publish();
        leader.serve(MINUTE_MS, fails);
        for kind in ["endpoint-failing", "requests-failing"] {
            let version = leader.incidents(kind).last().and_then(|it| it.version);
            assert_eq!(version, Some(2), "{kind} at second {second}");
        }
    }
}

#[test]
fn a_version_that_did_not_call_a_backend_is_not_blamed_when_a_later_one_does() {
    let calls = |successful_backend_calls, failed_backend_calls, endpoints| Traffic {
        successful_backend_calls,
        failed_backend_calls,
        ..traffic(endpoints)
    };
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS + second * 1_000, calls(30, 0, HEALTHY));
        leader.publish();
        leader.serve(STEP_MS, calls(0, 1, HEALTHY));
        leader.serve(80_000, traffic(HEALTHY));
        leader.publish();
        leader.serve(2 * MINUTE_MS, calls(0, 30, A_FAILS));
        let version = leader.only_incident("backend-failing").version;
        assert_ne!(version, Some(2), "at second {second}");
    }
}

#[test]
fn quiet_endpoints_that_the_limit_held_back_open_nothing_after_their_recovery() {
    /// A busy endpoint, and twelve with these successes and failures.
    const fn endpoints(good: u64, failed: u64) -> [(&'static str, u64, u64); 13] {
        let paths = [
            "/1", "/2", "/3", "/4", "/5", "/6", "/7", "/8", "/9", "/10", "/11", "/12",
        ];
        let mut all = [("/busy", 5_000, 0); 13];
        let mut index = 0;
        while index < paths.len() {
            all[index] = (paths[index], good, failed);
            index += 1;
        }
        all
    }
    const WORK: &[(&str, u64, u64)] = &endpoints(2, 0);
    const FAIL: &[(&str, u64, u64)] = &endpoints(0, 2);
    for (status, kind, expected) in [(499, "endpoint-hanging", 3), (500, "endpoint-failing", 10)] {
        for second in [0, 20, 40] {
            let mut leader = SimulatedLeader::new();
            leader.serve(30_000 + second * 1_000, traffic(WORK));
            let outage = Traffic {
                status: Some(status),
                ..traffic(FAIL)
            };
            leader.serve(170_000, outage);
            leader.serve(4 * MINUTE_MS, traffic(WORK));
            assert_eq!(leader.incidents(kind).len(), expected, "{kind} {second}");
        }
    }
}

#[test]
fn a_second_outage_is_described_by_its_own_endpoint_and_share() {
    for gap_s in [40, 70, 100] {
        let mut leader = SimulatedLeader::new();
        leader.serve(3 * MINUTE_MS, traffic(&[("/a", 24, 0), ("/b", 24, 0)]));
        leader.serve(MINUTE_MS, traffic(&[("/a", 0, 24), ("/b", 24, 0)]));
        leader.serve(gap_s * 1_000, traffic(&[("/a", 24, 0), ("/b", 24, 0)]));
        for step in 0..6 {
            leader.serve(STEP_MS, traffic(&[("/a", 24, 0), ("/b", 0, 24)]));
            let latest = leader
                .incidents("requests-failing")
                .pop()
                .expect("an incident");
            let is_outage = latest.is_open() && latest.severity == IncidentSeverity::Critical;
            for finding in leader.health().findings {
                if let HealthSymptom::Fleet {
                    requests,
                    failed,
                    worst,
                } = finding.symptom
                {
                    assert_eq!(worst.expect("an endpoint").0, "/b", "{gap_s} {step}");
                    assert!(
                        !is_outage || 10 * failed >= requests,
                        "{gap_s} {step}: {failed} of {requests}"
                    );
                }
            }
        }
    }
}
