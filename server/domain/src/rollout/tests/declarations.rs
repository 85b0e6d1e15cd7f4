//! Tests of findings that are declared as expected or accepted, configurations that are blocked after a failed rollout, canaries
//! selected by name or label, and external checks.

use super::*;
use crate::RolloutRetry;

/// Traffic in which versions after v1 add a token check to both endpoints.
fn with_new_validator(version: u64) -> TestTraffic {
    let status = if version == 1 { 200 } else { 401 };
    TestTraffic::new(&[("/orders", status, 100), ("/users", status, 50)])
}

fn failed_on_new_validator() -> TestFleet {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run(20, with_new_validator);
    assert!(
        world
            .reason()
            .starts_with("endpoint GET /orders: 100 % get 4xx")
    );
    world
}

fn retry(
    world: &mut TestFleet,
    options: RolloutOptions,
    accept: bool,
) -> Result<CommandOutput, CommandError> {
    world.apply(Command::RetryRollout(Box::new(RolloutRetry {
        fleet: fleet(),
        id: world.rollout().id,
        options,
        accept,
        by: "maria".into(),
    })))
}

#[test]
fn an_expectation_excuses_its_finding_on_its_endpoint_and_nothing_else() {
    for (expectation, reason) in [
        ("client-errors", ""),
        ("client-errors:/*", ""),
        ("client-errors:/orders", "endpoint GET /users"),
        ("errors", "endpoint GET /orders"),
    ] {
        let mut world = failed_on_new_validator();
        let published = world.publish_with(2, RolloutOptions::default(), expecting(expectation));
        published.expect("new options lift the bar");
        world.run(60, with_new_validator);
        world.fail_over();
        assert_eq!(
            world.reason().split(':').next(),
            Some(reason),
            "{expectation}"
        );
        let repeated = world.publish_with(2, RolloutOptions::default(), expecting(expectation));
        assert_eq!(repeated.is_ok(), reason.is_empty(), "{expectation}");
    }
}

#[test]
fn a_declared_check_that_admits_no_request_is_pointed_out() {
    for admitted in [0, 30] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        let published =
            world.publish_with(2, RolloutOptions::default(), expecting("client-errors"));
        published.expect("published");
        world.run(60, |version| match version {
            1 => TestTraffic::new(&[("/orders", 200, 100)]),
            _ => TestTraffic::new(&[("/orders", 200, admitted), ("/orders", 401, 70)]),
        });
        assert_eq!(world.rollout().phase, RolloutPhase::Complete);
        let rollout = world.rollout();
        let details = world.state.comparison_details(&rollout);
        let note = details.expect("details").1.notes[0].to_string();
        let is_pointed_out = note.contains("No request succeeds");
        assert_eq!(is_pointed_out, admitted == 0, "{note}");
    }
}

#[test]
fn a_check_warns_of_barred_content_unless_a_new_expectation_lifts_the_bar() {
    let world = failed_on_new_validator();
    let warns = |expected: &[crate::ExpectedFinding]| {
        let digest = world.rollout().digest;
        let rejection = world
            .state
            .rejection_of_failed_content(&fleet(), digest, expected);
        rejection.is_some()
    };
    assert!(warns(&[]));
    assert!(!warns(&expecting("client-errors").expected));
}

#[test]
fn naming_one_removed_endpoint_does_not_excuse_another() {
    let mut world = TestFleet::new(3, Some(canary_of_one()));
    for path in ["/orders", "/users"] {
        let removed = EndpointImpact {
            is_changed: true,
            is_removed: true,
            ..EndpointImpact::default()
        };
        world.impact.0.insert((path.into(), "GET".into()), removed);
    }
    for (expectation, reason) in [
        ("removed:/orders", "endpoint GET /users"),
        ("client-errors", "endpoint GET /orders"),
    ] {
        let published = world.publish_with(2, RolloutOptions::default(), expecting(expectation));
        published.expect("published");
        world.run(40, with_new_validator);
        assert!(world.reason().starts_with(reason), "{}", world.reason());
    }
}

#[test]
fn retries_accept_one_finding_each_and_keep_the_earlier_ones() {
    let mut world = failed_on_new_validator();
    for phase in [RolloutPhase::RolledBack, RolloutPhase::Complete] {
        retry(&mut world, RolloutOptions::default(), true).expect("retried");
        world.run(60, with_new_validator);
        assert_eq!(world.rollout().phase, phase, "{}", world.reason());
    }
}

#[test]
fn barred_content_may_be_published_in_a_hurry_or_to_halt() {
    let urgent = RolloutOptions {
        urgent: Some("on purpose".into()),
        ..RolloutOptions::default()
    };
    let mut halting = RolloutOptions::default();
    halting.policy.on_failure = Some(FailureAction::Halt);
    for options in [urgent, halting.clone()] {
        let mut world = failed_on_new_validator();
        assert!(world.publish(2, RolloutOptions::default()).is_err());
        world.publish(2, options).expect("published");
    }
    let mut world = failed_on_new_validator();
    retry(&mut world, halting.clone(), false).expect("retried");
    world.run(20, with_new_validator);
    assert_eq!(world.rollout().phase, RolloutPhase::Halted);
    assert!(
        world.publish(2, halting).is_err(),
        "a pipeline that always halts"
    );
}

#[test]
fn a_lost_canary_and_a_pipeline_s_abort_bar_nothing() {
    for is_lost in [true, false] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run_healthy(10);
        if is_lost {
            world.set_state(0, NodeState::Unreachable);
            world.run_healthy(20);
        } else {
            world.steer(RolloutAction::Abort).expect("aborted");
        }
        world.settle();
        assert_eq!(world.rollout().phase, RolloutPhase::RolledBack);
        assert!(
            retry(&mut world, RolloutOptions::default(), true).is_err(),
            "nothing to accept"
        );
        world
            .publish(2, RolloutOptions::default())
            .expect("not barred");
    }
}

#[test]
fn a_fleet_s_thresholds_and_exclusions_hold_for_its_rollouts() {
    let traffic = |version: u64| {
        let errors = (version - 1) * 20;
        TestTraffic::new(&[
            ("/orders", 200, 1_000 - errors),
            ("/orders", 500, errors),
            ("/users", 200, 50),
        ])
    };
    let tolerant = JudgeSettings {
        error_margin_ppm: Some(30_000),
        ..JudgeSettings::default()
    };
    let excluding = JudgeSettings {
        exclude: vec!["/orders".parse().expect("a pattern")],
        ..JudgeSettings::default()
    };
    for (settings, version) in [(JudgeSettings::default(), 1), (tolerant, 2), (excluding, 2)] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        let (fleet, by) = (fleet(), "maria".into());
        world.apply_ok(Command::SetJudgeSettings {
            fleet,
            settings,
            by,
        });
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world.run(60, traffic);
        assert_eq!(world.serving(), [version; 3], "{}", world.reason());
    }
}

#[test]
fn canaries_are_chosen_by_name_or_label_and_a_missing_one_is_refused() {
    for (canary, serving) in [
        ("name:gw-0003, gw-0001", Some([1, 2, 1, 2, 1])),
        ("label:zone=z1", Some([1, 1, 2, 2, 1])),
        ("name:gw-0001,gw-9", None),
        ("label:zone=mars", None),
    ] {
        let mut world = TestFleet::new(5, Some(canary_of_one()));
        let mut options = RolloutOptions::default();
        options.policy.canary = Some(canary.parse().expect("a canary"));
        let published = world.publish(2, options);
        world.settle();
        assert_eq!(
            published.ok().map(|_| world.serving()),
            serving.map(Vec::from),
            "{canary}"
        );
    }
}

impl TestFleet {
    fn with_check() -> Self {
        let mut world = Self::new(3, Some(canary_of_one()));
        world.apply_ok(Command::SetExternalCheck {
            fleet: fleet(),
            name: "smoke".into(),
            check: Some(Box::new(ExternalCheck {
                url: "http://smoke".into(),
                kind: CheckKind::Webhook,
                rejects_warnings: false,
                authorization: None,
                ca_pem: None,
                headers: Default::default(),
            })),
            by: "admin".into(),
        });
        world
            .publish(2, RolloutOptions::default())
            .expect("published");
        world
    }

    /// Runs healthy traffic while the external check returns `outcome` every ten seconds.
    fn run_checked(&mut self, seconds: u64, outcome: CheckOutcome) {
        for _ in 0..seconds / 10 {
            self.run_healthy(10);
            let result =
                CheckResult::after(self.checks.get("smoke"), outcome, "text".into(), self.now);
            self.checks.insert("smoke".into(), result);
            self.settle();
        }
    }
}

#[test]
fn a_window_needs_its_checks_to_pass_at_its_end_and_two_failures_end_it() {
    let mut world = TestFleet::with_check();
    world.run_checked(20, CheckOutcome::Passed);
    world.run_checked(10, CheckOutcome::Failed);
    world.run_checked(10, CheckOutcome::Passed);
    world.run_healthy(60);
    assert_eq!(world.rollout().phase, RolloutPhase::Verifying);
    world.run_checked(20, CheckOutcome::Failed);
    assert_eq!(world.reason(), "check smoke failed: text");
    assert!(world.rollout().barred && world.serving() == [1; 3]);
}

#[test]
fn a_check_that_alternates_between_failure_and_no_result_ends_the_rollout() {
    let mut world = TestFleet::with_check();
    world.run_checked(10, CheckOutcome::Failed);
    world.run_checked(10, CheckOutcome::Unreachable);
    world.run_checked(10, CheckOutcome::Failed);
    assert_eq!(world.reason(), "check smoke failed: text");
    assert_eq!(world.serving(), [1; 3]);
}

#[test]
fn an_unreachable_check_pauses_until_it_responds_or_is_waived() {
    for is_waived in [true, false] {
        let mut world = TestFleet::with_check();
        world.run_checked(300, CheckOutcome::Unreachable);
        assert!(world.rollout().is_paused() && world.serving() == [2, 1, 1]);
        if is_waived {
            world.steer(RolloutAction::Resume).expect("resumed");
            world.run_checked(10, CheckOutcome::Unreachable);
        } else {
            world.run_checked(80, CheckOutcome::Passed);
        }
        assert_eq!(world.serving(), [2; 3], "{}", world.reason());
    }
}

#[test]
fn a_node_that_is_down_holds_no_rollout_for_a_second_deadline() {
    let policy = RolloutPolicy {
        max_unavailable: Some(NodeCountOrPercent::Nodes(1)),
        ..canary_of_one()
    };
    let mut world = TestFleet::new(3, Some(policy));
    world
        .publish(2, RolloutOptions::default())
        .expect("published");
    world.run_healthy(10);
    world.set_state(2, NodeState::Unreachable);
    world.run_healthy(60);
    assert_eq!(world.serving(), [2, 1]);
    world.set_state(2, NodeState::Down);
    world.settle();
    assert_eq!(world.serving(), [2, 2]);
}

#[test]
fn a_quiet_window_cannot_be_approved_before_its_checks_have_passed() {
    let mut world = TestFleet::with_check();
    world.run(300, |_| TestTraffic::new(&[]));
    assert!(world.steer(RolloutAction::Approve).is_err());
    let passed = CheckResult::after(None, CheckOutcome::Passed, String::new(), world.now);
    world.checks.insert("smoke".into(), passed);
    world.run(10, |_| TestTraffic::new(&[]));
    world
        .steer(RolloutAction::Approve)
        .expect("only traffic is missing");
}

/// Traffic in which the first node gets no requests, as if it had been removed from its load balancer without being drained.
fn first_node_idle(index: usize, _: u64) -> TestTraffic {
    if index == 0 {
        TestTraffic::new(&[])
    } else {
        TestTraffic::healthy()
    }
}

#[test]
fn a_node_that_has_just_lost_its_traffic_is_no_canary_and_if_chosen_no_failure() {
    for is_chosen in [false, true] {
        let mut world = TestFleet::new(3, Some(canary_of_one()));
        world.run_healthy(120);
        world.run_each(20, first_node_idle);
        let mut options = RolloutOptions::default();
        let name = world.active()[0].name.clone();
        options.policy.canary = is_chosen.then(|| CanarySelector::Named(vec![name]));
        world.publish(2, options).expect("published");
        world.run_each(300, first_node_idle);
        let expected = if is_chosen { [2, 1, 1] } else { [2; 3] };
        assert_eq!(world.serving(), expected, "{}", world.reason());
        assert_eq!(world.rollout().waits_for_traffic(), is_chosen);
    }
}
