//! Tests a pipeline without a stored secret, against a fleet whose policy is enforced.

use std::process::Stdio;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::json;

use crate::group::TIMEOUT;
use crate::operator::command;
use crate::test_fleet::{NODES, TestFleet};
use crate::test_issuer::{AUDIENCE, TestIssuer};

/// Runs the command line as a step of a GitHub workflow.
fn job(fleet: &TestFleet, issuer: &TestIssuer, line: &str) -> Result<tokio::process::Command> {
    let arguments: Vec<_> = line.split(' ').collect();
    let mut job = tokio::process::Command::from(command(&fleet.group, &arguments)?);
    job.env_remove("KRAKEND_CM_TOKEN")
        .env(
            "ACTIONS_ID_TOKEN_REQUEST_URL",
            format!("http://{}/github?api-version=2.0", issuer.address),
        )
        .env("ACTIONS_ID_TOKEN_REQUEST_TOKEN", "of the runner")
        .current_dir(fleet.group.dir.path())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    Ok(job)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_workflow_checks_publishes_and_outwaits_its_token_while_a_person_reviews() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let issuer = TestIssuer::start().await?;
    let installation = json!({
        "fleets": {"default": {"policy": {"canary": "1", "verify_s": 0}, "enforcement": {"second_person": true}}},
        "sign_in_providers": {"github": {"issuer": issuer.url(), "audience": AUDIENCE}},
        "sign_in_rules": {
            "pull-requests": {"provider": "github", "claims": {"repository_id": 17}, "grant": "check"},
            "deploy": {
                "provider": "github", "claims": {"repository_id": 17, "ref": "refs/heads/main"},
                "grant": "publish", "fleets": ["default"], "ttl_s": 10,
            },
        },
    });
    fleet.group.put("/v1/installation", &installation).await?;
    std::fs::write(
        fleet.group.dir.path().join("next.json"),
        fleet.document("second").to_string(),
    )?;
    let assert_step = async |line: &str, is_success: bool, expected: &str| {
        let output = job(&fleet, &issuer, line)?.output().await?;
        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(
            output.status.success() == is_success && text.contains(expected),
            "{line}: {text}"
        );
        Ok(())
    };

    issuer.set_claims(json!({"repository_id": "17", "ref": "refs/pull/1/merge"}));
    assert_step("config diff --file next.json", true, "second").await?;
    assert_step("config publish next.json", false, "the grant check").await?;
    issuer.set_claims(json!({"repository_id": "17", "ref": "refs/heads/main"}));
    assert_step(
        "config publish next.json --now --reason quick",
        false,
        "is enforced",
    )
    .await?;

    let publishing = job(&fleet, &issuer, "config publish next.json --wait")?.spawn()?;
    fleet.wait_for_phase("awaiting_approval").await?;
    assert_step("rollout approve 1", false, "grant").await?;
    let waiting_since = jiff::Timestamp::now();
    until("its first token has expired", TIMEOUT, || async {
        let waited = waiting_since.duration_until(jiff::Timestamp::now());
        Ok(PollResult::ready_if(waited.as_secs() > 10, waited))
    })
    .await?;
    ensure!(fleet.rollout().await?["awaits_review"] == true);
    ensure!(fleet.serving_versions().await? == [1; NODES]);
    ensure!(
        fleet
            .run("rollout approve", 1)
            .await?
            .contains("`queue show p2`")
    );
    fleet.run("rollout approve 1", 0).await?;
    let output = tokio::time::timeout(TIMEOUT, publishing.wait_with_output()).await??;
    ensure!(output.status.success(), "{output:?}");
    ensure!(fleet.serving_versions().await? == [2; NODES]);
    let version = fleet.get("/v1/fleets/default/versions/2").await?;
    ensure!(
        version.to_string().contains(r#""author":"deploy""#),
        "{version}"
    );

    let urgent = "--now --reason outage --wait";
    fleet.publish(&fleet.document("third"), urgent, 1).await?;
    fleet
        .publish(
            &fleet.document("third"),
            &format!("{urgent} --override ticket-4711"),
            0,
        )
        .await?;
    let record = fleet.group.wait_for_audit_record("action=publish").await?;
    let after = record["after"].as_str().context("a description")?;
    ensure!(after.contains("ticket-4711"), "{record}");

    // A revert in Git waits for its review, and must not stand in the way of a rollback.
    assert_step("config publish next.json", false, "would take back").await?;
    assert_step("config publish next.json --retry", true, "a second person").await?;
    fleet.run("config rollback 2 --wait", 0).await?;
    ensure!(fleet.serving_versions().await? == [5; NODES]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revert_under_an_enforced_policy_declares_nothing_by_itself() -> Result<()> {
    let fleet = crate::test_fleet::TestFleet::start(1).await?;
    fleet.group.wait_for_newest_level().await?;
    let mut extended = fleet.document("first");
    let endpoint =
        serde_json::json!({"endpoint": "/new", "backend": [{"url_pattern": "/users/1"}]});
    extended["endpoints"]
        .as_array_mut()
        .expect("endpoints")
        .push(endpoint);
    fleet.publish(&extended, "--if-changed --wait", 0).await?;
    fleet.run("fleets policy recommended", 0).await?;
    fleet.run("fleets enforce", 0).await?;
    let reverted = fleet
        .publish(&fleet.document("first"), "--if-changed", 0)
        .await?;
    ensure!(reverted.contains("published v3"), "{reverted}");
    Ok(())
}
