mod versions;

use super::*;
use crate::series::tests::{Group, backend, endpoint, id, sample};
use crate::{EndpointSample, Sample};

/// What is found where nobody can read documents.
fn all(group: &Group, limits: &HealthLimits) -> Vec<Finding> {
    examine(&group.state, limits, &|_| None, group.now).findings
}

/// What is found now, without the fleet, which is always the same.
fn found(group: &Group) -> Vec<Symptom> {
    all(group, &HealthLimits::default())
        .into_iter()
        .map(|it| it.symptom)
        .collect()
}

fn answers(path: &str, good: u64, failed: u64) -> EndpointSample {
    endpoint(path, &[(200, good), (503, failed)], &[5.0])
}

/// Both nodes answer so for some minutes.
fn busy(group: &mut Group, minutes: u64, failed: u64) {
    for _ in 0..minutes {
        for node in 1..=2 {
            let endpoints = vec![
                answers("/a", 500, failed),
                endpoint("/b", &[(200, 400), (404, 100)], &[5.0]),
            ];
            group.send(node, sample(group.now, endpoints));
        }
        group.pass(MINUTE_MS);
    }
}

#[test]
fn a_fleet_whose_requests_are_answered_is_well_also_with_many_4xx() {
    let mut group = Group::begun();
    busy(&mut group, 5, 0);
    assert_eq!(found(&group), []);
    busy(&mut group, 2, 4);
    assert_eq!(found(&group), [], "0.4 % is within the limit of 1 %");
}

#[test]
fn failing_requests_of_a_fleet_are_found_with_their_endpoint_and_their_begin() {
    let mut group = Group::begun();
    busy(&mut group, 5, 0);
    let begin = group.now;
    busy(&mut group, 3, 60);
    let all = all(&group, &HealthLimits::default());
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0].since_ms, begin);
    let Symptom::Fleet {
        requests,
        failed,
        worst,
    } = &all[0].symptom
    else {
        panic!("{all:?}");
    };
    assert_eq!((*requests, *failed), (2_120, 120), "the newest full minute");
    assert_eq!(*worst, Some(("/a".into(), "GET".into())));
    busy(&mut group, 2, 0);
    assert_eq!(found(&group), [], "it is over two minutes later");
}

#[test]
fn a_rare_endpoint_that_always_fails_is_found_though_the_fleet_is_within_its_limit() {
    let mut group = Group::begun();
    for _ in 0..8 {
        busy(&mut group, 1, 0);
        group.send(1, sample(group.now, vec![answers("/rare", 0, 1)]));
    }
    let rare = Symptom::Endpoint {
        name: ("/rare".into(), "GET".into()),
        requests: 8,
        failed: 8,
    };
    assert_eq!(found(&group), [rare]);
}

#[test]
fn what_failed_while_a_gateway_started_again_is_no_failing_endpoint() {
    let mut group = Group::begun();
    group.send(1, sample(group.now, vec![answers(NO_ROUTE, 0, 11)]));
    assert!(matches!(found(&group)[0], Symptom::Fleet { .. }));
    busy(&mut group, 3, 0);
    assert_eq!(found(&group), []);
}

#[test]
fn a_few_failures_are_chance() {
    let mut group = Group::begun();
    for _ in 0..4 {
        group.send(1, sample(group.now, vec![answers("/a", 0, 1)]));
        group.send(2, sample(group.now, Vec::new()));
    }
    assert_eq!(found(&group), []);
    group.send(1, sample(group.now, vec![answers("/a", 0, 1)]));
    assert!(matches!(found(&group)[0], Symptom::Fleet { failed: 5, .. }));
}

#[test]
fn a_node_that_fails_alone_is_named_and_a_limit_of_none_is_silence() {
    let mut group = Group::begun();
    group.send(1, sample(group.now, vec![answers("/a", 5_000, 0)]));
    group.send(2, sample(group.now, vec![answers("/a", 10, 30)]));
    let alone = Symptom::Node {
        id: id(2),
        requests: 40,
        failed: 30,
    };
    assert_eq!(found(&group), [alone]);
    let silent = HealthLimits {
        errors: None,
        errors_each: None,
        ..HealthLimits::default()
    };
    assert_eq!(all(&group, &silent), []);
}

#[test]
fn a_failing_backend_is_found_though_the_gateway_answers_without_it() {
    let mut group = Group::begun();
    for node in 1..=2 {
        let sample = Sample {
            backends: vec![backend(20, 15)],
            ..sample(group.now, vec![answers("/a", 20, 0)])
        };
        group.send(node, sample);
    }
    let wanted = Symptom::Backend {
        name: ("http://b".into(), "/x".into()),
        requests: 40,
        failed: 30,
    };
    assert_eq!(found(&group), [wanted]);
}

#[test]
fn a_gateway_that_restarts_by_itself_again_and_again_is_found() {
    let mut group = Group::begun();
    for restarts in [1, 0, 1] {
        let sample = Sample {
            restarts,
            ..sample(group.now, Vec::new())
        };
        group.send(1, sample);
        busy(&mut group, 1, 0);
    }
    assert_eq!(found(&group), []);
    let sample = Sample {
        restarts: 1,
        ..sample(group.now, Vec::new())
    };
    group.send(1, sample);
    let wanted = Symptom::Restarts {
        id: id(1),
        restarts: 3,
    };
    assert_eq!(found(&group), [wanted]);
    busy(&mut group, 12, 0);
    assert_eq!(found(&group), []);
}

#[test]
fn an_active_node_that_tells_nothing_for_three_minutes_is_silent() {
    let mut group = Group::begun();
    busy(&mut group, 1, 0);
    for _ in 0..4 {
        group.send(1, sample(group.now, Vec::new()));
        group.pass(MINUTE_MS);
    }
    let all = all(&group, &HealthLimits::default());
    assert_eq!(all.len(), 1, "{all:?}");
    assert_eq!(all[0].symptom, Symptom::Silent { nodes: vec![id(2)] });
}
