//! Nodes that come and go as pods do, in a group that is set up from files alone. Plain processes stand in for the containers.

mod advertise;
mod certificates;
mod cluster;
mod jobs;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::HttpRequest;
use jepsen_like_tests::wait::{PollResult, until};
use serde_json::Value;

use crate::group::TIMEOUT;
use cluster::{ContainerCluster, OLD_SECRET, SECRET};

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_without_a_seat_follows_every_version_and_takes_a_freed_seat() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    // The image's configuration is served only while the fleet has no version. A placeholder configuration is never served.
    let placeholder = cluster.start_pod_with("empty", r#"{"version": 3}"#, &[])?;
    let mut first = cluster.start_pod("first", &[])?;
    let second = cluster.start_pod("second", &[("KRAKEND_NODE_JOIN_SECRET", OLD_SECRET)])?;
    for pod in [&first, &second] {
        pod.wait_until_serving("image").await?;
    }
    cluster.wait_for_node_count(3).await?;
    ensure!(!placeholder.is_ready().await? && placeholder.is_alive().await?);
    cluster.publish("one", "--if-empty", 0).await?;
    let output = cluster.publish("other", "--if-empty", 0).await?;
    ensure!(output.contains("already has v1"), "{output}");
    cluster.publish("two", "--wait", 0).await?;

    let waiter = cluster.start_pod("waiter", &[])?;
    waiter.wait_until_serving("two").await?;
    cluster.run("nodes restart --fleet edge --wait", 0).await?;
    waiter
        .wait_for_log("a rollout restarted the gateway")
        .await?;
    cluster.publish("three", "--wait", 0).await?;
    ensure!(waiter.served_name().await? == "three");
    cluster.run("config rollback 1 --wait", 0).await?;
    waiter.wait_until_serving("one").await?;
    let output = cluster.publish("three", "--if-changed --wait", 0).await?;
    ensure!(output.contains("does not serve it"), "{output}");
    ensure!(first.served_name().await? == "one");

    cluster.publish("four", "--if-changed --wait", 0).await?;
    ensure!(waiter.served_name().await? == "four");
    first.stop().await?;
    waiter.wait_for_log("joined: ").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_pod_serves_on_without_being_ready_and_a_killed_one_is_removed() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut stopping =
        cluster.start_pod("stopping", &[("KRAKEND_NODE_SHUTDOWN_DELAY_S", "600")])?;
    let mut killed = cluster.start_pod("killed", &[])?;
    for pod in [&stopping, &killed] {
        pod.wait_until_serving("one").await?;
    }
    stopping.process.terminate()?;
    until("it is not ready", TIMEOUT, || async {
        Ok(if stopping.is_ready().await? {
            PollResult::Pending("ready".into())
        } else {
            PollResult::Ready(())
        })
    })
    .await?;
    let response = HttpRequest::get("/name").header("connection", "keep-alive");
    let response = response.send(stopping.public, TIMEOUT).await?.ok()?;
    ensure!(response.headers["connection"] == "close");

    killed.process.kill().await?;
    until("the killed pod is removed", TIMEOUT, || async {
        let nodes = cluster.get("/v1/nodes?q=killed").await?;
        Ok(PollResult::ready_if(
            nodes["nodes"][0]["state"] == "removed",
            &nodes,
        ))
    })
    .await?;
    let license = cluster.get("/v1/license").await?;
    ensure!(license["seats_used"] == 1, "{license}");
    cluster.run("nodes remove stopping nobody", 1).await?;
    let output = cluster.run("nodes remove --state removed", 0).await?;
    ensure!(output.contains("killed") && !output.contains("stopping"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_gets_the_serving_version_without_a_quorum_and_waits_without_managers() -> Result<()>
{
    let mut cluster = ContainerCluster::start(3).await?;
    let first = cluster.start_pod("first", &[])?;
    cluster.wait_for_node_count(1).await?;
    cluster.publish("one", "--wait", 0).await?;
    // No node has this variable, so every node refuses the version.
    let refused = "${MISSING}";
    cluster.publish(refused, "--wait", 3).await?;
    let output = cluster.run("config export --fleet edge", 0).await?;
    ensure!(
        output.contains("/documents/one") && output.contains("--parent 2"),
        "{output}"
    );

    let leader = cluster.group.wait_until_converged().await?;
    cluster.group.kill(leader).await?;
    cluster.group.kill((leader + 1) % 3).await?;
    let scaled = cluster.start_pod("scaled", &[])?;
    scaled.wait_until_serving("one").await?;

    cluster.group.kill((leader + 2) % 3).await?;
    let waiting = cluster.start_pod("waiting", &[])?;
    let fallback = cluster.start_pod("fallback", &[("KRAKEND_NODE_CONFIG_FALLBACK", "true")])?;
    fallback.wait_until_serving("image").await?;
    waiting.wait_for_log("is not reached").await?;
    ensure!(waiting.is_alive().await? && !waiting.is_ready().await?);
    drop(first);
    scaled
        .kill_and_restart()
        .await?
        .wait_until_serving("one")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_every_pod_during_a_canary_skips_no_approval() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut old = [
        cluster.start_pod("old-1", &[])?,
        cluster.start_pod("old-2", &[])?,
    ];
    cluster.wait_for_node_count(2).await?;
    let flags = "--canary 1 --verify 2s --when-quiet proceed --approval";
    cluster.publish("two", flags, 0).await?;
    cluster.wait_for_approval_phase("old-").await?;
    let mut new = Vec::new();
    for (number, pod) in old.iter_mut().enumerate() {
        let replacement = cluster.start_pod(&format!("new-{number}"), &[])?;
        replacement.wait_until_serving("one").await?;
        new.push(replacement);
        pod.stop().await?;
    }
    cluster.wait_for_approval_phase("new-").await?;
    let mut served = [new[0].served_name().await?, new[1].served_name().await?];
    served.sort();
    ensure!(served == ["one", "two"], "{served:?}");
    let output = cluster.run("rollout approve --wait", 0).await?;
    ensure!(output.contains("on 2 nodes"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_canary_leaves_the_aborted_version_without_a_leader() -> Result<()> {
    let mut cluster = ContainerCluster::start(3).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut canary = cluster.start_pod("a-canary", &[])?;
    let _other = cluster.start_pod("other", &[])?;
    cluster.wait_for_node_count(2).await?;
    cluster.publish("two", "--canary 1 --approval", 0).await?;
    canary.wait_until_serving("two").await?;
    canary.stop().await?;
    cluster.run("rollout abort --wait", 0).await?;
    // A linearizable read shows that the surviving manager has applied the abort.
    cluster.get("/v1/nodes").await?;
    cluster.group.kill(1).await?;
    cluster.group.kill(2).await?;
    canary.restart()?.wait_until_serving("one").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_pod_cannot_refuse_the_version_that_its_successor_is_made_for() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut old = cluster.start_pod("old", &[("KRAKEND_NODE_SHUTDOWN_DELAY_S", "5")])?;
    let new = cluster.start_pod("new", &[("NAME", "two")])?;
    for pod in [&old, &new] {
        pod.wait_until_serving("one").await?;
    }
    old.process.terminate()?;
    until("it is not ready", TIMEOUT, || async {
        // The process may have exited already.
        Ok(if old.is_ready().await.unwrap_or(false) {
            PollResult::Pending("ready".into())
        } else {
            PollResult::Ready(())
        })
    })
    .await?;
    cluster.publish("${NAME}", "--variables --wait", 0).await?;
    new.wait_until_serving("two").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_secret_is_an_event_and_a_new_one_needs_no_restart() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    let other = "another-secret-0123456789abcdef0123456789";
    let unauthorised = cluster.start_pod("stranger", &[("KRAKEND_NODE_JOIN_SECRET", other)])?;
    unauthorised
        .wait_for_log("does not have this join secret")
        .await?;
    let events = cluster
        .group
        .wait_for_event_messages(0, "enrollment_refused")
        .await?;
    ensure!(
        events.len() == 1 && events[0].contains("127.0.0.1"),
        "{events:?}"
    );
    cluster.write_secret("join/shop", other)?;
    unauthorised.wait_until_serving("image").await?;
    ensure!(cluster.get("/v1/nodes").await?["nodes"][0]["fleet"] == "shop");

    let output = cluster.publish("one", "--fleet shop", 1).await?;
    ensure!(output.contains("edge"), "{output}");
    ensure!(!cluster.group.managers[0].admin_token_path().exists());
    let license = cluster.issue_license(25)?;
    cluster.write_secret("license", &license)?;
    until("the licence is installed", TIMEOUT, || async {
        let license = cluster.get("/v1/license").await?;
        Ok(PollResult::ready_if(license["max_nodes"] == 25, &license))
    })
    .await?;
    let log = std::fs::read_to_string(cluster.group.managers[0].log_path())?;
    ensure!(!log.contains(SECRET) && !log.contains(other));
    Ok(())
}

impl ContainerCluster {
    async fn wait_for_node_count(&self, count: usize) -> Result<()> {
        until("the pods have joined", TIMEOUT, || async {
            let nodes = self.get("/v1/nodes").await?;
            let listed = nodes["nodes"].as_array().context("nodes")?.len();
            Ok(PollResult::ready_if(listed == count, &nodes))
        })
        .await
    }

    /// Waits until the rollout awaits approval, with a canary whose name begins with `prefix`.
    async fn wait_for_approval_phase(&self, prefix: &str) -> Result<()> {
        until("the rollout awaits approval", TIMEOUT, || async {
            let rollout = self.get("/v1/fleets/edge/rollouts/1").await?;
            let is_canary = |node: &Value| {
                node["step"] == "applied"
                    && node["name"]
                        .as_str()
                        .is_some_and(|it| it.starts_with(prefix))
            };
            let first = rollout["batches"][0]["nodes"]
                .as_array()
                .context("a batch")?;
            Ok(PollResult::ready_if(
                rollout["phase"] == "awaiting_approval" && first.iter().any(is_canary),
                &rollout,
            ))
        })
        .await
    }
}
