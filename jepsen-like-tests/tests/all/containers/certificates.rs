//! Pods whose certificates are replaced or revoked.

use anyhow::{Result, ensure};
use jepsen_like_tests::managers::write_private;
use jepsen_like_tests::wait::{Seen, until};

use super::cluster::Cluster;
use crate::group::LIMIT;

const OTHER_SECRET: &str = "another-secret-0123456789abcdef0123456789";

/// A certificate of a removed secret is as useless as an expired one, and takes no minute to get.
#[tokio::test(flavor = "multi_thread")]
async fn pods_with_and_without_a_seat_download_with_their_renewed_certificates() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.publish("one", "", 0).await?;
    cluster.publish("two", "", 0).await?;
    let mut pods = Vec::new();
    for name in ["a", "b", "c", "waiter"] {
        let pod = cluster.pod(name, &[])?;
        pod.comes_to_serve("two").await?;
        pods.push(pod);
    }
    // No pod can enrol again.
    cluster.write_secret("join/edge", OTHER_SECRET)?;
    let file = cluster.group.dir.path().join("group-secret");
    let (old, new) = (std::fs::read_to_string(&file)?, "5e".repeat(32));
    let replace = |text: &str| {
        write_private(&file.with_extension("next"), text)?;
        anyhow::Ok(std::fs::rename(file.with_extension("next"), &file)?)
    };
    replace(&format!("{new}\n{old}"))?;
    until("the secret is rotated", LIMIT, || async {
        cluster.run("secret rotate", 0).await.map(Seen::Yes)
    })
    .await?;
    for pod in &pods {
        pod.comes_to_log("certificate is renewed").await?;
    }
    replace(&new)?;
    until("the old secret is gone", LIMIT, || async {
        let status = cluster.get("/v1/secret").await?;
        Ok(
            if status["secrets"].as_array().is_some_and(|it| it.len() == 1) {
                Seen::Yes(())
            } else {
                Seen::No(status.to_string())
            },
        )
    })
    .await?;
    cluster.run("config rollback 1", 0).await?;
    for pod in &pods {
        pod.comes_to_serve("one").await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_pod_stays_out_until_it_has_a_valid_join_secret() -> Result<()> {
    let cluster = Cluster::start(1).await?;
    cluster.publish("one", "", 0).await?;
    let pod = cluster.pod("pod", &[])?;
    pod.comes_to_serve("one").await?;
    cluster.comes_to_list(1).await?;
    cluster.write_secret("join/edge", OTHER_SECRET)?;
    // Once this one is in, the manager has read the new file.
    let witness = cluster.pod("witness", &[("KRAKEND_NODE_JOIN_SECRET", OTHER_SECRET)])?;
    witness.comes_to_serve("one").await?;

    cluster.run("nodes remove --revoke pod", 0).await?;
    pod.comes_to_log("an operator revoked this node").await?;
    cluster.publish("two", "--wait", 0).await?;
    ensure!(pod.serves().await? == "one");

    cluster.write_secret("join/edge", super::cluster::SECRET)?;
    pod.comes_to_serve("two").await
}
