//! Tests of a rollout that replaces an expired certificate.

use super::baselines::{assert_ends, with_status};
use super::*;
use crate::series::NO_ROUTE;
use crate::{
    GATEWAY_CERTIFICATE_KIND, IncidentCommand, IncidentKey, IncidentObservation, IncidentSeverity,
    IncidentSubject, TRAFFIC_FALLEN_KIND,
};

#[test]
fn a_renewal_is_rolled_back_for_failing_requests_only_if_the_old_nodes_serve_their_clients() {
    let locked_out = TestTraffic::new(&[(NO_ROUTE, 400, 200)]);
    for (nodes, while_expired, phase, reason, kind) in [
        (
            1,
            locked_out.clone(),
            RolloutPhase::Complete,
            "",
            GATEWAY_CERTIFICATE_KIND,
        ),
        (
            3,
            TestTraffic::new(&[]),
            RolloutPhase::Complete,
            "",
            TRAFFIC_FALLEN_KIND,
        ),
        (
            3,
            locked_out,
            RolloutPhase::Complete,
            "",
            GATEWAY_CERTIFICATE_KIND,
        ),
        (
            3,
            with_status(500, 0),
            RolloutPhase::RolledBack,
            "endpoint GET /orders",
            GATEWAY_CERTIFICATE_KIND,
        ),
    ] {
        let mut world = TestFleet::new(nodes, Some(canary_of_one()));
        world.run(180, |_| with_status(500, 0));
        world.apply_ok(Command::Incident(Box::new(IncidentCommand::Observe(
            IncidentObservation {
                key: IncidentKey {
                    kind: kind.into(),
                    fleet: Some(fleet()),
                    subject: IncidentSubject::Fleet,
                },
                severity: IncidentSeverity::Critical,
                since_ms: world.now,
                value: None,
                version: None,
                description: String::new(),
            },
        ))));
        world.run(120, |_| while_expired.clone());
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(600, |version| match version {
            1 => while_expired.clone(),
            _ => with_status(500, 150),
        });
        assert_ends(&world, phase, reason);
    }
}
