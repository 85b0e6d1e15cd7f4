//! One life cycle for the changes of every owner: review, undo, the urgent lane, and failures.

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::wait::{PollResult, until};

use jepsen_like_tests::{backend::SampleBackend, ports};
use serde_json::{Value, json};

use super::{TestTeam, assert_contains, assert_statuses, endpoint, start_fleet};
use crate::destinations::WebhookReceiver;
use crate::group::TIMEOUT;
use crate::test_fleet::{NODES, TestFleet};

/// The flag that acts as another operator.
pub async fn colleague(fleet: &TestFleet) -> Result<String> {
    let file = fleet.group.dir.path().join("colleague");
    write_private(
        &file,
        &fleet
            .group
            .create_token(json!({"role": "operator"}))
            .await?,
    )?;
    Ok(format!("--token-file {}", file.display()))
}

fn with_status(fleet: &TestFleet) -> Value {
    let mut document = fleet.document("with status");
    document["endpoints"][2] = endpoint("/status", "/users/1");
    document
}

#[tokio::test(flavor = "multi_thread")]
async fn a_review_shows_all_blocks_nobody_and_tells_the_author_why_it_was_rejected() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let reviewer = colleague(&fleet).await?;
    assert_statuses(&fleet, &[("/large/1", 200)]).await?;
    fleet.run("fleets policy --canary 1 --verify 0s", 0).await?;
    fleet.run("fleets enforce --second-person", 0).await?;
    let webhook = WebhookReceiver::start().await?;
    let destination =
        json!({"format": "slack", "url": webhook.url(), "dashboard_url": "https://example.org"});
    fleet
        .group
        .put("/v1/notifications/reviewers", &destination)
        .await?;
    let mut platform = with_status(&fleet);
    let flags = "--commit 9fceb02d0ae5 --expect removed:/large/{id}";
    assert_contains(
        &fleet.publish(&platform, flags, 0).await?,
        &["queue show p2"],
    );

    let expected = [
        "9fceb02d0ae5",
        "removed:/large/{id}",
        "+ endpoint GET /status (OPEN: no access check)",
    ];
    assert_contains(&fleet.run("queue show p2", 0).await?, &expected);
    until(
        "the review counts the removed endpoint's requests",
        TIMEOUT,
        || async {
            let review = fleet.get("/v1/fleets/default/changes/p2/review").await?;
            let changes = &review["diff"]["changes"];
            Ok(PollResult::ready_if(
                changes[0]["requests"] == NODES,
                changes,
            ))
        },
    )
    .await?;
    assert_contains(
        &webhook.wait_until_called().await?.to_string(),
        &[
            "submitted by admin, commit 9fceb02d0ae5",
            "https://example.org/configuration/changes/p2|Review",
        ],
    );
    ensure!(
        !fleet.get("/v1/status").await?["alarms"]
            .to_string()
            .contains("approval")
    );

    orders
        .publish(&fleet, &[endpoint("/orders/a", "/orders/1")], "", 0)
        .await?;
    fleet.run("queue approve 1", 0).await?;
    fleet.run("queue wait 1", 0).await?;
    assert_contains(&fleet.run("queue approve p2", 1).await?, &["enforced"]);
    fleet
        .run(
            &format!("queue reject p2 --reason unprotected {reviewer}"),
            0,
        )
        .await?;
    assert_contains(
        &fleet.run("queue wait p2", 3).await?,
        &["rejected by operator: unprotected"],
    );
    assert_contains(
        &fleet.publish(&platform, "", 1).await?,
        &["unprotected", "--retry"],
    );

    // A retry that does not serve leaves the bar, and its submitter cannot approve it.
    fleet
        .publish(&platform, &format!("--retry {reviewer}"), 0)
        .await?;
    fleet
        .run(&format!("queue approve p3 {reviewer}"), 1)
        .await?;
    fleet.run("queue cancel p3", 0).await?;
    assert_contains(&fleet.publish(&platform, "", 1).await?, &["unprotected"]);

    platform["name"] = "corrected".into();
    fleet.publish(&platform, "", 0).await?;
    fleet
        .run(&format!("queue approve p4 {reviewer}"), 0)
        .await?;
    fleet.run("queue wait p4", 0).await?;
    assert_statuses(&fleet, &[("/status", 200), ("/orders/a", 200)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn each_owner_undoes_its_own_last_change_and_only_an_operator_hastens_a_team_s() -> Result<()>
{
    let fleet = start_fleet(1).await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    fleet.publish(&with_status(&fleet), "--wait", 0).await?;
    let first = endpoint("/orders/a", "/orders/1");
    orders
        .publish(&fleet, std::slice::from_ref(&first), "--wait", 0)
        .await?;
    fleet.run("fleets policy --canary 1 --verify 1h", 0).await?;
    let second = [first, endpoint("/orders/b", "/orders/2")];
    orders.publish(&fleet, &second, "", 0).await?;
    fleet.wait_for_phase("verifying").await?;

    let undo = format!("config rollback --wait {}", orders.flags());
    assert_contains(
        &fleet.run(&undo, 0).await?,
        &["change 2 of team orders was taken back"],
    );
    assert_contains(
        &fleet.run(&undo, 1).await?,
        &["nothing to roll back", "--change 1"],
    );
    assert_statuses(&fleet, &[("/orders/a", 200), ("/orders/b", 404)]).await?;
    let as_team = format!(
        "config rollback --platform --token-file {}/token",
        orders.dir.display()
    );
    assert_contains(
        &fleet.run(&as_team, 1).await?,
        &["acts only for team orders"],
    );
    fleet.run("config rollback --platform --wait", 0).await?;
    assert_statuses(&fleet, &[("/status", 404), ("/orders/a", 200)]).await?;
    for (number, status) in [(2, "rolled_back"), (3, "served")] {
        let version = fleet
            .get(&format!("/v1/fleets/default/versions/{number}"))
            .await?;
        ensure!(version["status"] == status, "{version}");
    }

    let urgent = "--now --reason outage --wait";
    assert_contains(
        &orders.publish(&fleet, &second, urgent, 1).await?,
        &["ask an operator"],
    );
    fleet
        .run(
            &format!(
                "config publish {} --team orders {urgent}",
                orders.dir.display()
            ),
            0,
        )
        .await?;
    assert_statuses(&fleet, &[("/orders/b", 200)]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_secret_and_a_failing_spec_fail_only_their_team() -> Result<()> {
    let secrets = tempfile::tempdir()?;
    let secret = secrets.path().join("ORDERS_PATH");
    write_private(&secret, "a-long-secret-value")?;
    let settings = format!(
        "gateway: embedded\nsecrets_dir: {}",
        secrets.path().display()
    );
    let mut fleet = TestFleet::start_with_each_settings(1, |_| settings.clone()).await?;
    fleet.group.wait_for_newest_level().await?;
    let orders = TestTeam::add(&fleet, "orders").await?;
    let billing = TestTeam::add(&fleet, "billing").await?;
    fleet
        .run("teams set orders --secret ORDERS_PATH", 0)
        .await?;
    let with_secret = |path| [endpoint(path, "/orders/1?key=${secret:ORDERS_PATH}")];
    orders
        .publish(&fleet, &with_secret("/orders/a"), "--wait", 0)
        .await?;
    std::fs::remove_file(&secret)?;

    billing
        .publish(&fleet, &[endpoint("/billing/a", "/users/1")], "--wait", 0)
        .await?;
    fleet
        .run("config rollback --team billing --wait", 0)
        .await?;
    assert_statuses(&fleet, &[("/orders/a", 200), ("/billing/a", 404)]).await?;
    assert_contains(
        &orders
            .publish(&fleet, &with_secret("/orders/b"), "--wait", 3)
            .await?,
        &["ORDERS_PATH"],
    );

    write_private(&secret, "a-long-secret-value")?;
    std::fs::create_dir(billing.dir.join("specs"))?;
    let spec = json!({"in": {"url": "/billing/b"}, "out": {"status_code": 200}});
    std::fs::write(billing.dir.join("specs/b.json"), spec.to_string())?;
    billing
        .publish(&fleet, &[endpoint("/billing/b", "/users/1")], "--wait", 0)
        .await?;
    // The backend that the spec calls stops.
    fleet.backend = SampleBackend::start(ports::reserve_many(1)?[0]).await?;
    fleet.run("nodes restart --fleet default --wait", 0).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_operator_undoes_to_endpoints_outside_the_grant() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let users = TestTeam::add(&fleet, "users").await?;
    fleet
        .run(
            "fleets policy --canary 1 --verify 1s --when-quiet proceed",
            0,
        )
        .await?;
    fleet
        .run("teams set users --require qos/ratelimit/router", 0)
        .await?;
    let mut limited = endpoint("/users/{id}", "/users/{id}");
    limited["extra_config"] = json!({"qos/ratelimit/router": {"max_rate": 1000}});
    users.publish(&fleet, &[limited], "--wait", 0).await?;
    let file = fleet.group.dir.path().join("pipeline");
    write_private(
        &file,
        &fleet
            .group
            .create_token(json!({"grant": "publish"}))
            .await?,
    )?;
    let as_pipeline = format!(
        "config rollback --team users --token-file {}",
        file.display()
    );
    assert_contains(&fleet.run(&as_pipeline, 1).await?, &["must have"]);
    let whole_fleet = format!("config rollback 1 --token-file {}", file.display());
    assert_contains(&fleet.run(&whole_fleet, 1).await?, &["only an operator"]);
    let abort = format!("rollout abort --token-file {}", file.display());
    assert_contains(&fleet.run(&abort, 1).await?, &["only an operator"]);
    fleet.run("config rollback --team users", 0).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_and_its_undo_are_refused_by_name_if_a_team_has_adopted_their_endpoint()
-> Result<()> {
    let fleet = start_fleet(1).await?;
    let reviewer = colleague(&fleet).await?;
    fleet.publish(&with_status(&fleet), "--wait", 0).await?;
    fleet.run("fleets policy --canary 1 --verify 0s", 0).await?;
    fleet.run("fleets enforce --second-person", 0).await?;
    let mut waiting = with_status(&fleet);
    waiting["endpoints"][2] = endpoint("/status", "/users/2");
    fleet.publish(&waiting, "", 0).await?;
    TestTeam::add(&fleet, "status").await?;
    // The leader may have failed the change before the approval's response is read.
    let _ = fleet.run(&format!("queue approve p3 {reviewer}"), 0).await;
    let named = ["GET /status (now of team status)"];
    assert_contains(&fleet.run("queue wait p3", 3).await?, &named);
    assert_contains(
        &fleet
            .run("config rollback --platform --change p2", 1)
            .await?,
        &named,
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_check_predicts_a_job_and_reviewers_are_notified_of_each_of_its_changes() -> Result<()> {
    let fleet = start_fleet(1).await?;
    let status = TestTeam::add(&fleet, "status").await?;
    fleet
        .run("fleets policy --canary 1 --verify 0s --approval", 0)
        .await?;
    let endpoints = [endpoint("/status", "/users/3")];
    let flags = "--if-changed --commit 9fceb02d";
    let check = format!("config check {} {flags}", status.draft(&endpoints)?);
    assert_contains(&fleet.run(&check, 0).await?, &["would wait for approval"]);
    let webhook = WebhookReceiver::start().await?;
    fleet
        .group
        .put(
            "/v1/notifications/reviewers",
            &json!({"url": webhook.url()}),
        )
        .await?;
    for (number, content) in [(1, &[endpoint("/status", "/users/2")]), (2, &endpoints)] {
        status.publish(&fleet, content, flags, 0).await?;
        let text = format!("change {number} of team status awaits approval");
        until(&text, TIMEOUT, || async {
            let bodies =
                Value::from_iter(webhook.requests().into_iter().map(|request| request.body));
            Ok(PollResult::ready_if(
                bodies.to_string().contains(&text),
                bodies,
            ))
        })
        .await?;
    }
    fleet.run("queue cancel 2", 0).await?;
    assert_contains(&fleet.run(&check, 0).await?, &["would change nothing"]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn many_teams_undo_at_the_same_time() -> Result<()> {
    const TEAMS: usize = 24;
    let fleet = start_fleet(1).await?;
    for number in 1..=TEAMS {
        let team = TestTeam::add(&fleet, &format!("t{number}")).await?;
        let own = endpoint(&format!("/t{number}/a"), "/users/1");
        team.publish(&fleet, &[own], "", 0).await?;
    }
    fleet.run(&format!("queue wait {TEAMS}"), 0).await?;
    let paths = (1..=TEAMS).map(|number| format!("/v1/fleets/default/teams/t{number}/rollback"));
    let body = json!({});
    try_join_all(paths.map(|path| fleet.group.post(0, path, &body))).await?;
    let serving = fleet.run("config export", 0).await?;
    ensure!(!serving.contains("/a\""), "{serving}");
    Ok(())
}
