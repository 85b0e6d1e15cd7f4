//! Tests for the health verdict and the precedence of its conditions.

use super::*;
use crate::pure::config_status::tests::{fleet_status, nodes, summary};
use crate::pure::incident::tests::failing_requests;
use crate::pure::rollout::tests::node;
use krakend_api::{RolloutPhase, RolloutProgress};

/// Three managers with a leader, all reachable.
pub(crate) fn status() -> GroupStatus {
    GroupStatus {
        group_id: "g".to_owned(),
        answered_by: "m2".to_owned(),
        answered_by_name: "cm-2".to_owned(),
        leader_id: Some("m2".to_owned()),
        leader_name: Some("cm-2".to_owned()),
        term: 47,
        applied_index: 100,
        committed_index: 100,
        voters: 3,
        reachable_voters: 3,
        can_lose: 1,
        epoch: 1,
        generation: 1,
        nodes_active: 3,
        nodes_unreachable: 0,
        nodes_down: 0,
        nodes_total: 3,
        alarms: Vec::new(),
        incidents: Vec::new(),
        health: None,
        last_backup: None,
        budget: None,
        now: "2026-11-17T13:32:08Z".to_owned(),
        version: "0.1.0".to_owned(),
    }
}

fn node_incident(kind: &str, severity: Severity) -> Incident {
    Incident {
        kind: kind.into(),
        area: "nodes".into(),
        started_at: "2026-11-17T12:59:00Z".into(),
        severity,
        ..failing_requests()
    }
}

fn with_unreachable_nodes() -> GroupStatus {
    GroupStatus {
        incidents: vec![node_incident("nodes-unreachable", Severity::Warning)],
        ..status()
    }
}

fn evaluate(status: &GroupStatus, nodes: &[Node]) -> HealthVerdict {
    HealthVerdict::evaluate(&HealthVerdictInputs {
        fleet: "default",
        status,
        nodes,
        requests_per_s: Some(4_812.0),
        config_status: Some(FleetConfigStatus::new(
            1,
            &RolloutProgress::default(),
            None,
            Some(nodes),
        )),
        now_ms: clock::parse("2026-11-17T13:03:12Z").expect("valid"),
        zone: TimeZone::FixedOffset(60),
    })
}

#[test]
fn a_healthy_fleet_is_said_in_one_sentence() {
    let verdict = evaluate(&status(), &[node("a"), node("b"), node("c")]);
    assert_eq!(verdict.title, "Serving traffic. All 3 nodes are up.");
    assert_eq!(verdict.severity, VerdictSeverity::Good);
    assert_eq!(verdict.lines[0], "All run v1.");
}

#[test]
fn the_verdict_reports_the_rollout_phase_and_any_rollback() {
    for (phase, switched, expected) in [
        (
            RolloutPhase::Verifying,
            1,
            "Publishing v2: 1 of 3 nodes updated.",
        ),
        (
            RolloutPhase::Paused,
            1,
            "v2 is paused: 1 of 3 nodes updated.",
        ),
        (
            RolloutPhase::RolledBack,
            0,
            "All run v1. v2 was rolled back.",
        ),
    ] {
        let nodes = nodes(switched);
        let verdict = HealthVerdict::evaluate(&HealthVerdictInputs {
            fleet: "default",
            status: &status(),
            nodes: &nodes,
            requests_per_s: None,
            config_status: Some(fleet_status(summary(phase), &nodes)),
            now_ms: 0,
            zone: TimeZone::default(),
        });
        assert_eq!(
            (verdict.severity, verdict.lines[0].as_str()),
            (VerdictSeverity::Good, expected)
        );
    }
}

#[test]
fn a_silent_node_is_named_with_what_happens_next() {
    let mut unresponsive = node("gw-par-3");
    unresponsive.state = NodeState::Unreachable;
    unresponsive.down_at = Some("2026-11-17T13:38:00Z".to_owned());
    let verdict = evaluate(
        &with_unreachable_nodes(),
        &[node("a"), unresponsive, node("b")],
    );
    assert_eq!(verdict.title, "Serving traffic. 1 node is unreachable.");
    assert_eq!(
        verdict.lines[0],
        "No contact with gw-par-3 for 4 min 12 s. Its seat is kept. It will be marked down at 14:38:00."
    );
    assert_eq!(
        verdict.lines[1],
        "The other 2 nodes are handling the traffic."
    );
}

#[test]
fn nodes_that_are_down_are_counted() {
    let mut nodes = [node("a"), node("b"), node("c")];
    nodes[0].state = NodeState::Down;
    nodes[1].state = NodeState::Down;
    let verdict = evaluate(&with_unreachable_nodes(), &nodes);
    assert_eq!(verdict.title, "Serving traffic. 2 nodes are down.");
    assert_eq!(verdict.mark, StatusMark::Down);
}

#[test]
fn a_lost_leader_comes_before_everything_else() {
    let mut leaderless = status();
    leaderless.leader_id = None;
    leaderless.reachable_voters = 1;
    let verdict = evaluate(&leaderless, &[node("a")]);
    assert_eq!(
        verdict.title,
        "No leader: 2 of 3 managers must be connected."
    );
    assert_eq!(verdict.severity, VerdictSeverity::Bad);
}

#[test]
fn a_missing_manager_says_what_else_may_fail() {
    let mut two = status();
    two.reachable_voters = 2;
    two.can_lose = 0;
    let verdict = evaluate(&two, &[node("a"), node("b")]);
    assert_eq!(verdict.title, "Serving traffic. 1 manager is unreachable.");
    assert!(verdict.lines[0].starts_with("If another one fails"));
}

#[test]
fn a_lost_node_is_no_problem_unless_the_managers_report_it() {
    let mut gone = node("pod");
    gone.state = NodeState::Unreachable;
    let verdict = evaluate(&status(), &[gone, node("a"), node("b")]);
    assert_eq!(verdict.title, "Serving traffic. 2 of 3 nodes are up.");
    assert_eq!(verdict.severity, VerdictSeverity::Good);
}

#[test]
fn nothing_is_called_serving_without_traffic() {
    let nodes = [node("a"), node("b")];
    let verdict = HealthVerdict::evaluate(&HealthVerdictInputs {
        fleet: "default",
        status: &status(),
        nodes: &nodes,
        requests_per_s: None,
        config_status: None,
        now_ms: 0,
        zone: TimeZone::default(),
    });
    assert_eq!(verdict.title, "No traffic right now. All 2 nodes are up.");
    assert_eq!(
        evaluate(&status(), &[]).title,
        "No nodes yet. Nothing serves traffic."
    );
}

#[test]
fn failing_requests_take_precedence_while_any_node_is_active() {
    let mut failing = status();
    failing.incidents.push(Incident {
        version: Some(8),
        ..failing_requests()
    });
    let mut unresponsive = node("b");
    unresponsive.state = NodeState::Unreachable;
    let verdict = evaluate(&failing, &[node("a"), unresponsive.clone()]);
    assert_eq!(
        (verdict.title.as_str(), verdict.severity),
        ("All requests fail.", VerdictSeverity::Bad)
    );
    assert_eq!(
        verdict.lines,
        ["The details.", "It began at 14:02, with v8."]
    );
    failing
        .incidents
        .push(node_incident("nodes-unreachable", Severity::Critical));
    assert!(
        evaluate(&failing, &[unresponsive])
            .title
            .starts_with("No node")
    );
}

#[test]
fn the_loss_of_all_ephemeral_nodes_takes_precedence_over_failing_requests() {
    let mut status = status();
    status.incidents = vec![
        failing_requests(),
        node_incident("no-nodes", Severity::Critical),
    ];
    let incident = evaluate(&status, &[node("a")]).incident;
    assert_eq!(incident.unwrap().kind, "no-nodes");
}

#[test]
fn only_an_active_incident_of_this_fleet_or_the_group_changes_the_verdict() {
    let later = Some("2026-11-18T00:00:00Z".to_owned());
    for (incident, expected) in [
        (
            Incident {
                fleet: None,
                severity: Severity::Warning,
                ..failing_requests()
            },
            VerdictSeverity::Warning,
        ),
        (
            Incident {
                fleet: Some("edge".into()),
                ..failing_requests()
            },
            VerdictSeverity::Good,
        ),
        (
            Incident {
                status: IncidentStatus::Recovering,
                ..failing_requests()
            },
            VerdictSeverity::Good,
        ),
        (
            Incident {
                silenced_until: later,
                ..failing_requests()
            },
            VerdictSeverity::Good,
        ),
    ] {
        let status = GroupStatus {
            incidents: vec![incident],
            ..status()
        };
        assert_eq!(
            evaluate(&status, &[node("a")]).severity,
            expected,
            "{:?}",
            status.incidents
        );
    }
}

#[test]
fn a_drained_node_is_not_forgotten() {
    let mut drained = node("a");
    drained.draining_since = Some("2026-11-17T13:02:00Z".to_owned());
    let verdict = evaluate(&status(), &[drained, node("b")]);
    assert_eq!(
        verdict.lines[1],
        "1 node is drained and takes no new traffic."
    );
}
