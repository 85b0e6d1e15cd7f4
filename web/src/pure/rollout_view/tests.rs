//! Tests for the view model of a staged rollout.

use super::*;
use crate::pure::config_status::tests::summary;
use krakend_api::{
    ComparedEndpoint, Comparison, OnFailure, RolloutRules, StagedRollout, WhenQuiet,
};

/// Builds a plan through JSON, as the browser receives it. The batches before `batch` have applied the change.
fn plan(sizes: &[usize], batch: u32) -> RolloutDetails {
    let make_batch = |(index, size): (u32, &usize)| RolloutBatch {
        nodes: (0..*size)
            .map(|n| RolloutNode {
                id: String::new(),
                name: format!("gw-{index}-{n}"),
                node_state: NodeState::Active,
                step: [RolloutStep::Pending, RolloutStep::Applied][usize::from(index < batch)],
                ordered_at: Some("1970-01-01T00:00:00Z".to_owned()),
                took_ms: Some(4_200),
                refusal: None,
            })
            .collect(),
        passed: index < batch,
        comparison: None,
    };
    let rollout = StagedRollout {
        expected: Vec::new(),
        judge: Default::default(),
        summary: summary(RolloutPhase::Rolling),
        rules: RolloutRules {
            has_canary: true,
            max_unavailable: 2,
            verify_s: 60,
            on_failure: OnFailure::RollBack,
            approval: false,
            node_deadline_s: 120,
            when_quiet: WhenQuiet::Wait,
        },
        urgent: None,
        batch,
        verifying_until: Some("1970-01-01T00:01:00Z".to_owned()),
        batches: (0..).zip(sizes).map(make_batch).collect(),
    };
    serde_json::from_str(&serde_json::to_string(&rollout).expect("JSON")).expect("a plan")
}

fn headers(plan: &RolloutDetails, phase: RolloutPhase) -> Vec<String> {
    let columns = plan.columns(phase, 7_000).into_iter();
    columns
        .map(|c| format!("{}: {}", c.title, c.note))
        .collect()
}

#[test]
fn each_batch_has_a_column_that_says_how_it_stands() {
    let plan = plan(&[1, 4, 3], 1);
    assert_eq!(
        headers(&plan, RolloutPhase::Rolling),
        [
            "Canary: 1 node, done",
            "Batch 1: 4 nodes, at most 2 at once",
            "Batch 2: 3 nodes"
        ]
    );
    let verifying = headers(&plan, RolloutPhase::Verifying);
    assert_eq!(verifying[1], "Batch 1: 4 nodes, 53 s to verify");
    assert_eq!(plan.counts(RolloutPhase::Rolling), "1 applied, 7 pending");
    assert_eq!(
        plan.counts(RolloutPhase::Superseded),
        "1 applied, 7 untouched"
    );
}

#[test]
fn a_hundred_batches_are_collapsed_around_the_current_one() {
    assert_eq!(
        headers(&plan(&[1; 100], 40), RolloutPhase::Paused),
        [
            "Canary: 1 node, done",
            "Batches 1 to 39: 39 nodes, done",
            "Batch 40: 1 node, paused",
            "Batches 41 to 99: 59 nodes"
        ]
    );
    for index in [0, 1, 98, 99, 100] {
        let columns = plan(&[1; 100], index).columns(RolloutPhase::Rolling, 0);
        assert!(columns.len() <= 4, "{index}");
    }
}

#[test]
fn nodes_with_problems_get_the_rows_of_a_large_batch() {
    let mut plan = plan(&[1_000], 1);
    let nodes = &mut plan.batches[0].nodes;
    nodes[500].step = RolloutStep::Applying;
    (nodes[900].step, nodes[900].node_state) = (RolloutStep::Held, NodeState::Unreachable);
    let column = &plan.columns(RolloutPhase::Rolling, 7_000)[0];
    let rows = column.rows.iter();
    let rows: Vec<_> = rows.map(|r| format!("{} {}", r.label, r.time)).collect();
    assert_eq!(
        rows[..3],
        ["held, unreachable ", "applying 7 s", "applied 4.2 s"]
    );
    assert_eq!(
        (rows.len(), column.more.as_str()),
        (MAX_ROWS, "and 994 applied")
    );
    assert_eq!(column.done, 0.998);
}

#[test]
fn new_stands_against_old_and_only_endpoints_that_differ_are_named() {
    let side = |requests, errors, rejections| ComparedSide {
        requests,
        errors,
        client_errors: rejections,
        rejections,
        p99_ms: None,
    };
    let endpoint = |path: &str, new, old| ComparedEndpoint {
        before: None,
        method: "GET".to_owned(),
        endpoint: path.to_owned(),
        new,
        old,
    };
    let mut plan = plan(&[1, 2], 1);
    plan.batches[0].comparison = Some(Comparison {
        before: None,
        since: "1970-01-01T00:00:00Z".to_owned(),
        until: "1970-01-01T00:01:00Z".to_owned(),
        against_before: false,
        quiet: false,
        new: side(1_000, 41, 0),
        old: side(2_000, 4, 0),
        endpoints: vec![
            endpoint("/same", side(100, 1, 0), side(200, 2, 0)),
            endpoint("/chance", side(16, 3, 0), side(34, 5, 0)),
            endpoint("/open", side(100, 0, 0), side(200, 0, 50)),
            endpoint("/added", side(100, 9, 0), side(0, 0, 0)),
        ],
    });
    let lines = plan.comparison_lines(&summary(RolloutPhase::Verifying));
    let titles: Vec<_> = lines.iter().map(|l| l.title.as_str()).collect();
    assert_eq!(titles, ["Verification, 1 min", "GET /open", "GET /added"]);
    let phrase = |line: usize, metric: usize| lines[line].metrics[metric].join(" ");
    assert_eq!(phrase(0, 0), "errors 4.10 % on v2, 0.20 % on v1");
    assert_eq!(phrase(1, 2), "401, 403, 429 0 % on v2, 25 % on v1");
    assert_eq!(phrase(2, 0), "errors 9.00 % on v2, no data on v1");
}

#[test]
fn a_sentence_that_begins_with_a_url_keeps_its_case() {
    assert_eq!(as_sentence("http://a/x: 5 fail"), "http://a/x: 5 fail.");
    assert_eq!(as_sentence("fleet a: 5 fail"), "Fleet a: 5 fail.");
}
