//! Tests the findings about responses with status 200, and the incidents that hold a rollout.

use krakend_usage::MediaType;

use super::exemptions::{CHANGED, UNCHANGED, sharing_a_backend};
use super::*;
use crate::{
    EndpointSample, IncidentCommand, IncidentKey, IncidentObservation, IncidentSeverity,
    IncidentSubject,
};

/// `/users` responds with this media type, and so often with an empty body.
fn responding(media_type: MediaType, empty: u64) -> TestTraffic {
    TestTraffic::new(&[
        ("/orders", 200, 200),
        ("/users", 200, 100),
        ("/users", EndpointSample::media_type_code(media_type), 100),
        ("/users", EndpointSample::EMPTY, empty),
    ])
}

fn usual() -> TestTraffic {
    responding(MediaType::JsonList, 5)
}

fn without_users() -> TestTraffic {
    TestTraffic::new(&[("/orders", 200, 200)])
}

fn start(users: [bool; 2], before: &TestTraffic, options: JudgeOptions) -> TestFleet {
    let mut fleet = TestFleet::new(3, Some(canary_of_one()));
    fleet.impact = sharing_a_backend([UNCHANGED, users]);
    fleet.run(180, |_| before.clone());
    let published = fleet.publish_with(2, RolloutOptions::default(), options);
    published.expect("published");
    fleet
}

fn outcome(users: [bool; 2], with_change: &TestTraffic, options: JudgeOptions) -> TestFleet {
    let mut fleet = start(users, &usual(), options);
    fleet.run(600, |version| match version {
        2 => with_change.clone(),
        _ => usual(),
    });
    fleet
}

#[test]
fn changed_responses_and_missing_requests_fail_a_changed_endpoint_unless_declared() {
    for (traffic, reason, declaration) in [
        (
            responding(MediaType::JsonList, 100),
            "are empty",
            "content:/users",
        ),
        (responding(MediaType::Html, 5), "are HTML", "content:/users"),
        (
            responding(MediaType::JsonObject, 5),
            "are JSON objects",
            "content:/users",
        ),
        (without_users(), "requests", "missing-requests:/users"),
    ] {
        let failed = outcome(CHANGED, &traffic, JudgeOptions::default());
        assert_eq!(failed.serving(), [1; 3], "{reason}");
        let found = failed.reason();
        assert!(
            found.contains("GET /users") && found.contains(reason),
            "{found}"
        );
        for passed in [
            outcome(CHANGED, &traffic, expecting(declaration)),
            outcome(UNCHANGED, &traffic, JudgeOptions::default()),
        ] {
            assert_eq!(passed.serving(), [2; 3], "{}", passed.reason());
        }
    }
}

#[test]
fn a_quiet_endpoint_without_any_response_extends_the_window() {
    let quiet = TestTraffic::new(&[("/orders", 200, 200), ("/users", 200, 2)]);
    let mut fleet = start(CHANGED, &quiet, JudgeOptions::default());
    fleet.run(600, |version| match version {
        2 => without_users(),
        _ => quiet.clone(),
    });
    assert_eq!(fleet.serving(), [1; 3]);
}

#[test]
fn a_list_that_becomes_compressed_is_no_finding() {
    let fleet = outcome(
        CHANGED,
        &responding(MediaType::Json, 5),
        JudgeOptions::default(),
    );
    assert_eq!(fleet.serving(), [2; 3], "{}", fleet.reason());
}

#[test]
fn nodes_that_report_no_media_types_are_no_baseline_for_them() {
    let released = TestTraffic::new(&[("/orders", 200, 200), ("/users", 200, 100)]);
    let mut fleet = start(CHANGED, &released, JudgeOptions::default());
    fleet.run(300, |version| match version {
        2 => usual(),
        _ => released.clone(),
    });
    assert_eq!(fleet.serving(), [2; 3], "{}", fleet.reason());
}

#[test]
fn the_report_lists_changed_endpoints_first_and_names_the_untested() {
    let mut fleet = start(CHANGED, &usual(), JudgeOptions::default());
    let changed = fleet.impact.for_endpoint("/users", "GET").clone();
    fleet
        .impact
        .0
        .insert(("/export".into(), "GET".into()), changed);
    fleet.run(40, |_| usual());
    let judgement = fleet.judgement.expect("a judgement");
    assert_eq!(judgement.comparison.endpoints[0].path, "/users");
    let notes = Vec::from_iter(judgement.details.notes.iter().map(ToString::to_string));
    assert_eq!(notes, ["no request has tested the change of GET /export"]);
}

impl TestFleet {
    fn open_incident(&mut self, severity: IncidentSeverity, version: u64) {
        let observation = IncidentObservation {
            key: IncidentKey {
                kind: "objective-errors".into(),
                fleet: Some(fleet()),
                subject: IncidentSubject::Objective("checkout".into()),
            },
            severity,
            since_ms: self.now,
            value: None,
            version: Some(version),
            description: String::new(),
        };
        self.apply_ok(Command::Incident(Box::new(IncidentCommand::Observe(
            observation,
        ))));
    }
}

fn with_incident(severity: IncidentSeverity, version: u64) -> TestFleet {
    let mut fleet = start(CHANGED, &usual(), JudgeOptions::default());
    fleet.run(20, |_| usual());
    fleet.open_incident(severity, version);
    fleet.run(300, |_| usual());
    fleet
}

#[test]
fn only_a_critical_incident_that_blames_the_version_holds_its_rollout() {
    for (severity, version, serving) in [
        (IncidentSeverity::Critical, 2, [2, 1, 1]),
        (IncidentSeverity::Warning, 2, [2; 3]),
        (IncidentSeverity::Critical, 1, [2; 3]),
    ] {
        assert_eq!(with_incident(severity, version).serving(), serving);
    }
}

#[test]
fn a_held_rollout_goes_on_when_the_incident_ends_or_an_operator_resumes_it() {
    for ends in [true, false] {
        let mut fleet = with_incident(IncidentSeverity::Critical, 2);
        fleet.fail_over();
        fleet.run(300, |_| usual());
        assert_eq!(fleet.serving(), [2, 1, 1]);
        assert!(fleet.reason().contains("incident 1"), "{}", fleet.reason());
        if ends {
            for command in [
                IncidentCommand::BeginRecovery { id: 1 },
                IncidentCommand::End { id: 1 },
            ] {
                fleet.apply_ok(Command::Incident(Box::new(command)));
            }
        } else {
            fleet.steer(RolloutAction::Resume).expect("resumed");
        }
        fleet.run(300, |_| usual());
        assert_eq!(
            fleet.rollout().phase,
            RolloutPhase::Complete,
            "{}",
            fleet.reason()
        );
    }
}

#[test]
fn the_judge_still_rolls_a_held_rollout_back() {
    let mut fleet = with_incident(IncidentSeverity::Critical, 2);
    fleet.run(120, |version| match version {
        2 => TestTraffic::new(&[("/orders", 200, 200), ("/users", 500, 100)]),
        _ => usual(),
    });
    assert_eq!(fleet.serving(), [1; 3]);
}
