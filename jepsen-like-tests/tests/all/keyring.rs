//! Rotates the gossip key under traffic with the CLI, and tests that a node that missed the rotation can rejoin.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::{
    ScenarioOptions,
    http::HttpRequest,
    scenario_cluster::ScenarioCluster,
    steps::{form_group, join, publish_first},
    wait::{PollResult, until},
};
use serde_json::Value;
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `keyring ARGUMENTS`. Returns its standard output on success and its standard error on failure.
async fn keyring(cluster: &ScenarioCluster, arguments: &[&str]) -> Result<Result<String, String>> {
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let server = format!("http://{}", cluster.managers[leader].http);
    let output = Command::new(cluster.options.binary_path("krakend-cluster-manager")?)
        .arg("keyring")
        .args(arguments)
        .env("KRAKEND_CM_SERVER", server)
        .env("KRAKEND_CM_TOKEN", cluster.api.token())
        .output()
        .await
        .context("run `krakend-cluster-manager keyring`")?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    Ok(if output.status.success() {
        Ok(text(&output.stdout))
    } else {
        Err(text(&output.stderr))
    })
}

async fn keyring_ok(cluster: &ScenarioCluster, arguments: &[&str]) -> Result<String> {
    let result = keyring(cluster, arguments).await?;
    result.map_err(|error| anyhow::anyhow!("keyring {arguments:?}: {error}"))
}

/// Waits until the leader's gossip lists `nodes` nodes and the other two managers as alive. A member with a different key does
/// not count as alive.
async fn wait_for_gossip_nodes(cluster: &ScenarioCluster, nodes: usize) -> Result<()> {
    let expected = format!("gossip_members_alive {}", nodes + 2);
    until(&expected, TIMEOUT, || async {
        let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
        let bearer = format!("Bearer {}", cluster.api.token());
        let request = HttpRequest::get("/metrics").header("authorization", bearer);
        let response = request
            .send(cluster.managers[leader].http, TIMEOUT)
            .await?
            .ok()?;
        let text = String::from_utf8_lossy(&response.body).into_owned();
        let mut lines = text.lines().filter(|line| line.contains("gossip_members"));
        Ok(PollResult::ready_if(
            lines.any(|line| line.ends_with(&expected)),
            lines.collect::<Vec<_>>().join("; "),
        ))
    })
    .await
}

async fn status(cluster: &ScenarioCluster) -> Result<Value> {
    cluster.api.get("/v1/keyring").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_exchanged_under_traffic_and_a_node_that_was_away_comes_back() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let options = ScenarioOptions::embedded(3, dir.path().join("run"))?;
    let mut cluster = ScenarioCluster::prepare(options, None).await?;
    form_group::run(&mut cluster).await?;
    join::run(&mut cluster).await?;
    publish_first::run(&mut cluster).await?;
    let serving = cluster.nodes[0].target.clone();
    cluster.traffic.add(serving);
    wait_for_gossip_nodes(&cluster, 3).await?;
    let failed = cluster.ledger.failed_requests();
    let initial = status(&cluster).await?;
    ensure!(initial["in_use"] == "initial" && initial["keys"][0]["encrypts"] == true);

    // One node is down for the whole rotation, so its keyring shares no key with the final one.
    cluster.nodes[2].process()?.kill().await?;
    cluster
        .wait_for_node_state(2, "unreachable", TIMEOUT)
        .await?;
    let installed = keyring_ok(&cluster, &["install", "--encrypt"]).await?;
    let mut words = installed.split(|c: char| !c.is_ascii_hexdigit());
    let key = words.find(|word| word.len() == 16);
    let key = key.context("an id in the answer of install")?.to_owned();
    let early = keyring(&cluster, &["remove", "initial", "--wait", "0"]).await?;
    ensure!(early.is_err_and(|text| text.contains("in use")));
    keyring_ok(&cluster, &["use", &key]).await?;

    // Kill the leader in the middle of the rotation.
    let leader = cluster.wait_for_leader(None, TIMEOUT).await?;
    let killed = cluster.managers[leader].name.clone();
    cluster.managers[leader].kill().await?;
    cluster.wait_for_leader(Some(&killed), TIMEOUT).await?;
    keyring_ok(&cluster, &["remove", "initial"]).await?;
    cluster.managers[leader].start()?;
    let now = status(&cluster).await?;
    ensure!(
        now["in_use"] == key.as_str() && now["keys"].as_array().is_some_and(|it| it.len() == 1)
    );
    wait_for_gossip_nodes(&cluster, 2).await?;

    cluster.nodes[2].start()?;
    cluster.wait_for_node_state(2, "active", TIMEOUT).await?;
    wait_for_gossip_nodes(&cluster, 3).await?;
    let listed = keyring_ok(&cluster, &["list"]).await?;
    ensure!(
        listed.contains(&key) && !listed.contains("initial"),
        "{listed}"
    );
    cluster.expect_no_failures_since(failed)
}
