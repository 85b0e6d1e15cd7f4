//! Tests of the incidents during and after a period in which clients fail in their TLS handshake.

use super::*;
use crate::{CertificateValidity, NodeProfile};

const B_FAILS: &[(&str, u64, u64)] = &[("/a", 100, 0), ("/b", 0, 100)];
const BOTH_WORK: &[(&str, u64, u64)] = &[("/a", 100, 0), ("/b", 100, 0)];

fn with_failed_handshakes(
    failed_handshakes: u64,
    endpoints: &'static [(&'static str, u64, u64)],
) -> Traffic {
    Traffic {
        failed_handshakes,
        ..traffic(endpoints)
    }
}

fn fleet_observation(kind: &str, severity: IncidentSeverity) -> IncidentObservation {
    let mut observation = observation(kind, severity);
    observation.key.fleet = Some(FleetName::default_fleet());
    observation.key.subject = IncidentSubject::Fleet;
    observation
}

impl SimulatedLeader {
    fn healthy_until(second: u64) -> Self {
        let mut leader = Self::new();
        leader.serve(6 * MINUTE_MS + second * 1_000, traffic(BOTH_WORK));
        leader
    }

    /// Gives both nodes a certificate that has just expired or a valid one, and reports it as the manager's rule does.
    fn set_certificate_expired(&mut self, is_expired: bool) {
        let not_after_ms = if is_expired {
            self.group.now - 1
        } else {
            Millis::MAX
        };
        for node in 1..=2 {
            let certificate = CertificateValidity {
                not_before_ms: 0,
                not_after_ms,
            };
            let profile = NodeProfile {
                gateway_certificate: Some(certificate),
                ..NodeProfile::default()
            };
            self.group.apply(Command::SetNodeProfile {
                node_id: id(node),
                profile,
            });
        }
        let expiry = fleet_observation(GATEWAY_CERTIFICATE_KIND, IncidentSeverity::Critical);
        self.other_observations = Vec::from_iter(is_expired.then_some(expiry));
        if is_expired {
            self.observe(&self.other_observations.clone());
        }
    }

    fn kinds_and_versions(&self) -> Vec<(&str, Option<u64>)> {
        let incidents = self.group.state.incidents().rev();
        incidents
            .map(|it| (it.key.kind.as_str(), it.version))
            .collect()
    }
}

#[test]
fn an_expiry_soon_after_a_version_opens_no_incident_that_names_the_version() {
    // Clients that close without an alert are not counted.
    for (second, handshakes) in [(0, 200), (30, 200), (50, 200), (30, 0)] {
        let mut leader = SimulatedLeader::healthy_until(second);
        leader.tls_changes.push(2);
        leader.publish();
        leader.serve(20_000, traffic(BOTH_WORK));
        leader.set_certificate_expired(true);
        leader.serve(15 * MINUTE_MS, with_failed_handshakes(handshakes, &[]));
        leader.set_certificate_expired(false);
        leader.serve(7 * MINUTE_MS, traffic(BOTH_WORK));
        let expected = [(GATEWAY_CERTIFICATE_KIND, None)];
        assert_eq!(
            leader.kinds_and_versions(),
            expected,
            "{second} {handshakes}"
        );
    }
}

#[test]
fn a_renewal_is_not_blamed_for_the_failures_that_the_expiry_hid() {
    for (lockout_s, handshakes) in [(30, 200), (150, 200), (150, 0)] {
        let mut leader = SimulatedLeader::healthy_until(0);
        leader.set_certificate_expired(true);
        leader.serve(lockout_s * 1_000, with_failed_handshakes(handshakes, &[]));
        leader.publish();
        leader.set_certificate_expired(false);
        leader.serve(3 * MINUTE_MS, traffic(B_FAILS));
        for kind in ["requests-failing", "endpoint-failing"] {
            assert_eq!(
                leader.only_incident(kind).version,
                None,
                "{kind} {lockout_s} {handshakes}"
            );
        }
    }
}

#[test]
fn a_version_is_blamed_as_usual_if_clients_ignore_the_expiry() {
    for is_renewal in [false, true] {
        let mut leader = SimulatedLeader::healthy_until(0);
        leader.set_certificate_expired(true);
        leader.serve(3 * MINUTE_MS, traffic(BOTH_WORK));
        leader.publish();
        leader.set_certificate_expired(!is_renewal);
        leader.serve(3 * MINUTE_MS, traffic(B_FAILS));
        assert_eq!(leader.only_incident("endpoint-failing").version, Some(2));
    }
}

#[test]
fn failing_handshakes_are_one_incident_that_names_a_version_only_if_it_changed_the_listener() {
    for second in (0..60).step_by(10) {
        for (is_published, version) in [(false, None), (true, None), (true, Some(2))] {
            let mut leader = SimulatedLeader::healthy_until(second);
            leader.tls_changes.extend(version);
            if is_published {
                leader.publish();
            }
            leader.serve(90_000, with_failed_handshakes(200, &[]));
            let expected = [(REQUESTS_REFUSED_KIND, version)];
            assert_eq!(leader.kinds_and_versions(), expected, "{second}");
            leader.fail_over();
            leader.serve(15 * MINUTE_MS, with_failed_handshakes(200, &[]));
            assert_eq!(
                leader.only_incident(REQUESTS_REFUSED_KIND).status,
                IncidentStatus::Active
            );
            leader.serve(3 * MINUTE_MS, traffic(BOTH_WORK));
            assert!(
                !leader.only_incident(REQUESTS_REFUSED_KIND).is_open(),
                "{second}"
            );
        }
    }
}

#[test]
fn a_renewal_with_which_the_handshakes_still_fail_does_not_end_the_outage() {
    let mut leader = SimulatedLeader::healthy_until(0);
    leader.set_certificate_expired(true);
    leader.serve(20 * MINUTE_MS, with_failed_handshakes(200, &[]));
    leader.set_certificate_expired(false);
    leader.serve(90_000, with_failed_handshakes(200, &[]));
    let expected = [
        (GATEWAY_CERTIFICATE_KIND, None),
        (REQUESTS_REFUSED_KIND, None),
    ];
    assert_eq!(leader.kinds_and_versions(), expected);
}

#[test]
fn an_expired_certificate_that_no_client_minds_hides_no_later_lockout() {
    for version in [None, Some(2)] {
        let mut leader = SimulatedLeader::healthy_until(30);
        leader.set_certificate_expired(true);
        leader.serve(4 * MINUTE_MS, traffic(BOTH_WORK));
        if version.is_some() {
            leader.tls_changes.push(2);
            leader.publish();
        }
        leader.serve(15 * MINUTE_MS, with_failed_handshakes(200, &[]));
        let incident = leader.only_incident(REQUESTS_REFUSED_KIND);
        assert_eq!(
            (incident.status, incident.version),
            (IncidentStatus::Active, version)
        );
    }
}

#[test]
fn traffic_that_does_not_return_after_a_renewal_is_an_outage() {
    for second in [0, 30, 50] {
        let mut leader = SimulatedLeader::healthy_until(second);
        leader.set_certificate_expired(true);
        leader.serve(3 * MINUTE_MS, Traffic::default());
        leader.publish();
        leader.set_certificate_expired(false);
        leader.serve(70 * MINUTE_MS, Traffic::default());
        let incident = leader.only_incident(TRAFFIC_FALLEN_KIND);
        assert_eq!(
            (incident.status, incident.version),
            (IncidentStatus::Active, None)
        );
        leader.serve(2 * MINUTE_MS, traffic(BOTH_WORK));
        assert!(!leader.only_incident(TRAFFIC_FALLEN_KIND).is_open());
    }
}

#[test]
fn no_rollback_is_offered_to_a_version_whose_handshakes_failed() {
    let mut leader = SimulatedLeader::healthy_until(0);
    leader.serve(3 * MINUTE_MS, with_failed_handshakes(200, &[]));
    leader.publish();
    for _ in 0..30 {
        leader.serve(STEP_MS, traffic(B_FAILS));
        let (state, fleet) = (&leader.group.state, FleetName::default_fleet());
        assert_eq!(state.version_before(&fleet, 2, leader.group.now), None);
    }
}

#[test]
fn a_probe_that_always_failed_opens_nothing_when_the_clients_pause() {
    for second in (0..60).step_by(10) {
        let mut leader = SimulatedLeader::new();
        leader.serve(
            5 * MINUTE_MS + second * 1_000,
            with_failed_handshakes(5, BOTH_WORK),
        );
        leader.serve(15 * MINUTE_MS, with_failed_handshakes(5, &[]));
        assert_eq!(leader.kinds_and_versions(), [], "{second}");
    }
}

#[test]
fn a_version_that_repairs_nothing_ends_no_outage() {
    let rejecting = |endpoints| Traffic {
        status: Some(403),
        ..traffic(endpoints)
    };
    for (kind, outage) in [
        (TRAFFIC_FALLEN_KIND, Traffic::default()),
        (REQUESTS_REFUSED_KIND, with_failed_handshakes(200, &[])),
        (REQUESTS_REFUSED_KIND, rejecting(B_FAILS)),
        (
            "endpoint-refusing",
            rejecting(&[("/a", 1_000, 0), ("/b", 0, 100)]),
        ),
    ] {
        for second in [0, 30, 50] {
            let mut leader = SimulatedLeader::healthy_until(second);
            leader.tls_changes.push(2);
            leader.publish();
            leader.serve(4 * MINUTE_MS, outage);
            leader.publish();
            for step in 0..30 {
                leader.serve(STEP_MS, outage);
                let status = leader.only_incident(kind).status;
                assert_eq!(status, IncidentStatus::Active, "{kind} {second} {step}");
            }
            leader.publish();
            leader.serve(90_000, traffic(BOTH_WORK));
            assert!(!leader.only_incident(kind).is_open(), "{kind} {second}");
        }
    }
}

#[test]
fn a_drop_in_traffic_that_another_outage_explains_names_no_version() {
    for kind in [NO_NODES_KIND, GATEWAY_CERTIFICATE_KIND] {
        let mut leader = SimulatedLeader::healthy_until(0);
        let mut outage = fleet_observation(kind, IncidentSeverity::Warning);
        // A certificate's incident is a warning long before the expiry, and is still active just after the renewal.
        leader.other_observations.push(outage.clone());
        leader.serve(3 * MINUTE_MS, traffic(BOTH_WORK));
        leader.publish();
        outage.severity = IncidentSeverity::Critical;
        leader.other_observations = vec![outage];
        leader.serve(4 * MINUTE_MS, Traffic::default());
        leader.other_observations.clear();
        leader.serve(20_000, Traffic::default());
        leader.serve(3 * MINUTE_MS, traffic(BOTH_WORK));
        assert_eq!(leader.kinds_and_versions(), [(kind, None)]);
    }
}

#[test]
fn a_scanner_s_handshakes_open_nothing() {
    const FEW: &[(&str, u64, u64)] = &[("/a", 5, 0)];
    for endpoints in [FEW, &[]] {
        let mut leader = SimulatedLeader::new();
        leader.serve(5 * MINUTE_MS, traffic(endpoints));
        leader.serve(15 * MINUTE_MS, with_failed_handshakes(500, endpoints));
        assert_eq!(leader.kinds_and_versions(), []);
    }
}

#[test]
fn an_outage_after_a_lockout_is_not_diluted_by_the_successes_before_it() {
    let mut leader = SimulatedLeader::new();
    leader.serve(5 * MINUTE_MS, traffic(&[("/a", 20, 0)]));
    leader.set_certificate_expired(true);
    leader.serve(3 * MINUTE_MS, with_failed_handshakes(20, &[]));
    leader.set_certificate_expired(false);
    leader.serve(3 * STEP_MS, traffic(&[("/a", 0, 20)]));
    let worst = leader
        .only_incident("endpoint-failing")
        .worst
        .expect("a value");
    assert_eq!(Some(worst.count), worst.total);
}

/// For each node, whether it admits clients, and its failed handshakes in a step.
fn on_both_nodes(first: (bool, u64), second: (bool, u64)) -> Traffic {
    let endpoints = |admits| if admits { BOTH_WORK } else { &[] };
    Traffic {
        second_node: endpoints(second.0),
        second_node_failed_handshakes: second.1,
        ..with_failed_handshakes(first.1, endpoints(first.0))
    }
}

const ADMITS: (bool, u64) = (true, 0);
const REJECTS: (bool, u64) = (false, 200);

#[test]
fn one_node_whose_handshakes_fail_is_named() {
    // The node may be new, and a balancer may leave it only its probes.
    for (before, during) in [
        (ADMITS, REJECTS),
        ((false, 0), REJECTS),
        (ADMITS, (false, 5)),
    ] {
        for second in [0, 30, 50] {
            let mut leader = SimulatedLeader::new();
            leader.serve(
                5 * MINUTE_MS + second * 1_000,
                on_both_nodes(ADMITS, before),
            );
            leader.serve(3 * MINUTE_MS, on_both_nodes(ADMITS, during));
            assert_eq!(
                leader.kinds_and_versions(),
                [(NODE_REFUSING_KIND, None)],
                "{before:?} {during:?} {second}"
            );
            leader.fail_over();
            leader.serve(15 * MINUTE_MS, on_both_nodes(ADMITS, during));
            let incident = leader.only_incident(NODE_REFUSING_KIND);
            assert_eq!(
                (incident.status, incident.key.subject),
                (IncidentStatus::Active, IncidentSubject::Node(id(2)))
            );
            leader.serve(3 * MINUTE_MS, on_both_nodes(ADMITS, ADMITS));
            assert!(!leader.only_incident(NODE_REFUSING_KIND).is_open());
        }
    }
}

#[test]
fn no_node_is_named_for_a_scanner_or_for_a_probe() {
    for (before, during) in [(ADMITS, (true, 5_000)), ((false, 0), (false, 5))] {
        let mut leader = SimulatedLeader::new();
        leader.serve(5 * MINUTE_MS, on_both_nodes(ADMITS, before));
        leader.serve(15 * MINUTE_MS, on_both_nodes(ADMITS, during));
        assert_eq!(leader.kinds_and_versions(), [], "{during:?}");
    }
}

#[test]
fn a_node_is_named_after_the_fleet_s_lockout_only_if_its_repair_is_missing() {
    for is_expiry in [false, true] {
        for (second, after) in [
            (0, ADMITS),
            (40, ADMITS),
            (0, (false, 100)),
            (40, (false, 100)),
        ] {
            let mut leader = SimulatedLeader::new();
            leader.serve(
                5 * MINUTE_MS + second * 1_000,
                on_both_nodes(ADMITS, ADMITS),
            );
            leader.set_certificate_expired(is_expiry);
            leader.serve(15 * MINUTE_MS, on_both_nodes(REJECTS, REJECTS));
            assert_eq!(leader.kinds_and_versions().len(), 1);
            leader.set_certificate_expired(false);
            leader.serve(5 * MINUTE_MS, on_both_nodes(ADMITS, after));
            let named = leader.incidents(NODE_REFUSING_KIND).len();
            assert_eq!(named, usize::from(after != ADMITS), "{is_expiry} {second}");
        }
    }
}

#[test]
fn the_end_of_retried_handshakes_is_no_drop_in_traffic() {
    let mut leader = SimulatedLeader::healthy_until(0);
    leader.set_certificate_expired(true);
    leader.serve(7 * MINUTE_MS, with_failed_handshakes(5_000, &[]));
    leader.set_certificate_expired(false);
    leader.serve(5 * MINUTE_MS, traffic(BOTH_WORK));
    assert_eq!(
        leader.kinds_and_versions(),
        [(GATEWAY_CERTIFICATE_KIND, None)]
    );
}

#[test]
fn the_handshakes_of_nodes_that_serve_nothing_open_no_second_incident() {
    let mut leader = SimulatedLeader::healthy_until(30);
    leader.other_observations = vec![fleet_observation(
        NODE_NOT_SERVING_KIND,
        IncidentSeverity::Critical,
    )];
    leader.serve(4 * MINUTE_MS, with_failed_handshakes(200, &[]));
    leader.other_observations.clear();
    leader.serve(3 * MINUTE_MS, traffic(BOTH_WORK));
    assert_eq!(leader.kinds_and_versions(), [(NODE_NOT_SERVING_KIND, None)]);
}

#[test]
fn a_node_is_no_longer_named_once_all_nodes_fail_their_handshakes() {
    let mut leader = SimulatedLeader::new();
    for (first, second) in [(ADMITS, ADMITS), (ADMITS, (false, 100)), (REJECTS, REJECTS)] {
        leader.serve(5 * MINUTE_MS, on_both_nodes(first, second));
    }
    let open =
        [NODE_REFUSING_KIND, REQUESTS_REFUSED_KIND].map(|it| leader.only_incident(it).is_open());
    assert_eq!(open, [false, true]);
}
