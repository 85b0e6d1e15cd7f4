use super::*;
use crate::pure::rollout::tests::node;
use crate::pure::standing::tests::{nodes, standing, summary};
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
        last_backup: None,
        now: "2026-11-17T13:32:08Z".to_owned(),
        version: "0.1.0".to_owned(),
    }
}

fn judge(status: &GroupStatus, nodes: &[Node]) -> Verdict {
    Verdict::of(&Facts {
        fleet: "default",
        status,
        nodes,
        requests_per_s: Some(4_812.0),
        standing: Some(Standing::of(
            1,
            &RolloutProgress::default(),
            None,
            Some(nodes),
        )),
        now_ms: clock::parse("2026-11-17T13:03:12Z").expect("valid"),
        zone: Zone::East(60),
    })
}

#[test]
fn a_healthy_fleet_is_said_in_one_sentence() {
    let verdict = judge(&status(), &[node("a"), node("b"), node("c")]);
    assert_eq!(verdict.title, "Serving traffic. All 3 nodes are up.");
    assert_eq!(verdict.tone, Tone::Good);
    assert_eq!(verdict.lines[0], "All run v1.");
}

#[test]
fn a_rollout_is_told_as_it_stands_and_what_went_back_is_not_said_to_run() {
    for (phase, switched, told) in [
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
        let verdict = Verdict::of(&Facts {
            fleet: "default",
            status: &status(),
            nodes: &nodes,
            requests_per_s: None,
            standing: Some(standing(summary(phase), &nodes)),
            now_ms: 0,
            zone: Zone::default(),
        });
        assert_eq!(
            (verdict.tone, verdict.lines[0].as_str()),
            (Tone::Good, told)
        );
    }
}

#[test]
fn a_silent_node_is_named_with_what_happens_next() {
    let mut silent = node("gw-par-3");
    silent.state = NodeState::Unreachable;
    silent.down_at = Some("2026-11-17T13:38:00Z".to_owned());
    let verdict = judge(&status(), &[node("a"), silent, node("b")]);
    assert_eq!(verdict.title, "Serving traffic. 1 node is unreachable.");
    assert_eq!(
        verdict.lines[0],
        "No contact with gw-par-3 for 3 min 12 s. Its seat is kept. It will be marked down at 14:38:00."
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
    let verdict = judge(&status(), &nodes);
    assert_eq!(verdict.title, "Serving traffic. 2 nodes are down.");
    assert_eq!(verdict.mark, Mark::Down);
}

#[test]
fn a_lost_leader_comes_before_everything_else() {
    let mut lost = status();
    lost.leader_id = None;
    lost.reachable_voters = 1;
    let verdict = judge(&lost, &[node("a")]);
    assert_eq!(
        verdict.title,
        "No leader: 2 of 3 managers must be connected."
    );
    assert_eq!(verdict.tone, Tone::Bad);
}

#[test]
fn a_missing_manager_says_what_else_may_fail() {
    let mut two = status();
    two.reachable_voters = 2;
    two.can_lose = 0;
    let verdict = judge(&two, &[node("a"), node("b")]);
    assert_eq!(verdict.title, "Serving traffic. 1 manager is unreachable.");
    assert!(verdict.lines[0].starts_with("If another one fails"));
}

#[test]
fn a_refusal_repeats_the_gateways_own_words() {
    let mut refusing = node("gw-fra-1");
    refusing.desired_version = Some(40);
    refusing.refusal = Some("unknown namespace".to_owned());
    let verdict = judge(&status(), &[refusing, node("b")]);
    assert_eq!(verdict.title, "Serving traffic. 1 node refused v40.");
    assert_eq!(verdict.lines[0], "gw-fra-1: unknown namespace");
}

#[test]
fn nothing_is_called_serving_without_traffic() {
    let nodes = [node("a"), node("b")];
    let verdict = Verdict::of(&Facts {
        fleet: "default",
        status: &status(),
        nodes: &nodes,
        requests_per_s: None,
        standing: None,
        now_ms: 0,
        zone: Zone::default(),
    });
    assert_eq!(verdict.title, "No traffic right now. All 2 nodes are up.");
    assert_eq!(
        judge(&status(), &[]).title,
        "No nodes yet. Nothing serves traffic."
    );
}

fn alarm(kind: &str, message: &str) -> krakend_api::Alarm {
    krakend_api::Alarm {
        kind: kind.to_owned(),
        message: message.to_owned(),
        since: "2026-11-17T13:02:00Z".to_owned(),
        fleet: None,
    }
}

#[test]
fn failing_requests_are_the_sentence_though_all_nodes_answer() {
    let mut failing = status();
    let message = "fleet default: 11.5 % of requests fail (230 of 2,000)";
    failing.alarms.push(alarm("requests-failing", message));
    let mut silent = node("b");
    silent.state = NodeState::Unreachable;
    let verdict = judge(&failing, &[node("a"), silent.clone()]);
    assert_eq!(
        verdict.title,
        "Serving traffic, but 11.5 % of requests fail."
    );
    assert_eq!(verdict.tone, Tone::Bad);
    assert_eq!(
        verdict.lines[0],
        "Fleet default: 11.5 % of requests fail (230 of 2,000)."
    );
    assert_eq!(verdict.lines[1], "Since 14:02.");
    assert!(judge(&failing, &[silent]).title.starts_with("No node"));
}

#[test]
fn a_fleet_without_the_endpoints_that_clients_want_does_not_serve_them() {
    let mut outage = status();
    let message = "fleet default: 100 % of 1,200 requests are for endpoints that are gone";
    outage.alarms.push(alarm("endpoints-gone", message));
    let verdict = judge(&outage, &[node("a"), node("b")]);
    assert_eq!(
        verdict.title,
        "Serving traffic, but 100 % of requests are for endpoints that are gone."
    );
    assert_eq!(verdict.tone, Tone::Bad);
    outage.alarms[0].kind = "traffic-fallen".to_owned();
    let verdict = judge(&outage, &[node("a")]);
    assert_eq!(verdict.title, "Hardly any traffic is coming in.");
}

#[test]
fn an_alarm_is_never_behind_a_sentence_that_all_is_well() {
    let mut alarmed = status();
    alarmed.alarms.push(alarm("disk-low", "the disk is full"));
    let verdict = judge(&alarmed, &[node("a")]);
    assert_eq!(verdict.title, "Serving traffic. 1 alarm needs attention.");
    assert_eq!(verdict.tone, Tone::Warning);
    assert_eq!(verdict.lines[0], "The disk is full.");
}

#[test]
fn an_alarm_of_another_fleet_does_not_set_the_sentence() {
    let mut alarmed = status();
    for kind in ["requests-failing", "node-failing"] {
        alarmed.alarms.push(krakend_api::Alarm {
            fleet: Some("edge".to_owned()),
            ..alarm(kind, "fleet edge: 12 % of requests fail")
        });
    }
    let verdict = judge(&alarmed, &[node("a"), node("b")]);
    assert_eq!(verdict.title, "Serving traffic. All 2 nodes are up.");
    alarmed.alarms[0].fleet = Some("default".to_owned());
    assert_eq!(judge(&alarmed, &[node("a")]).tone, Tone::Bad);
}

#[test]
fn a_drained_node_is_not_forgotten() {
    let mut drained = node("a");
    drained.draining_since = Some("2026-11-17T13:02:00Z".to_owned());
    let verdict = judge(&status(), &[drained, node("b")]);
    assert_eq!(
        verdict.lines[1],
        "1 node is drained and takes no new traffic."
    );
}
