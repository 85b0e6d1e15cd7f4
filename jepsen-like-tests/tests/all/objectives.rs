//! Tests objectives, causes, labels and silences on real processes.

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::{Value, json};

use crate::destinations::WebhookReceiver;
use crate::group::{ManagerGroup, TIMEOUT, assert_problem};
use crate::operator::{cli, cli_stdout};
use crate::pool::NodePool;

/// Nothing listens at these ports.
const ENDPOINTS: [(&str, &str); 3] = [
    ("/orders/a", "127.0.0.1:10"),
    ("/orders/b", "127.0.0.1:10"),
    ("/users", "127.0.0.1:12"),
];

fn run(group: &ManagerGroup, line: &str) -> Result<String> {
    cli_stdout(group, &Vec::from_iter(line.split(' ')))
}

async fn start_failing_fleet(group: &ManagerGroup) -> Result<NodePool> {
    let pool = NodePool::start(group, 1).await?;
    let endpoints = ENDPOINTS.map(|(path, host)| {
        json!({"endpoint": path, "backend": [{"host": [format!("http://{host}")], "url_pattern": path}]})
    });
    pool.publish_document(group, &json!({"version": 3, "endpoints": endpoints}))
        .await?;
    for (path, _) in ENDPOINTS.repeat(20) {
        let response = HttpRequest::get(path).send(pool.public(0), TIMEOUT).await?;
        ensure!(response.status == 500, "{}", response.status);
    }
    Ok(pool)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_host_is_one_notification_to_its_team_and_a_silenced_one_is_none() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let team = WebhookReceiver::start().await?;
    let everybody = WebhookReceiver::start().await?;
    run(
        &group,
        &format!(
            "notifications add team --url {} --label team=shop",
            team.url()
        ),
    )?;
    // The URL and the label stay.
    run(&group, "notifications add team --severity info")?;
    run(
        &group,
        &format!("notifications add all --url {}", everybody.url()),
    )?;
    run(
        &group,
        "objectives set orders --endpoint /orders/* --target 99.9 --slower-than 750ms --label team=shop",
    )?;
    run(
        &group,
        "silences add --label host=http://127.0.0.1:12 --for 1h",
    )?;
    let _pool = start_failing_fleet(&group).await?;

    let title = "127.0.0.1:10 refuses connections; 2 endpoints fail";
    for receiver in [&team, &everybody] {
        let body = receiver.wait_until_called().await?;
        ensure!(body["incident"]["group"]["title"] == title, "{body}");
    }
    let listed = until("both causes are listed", TIMEOUT, || async {
        let listed = run(&group, "incidents")?;
        Ok(if listed.contains("active, silenced") {
            PollResult::Ready(listed)
        } else {
            PollResult::Pending(listed)
        })
    })
    .await?;
    ensure!(
        listed.lines().count() == 3 && listed.contains(title),
        "{listed}"
    );
    let status = cli(&group, &["status"])?;
    let text = String::from_utf8_lossy(&status.stdout);
    ensure!(
        status.status.code() == Some(2)
            && text.starts_with("Group      healthy")
            && text.contains(title),
        "{text}"
    );

    let shown = run(&group, "objectives show orders")?;
    ensure!(shown.contains("40 of 40 requests were bad"), "{shown}");
    let metrics = group.request(0, HttpRequest::get("/metrics")).await?;
    let metrics = String::from_utf8_lossy(&metrics.body);
    let mut buckets = metrics.lines().filter(|line| {
        line.starts_with("krakend_cluster_objective_request_duration_seconds_bucket")
    });
    ensure!(
        buckets.any(|line| line.contains("le=\"0.75\"") && line.ends_with(" 40")),
        "{metrics}"
    );
    ensure!(
        team.requests().len() == 1 && everybody.requests().len() == 1,
        "{:?}",
        everybody.requests()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn objectives_and_routes_are_part_of_the_installation() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    let installation = json!({
        "fleets": {"default": {"objectives": {"checkout": {"endpoints": ["post /checkout"], "target": 99.9, "labels": {"team": "payments"}}}}},
        "destinations": {"payments": {"url": "http://127.0.0.1:9/", "labels": {"team": "payments"}}},
    });
    group.put("/v1/installation", &installation).await?;
    let again = HttpRequest::json("PUT", "/v1/installation", &installation);
    let again: Value = serde_json::from_slice(&group.request(0, again).await?.body)?;
    ensure!(again["changes"] == json!([]), "{again}");
    let dumped = run(&group, "dump")?;
    ensure!(
        dumped.contains("POST /checkout") && dumped.matches("team: payments").count() == 2,
        "{dumped}"
    );
    let invalid = HttpRequest::json(
        "PUT",
        "/v1/fleets/default/objectives/checkout",
        &json!({"target": 0.999}),
    );
    assert_problem(&group.request(0, invalid).await?, 422, "bad-objective")?;
    run(&group, "objectives remove checkout --yes")?;
    ensure!(run(&group, "objectives")?.starts_with("no objectives"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_for_one_fleet_silences_only_that_fleet() -> Result<()> {
    let group = ManagerGroup::start(1).await?;
    group.wait_for_newest_level().await?;
    run(&group, "fleets create staging")?;
    let token = group
        .create_token(json!({"role": "operator", "fleets": ["staging"]}))
        .await?;
    let add = |labels: Value| {
        HttpRequest::json(
            "POST",
            "/v1/silences",
            &json!({"labels": labels, "duration_s": 600}),
        )
    };
    for labels in [
        json!({"host": "a:80"}),
        json!({"fleet": "default"}),
        json!({"fleet": "staging*"}),
    ] {
        assert_problem(
            &group.request_as(&token, add(labels)).await?,
            403,
            "outside-scope",
        )?;
    }
    ensure!(
        group
            .request_as(&token, add(json!({"fleet": "staging"})))
            .await?
            .status
            == 201
    );
    let foreign = group
        .post(
            0,
            "/v1/silences",
            &json!({"labels": {"host": "a:80"}, "duration_s": 600}),
        )
        .await?;
    let id = foreign["id"].as_u64().context("an id")?;
    let end = HttpRequest::json("DELETE", format!("/v1/silences/{id}"), &json!({}));
    assert_problem(&group.request_as(&token, end).await?, 403, "outside-scope")?;
    run(&group, &format!("silences end {id}"))?;
    let left = group.get(0, "/v1/silences").await?;
    ensure!(
        left["silences"]
            .as_array()
            .is_some_and(|silences| silences.len() == 1),
        "{left}"
    );
    Ok(())
}
