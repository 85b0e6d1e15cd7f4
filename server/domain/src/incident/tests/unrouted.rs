//! Tests of outages in which requests reach no endpoint.

use super::refusing_nodes::on_nodes;
use super::*;
use crate::series::NO_ROUTE;

type Rows = &'static [(&'static str, u64, u64)];
const WORKS: Rows = &[("/a", 20, 0)];
const UNROUTED: Rows = &[(NO_ROUTE, 0, 20)];

fn kinds(leader: &SimulatedLeader) -> Vec<(&str, bool)> {
    let all = leader.group.state.incidents();
    all.map(|it| (it.key.kind.as_str(), it.is_open())).collect()
}

#[test]
fn a_fleet_whose_requests_stop_reaching_its_endpoints_is_one_incident() {
    for (second, status) in [(0, 400), (30, 404), (50, 431)] {
        let mut leader = SimulatedLeader::new();
        let works = on_nodes(WORKS, WORKS, status);
        leader.serve(5 * MINUTE_MS + second * 1_000, works);
        for minutes in [3, 70] {
            leader.serve(minutes * MINUTE_MS, on_nodes(UNROUTED, UNROUTED, status));
            assert_eq!(kinds(&leader), [(REQUESTS_REFUSED_KIND, true)], "{status}");
            leader.fail_over();
        }
        leader.serve(3 * MINUTE_MS, works);
        assert_eq!(kinds(&leader), [(REQUESTS_REFUSED_KIND, false)], "{status}");
    }
}

#[test]
fn a_change_that_reaches_the_balancers_one_by_one_opens_an_incident() {
    const FEWER: Rows = &[("/a", 19, 0)];
    const MORE: Rows = &[("/a", 21, 0)];
    for (status, minutes) in [(404, 2), (400, 2), (400, 10)] {
        let mut leader = SimulatedLeader::new();
        leader.serve(4 * MINUTE_MS, on_nodes(WORKS, WORKS, status));
        for rows in [FEWER, MORE].repeat(minutes) {
            leader.serve(MINUTE_MS, on_nodes(UNROUTED, rows, status));
        }
        for minutes in [3, 12] {
            leader.serve(minutes * MINUTE_MS, on_nodes(UNROUTED, UNROUTED, status));
            let incident = leader.only_incident(REQUESTS_REFUSED_KIND);
            assert_eq!(incident.status, IncidentStatus::Active, "{status}");
        }
    }
}

#[test]
fn failing_handshakes_that_spread_from_one_node_to_all_open_the_fleet_s_incident() {
    let mut leader = SimulatedLeader::new();
    leader.serve(4 * MINUTE_MS, on_nodes(WORKS, WORKS, 400));
    for (minutes, second_node, second_node_failed_handshakes) in [(15, WORKS, 0), (3, &[], 20)] {
        let traffic = Traffic {
            second_node,
            second_node_failed_handshakes,
            failed_handshakes: 22,
            ..Traffic::default()
        };
        leader.serve(minutes * MINUTE_MS, traffic);
    }
    assert!(leader.only_incident(REQUESTS_REFUSED_KIND).is_open());
}

#[test]
fn a_node_whose_listener_rejects_its_requests_is_named_but_a_scanned_one_is_not() {
    for (before, status, is_named) in [(WORKS, 400, true), (&[], 431, true), (&[], 404, false)] {
        let mut leader = SimulatedLeader::new();
        leader.serve(5 * MINUTE_MS + 20_000, on_nodes(WORKS, before, status));
        leader.serve(3 * MINUTE_MS, on_nodes(WORKS, UNROUTED, status));
        let expected = Vec::from_iter(is_named.then_some((NODE_REFUSING_KIND, true)));
        assert_eq!(kinds(&leader), expected, "{status}");
    }
}

#[test]
fn a_scan_that_outlasts_the_clients_opens_nothing() {
    for scan in [
        &[(NO_ROUTE, 0, 14)],
        &[(NO_ROUTE, 0, 60)],
        &[(NO_ROUTE, 0, 1_000)],
    ] {
        let mut leader = SimulatedLeader::new();
        leader.serve(5 * MINUTE_MS + 20_000, traffic(WORKS));
        leader.serve(3 * MINUTE_MS, on_nodes(WORKS, scan, 404));
        leader.serve(15 * MINUTE_MS, on_nodes(&[], scan, 404));
        assert_eq!(kinds(&leader), [], "{scan:?}");
    }
}

#[test]
fn a_permanent_scan_keeps_no_incident_open() {
    const QUIET: Rows = &[("/c", 1, 0), ("/d", 1, 0), ("/e", 1, 0), ("/f", 1, 0)];
    const REJECTED: Rows = &[("/c", 0, 1), ("/d", 0, 1), ("/e", 0, 1), ("/f", 0, 1)];
    let mut leader = SimulatedLeader::new();
    for rows in [QUIET, REJECTED, QUIET] {
        leader.serve(7 * MINUTE_MS, on_nodes(rows, UNROUTED, 404));
    }
    assert_eq!(kinds(&leader), [(REQUESTS_REFUSED_KIND, false)]);
}
