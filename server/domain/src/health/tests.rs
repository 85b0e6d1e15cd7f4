//! Tests of the health findings about failing requests, restarts and silent nodes.

mod versions;

use super::*;
use crate::series::NO_ROUTE;
use crate::series::tests::{TestCluster, backend, endpoint, id, sample};
use crate::{Command, EndpointSample, StatisticsSample};

/// The findings when the versions' documents cannot be read.
fn findings(group: &TestCluster, limits: &HealthLimits) -> Vec<HealthFinding> {
    check_health(
        &group.state,
        limits,
        &|_| None,
        &|_, _| Default::default(),
        &|_| None,
        group.now,
    )
    .findings
}

/// The symptoms of the current findings under the default limits.
fn symptoms(group: &TestCluster) -> Vec<HealthSymptom> {
    findings(group, &HealthLimits::default())
        .into_iter()
        .map(|it| it.symptom)
        .collect()
}

fn responses(path: &str, good: u64, failed: u64) -> EndpointSample {
    endpoint(path, &[(200, good), (503, failed)], &[5.0])
}

/// Both nodes report `minutes` minutes of traffic, each with `failed` errors on `/a`.
fn run_traffic(group: &mut TestCluster, minutes: u64, failed: u64) {
    for _ in 0..minutes {
        for node in 1..=2 {
            let endpoints = vec![
                responses("/a", 500, failed),
                endpoint("/b", &[(200, 400), (404, 100)], &[5.0]),
            ];
            group.send(node, sample(group.now, endpoints));
        }
        group.advance(MINUTE_MS);
    }
}

#[test]
fn a_fleet_without_server_errors_is_healthy_even_with_many_4xx() {
    let mut group = TestCluster::bootstrapped();
    run_traffic(&mut group, 5, 0);
    assert_eq!(symptoms(&group), []);
    run_traffic(&mut group, 2, 4);
    assert_eq!(symptoms(&group), [], "0.4 % is within the limit of 1 %");
}

#[test]
fn failing_requests_of_a_fleet_are_found_with_their_endpoint_and_their_begin() {
    let mut group = TestCluster::bootstrapped();
    run_traffic(&mut group, 5, 0);
    let start_ms = group.now;
    run_traffic(&mut group, 3, 60);
    let all = findings(&group, &HealthLimits::default());
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0].since_ms, start_ms);
    let HealthSymptom::Fleet {
        requests,
        failed,
        worst,
    } = &all[0].symptom
    else {
        panic!("{all:?}");
    };
    assert_eq!((*requests, *failed), (2_120, 120), "the newest full minute");
    assert_eq!(*worst, Some(("/a".into(), "GET".into())));
    run_traffic(&mut group, 2, 0);
    assert_eq!(symptoms(&group), [], "it is over two minutes later");
}

#[test]
fn a_rare_endpoint_that_always_fails_is_found_though_the_fleet_is_within_its_limit() {
    let mut group = TestCluster::bootstrapped();
    for _ in 0..8 {
        run_traffic(&mut group, 1, 0);
        group.send(1, sample(group.now, vec![responses("/rare", 0, 1)]));
    }
    let rare = HealthSymptom::Endpoint {
        name: ("/rare".into(), "GET".into()),
        requests: 8,
        failed: 8,
    };
    assert_eq!(symptoms(&group), [rare]);
}

#[test]
fn failures_during_a_gateway_restart_are_not_attributed_to_an_endpoint() {
    let mut group = TestCluster::bootstrapped();
    group.send(1, sample(group.now, vec![responses(NO_ROUTE, 0, 11)]));
    assert!(matches!(symptoms(&group)[0], HealthSymptom::Fleet { .. }));
    run_traffic(&mut group, 3, 0);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn a_few_failures_are_chance() {
    let mut group = TestCluster::bootstrapped();
    for _ in 0..4 {
        group.send(1, sample(group.now, vec![responses("/a", 0, 1)]));
        group.send(2, sample(group.now, Vec::new()));
    }
    assert_eq!(symptoms(&group), []);
    group.send(1, sample(group.now, vec![responses("/a", 0, 1)]));
    assert!(matches!(
        symptoms(&group)[0],
        HealthSymptom::Fleet { failed: 5, .. }
    ));
}

#[test]
fn a_node_that_fails_alone_is_reported_unless_the_limit_is_disabled() {
    let mut group = TestCluster::bootstrapped();
    group.send(1, sample(group.now, vec![responses("/a", 5_000, 0)]));
    group.send(2, sample(group.now, vec![responses("/a", 10, 30)]));
    let alone = HealthSymptom::Node {
        id: id(2),
        requests: 40,
        failed: 30,
    };
    assert_eq!(symptoms(&group), [alone]);
    let disabled = HealthLimits {
        fleet_error_rate: None,
        individual_error_rate: None,
        ..HealthLimits::default()
    };
    assert_eq!(findings(&group, &disabled), []);
}

#[test]
fn a_quiet_node_does_not_fail_alone_because_its_counts_reach_further_back() {
    let mut group = TestCluster::bootstrapped();
    for failing in [1, 0, 0, 0] {
        group.send(
            1,
            sample(
                group.now,
                vec![responses("/a", 500 * (1 - failing), 500 * failing)],
            ),
        );
        group.send(
            2,
            sample(
                group.now,
                vec![responses("/a", 10 * (1 - failing), 30 * failing)],
            ),
        );
        group.advance(MINUTE_MS);
    }
    assert_eq!(symptoms(&group), []);
}

#[test]
fn a_failing_backend_is_found_though_the_gateway_answers_without_it() {
    let mut group = TestCluster::bootstrapped();
    for node in 1..=2 {
        let sample = StatisticsSample {
            backends: vec![backend(20, 15)],
            ..sample(group.now, vec![responses("/a", 20, 0)])
        };
        group.send(node, sample);
    }
    let expected = HealthSymptom::Backend {
        name: ("http://b".into(), "/x".into()),
        requests: 40,
        failed: 30,
    };
    assert_eq!(symptoms(&group), [expected]);
}

#[test]
fn a_gateway_that_restarts_by_itself_again_and_again_is_found() {
    let mut group = TestCluster::bootstrapped();
    for restarts in [1, 0, 1] {
        let sample = StatisticsSample {
            restarts,
            ..sample(group.now, Vec::new())
        };
        group.send(1, sample);
        run_traffic(&mut group, 1, 0);
    }
    assert_eq!(symptoms(&group), []);
    let sample = StatisticsSample {
        restarts: 1,
        ..sample(group.now, Vec::new())
    };
    group.send(1, sample);
    let expected = HealthSymptom::Restarts {
        id: id(1),
        restarts: 3,
        is_fleet_wide: false,
    };
    assert_eq!(symptoms(&group), [expected]);
    run_traffic(&mut group, 12, 0);
    assert_eq!(symptoms(&group), []);
}

#[test]
fn a_crash_loop_of_all_nodes_is_found_while_they_are_unreachable() {
    let mut group = TestCluster::bootstrapped();
    for node in 1..=2 {
        let sample = StatisticsSample {
            restarts: 3,
            ..sample(group.now, Vec::new())
        };
        group.send(node, sample);
        group.apply(Command::SetNodeState {
            node_id: id(node),
            from: NodeState::Active,
            from_since_ms: group.state.node(id(node)).unwrap().state_since_ms,
            to: NodeState::Unreachable,
            reason: String::new(),
        });
    }
    let expected = [1, 2].map(|node| HealthSymptom::Restarts {
        id: id(node),
        restarts: 3,
        is_fleet_wide: true,
    });
    assert_eq!(symptoms(&group), expected);
}

#[test]
fn an_active_node_that_reports_nothing_for_three_minutes_is_silent() {
    let mut group = TestCluster::bootstrapped();
    run_traffic(&mut group, 1, 0);
    for _ in 0..4 {
        group.send(1, sample(group.now, Vec::new()));
        group.advance(MINUTE_MS);
    }
    let all = findings(&group, &HealthLimits::default());
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0].symptom, HealthSymptom::Silent { nodes: vec![id(2)] });
}

#[test]
fn nodes_are_not_silent_right_after_an_election() {
    let mut group = TestCluster::bootstrapped();
    run_traffic(&mut group, 1, 0);
    group.advance(5 * MINUTE_MS);
    group.apply(crate::Command::LeaderElected {
        manager_id: uuid::Uuid::from_u128(9),
        term: 9,
    });
    assert_eq!(symptoms(&group), []);
    group.advance(SILENCE_TIMEOUT_MS);
    assert!(matches!(
        symptoms(&group)[..],
        [HealthSymptom::Silent { .. }]
    ));
}

#[test]
fn an_endpoint_hangs_if_most_of_its_clients_give_up() {
    let mut group = TestCluster::bootstrapped();
    let endpoints = vec![
        endpoint("/hangs", &[(200, 1), (499, 9)], &[]),
        endpoint("/impatient", &[(200, 70), (499, 30)], &[]),
    ];
    group.send(1, sample(group.now, endpoints));
    let expected = HealthSymptom::Abandoned {
        name: ("/hangs".into(), "GET".into()),
        requests: 10,
        abandoned: 9,
    };
    assert_eq!(symptoms(&group), [expected]);
}

#[test]
fn the_fleets_finding_names_the_endpoint_that_fails_now() {
    let mut group = TestCluster::bootstrapped();
    group.send(1, sample(group.now, vec![responses("/earlier", 0, 60)]));
    group.advance(2 * MINUTE_MS);
    group.send(1, sample(group.now, vec![responses("/now", 200, 20)]));
    let HealthSymptom::Fleet { worst, .. } = symptoms(&group).remove(0) else {
        panic!("the fleet's finding comes first");
    };
    assert_eq!(worst, Some(("/now".into(), "GET".into())));
}

#[test]
fn a_node_that_has_recovered_without_an_incident_is_not_reported() {
    let mut group = TestCluster::bootstrapped();
    let mut is_reported = Vec::new();
    for (good, failed) in [(0, 30), (10, 0)] {
        group.advance(MINUTE_MS);
        group.send(1, sample(group.now, vec![responses("/a", 5_000, 0)]));
        group.send(2, sample(group.now, vec![responses("/a", good, failed)]));
        let symptoms = symptoms(&group);
        is_reported.push((symptoms.iter()).any(|it| matches!(it, HealthSymptom::Node { .. })));
    }
    assert_eq!(is_reported, [true, false]);
}
