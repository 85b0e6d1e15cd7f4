//! Tests of a rare endpoint `/summary` that shares a backend with the busy `/orders`.

use super::*;
use crate::EndpointSample;

/// `/orders` fails 30 of its 300 calls. `/summary` has 5 requests, of which some are incomplete or get 500.
fn traffic(incomplete: u64, failed: u64, failed_calls: u64) -> TestTraffic {
    TestTraffic {
        backend_calls: Some(305),
        backend_errors: failed_calls,
        ..TestTraffic::new(&[
            ("/summary", 200, 5 - failed),
            ("/summary", 500, failed),
            ("/summary", EndpointSample::INCOMPLETE, incomplete),
            ("/orders", 200, 300),
        ])
    }
}

fn start(is_added: bool, before: &TestTraffic) -> TestFleet {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    let orders = EndpointImpact {
        backends: vec!["/stock".into()],
        ..EndpointImpact::default()
    };
    let summary = EndpointImpact {
        is_changed: true,
        is_added,
        backends_changed: true,
        ..orders.clone()
    };
    let impacts = [("/orders", orders), ("/summary", summary)];
    world.impact = ChangeImpact(impacts.map(|it| ((it.0.into(), "GET".into()), it.1)).into());
    world.run(180, |_| before.clone());
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world
}

fn outcome(is_added: bool, before: &TestTraffic, with_change: &TestTraffic) -> TestFleet {
    let mut world = start(is_added, before);
    world.run(90, |version| {
        if version == 2 { with_change } else { before }.clone()
    });
    world
}

#[test]
fn incomplete_responses_reveal_failures_that_a_busy_endpoint_hides() {
    for is_added in [false, true] {
        let world = outcome(is_added, &traffic(0, 0, 30), &traffic(5, 0, 35));
        assert_eq!(world.serving(), [1; 3]);
        let expected = "endpoint GET /summary: 100 % fail or are incomplete";
        assert!(world.reason().starts_with(expected), "{}", world.reason());
    }
}

#[test]
fn incomplete_responses_pass_if_they_failed_before() {
    let world = outcome(false, &traffic(0, 3, 33), &traffic(3, 0, 33));
    assert_eq!(world.serving(), [2; 3]);
}

#[test]
fn incomplete_responses_without_failed_calls_fail_only_an_existing_endpoint() {
    for (is_added, serving) in [(false, 1), (true, 2)] {
        let world = outcome(is_added, &traffic(0, 0, 1), &traffic(5, 0, 1));
        assert_eq!(world.serving(), [serving; 3]);
    }
}

#[test]
fn some_failed_calls_of_an_added_endpoint_do_not_count_against_the_shared_backend() {
    let world = outcome(true, &traffic(0, 0, 0), &traffic(0, 2, 2));
    assert_eq!(world.serving(), [2; 3], "{}", world.reason());
}
