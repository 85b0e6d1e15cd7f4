//! Tests which version is blamed, and which is offered for a rollback.

use krakend_domain::{
    BackendSample, CanarySelector, Command, EndpointSample, ExpectedFinding, FindingKind,
    JudgeOptions, LatencySketch, MINUTE_MS, NO_ROUTE, NodeCountOrPercent, RolloutOptions,
    RolloutStep,
};

use super::leader::*;
use crate::{AlarmKind, CallFailure, advise_rollback, version_before};

fn users_fail() -> Vec<Load> {
    except([responses("/users", 500, 20)])
}

impl TestLeader {
    /// Rolls a change of `/users` out to the first node.
    fn start_canary(&mut self, expected: FindingKind) {
        let mut options = RolloutOptions::default();
        options.policy.canary = Some(CanarySelector::Size(NodeCountOrPercent::Nodes(1)));
        let publish = Command::PublishWith {
            publication: self.next_publication(changing("/users")),
            upload: None,
            options: Box::new(options),
            files: None,
        };
        self.apply(publish.with_judge_options(JudgeOptions {
            expected: vec![ExpectedFinding {
                kind: expected,
                endpoint: None,
            }],
            ..JudgeOptions::default()
        }));
        for step in [RolloutStep::Begin, RolloutStep::Switch(vec![node_id(1)])] {
            let rollout = self.state.latest_rollout(&fleet()).unwrap();
            self.apply(Command::AdvanceRollout {
                fleet: fleet(),
                id: rollout.id,
                revision: rollout.revision,
                step: Box::new(step),
            });
        }
        self.acknowledge(1);
    }

    fn rollback_target(&mut self) -> Option<u64> {
        let alarms = self.alarms();
        advise_rollback(&self.state, &fleet(), &alarms, self.now).target
    }
}

#[test]
fn a_version_is_blamed_only_if_it_came_right_before_the_failures_and_changed_their_endpoint() {
    for second in (0..60).step_by(10) {
        for (changed, healthy_ms, blamed) in [
            ("/users", 0, Some(2)),
            ("/users", 30_000, Some(2)),
            ("/orders/a", 0, None),
            ("/users", 3 * MINUTE_MS, None),
        ] {
            let mut leader = TestLeader::new();
            leader.serve(second * 1_000, &healthy());
            leader.publish(changing(changed));
            leader.serve(healthy_ms, &healthy());
            leader.serve(3 * MINUTE_MS, &users_fail());
            assert_eq!(
                leader.only_incident(AlarmKind::EndpointFailing).version,
                blamed,
                "{second} {changed} {healthy_ms}"
            );
            leader.only_page();
        }
    }
}

#[test]
fn a_version_that_is_older_than_an_endpoint_is_not_blamed_for_its_failures() {
    let without_users = |changed| TestVersion {
        paths: PATHS[..3].into(),
        ..changing(changed)
    };
    for second in (0..60).step_by(10) {
        let mut leader = TestLeader::new();
        leader.publish(without_users("/users"));
        leader.serve(10 * MINUTE_MS + second * 1_000, &healthy()[..3]);
        leader.publish(without_users("/orders/a"));
        leader.serve(STEP_MS, &healthy()[..3]);
        leader.publish(changing("/users"));
        leader.serve(3 * MINUTE_MS, &users_fail());
        let incident = leader.only_incident(AlarmKind::EndpointFailing);
        assert_eq!(incident.version, Some(4), "{second}");
        assert_eq!(leader.rollback_target(), Some(3), "{second}");
    }
}

#[test]
fn a_version_is_blamed_in_the_first_minute_that_has_samples() {
    for second in (0..60).step_by(10) {
        let mut leader = TestLeader::new();
        leader.advance(61 * MINUTE_MS + second * 1_000);
        leader.publish(changing("/users"));
        leader.serve(MINUTE_MS, &users_fail());
        let incident = leader.only_incident(AlarmKind::EndpointFailing);
        assert_eq!(incident.version, Some(2), "{second}");
    }
}

#[test]
fn a_backend_that_no_version_calls_any_more_raises_no_alarm() {
    let mut leader = TestLeader::new();
    leader.backends = vec![BackendSample {
        host: host_of("/users"),
        url_pattern: "/users".into(),
        calls: 20,
        errors: 20,
        timeouts: 0,
        latency: LatencySketch::default(),
    }];
    let has_alarm = |leader: &mut TestLeader| {
        let alarms = leader.alarms();
        alarms
            .iter()
            .any(|alarm| AlarmKind::BackendFailing.is_kind_of(&alarm.observation.key))
    };
    leader.serve(3 * MINUTE_MS, &users_fail());
    assert!(has_alarm(&mut leader));

    leader.publish(TestVersion {
        paths: PATHS[..3].into(),
        ..changing("/users")
    });
    leader.backends.clear();
    leader.serve(STEP_MS, &healthy()[..3]);
    assert!(!has_alarm(&mut leader));
}

#[test]
fn an_attempt_at_a_repair_is_not_blamed() {
    let mut leader = TestLeader::new();
    leader.serve(40_000, &users_fail());
    leader.publish(changing("/users"));
    leader.serve(3 * MINUTE_MS, &users_fail());
    assert_eq!(
        leader.only_incident(AlarmKind::EndpointFailing).version,
        None
    );
}

#[test]
fn a_version_that_kept_its_backends_is_not_blamed_for_a_dead_host() {
    let mut leader = TestLeader::new();
    leader.publish(changing("/users"));
    leader.serve(3 * MINUTE_MS, &except([refused("/users")]));
    assert!(leader.only_page().starts_with("users:8000"));
}

#[test]
fn the_rollback_target_is_the_last_version_before_the_blamed_one() {
    let mut leader = TestLeader::new();
    leader.publish(changing("/users"));
    leader.serve(3 * MINUTE_MS, &users_fail());
    leader.publish(changing("/orders/a"));
    leader.serve(5 * MINUTE_MS, &users_fail());
    assert_eq!(leader.rollback_target(), Some(1));
    assert_eq!(version_before(&leader.state, &fleet(), 2), Some(1));
    leader.publish(changing("/users"));
    leader.serve(5 * MINUTE_MS, &healthy());
    leader.publish(changing("/users"));
    leader.serve(3 * MINUTE_MS, &users_fail());
    assert_eq!(leader.rollback_target(), Some(4));
    assert_eq!(leader.pages.len(), 2);
}

#[test]
fn a_drop_in_traffic_pages_only_after_a_version_that_changed_the_listener() {
    for (changed, pages) in [(NO_ROUTE, 1), ("/users", 0)] {
        let mut leader = TestLeader::new();
        leader.publish(changing(changed));
        leader.serve(5 * MINUTE_MS, &[]);
        assert_eq!(leader.incidents(AlarmKind::TrafficFallen).len(), pages);
        assert_eq!(leader.pages.len(), pages);
    }
}

#[test]
fn a_removed_endpoint_is_one_incident_until_a_version_restores_it() {
    for second in [0, 30, 50] {
        let mut leader = TestLeader::new();
        leader.serve(second * 1_000, &healthy());
        leader.publish(TestVersion {
            paths: PATHS[..3].into(),
            ..changing("/users")
        });
        leader.serve(3 * MINUTE_MS, &except([responses("/users", 404, 20)]));
        assert_eq!(
            leader.only_incident(AlarmKind::EndpointsGone).version,
            Some(2)
        );
        leader.publish(changing("/users"));
        leader.serve(5 * MINUTE_MS, &healthy());
        assert_eq!(leader.state.incidents().count(), 1, "{second}");
        leader.assert_recovered();
    }
}

#[test]
fn the_redirects_that_a_rollout_expects_open_nothing() {
    for (expected, incidents) in [(FindingKind::Redirects, 0), (FindingKind::Slow, 1)] {
        let mut leader = TestLeader::new();
        leader.start_canary(expected);
        leader.serve(70 * MINUTE_MS, &except([responses("/users", 301, 20)]));
        assert_eq!(
            leader.incidents(AlarmKind::EndpointRedirecting).len(),
            incidents
        );
    }
}

#[test]
fn a_canary_that_fails_is_one_page_that_names_its_version() {
    let mut leader = TestLeader::new();
    leader.start_canary(FindingKind::Slow);
    leader.serve(
        4 * MINUTE_MS,
        &except([
            responses("/users", 500, 20).on_node(1),
            ok("/users").on_node(2),
        ]),
    );
    assert!(leader.only_page().contains("it began with v2"));
}

#[test]
fn a_canary_s_failures_are_blamed_on_its_version_after_its_rollback() {
    let mut leader = TestLeader::new();
    leader.serve(20 * MINUTE_MS, &healthy());
    leader.start_canary(FindingKind::Slow);
    let failing = responses("/users", 500, 200).with_failure(CallFailure::Status(500));
    leader.serve(2 * MINUTE_MS, &except([failing.clone()]));
    leader.apply(Command::SteerRollout {
        fleet: fleet(),
        id: leader.state.latest_rollout(&fleet()).unwrap().id,
        action: krakend_domain::RolloutAction::Abort,
        by: "admin".into(),
        attended: true,
    });
    leader.acknowledge(1);
    leader.serve(STEP_MS, &except([failing]));
    let mut alarms = leader.alarms();
    alarms.retain(|alarm| AlarmKind::EndpointFailing.is_kind_of(&alarm.observation.key));
    let kinds = Vec::from_iter(alarms.iter().map(|alarm| alarm.causes[0].kind));
    assert_eq!(kinds, [krakend_domain::CauseKind::Version]);
}

#[test]
fn a_limit_that_a_version_makes_too_strict_pages() {
    let mut leader = TestLeader::new();
    leader.publish(changing("/users"));
    leader.serve(3 * MINUTE_MS, &except([responses("/users", 429, 20)]));
    assert!(leader.only_page().contains("it began with v2"));
}

#[test]
fn a_version_is_blamed_right_after_an_outage_of_an_endpoint_with_many_unknown_ids() {
    let unknown_ids = |count| {
        responses("/users", 500, count)
            .marked(EndpointSample::BACKEND_4XX_AS_500)
            .with_failure(CallFailure::Status(404))
    };
    let usual = except([responses("/users", 200, 70), unknown_ids(30)]);
    for second in (0..60).step_by(10) {
        let mut leader = TestLeader::new();
        leader.serve(20 * MINUTE_MS + second * 1_000, &usual);
        let outage = responses("/users", 500, 100).with_failure(CallFailure::Status(500));
        leader.serve(14 * MINUTE_MS, &except([outage]));
        leader.serve(MINUTE_MS, &usual);
        leader.publish(changing("/users"));
        leader.serve(3 * MINUTE_MS, &except([unknown_ids(100)]));
        let mut open = leader.state.open_incidents();
        assert!(open.any(|incident| incident.version == Some(2)), "{second}");
    }
}
