//! Tests of one node that leaves an endpoint's requests unserved without a 5xx response.

use super::*;

type Rows = &'static [(&'static str, u64, u64)];
const WORKS: Rows = &[("/a", 10, 0), ("/public", 100, 0)];
const A_UNSERVED: Rows = &[("/a", 0, 10), ("/public", 100, 0)];

pub(super) fn on_nodes(first: Rows, second_node: Rows, status: u16) -> Traffic {
    Traffic {
        second_node,
        status: Some(status),
        ..traffic(first)
    }
}

fn node_incidents(leader: &SimulatedLeader) -> Vec<(&str, IncidentSubject, bool)> {
    let all = leader
        .group
        .state
        .incidents()
        .filter(|it| it.key.kind.starts_with("node-"));
    all.map(|it| (it.key.kind.as_str(), it.key.subject.clone(), it.is_open()))
        .collect()
}

#[test]
fn a_node_that_alone_does_not_serve_an_endpoint_is_named() {
    let node = IncidentSubject::Node(id(2));
    for (status, kind) in [
        (401, NODE_REFUSING_KIND),
        (301, NODE_REFUSING_KIND),
        (499, NODE_HANGING_KIND),
    ] {
        // The node may be new.
        for (second, before) in [(0, WORKS), (40, WORKS), (20, &[])] {
            let mut leader = SimulatedLeader::new();
            leader.serve(
                5 * MINUTE_MS + second * 1_000,
                on_nodes(WORKS, before, status),
            );
            for minutes in [3, 12] {
                leader.serve(minutes * MINUTE_MS, on_nodes(WORKS, A_UNSERVED, status));
                assert_eq!(
                    node_incidents(&leader),
                    [(kind, node.clone(), true)],
                    "{status} {second}"
                );
                leader.fail_over();
            }
            leader.serve(3 * MINUTE_MS, on_nodes(WORKS, WORKS, status));
            assert_eq!(
                node_incidents(&leader),
                [(kind, node.clone(), false)],
                "{status} {second}"
            );
        }
    }
}

#[test]
fn no_node_is_named_for_what_is_not_its_own_problem() {
    const WITHOUT_A: Rows = &[("/public", 100, 0)];
    const GUESSED_TOKENS: Rows = &[("/a", 10, 500), ("/public", 100, 0)];
    for (first, second) in [
        (A_UNSERVED, A_UNSERVED),
        (WITHOUT_A, A_UNSERVED),
        (WORKS, GUESSED_TOKENS),
    ] {
        for second_of_minute in [0, 20, 40] {
            let mut leader = SimulatedLeader::new();
            leader.serve(
                5 * MINUTE_MS + second_of_minute * 1_000,
                on_nodes(WORKS, WORKS, 401),
            );
            leader.serve(12 * MINUTE_MS, on_nodes(first, second, 401));
            leader.serve(3 * MINUTE_MS, on_nodes(WORKS, WORKS, 401));
            assert_eq!(
                node_incidents(&leader),
                [],
                "{first:?} {second:?} {second_of_minute}"
            );
        }
    }
}

#[test]
fn an_endpoint_that_always_redirects_keeps_no_incident_open() {
    const LOGIN: Rows = &[("/a", 10, 0), ("/login", 0, 50)];
    let mut leader = SimulatedLeader::new();
    leader.serve(5 * MINUTE_MS, on_nodes(LOGIN, LOGIN, 302));
    leader.serve(
        4 * MINUTE_MS,
        on_nodes(LOGIN, &[("/a", 0, 10), ("/login", 0, 50)], 302),
    );
    leader.serve(3 * MINUTE_MS, on_nodes(LOGIN, LOGIN, 302));
    assert_eq!(
        node_incidents(&leader),
        [(NODE_REFUSING_KIND, IncidentSubject::Node(id(2)), false)]
    );
}

#[test]
fn draining_a_failing_node_ends_its_incident() {
    let mut leader = SimulatedLeader::new();
    leader.serve(3 * MINUTE_MS, on_nodes(WORKS, &[("/a", 0, 50)], 500));
    leader.group.apply(Command::DrainNode {
        node_id: id(2),
        draining: true,
        by: "admin".into(),
    });
    leader.serve(80_000, traffic(WORKS));
    assert!(!leader.only_incident("node-failing").is_open());
}
