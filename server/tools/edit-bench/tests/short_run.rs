//! A short run of `cargo xtask bench edits`, on the embedded gateway.

use krakend_edit_bench::{HELD_OUT, Suite, TUNING, measure};
use krakend_node::runtime::EngineSelection;

#[test]
fn every_edit_of_both_suites_changes_its_document() {
    for text in [TUNING, HELD_OUT] {
        let suite = Suite::parse(text).unwrap();
        assert_eq!(suite.edits.len(), 56, "no case is ever dropped");
        for edit in &suite.edits {
            assert_ne!(edit.apply_to(&suite.document).unwrap(), suite.document);
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_inputs_are_refused_and_changed_responses_are_rolled_back() {
    let expected = [
        ("the front end's host", "responses are HTML"),
        ("a dropped page", r#"GET /reviews stops forwarding "page""#),
        ("a dropped CORS header", r#"header "idempotency-key""#),
        ("a wrong target", "responses are empty"),
    ];
    let mut suite = Suite::parse(TUNING).unwrap();
    suite
        .edits
        .retain(|edit| expected.iter().any(|(name, _)| *name == edit.name));
    let report = measure(&suite, EngineSelection::Embedded, 1).await.unwrap();
    assert_eq!(
        (report.bad_stopped, report.bad_refused),
        (4, 2),
        "{report:?}"
    );
    for (edit, (_, reason)) in report.edits.iter().zip(expected) {
        assert!(edit.outcome.reason.contains(reason), "{edit}");
    }
}
