//! Tests the rollout judge with faults planted in a version, and with a backend fault that the version did not cause.

use anyhow::{Result, ensure};
use jepsen_like_tests::ports;
use serde_json::{Value, json};

use crate::test_fleet::clients::{ClientBehaviour, LoadClients};
use crate::test_fleet::{NODES, TestFleet};

const USERS: ClientBehaviour = ClientBehaviour::KeepAlive("/users/{id}", 20);

/// Publishes `document` and checks that it is rolled back from the canary. The verification window is far longer than the judge
/// needs to find the fault.
async fn assert_rolls_back(
    fleet: &TestFleet,
    document: &Value,
    kind: &str,
    expected: &str,
) -> Result<()> {
    let before = fleet.serving_versions().await?;
    let output = fleet
        .publish(document, "--canary 1 --verify 10m --wait", 3)
        .await?;
    let rollout = fleet.rollout().await?;
    ensure!(
        rollout["reason"]["kind"] == kind && output.contains(expected),
        "{output}\n{rollout}"
    );
    fleet.wait_for_phase("rolled_back").await?;
    ensure!(fleet.serving_versions().await? == before);
    let applied = fleet
        .group
        .wait_for_event_messages(0, "version_applied")
        .await?;
    let version = format!("applied v{}", rollout["version"]);
    ensure!(
        applied.iter().filter(|it| it.ends_with(&version)).count() == 1,
        "{applied:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_host_a_lost_endpoint_a_lost_validator_and_a_leak_go_back_from_the_canary()
-> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let lost_validator = fleet.open_and_close_admin().await?;
    let clients = LoadClients::start(
        &fleet.pool,
        &[USERS, ClientBehaviour::KeepAlive("/admin", 20)],
    );

    let mut wrong_host = fleet.document("wrong host");
    let dead_host = format!("http://127.0.0.1:{}", ports::reserve_many(1)?[0]);
    wrong_host["endpoints"][0]["backend"][0]["host"] = json!([dead_host]);
    assert_rolls_back(&fleet, &wrong_host, "errors", "GET /users/{id}: 100 % fail").await?;
    let alarms = fleet.rollout_alarms().await?;
    ensure!(
        matches!(&alarms[..], [one] if one.starts_with("rollout-rolled-back fleet default: v4 by admin")),
        "{alarms:?}"
    );
    let retry = fleet.publish(&wrong_host, "", 1).await?;
    ensure!(
        retry.contains("failed as v4") && retry.contains("rollout retry 1"),
        "{retry}"
    );
    let file = fleet.group.dir.path().join("krakend.json");
    let check = format!("config check {}", file.display());
    let warned = fleet.run(&check, 0).await?;
    ensure!(warned.contains("failed as v4"), "{warned}");
    // Clients that do not know about staged rollouts see the version as refused.
    let progress = fleet.get("/v1/fleets/default/rollout?version=4").await?;
    ensure!(
        progress["state"] == "refused" && progress["progress"]["applied"] == 0,
        "{progress}"
    );

    let mut lost_endpoint = fleet.document("lost endpoint");
    lost_endpoint["endpoints"][0]["endpoint"] = json!("/people/{id}");
    assert_rolls_back(
        &fleet,
        &lost_endpoint,
        "client-errors",
        "GET /users/{id}: 100 % get 4xx",
    )
    .await?;

    assert_rolls_back(
        &fleet,
        &lost_validator,
        "rejections-gone",
        "GET /admin: 0 % get 401",
    )
    .await?;

    let mut leak = fleet.document("leak");
    let cache = json!({"qos/http-cache": {"max_items": 100_000, "max_size": 1_000_000_000}});
    leak["endpoints"][2]["backend"][0]["extra_config"] = cache;
    let large = LoadClients::start(
        &fleet.pool,
        &[ClientBehaviour::KeepAlive("/large/{id}", 20)],
    );
    assert_rolls_back(&fleet, &leak, "memory", "grew from").await?;
    drop(large);

    lost_endpoint["name"] = json!("removed on purpose");
    fleet
        .publish(&lost_endpoint, "--canary 1 --verify 2s --wait --yes", 0)
        .await?;
    // Each failure has its incident, although the next publication followed at once.
    let list = fleet.get("/v1/incidents").await?;
    let incidents = list["incidents"].as_array().into_iter().flatten();
    let failures = incidents.filter(|it| it["kind"] == "rollout-rolled-back");
    ensure!(failures.count() == 4, "{list}");
    ensure!(
        fleet.serving_versions().await? == [8; NODES] && fleet.rollout_alarms().await?.is_empty()
    );
    drop(clients);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_mistyped_host_of_three_fails_the_canary_although_it_fails_no_request() -> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let _clients = LoadClients::start(
        &fleet.pool,
        &[USERS, ClientBehaviour::KeepAlive("/large/{id}", 20)],
    );
    let mistyped = format!("http://127.0.0.1:{}", ports::reserve_many(1)?[0]);
    let hosts = json!([fleet.backend.url(), mistyped, fleet.backend.url()]);
    // The second of these endpoints is `no-op`.
    for (endpoint, url_pattern) in [(0, "/users/{id}"), (2, "/large/{id}")] {
        let mut document = fleet.document("mistyped");
        document["endpoints"][endpoint]["backend"][0]["host"] = hosts.clone();
        let output = fleet
            .publish(&document, "--canary 1 --verify 5s --wait", 3)
            .await?;
        ensure!(
            output.contains(&format!("backend {url_pattern}")),
            "{output}"
        );
        fleet.wait_for_phase("rolled_back").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_is_slow_for_the_canary_alone_halts_the_rollout_until_somebody_aborts()
-> Result<()> {
    let fleet = TestFleet::start(1).await?;
    let _clients = LoadClients::start(
        &fleet.pool,
        &[ClientBehaviour::KeepAlive("/users/{id}", 200); 4],
    );
    let mut slow = fleet.document("slow");
    slow["endpoints"][0]["backend"][0]["url_pattern"] = json!("/slow");
    let output = fleet
        .publish(&slow, "--canary 1 --verify 10m --on-failure halt --wait", 3)
        .await?;
    ensure!(output.contains("GET /users/{id}: p99 is 1"), "{output}");
    ensure!(fleet.serving_versions().await? == [1, 1, 2]);
    let alarm = fleet.rollout_alarms().await?.concat();
    for part in [
        "v2 by admin halted on 1 of 3 nodes",
        "Clients are affected",
        "rollout abort 1",
    ] {
        ensure!(alarm.contains(part), "{alarm}");
    }
    let metrics = fleet
        .group
        .request(0, jepsen_like_tests::http::HttpRequest::get("/metrics"))
        .await?;
    let metrics = String::from_utf8_lossy(&metrics.body);
    ensure!(
        metrics.contains("krakend_cluster_rollout_phase{fleet=\"default\",phase=\"halted\"} 1")
    );
    fleet.run("rollout abort", 0).await?;
    fleet.wait_for_phase("rolled_back").await?;
    ensure!(fleet.serving_versions().await? == [1; NODES]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_fails_for_everybody_pauses_the_rollout_and_does_not_fail_it() -> Result<()>
{
    let fleet = TestFleet::start(1).await?;
    // An outage that begins before the switch does not block a rollout. So the baseline is healthy, and the window gets no
    // traffic until the backend fails.
    let clients = LoadClients::start(&fleet.pool, &[USERS]);
    clients.wait_for_responses(300).await?;
    let responses = clients.stop().await;
    fleet.wait_for_counted_requests(responses).await?;
    fleet
        .publish(&fleet.document("innocent"), "--canary 1 --verify 3s", 0)
        .await?;
    fleet.wait_for_phase("verifying").await?;
    fleet.backend.set_failing(true);
    let _clients = LoadClients::start(&fleet.pool, &[USERS]);
    let paused = fleet.wait_for_phase("paused").await?;
    ensure!(paused["reason"]["kind"] == "backend", "{paused}");
    ensure!(
        fleet
            .rollout_alarms()
            .await?
            .concat()
            .starts_with("rollout-paused")
    );
    fleet.backend.set_failing(false);
    fleet.run("rollout watch", 0).await?;
    ensure!(fleet.serving_versions().await? == [2; NODES]);
    Ok(())
}
