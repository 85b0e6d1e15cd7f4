//! Tests the judgement of hosts whose failures no client sees.

use super::exemptions::final_phase;
use super::traffic::{ExtraHost, TestTraffic};
use super::{TestFleet, canary_of_one};
use crate::rollout::{ChangeImpact, EndpointImpact, JudgeOptions, RolloutOptions, RolloutPhase};

fn adding(hosts: &[&str]) -> ChangeImpact {
    let impact = EndpointImpact {
        is_changed: true,
        backends_changed: true,
        mirrors_backend_status: true,
        backends: vec!["/stock".into(), "/new".into()],
        added_hosts: hosts.iter().map(|host| (*host).into()).collect(),
        ..EndpointImpact::default()
    };
    ChangeImpact([(("/orders".into(), "GET".into()), impact)].into())
}

fn with_host(name: &'static str, calls: u64, errors: u64) -> TestTraffic {
    TestTraffic {
        extra_host: Some(ExtraHost {
            name,
            calls,
            errors,
        }),
        ..TestTraffic::healthy()
    }
}

/// A fleet whose canary has just got a version that adds the host `http://new`.
fn started_fleet() -> TestFleet {
    let mut fleet = TestFleet::new(3, Some(canary_of_one()));
    fleet.impact = adding(&["http://new"]);
    fleet.run_each(180, |_, _| TestTraffic::healthy());
    let published = fleet.publish_with(2, RolloutOptions::default(), JudgeOptions::default());
    published.expect("published");
    fleet
}

fn run(fleet: &mut TestFleet, seconds: u64, on_new_version: &TestTraffic) {
    fleet.run_each(seconds, |_, version| match version {
        2 => on_new_version.clone(),
        _ => TestTraffic::healthy(),
    });
}

#[test]
fn only_a_dead_host_that_the_version_adds_fails_it() {
    let known = with_host("http://dead", 100, 100);
    let unknown = with_host("http://typo", 100, 100);
    let under_new_pattern = TestTraffic {
        backend: "/new",
        ..known.clone()
    };
    for (listed, traffic, phase) in [
        (&[][..], &unknown, RolloutPhase::RolledBack),
        (&["http://dead"], &known, RolloutPhase::RolledBack),
        (&[], &known, RolloutPhase::Complete),
        (&[], &under_new_pattern, RolloutPhase::Complete),
    ] {
        let traffic = [known.clone(), traffic.clone()];
        let actual = final_phase(adding(listed), JudgeOptions::default(), traffic.clone());
        assert_eq!(actual, phase, "{listed:?}, {traffic:?}");
    }
}

#[test]
fn a_host_that_starts_during_the_window_does_not_fail_the_version() {
    let mut fleet = started_fleet();
    run(&mut fleet, 20, &with_host("http://new", 20, 20));
    run(&mut fleet, 300, &with_host("http://new", 100, 0));
    assert_eq!(fleet.rollout().phase, RolloutPhase::Complete);
}

#[test]
fn a_rarely_called_dead_host_is_named_after_the_extended_window() {
    let mut fleet = started_fleet();
    run(&mut fleet, 20, &TestTraffic::healthy());
    run(&mut fleet, 40, &with_host("http://new", 1, 1));
    run(&mut fleet, 400, &TestTraffic::healthy());
    let reason = fleet.rollout().reason.as_ref().map(ToString::to_string);
    let reason = reason.expect("a finding");
    assert!(reason.contains("added host http://new failed"), "{reason}");
}

#[test]
fn a_late_host_does_not_count_against_a_backend_whose_failures_clients_do_not_see() {
    let mut fleet = started_fleet();
    for impact in fleet.impact.0.values_mut() {
        impact.mirrors_backend_status = false;
    }
    run(&mut fleet, 30, &with_host("http://new", 40, 40));
    run(&mut fleet, 300, &with_host("http://new", 100, 0));
    assert_eq!(fleet.rollout().phase, RolloutPhase::Complete);
}

#[test]
fn three_failed_calls_suffice_against_a_host_that_replaces_a_working_one() {
    let mut fleet = started_fleet();
    let calling = |calls| TestTraffic {
        backend_calls: Some(0),
        ..with_host("http://new", calls, calls)
    };
    for _ in 0..3 {
        run(&mut fleet, 10, &calling(1));
        run(&mut fleet, 60, &calling(0));
    }
    run(&mut fleet, 60, &calling(0));
    assert!(
        fleet.reason().contains("failed 3 of 3 calls"),
        "{}",
        fleet.reason()
    );
    assert_eq!(fleet.serving(), [1; 3]);
}
