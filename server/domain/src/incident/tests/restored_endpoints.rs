//! Tests of the 4xx responses that an endpoint got before a version restored it.

use super::*;

#[test]
fn restoring_an_endpoint_opens_no_incident_however_long_the_nodes_take() {
    const WORKS: &[(&str, u64, u64)] = &[("/a", 30, 0), ("/b", 5, 0)];
    let missing = Traffic {
        status: Some(405),
        ..traffic(&[("/a", 0, 30), ("/b", 5, 0)])
    };
    for second in (0..60).step_by(10) {
        for [first_node_ms, second_node_ms] in
            [[0, 0], [STEP_MS, 0], [0, 2 * STEP_MS], [MINUTE_MS, 0]]
        {
            let mut leader = SimulatedLeader::new();
            for (version, method) in [(1, "GET"), (2, "POST"), (3, "GET")] {
                let endpoints = [("/a", method), ("/b", "GET")];
                let endpoints =
                    endpoints.map(|(path, method)| (path.into(), [method.into()].into()));
                (leader.endpoints).insert(version, EndpointSet::from(endpoints).into());
            }
            leader.serve(6 * MINUTE_MS + second * 1_000, traffic(WORKS));
            leader.publish();
            leader.serve(3 * MINUTE_MS, missing);
            let publication = leader.next_publication();
            let digest = publication.digest;
            leader.group.apply(Command::Publish(publication));
            for (node, delay_ms) in [(1, first_node_ms), (2, second_node_ms)] {
                leader.serve(delay_ms, missing);
                leader.acknowledge(node, 3, digest);
                leader.evaluate();
            }
            leader.serve(5 * MINUTE_MS, traffic(WORKS));
            let all = leader.group.state.incidents();
            assert_eq!(
                Vec::from_iter(all.map(|it| (it.key.kind.as_str(), it.is_open()))),
                [(ENDPOINTS_GONE_KIND, false)],
                "{second} {first_node_ms} {second_node_ms}"
            );
        }
    }
}
