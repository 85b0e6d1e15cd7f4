//! Faults that are planted in a version, and one that is not the version's.

use anyhow::{Result, ensure};
use jepsen_like_tests::ports;
use serde_json::{Value, json};

use crate::staged::clients::{Clients, Habit};
use crate::staged::{NODES, Staged};

const USERS: Habit = Habit::KeepAlive("/users/{id}", 20);

/// The canary's window is far longer than it takes to find the fault.
async fn goes_back(staged: &Staged, document: &Value, kind: &str, words: &str) -> Result<()> {
    let said = staged
        .publish(document, "--canary 1 --verify 10m --wait", 3)
        .await?;
    let rollout = staged.rollout().await?;
    ensure!(
        rollout["reason"]["kind"] == kind && said.contains(words),
        "{said}\n{rollout}"
    );
    staged.comes_to("rolled_back").await?;
    ensure!(staged.serving().await? == [1; NODES]);
    let applied = staged.group.messages(0, "version_applied").await?;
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
    let staged = Staged::start(1).await?;
    let clients = Clients::start(&staged.pool, &[USERS, Habit::KeepAlive("/admin", 20)]);

    let mut wrong_host = staged.document("wrong host");
    let nobody = format!("http://127.0.0.1:{}", ports::reserve_many(1)?[0]);
    wrong_host["endpoints"][0]["backend"][0]["host"] = json!([nobody]);
    goes_back(
        &staged,
        &wrong_host,
        "errors",
        "GET /users/{id}: 100 % fail",
    )
    .await?;
    let alarms = staged.alarms().await?;
    ensure!(
        matches!(&alarms[..], [one] if one.starts_with("rollout-rolled-back fleet default: v2 by admin")),
        "{alarms:?}"
    );
    let again = staged.publish(&wrong_host, "", 1).await?;
    ensure!(
        again.contains("failed as v2") && again.contains("rollout retry 1"),
        "{again}"
    );
    let file = staged.group.dir.path().join("krakend.json");
    let check = format!("config check {}", file.display());
    let warned = staged.run(&check, 0).await?;
    ensure!(warned.contains("failed as v2"), "{warned}");
    // What programs see that know nothing of stages.
    let progress = staged.get("/v1/fleets/default/rollout?version=2").await?;
    ensure!(
        progress["state"] == "refused" && progress["progress"]["applied"] == 0,
        "{progress}"
    );

    let mut lost_endpoint = staged.document("lost endpoint");
    lost_endpoint["endpoints"][0]["endpoint"] = json!("/people/{id}");
    goes_back(
        &staged,
        &lost_endpoint,
        "client-errors",
        "GET /users/{id}: 100 % get 4xx",
    )
    .await?;

    let mut lost_validator = staged.document("lost validator");
    lost_validator["endpoints"][1]["extra_config"] = json!({});
    goes_back(
        &staged,
        &lost_validator,
        "rejections-gone",
        "GET /admin: 0 % get 401",
    )
    .await?;

    let mut leak = staged.document("leak");
    let cache = json!({"qos/http-cache": {"max_items": 100_000, "max_size": 1_000_000_000}});
    leak["endpoints"][2]["backend"][0]["extra_config"] = cache;
    let large = Clients::start(&staged.pool, &[Habit::KeepAlive("/large/{id}", 20)]);
    goes_back(&staged, &leak, "memory", "grew from").await?;
    drop(large);

    lost_endpoint["name"] = json!("removed on purpose");
    staged
        .publish(&lost_endpoint, "--canary 1 --verify 2s --wait --yes", 0)
        .await?;
    ensure!(staged.serving().await? == [6; NODES] && staged.alarms().await?.is_empty());
    drop(clients);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_is_slow_for_the_canary_alone_halts_the_rollout_until_somebody_aborts()
-> Result<()> {
    let staged = Staged::start(1).await?;
    let _clients = Clients::start(&staged.pool, &[Habit::KeepAlive("/users/{id}", 200); 4]);
    let mut slow = staged.document("slow");
    slow["endpoints"][0]["backend"][0]["url_pattern"] = json!("/slow");
    let said = staged
        .publish(&slow, "--canary 1 --verify 10m --on-failure halt --wait", 3)
        .await?;
    ensure!(said.contains("GET /users/{id}: p99 is 1"), "{said}");
    ensure!(staged.serving().await? == [1, 1, 2]);
    let alarm = staged.alarms().await?.concat();
    for part in [
        "v2 by admin halted on 1 of 3 nodes",
        "Clients are affected",
        "rollout abort 1",
    ] {
        ensure!(alarm.contains(part), "{alarm}");
    }
    let metrics = staged
        .group
        .ask(0, jepsen_like_tests::http::Ask::get("/metrics"))
        .await?;
    let metrics = String::from_utf8_lossy(&metrics.body);
    ensure!(
        metrics.contains("krakend_cluster_rollout_phase{fleet=\"default\",phase=\"halted\"} 1")
    );
    staged.run("rollout abort", 0).await?;
    staged.comes_to("rolled_back").await?;
    ensure!(staged.serving().await? == [1; NODES]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backend_that_fails_for_everybody_pauses_the_rollout_and_does_not_fail_it() -> Result<()>
{
    let staged = Staged::start(1).await?;
    let _clients = Clients::start(&staged.pool, &[USERS]);
    staged.backend.set_failing(true);
    staged
        .publish(&staged.document("innocent"), "--canary 1 --verify 3s", 0)
        .await?;
    let paused = staged.comes_to("paused").await?;
    ensure!(paused["reason"]["kind"] == "backend", "{paused}");
    ensure!(
        staged
            .alarms()
            .await?
            .concat()
            .starts_with("rollout-paused")
    );
    staged.backend.set_failing(false);
    staged.run("rollout watch", 0).await?;
    ensure!(staged.serving().await? == [2; NODES]);
    Ok(())
}
