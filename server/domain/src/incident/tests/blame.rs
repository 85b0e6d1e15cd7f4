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
    assert_eq!(leader.group.state.version_before(&fleet, 5), Some(4));
    assert_eq!(leader.health().rollback_targets[&fleet], 4);
}

#[test]
fn a_version_that_makes_an_endpoint_hang_is_named_and_rejects_nothing() {
    let mut leader = healthy_until(20);
    let published_ms = leader.group.now;
    let hanging = Traffic {
        hangs: true,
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
