//! Pods whose certificates are replaced or revoked.

use anyhow::{Result, ensure};
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::wait::{PollResult, until};

use super::cluster::ContainerCluster;
use crate::group::TIMEOUT;

const OTHER_SECRET: &str = "another-secret-0123456789abcdef0123456789";

/// Removing the group secret stands in for expiry: it invalidates certificates just the same, without a minute's wait.
#[tokio::test(flavor = "multi_thread")]
async fn pods_with_and_without_a_seat_download_with_their_renewed_certificates() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    cluster.publish("one", "", 0).await?;
    cluster.publish("two", "", 0).await?;
    let mut pods = Vec::new();
    for name in ["a", "b", "c", "waiter"] {
        let pod = cluster.start_pod(name, &[])?;
        pod.wait_until_serving("two").await?;
        pods.push(pod);
    }
    // Replace the join secret, so that no pod can enrol again.
    cluster.write_secret("join/edge", OTHER_SECRET)?;
    let file = cluster.group.dir.path().join("group-secret");
    let (old, new) = (std::fs::read_to_string(&file)?, "5e".repeat(32));
    let replace = |text: &str| {
        write_private(&file.with_extension("next"), text)?;
        anyhow::Ok(std::fs::rename(file.with_extension("next"), &file)?)
    };
    replace(&format!("{new}\n{old}"))?;
    until("the secret is rotated", TIMEOUT, || async {
        cluster.run("secret rotate", 0).await.map(PollResult::Ready)
    })
    .await?;
    for pod in &pods {
        pod.wait_for_log("certificate is renewed").await?;
    }
    replace(&new)?;
    until("the old secret is gone", TIMEOUT, || async {
        let status = cluster.get("/v1/secret").await?;
        Ok(PollResult::ready_if(
            status["secrets"].as_array().is_some_and(|it| it.len() == 1),
            &status,
        ))
    })
    .await?;
    cluster.run("config rollback 1", 0).await?;
    for pod in &pods {
        pod.wait_until_serving("one").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_pod_stays_out_until_it_has_a_valid_join_secret() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    cluster.publish("one", "", 0).await?;
    let pod = cluster.start_pod("pod", &[])?;
    pod.wait_until_serving("one").await?;
    cluster.wait_for_node_count(1).await?;
    cluster.write_secret("join/edge", OTHER_SECRET)?;
    // Once this pod has joined, the manager must have read the new join secret.
    let witness = cluster.start_pod("witness", &[("KRAKEND_NODE_JOIN_SECRET", OTHER_SECRET)])?;
    witness.wait_until_serving("one").await?;

    cluster.run("nodes remove --revoke pod", 0).await?;
    pod.wait_for_log("an operator revoked this node").await?;
    cluster.publish("two", "--wait", 0).await?;
    ensure!(pod.served_name().await? == "one");

    cluster.write_secret("join/edge", super::cluster::SECRET)?;
    pod.wait_until_serving("two").await
}
