//! Tests of burn rates, budgets and previews.

use krakend_domain::{
    AlertingCommand, BadResponse, HOUR_MS, IncidentSeverity, MINUTE_MS, NO_ROUTE, Objective,
};

use super::leader::*;
use crate::{AlarmKind, NotificationEvent, preview_objective};

fn users_objective() -> Objective {
    Objective {
        endpoints: vec!["GET /users".parse().unwrap()],
        target_ppm: 999_000,
        slower_than_ms: Some(500),
        bad: [BadResponse::ServerError, BadResponse::Abandoned].into(),
        min_requests: None,
        labels: matchers(&[("team", "accounts")]).0,
    }
}

fn leader_with(objective: Objective) -> TestLeader {
    let mut leader = TestLeader::new();
    leader.change_alerting(AlertingCommand::SetObjective {
        fleet: fleet(),
        name: "users".into(),
        objective: Some(objective),
    });
    leader
}

fn failing(percent: u64) -> Vec<Load> {
    except([
        responses("/users", 200, 100 - percent),
        responses("/users", 500, percent),
    ])
}

#[test]
fn errors_page_once_they_have_burnt_two_percent_of_the_budget_and_end_with_the_short_window() {
    let mut leader = leader_with(users_objective());
    leader.serve(HOUR_MS, &failing(0));
    // 14.4 times 0.1 % of an hour's requests are 10 % of those of 8.64 minutes.
    leader.serve(8 * MINUTE_MS, &failing(10));
    leader.assert_no_incidents();
    leader.serve(90_000, &failing(10));
    assert!(
        leader
            .only_page()
            .contains("errors use up the budget of users")
    );
    leader.serve(7 * MINUTE_MS, &failing(0));
    leader.assert_recovered();
}

#[test]
fn a_slow_burn_warns_and_does_not_page() {
    let mut leader = leader_with(Objective {
        target_ppm: 990_000,
        ..users_objective()
    });
    for _ in 0..20 * HOUR_MS / STEP_MS {
        leader.record(
            &[responses("/users", 200, 24), responses("/users", 500, 1)],
            0,
        );
    }
    leader.serve(MINUTE_MS, &failing(4));
    assert_eq!(
        leader.only_incident(AlarmKind::ObjectiveErrors).severity,
        IncidentSeverity::Warning
    );
}

#[test]
fn an_outage_is_one_page_for_the_objective_and_its_endpoint_and_reaches_its_team() {
    let mut leader = leader_with(users_objective());
    leader.route("accounts", ("team", "accounts"));
    leader.route("payments", ("team", "payments"));
    leader.serve(90_000, &except([refused("/users")]));
    assert_eq!(leader.events("accounts"), [NotificationEvent::Opened]);
    leader.serve(10 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(HOUR_MS, &healthy());
    assert!(
        leader
            .only_page()
            .starts_with("users:8000 refuses connections")
    );
    assert_eq!(leader.events("accounts"), [NotificationEvent::Resolved]);
    assert_eq!(leader.events("payments"), []);
}

#[test]
fn slow_requests_page() {
    let mut leader = leader_with(users_objective());
    leader.serve(3 * MINUTE_MS, &except([ok("/users").taking(700.0)]));
    assert!(
        leader
            .only_page()
            .contains("slow requests use up the budget of users")
    );
}

#[test]
fn long_polls_that_an_objective_does_not_count_as_bad_open_nothing() {
    let mut leader = leader_with(Objective {
        bad: [BadResponse::ServerError].into(),
        slower_than_ms: None,
        ..users_objective()
    });
    leader.serve(20 * MINUTE_MS, &except([responses("/users", 499, 20)]));
    leader.assert_no_incidents();
}

#[test]
fn a_low_target_tolerates_steady_errors_but_no_outage() {
    let mut leader = leader_with(Objective {
        target_ppm: 600_000,
        ..users_objective()
    });
    leader.serve(20 * MINUTE_MS, &failing(30));
    leader.assert_no_incidents();
    leader.serve(4 * MINUTE_MS, &failing(100));
    leader.only_page();
}

#[test]
fn too_few_requests_page_but_missing_samples_do_not() {
    let mut leader = leader_with(Objective {
        min_requests: Some(100),
        ..users_objective()
    });
    leader.lose_samples(10 * MINUTE_MS);
    leader.serve(MINUTE_MS, &healthy());
    assert_eq!(leader.incidents(AlarmKind::ObjectiveTraffic), []);
    leader.serve(7 * MINUTE_MS, &healthy()[..3]);
    assert!(leader.only_page().contains("too few requests"));
}

#[test]
fn a_preview_has_the_budget_and_the_pages_that_the_objective_has() {
    let mut leader = leader_with(users_objective());
    let start_ms = leader.now;
    leader.serve(20 * MINUTE_MS, &failing(10));
    leader.serve(HOUR_MS, &failing(0));
    let incident = leader.only_incident(AlarmKind::ObjectiveErrors);
    let (budget, periods) = preview_objective(
        &leader.state,
        &fleet(),
        &users_objective(),
        &leader.limits,
        leader.now,
    );
    assert_eq!(periods.len(), 1, "{periods:?} from {start_ms}");
    assert!(periods[0].period.start.abs_diff(incident.opened_ms) <= 90_000);
    assert!(
        periods[0]
            .period
            .end
            .abs_diff(incident.recovered_ms().unwrap())
            <= 90_000
    );
    assert_eq!((budget.errors.bad, budget.errors.requests), (2_400, 98_400));
    assert!((budget.errors.remaining + 23.39).abs() < 0.01, "{budget:?}");
    assert_eq!(
        leader
            .monitor
            .objective_budget(&leader.state, &fleet(), "users", leader.now),
        budget
    );
}

#[test]
fn too_few_requests_page_beside_an_unrelated_outage() {
    let mut leader = leader_with(Objective {
        min_requests: Some(100),
        ..users_objective()
    });
    leader.serve(8 * MINUTE_MS, &orders_are_down()[..3]);
    assert_eq!(leader.pages.len(), 2, "{:?}", leader.pages);
}

#[test]
fn the_successes_of_an_objective_count_for_the_fleet() {
    let mut leader = leader_with(Objective {
        endpoints: Vec::new(),
        ..users_objective()
    });
    leader.serve(STEP_MS, &[responses(NO_ROUTE, 503, 5)]);
    leader.serve(3 * MINUTE_MS, &healthy());
    leader.assert_no_incidents();
}

#[test]
fn an_objective_does_not_page_for_silenced_endpoints() {
    let mut leader = leader_with(users_objective());
    leader.plan_silence(("endpoint", "GET /users"), 0, 2 * HOUR_MS);
    leader.serve(10 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(HOUR_MS, &healthy());
    assert_eq!(leader.incidents(AlarmKind::ObjectiveErrors).len(), 1);
    assert_eq!(leader.pages, [""; 0]);
}

#[test]
fn errors_after_a_silence_page_although_the_objective_burnt_during_it() {
    let mut leader = leader_with(users_objective());
    leader.serve(HOUR_MS, &failing(0));
    leader.plan_silence(("endpoint", "GET /users"), 0, 10 * MINUTE_MS);
    leader.serve(8 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(4 * MINUTE_MS, &failing(10));
    assert_eq!(leader.pages, [""; 0]);
    leader.serve(15 * MINUTE_MS, &failing(10));
    assert!(leader.only_page().contains("budget of users"));
}

#[test]
fn silenced_maintenance_does_not_make_a_few_later_errors_page() {
    let mut leader = leader_with(users_objective());
    leader.serve(HOUR_MS, &failing(0));
    leader.plan_silence(("endpoint", "GET /users"), 0, 10 * MINUTE_MS);
    leader.serve(8 * MINUTE_MS, &except([refused("/users")]));
    leader.serve(15 * MINUTE_MS, &failing(0));
    leader.serve(6 * MINUTE_MS, &failing(3));
    assert_eq!(leader.pages, [""; 0]);
}
