//! Harmless versions that each need one of the judge's special cases, and that its benchmark does not draw.

use super::exemptions::{CHANGED, UNCHANGED, WITH_OTHER_BACKENDS, final_phase, sharing_a_backend};
use super::*;

fn impact(users: [bool; 2], adjust: impl Fn(&mut EndpointImpact)) -> ChangeImpact {
    let mut impact = sharing_a_backend([UNCHANGED, users]);
    let key = ("/users".into(), "GET".into());
    adjust(impact.0.get_mut(&key).expect("an endpoint"));
    impact
}

/// The healthy `/orders`, and `/users` with these statuses, counts and latencies.
fn users(responses: &[(u16, u64, f64)]) -> TestTraffic {
    let mut traffic = TestTraffic::new(&[("/orders", 200, 200)]);
    for (status, count, latency_ms) in responses {
        traffic
            .responses
            .push(("/users", *status, *count, *latency_ms));
    }
    traffic
}

fn usual() -> TestTraffic {
    users(&[(200, 100, 10.0)])
}

#[track_caller]
fn assert_completes(impact: ChangeImpact, traffic: [TestTraffic; 2]) {
    let phase = final_phase(impact, JudgeOptions::default(), traffic);
    assert_eq!(phase, RolloutPhase::Complete);
}

#[track_caller]
fn assert_passes(fleet: &mut TestFleet, traffic: impl Fn(usize, u64) -> TestTraffic) {
    fleet
        .publish(2, RolloutOptions::default())
        .expect("published");
    for step in 0..40 {
        fleet.run_each(10, |node, _| traffic(node, 10 * step));
    }
    assert_eq!(
        fleet.rollout().phase,
        RolloutPhase::Complete,
        "{}",
        fleet.reason()
    );
}

#[test]
fn a_repaired_endpoint_may_respond_with_404_where_it_failed() {
    let repaired = users(&[(200, 70, 10.0), (404, 30, 10.0)]);
    assert_completes(
        impact(WITH_OTHER_BACKENDS, |_| {}),
        [users(&[(500, 100, 10.0)]), repaired],
    );
}

#[test]
fn a_client_may_spend_an_unchanged_limit_on_the_canary() {
    let impact = impact(WITH_OTHER_BACKENDS, |users| users.limit_changed = false);
    assert_completes(
        impact,
        [usual(), users(&[(200, 50, 10.0), (429, 50, 10.0)])],
    );
}

#[test]
fn a_cold_cache_may_be_slow() {
    let impact = impact(CHANGED, |users| users.has_cache = true);
    let warm = users(&[(200, 95, 1.0), (200, 5, 100.0)]);
    assert_completes(impact, [warm, users(&[(200, 100, 400.0)])]);
}

#[test]
fn preflights_may_become_rare() {
    let mut impact = sharing_a_backend([UNCHANGED, CHANGED]);
    let changed = impact.for_endpoint("/users", "GET").clone();
    impact
        .0
        .insert(("/users".into(), "OPTIONS".into()), changed);
    let with_preflights = TestTraffic {
        preflights: 50,
        ..usual()
    };
    assert_completes(impact, [with_preflights, usual()]);
}

fn single_node(users: [bool; 2]) -> TestFleet {
    let mut fleet = TestFleet::new(1, Some(canary_of_one()));
    fleet.impact = impact(users, |_| {});
    fleet.run(180, |_| usual());
    fleet
}

#[test]
fn without_old_nodes_a_backend_may_fail_for_a_minute_some_time_after_the_switch() {
    assert_passes(&mut single_node(CHANGED), |_, second| match second {
        30..90 => users(&[(200, 90, 10.0), (500, 10, 10.0)]),
        _ => usual(),
    });
}

#[test]
fn without_old_nodes_an_unchanged_endpoint_may_become_slow() {
    assert_passes(&mut single_node(UNCHANGED), |_, _| {
        users(&[(200, 100, 500.0)])
    });
}

#[test]
fn a_canary_without_history_may_have_the_median_of_a_distant_zone() {
    let mut fleet = TestFleet::new(3, Some(canary_of_one()));
    fleet.impact = impact(CHANGED, |_| {});
    assert_passes(&mut fleet, |node, _| match node {
        1 => users(&[(200, 1_000, 10.0)]),
        _ => users(&[(200, 50, 150.0)]),
    });
}
