//! Nodes that come and go as pods do, in a group that is set up from files alone. Plain processes stand in for the containers.

mod advertise;
mod certificates;
mod cluster;
mod jobs;

use anyhow::{Context, Result, ensure};
use jepsen_like_tests::http::Ask;
use jepsen_like_tests::wait::{Seen, until};
use serde_json::Value;

use crate::group::LIMIT;
use cluster::{Cluster, OLD_SECRET, SECRET};

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_without_a_seat_serves_follows_a_rollback_and_takes_a_freed_seat() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    // The file of the image is served only while the fleet has no version, and its placeholder never.
    let placeholder = cluster.pod_with("empty", r#"{"version": 3}"#, &[])?;
    let mut first = cluster.pod("first", &[])?;
    let second = cluster.pod("second", &[("KRAKEND_NODE_JOIN_SECRET", OLD_SECRET)])?;
    for pod in [&first, &second] {
        pod.comes_to_serve("image").await?;
    }
    cluster.comes_to_list(3).await?;
    ensure!(!placeholder.is_ready().await? && placeholder.is_alive().await?);
    cluster.publish("one", "--if-empty", 0).await?;
    let output = cluster.publish("other", "--if-empty", 0).await?;
    ensure!(output.contains("already has v1"), "{output}");
    cluster.publish("two", "--wait", 0).await?;

    let waiter = cluster.pod("waiter", &[])?;
    waiter.comes_to_serve("two").await?;
    cluster.run("nodes restart --fleet edge --wait", 0).await?;
    waiter
        .comes_to_log("a rollout restarted the gateway")
        .await?;
    let output = cluster.publish("three", "--wait", 0).await?;
    ensure!(output.contains("until a seat is free: waiter"), "{output}");
    ensure!(waiter.serves().await? == "two");
    cluster.run("config rollback 1 --wait", 0).await?;
    waiter.comes_to_serve("one").await?;
    let output = cluster.publish("three", "--if-changed --wait", 0).await?;
    ensure!(output.contains("does not serve it"), "{output}");
    ensure!(first.serves().await? == "one");

    cluster.publish("four", "--if-changed --wait", 0).await?;
    first.stop().await?;
    waiter.comes_to_serve("four").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_pod_serves_on_without_being_ready_and_a_killed_one_is_removed() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut stopping = cluster.pod("stopping", &[("KRAKEND_NODE_SHUTDOWN_DELAY_S", "600")])?;
    let mut killed = cluster.pod("killed", &[])?;
    for pod in [&stopping, &killed] {
        pod.comes_to_serve("one").await?;
    }
    stopping.process.terminate()?;
    until("it is not ready", LIMIT, || async {
        Ok(if stopping.is_ready().await? {
            Seen::No("ready".into())
        } else {
            Seen::Yes(())
        })
    })
    .await?;
    let response = Ask::get("/name").header("connection", "keep-alive");
    let response = response.send(stopping.public, LIMIT).await?.ok()?;
    ensure!(response.headers["connection"] == "close");

    killed.process.kill().await?;
    until("the killed pod is removed", LIMIT, || async {
        let nodes = cluster.get("/v1/nodes?q=killed").await?;
        Ok(if nodes["nodes"][0]["state"] == "removed" {
            Seen::Yes(())
        } else {
            Seen::No(nodes.to_string())
        })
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
    let mut cluster = Cluster::start(3).await?;
    let first = cluster.pod("first", &[])?;
    cluster.comes_to_list(1).await?;
    cluster.publish("one", "--wait", 0).await?;
    // No node has this variable, so every node refuses the version.
    let refused = "${MISSING}";
    cluster.publish(refused, "--variables --wait", 3).await?;
    let output = cluster.run("config export --fleet edge", 0).await?;
    ensure!(
        output.contains("/documents/one") && output.contains("--parent 2"),
        "{output}"
    );

    let leader = cluster.group.whole().await?;
    cluster.group.kill(leader).await?;
    cluster.group.kill((leader + 1) % 3).await?;
    let scaled = cluster.pod("scaled", &[])?;
    scaled.comes_to_serve("one").await?;

    cluster.group.kill((leader + 2) % 3).await?;
    let waiting = cluster.pod("waiting", &[])?;
    let fallback = cluster.pod("fallback", &[("KRAKEND_NODE_CONFIG_FALLBACK", "true")])?;
    fallback.comes_to_serve("image").await?;
    waiting.comes_to_log("is not reached").await?;
    ensure!(waiting.is_alive().await? && !waiting.is_ready().await?);
    drop(first);
    scaled.restarted().await?.comes_to_serve("one").await
}

#[tokio::test(flavor = "multi_thread")]
async fn replacing_every_pod_during_a_canary_skips_no_approval() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut old = [cluster.pod("old-1", &[])?, cluster.pod("old-2", &[])?];
    cluster.comes_to_list(2).await?;
    let flags = "--canary 1 --verify 2s --when-quiet proceed --approval";
    cluster.publish("two", flags, 0).await?;
    cluster.comes_to_await_approval("old-").await?;
    let mut new = Vec::new();
    for (number, pod) in old.iter_mut().enumerate() {
        let replacement = cluster.pod(&format!("new-{number}"), &[])?;
        replacement.comes_to_serve("one").await?;
        new.push(replacement);
        pod.stop().await?;
    }
    cluster.comes_to_await_approval("new-").await?;
    let mut served = [new[0].serves().await?, new[1].serves().await?];
    served.sort();
    ensure!(served == ["one", "two"], "{served:?}");
    let output = cluster.run("rollout approve --wait", 0).await?;
    ensure!(output.contains("on 2 nodes"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_former_canary_leaves_the_aborted_version_without_a_leader() -> Result<()> {
    let mut cluster = Cluster::start(3).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut canary = cluster.pod("a-canary", &[])?;
    let _other = cluster.pod("other", &[])?;
    cluster.comes_to_list(2).await?;
    cluster.publish("two", "--canary 1 --approval", 0).await?;
    canary.comes_to_serve("two").await?;
    canary.stop().await?;
    cluster.run("rollout abort --wait", 0).await?;
    // A linearizable read shows that the surviving manager has applied the abort.
    cluster.get("/v1/nodes").await?;
    cluster.group.kill(1).await?;
    cluster.group.kill(2).await?;
    canary.started_again()?.comes_to_serve("one").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopping_pod_cannot_refuse_the_version_that_its_successor_is_made_for() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.publish("one", "--if-empty", 0).await?;
    let mut old = cluster.pod("old", &[("KRAKEND_NODE_SHUTDOWN_DELAY_S", "5")])?;
    let new = cluster.pod("new", &[("NAME", "two")])?;
    for pod in [&old, &new] {
        pod.comes_to_serve("one").await?;
    }
    old.process.terminate()?;
    until("it is not ready", LIMIT, || async {
        // It may have ended already.
        Ok(if old.is_ready().await.unwrap_or(false) {
            Seen::No("ready".into())
        } else {
            Seen::Yes(())
        })
    })
    .await?;
    cluster.publish("${NAME}", "--variables --wait", 0).await?;
    new.comes_to_serve("two").await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_secret_is_an_event_and_a_new_one_needs_no_restart() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    let other = "another-secret-0123456789abcdef0123456789";
    let stranger = cluster.pod("stranger", &[("KRAKEND_NODE_JOIN_SECRET", other)])?;
    stranger
        .comes_to_log("does not have this join secret")
        .await?;
    let events = cluster.group.messages(0, "enrollment_refused").await?;
    ensure!(
        events.len() == 1 && events[0].contains("127.0.0.1"),
        "{events:?}"
    );
    cluster.write_secret("join/shop", other)?;
    stranger.comes_to_serve("image").await?;
    ensure!(cluster.get("/v1/nodes").await?["nodes"][0]["fleet"] == "shop");

    let output = cluster.publish("one", "--fleet shop", 1).await?;
    ensure!(output.contains("edge"), "{output}");
    ensure!(!cluster.group.managers[0].admin_token().exists());
    let license = cluster.license(25)?;
    cluster.write_secret("license", &license)?;
    until("the licence is installed", LIMIT, || async {
        let license = cluster.get("/v1/license").await?;
        Ok(if license["max_nodes"] == 25 {
            Seen::Yes(())
        } else {
            Seen::No(license.to_string())
        })
    })
    .await?;
    let log = std::fs::read_to_string(cluster.group.managers[0].log())?;
    ensure!(!log.contains(SECRET) && !log.contains(other));
    Ok(())
}

impl Cluster {
    async fn comes_to_list(&self, count: usize) -> Result<()> {
        until("the pods have joined", LIMIT, || async {
            let nodes = self.get("/v1/nodes").await?;
            let listed = nodes["nodes"].as_array().context("nodes")?.len();
            Ok(if listed == count {
                Seen::Yes(())
            } else {
                Seen::No(nodes.to_string())
            })
        })
        .await
    }

    /// With a canary whose name begins with `prefix`.
    async fn comes_to_await_approval(&self, prefix: &str) -> Result<()> {
        until("the rollout awaits approval", LIMIT, || async {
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
            Ok(
                if rollout["phase"] == "awaiting_approval" && first.iter().any(is_canary) {
                    Seen::Yes(())
                } else {
                    Seen::No(rollout.to_string())
                },
            )
        })
        .await
    }
}
