//! Tests of outages without 5xx responses that return soon after their repair.

use super::*;
use crate::series::NO_ROUTE;

#[test]
fn an_outage_that_returns_is_reported_again_after_a_pause_of_any_length() {
    let works = traffic(&[("/a", 20, 0)]);
    let with_status = |status, endpoints| Traffic {
        status: Some(status),
        ..traffic(endpoints)
    };
    let handshakes = Traffic {
        failed_handshakes: 20,
        ..Traffic::default()
    };
    for (outage, kind) in [
        (with_status(401, &[("/a", 0, 20)]), "endpoint-unauthorized"),
        (
            with_status(400, &[(NO_ROUTE, 0, 20)]),
            REQUESTS_REFUSED_KIND,
        ),
        (handshakes, REQUESTS_REFUSED_KIND),
    ] {
        for (second, pause_ms) in [
            (0, 70_000),
            (40, 40_000),
            (40, 80_000),
            (50, 70_000),
            (40, 140_000),
            (20, 170_000),
        ] {
            let mut leader = SimulatedLeader::new();
            leader.serve(4 * MINUTE_MS, works);
            leader.serve(4 * MINUTE_MS + second * 1_000, outage);
            leader.serve(pause_ms, works);
            leader.serve(4 * MINUTE_MS, outage);
            let newest = leader.incidents(kind).pop().map(|it| it.status);
            assert_eq!(
                newest,
                Some(IncidentStatus::Active),
                "{kind} {second} {pause_ms}"
            );
        }
    }
}
