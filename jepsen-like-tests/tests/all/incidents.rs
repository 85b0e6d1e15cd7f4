//! Tests incidents and their notifications on real processes, through a failover and through a lost quorum.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::destinations::{Alertmanager, WebhookReceiver};
use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::operator::{cli, cli_stdout};
use crate::test_fleet::TestFleet;

const KIND: Option<&str> = Some("endpoint-failing");

/// Publishes a version with a new endpoint whose backend refuses connections, and calls it.
pub async fn publish_broken_endpoint(fleet: &TestFleet) -> Result<()> {
    let mut document = fleet.document("broken");
    let broken = json!({"endpoint": "/broken", "backend": [{"host": ["http://127.0.0.1:10"], "url_pattern": "/"}]});
    document["endpoints"]
        .as_array_mut()
        .context("endpoints")?
        .push(broken);
    fleet.publish(&document, "--wait", 0).await?;
    for _ in 0..20 {
        let response = HttpRequest::get("/broken")
            .send(fleet.pool.public(0), TIMEOUT)
            .await?;
        ensure!(response.status == 500, "{}", response.status);
    }
    Ok(())
}

fn is_about_endpoint(alert: &Value) -> bool {
    alert["labels"]["alertname"].as_str() == KIND
}

#[tokio::test(flavor = "multi_thread")]
async fn an_incident_is_notified_through_a_failover_and_ends_with_its_remedy() -> Result<()> {
    let mut fleet = TestFleet::start(3).await?;
    let webhook = WebhookReceiver::start().await?;
    let alertmanager = Alertmanager::start(fleet.group.dir.path()).await?;
    let add = format!(
        "notifications add hook --url {} --severity critical",
        webhook.url()
    );
    for is_first in [true, false] {
        let added = fleet.run(&add, 0).await?;
        ensure!(added.contains("signed with whsec_") == is_first, "{added}");
    }
    if let Some(it) = &alertmanager {
        fleet
            .run(
                &format!(
                    "notifications add am --format alertmanager --url http://{}",
                    it.address
                ),
                0,
            )
            .await?;
    }
    webhook.respond_with(503);
    let failed = fleet.run("notifications test hook", 1).await?;
    ensure!(failed.contains("status 503"), "{failed}");

    publish_broken_endpoint(&fleet).await?;
    let refused = webhook.wait_for("incident.opened", KIND, 503).await?;
    until("the failed delivery is stored", TIMEOUT, || async {
        let listed = fleet.run("notifications", 0).await?;
        Ok(PollResult::ready_if(listed.contains("status 503"), listed))
    })
    .await?;
    let leader = fleet.group.leader().await?;
    let old_log = std::fs::read_to_string(
        fleet.group.managers[leader]
            .process
            .as_ref()
            .context("a process")?
            .log(),
    )?;
    fleet.group.kill(leader).await?;
    fleet.queried_manager = fleet.group.leader().await?;
    let listed = fleet.run("notifications", 0).await?;
    ensure!(listed.contains("status 503"), "{listed}");
    webhook.respond_with(200);
    let opened = webhook.wait_for("incident.opened", KIND, 200).await?;
    ensure!(
        opened.headers["webhook-id"] == refused.headers["webhook-id"]
            && opened.headers.contains_key("webhook-signature")
    );
    let (id, subject) = (
        &opened.body["incident"]["id"],
        &opened.body["incident"]["subject"],
    );
    ensure!(
        subject["path"] == "/broken" && opened.body["incident"]["version"] == 2,
        "{}",
        opened.body
    );
    let notified = &opened.body["incident"];
    ensure!(
        notified["current"]["percent"] == 100.0 && notified["remedies"][0]["version"] == 1,
        "{notified}"
    );
    if let Some(it) = &alertmanager {
        let alerts = it
            .wait_for_alerts("the alert fires", |all| all.iter().any(is_about_endpoint))
            .await?;
        let alert = alerts
            .iter()
            .find(|it| is_about_endpoint(it))
            .context("the alert")?;
        ensure!(
            alert["labels"]["severity"] == "critical" && alert["labels"]["fleet"] == "default",
            "{alert}"
        );
    }

    fleet.run(&format!("incidents ack {id}"), 0).await?;
    webhook.wait_for("incident.acknowledged", KIND, 200).await?;
    let incident = fleet.get(&format!("/v1/incidents/{id}")).await?;
    ensure!(
        incident["worst"]["percent"] == 100.0 && incident["acknowledged_by"] == "admin",
        "{incident}"
    );
    let remedy = incident["remedies"][0]["command"]
        .as_str()
        .context("a remedy")?;
    fleet
        .run(remedy.trim_start_matches("krakend-cluster-manager "), 0)
        .await?;
    let resolved = webhook.wait_for("incident.resolved", KIND, 200).await?;
    ensure!(resolved.body["incident_uid"] == opened.body["incident_uid"]);
    if let Some(it) = &alertmanager {
        it.wait_for_alerts("the alert is resolved", |all| {
            !all.iter().any(is_about_endpoint)
        })
        .await?;
    }
    let accepted = webhook
        .requests()
        .into_iter()
        .filter(|it| it.status == 200 && it.body["incident"]["kind"].as_str() == KIND);
    ensure!(accepted.count() == 3, "{:?}", webhook.requests());

    let timeline = fleet.run("timeline --since 1h", 0).await?;
    let position = |text: &str| {
        timeline
            .find(text)
            .with_context(|| format!("no {text:?} in {timeline}"))
    };
    ensure!(
        position("published v2")? < position("since v2): All requests to GET /broken failed")?,
        "{timeline}"
    );
    for text in [
        old_log,
        listed,
        fleet.run("audit export", 0).await?,
        fleet.run("incidents --all -o json", 0).await?,
    ] {
        ensure!(
            !text.contains(WebhookReceiver::SECRET_PATH) && !text.contains("whsec_"),
            "{text}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_manager_without_a_quorum_reports_that_and_the_next_leader_its_end() -> Result<()> {
    lose_and_regain_the_quorum(true).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_quorum_ends_although_the_manager_that_reported_it_is_lost() -> Result<()> {
    lose_and_regain_the_quorum(false).await
}

async fn lose_and_regain_the_quorum(reporter_returns: bool) -> Result<()> {
    let mut group = ManagerGroup::start(3).await?;
    let (webhook, watchdog) = (
        WebhookReceiver::start().await?,
        WebhookReceiver::start().await?,
    );
    cli_stdout(
        &group,
        &["notifications", "add", "hook", "--url", &webhook.url()],
    )?;
    // A failed heartbeat is retried within seconds, so the test need not wait a minute for the next one.
    watchdog.respond_with(503);
    cli_stdout(
        &group,
        &[
            "notifications",
            "add",
            "watchdog",
            "--format",
            "heartbeat",
            "--url",
            &watchdog.url(),
        ],
    )?;
    watchdog.wait_for("heartbeat", None, 503).await?;
    let survivor = group.wait_until_converged().await?;
    for index in (0..3).filter(|it| *it != survivor) {
        group.kill(index).await?;
    }
    let heartbeats = until("the quorum is lost", TIMEOUT, || async {
        let listed = cli_stdout(&group, &["incidents"])?;
        Ok(if listed.contains("has no leader") {
            PollResult::Ready(watchdog.requests().len())
        } else {
            PollResult::Pending(listed)
        })
    })
    .await?;
    let opened = webhook
        .wait_for("incident.opened", Some("no-leader"), 200)
        .await?;
    // One request may have been under way.
    ensure!(
        watchdog.requests().len() <= heartbeats + 1,
        "heartbeats go on without a leader"
    );

    group.kill(survivor).await?;
    for index in (0..3).filter(|it| reporter_returns || *it != survivor) {
        group.restart(index)?;
    }
    let resolved = webhook
        .wait_for("incident.resolved", Some("no-leader"), 200)
        .await?;
    ensure!(
        resolved.body["incident_uid"] == opened.body["incident_uid"],
        "{:?}",
        webhook.requests()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_admin_without_a_fleet_restriction_sets_or_tests_destinations() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    let webhook = WebhookReceiver::start().await?;
    cli_stdout(
        &group,
        &["notifications", "add", "hook", "--url", &webhook.url()],
    )?;
    for (role, fleets, problem) in [
        ("operator", json!([]), "forbidden"),
        ("admin", json!(["default"]), "outside-scope"),
    ] {
        let created = group
            .post(
                0,
                "/v1/tokens",
                &json!({"name": "other", "role": role, "fleets": fleets}),
            )
            .await?;
        let authorization = format!("Bearer {}", created["token"].as_str().context("a token")?);
        for (method, path) in [("PUT", "hook"), ("DELETE", "hook"), ("POST", "hook/test")] {
            let request = HttpRequest::json(
                method,
                format!("/v1/notifications/{path}"),
                &json!({"url": webhook.url()}),
            );
            let response = request
                .header("authorization", &*authorization)
                .send(group.http(0), TIMEOUT)
                .await?;
            assert_problem(&response, 403, problem)?;
        }
    }
    ensure!(webhook.requests().is_empty());
    ensure!(
        cli(&group, &["notifications", "test", "hook"])?
            .status
            .success()
    );
    webhook
        .wait_for("incident.opened", Some("test"), 200)
        .await
        .map(drop)
}
