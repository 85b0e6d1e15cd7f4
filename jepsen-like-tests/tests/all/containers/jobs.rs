//! Tests publishing jobs, which a deployment tool runs again on every synchronisation.

use anyhow::{Result, ensure};
use jepsen_like_tests::wait::{PollResult, until};

use super::cluster::ContainerCluster;
use crate::group::TIMEOUT;

#[tokio::test(flavor = "multi_thread")]
async fn racing_jobs_all_succeed_and_their_token_cannot_be_revoked_by_hand() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    let job = |name| cluster.publish(name, "--if-empty", 0);
    tokio::try_join!(job("a"), job("b"), job("c"), job("d"))?;
    let versions = cluster.get("/v1/fleets/edge/versions").await?;
    ensure!(versions["versions"][0]["number"] == 1, "{versions}");

    // Fill the cache first: the rollback must not take its target from an entry that the next publication makes stale.
    cluster.get("/v1/fleets").await?;
    cluster.publish("two", "--yes", 0).await?;
    let output = cluster.run("config rollback", 0).await?;
    ensure!(output.contains("v1"), "{output}");

    let output = cluster.run("token revoke fleet-edge", 1).await?;
    ensure!(output.contains("fleet_token_file"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_caught_up_with_a_hotfix_undoes_no_rollback_and_misses_no_revert() -> Result<()>
{
    const JOB: &str = "--if-changed --wait";
    let cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    cluster.publish("one", JOB, 0).await?;
    cluster.publish_as_admin("hotfix", "--wait", 0).await?;
    let output = cluster.publish("one", JOB, 0).await?;
    ensure!(output.contains("the fleet serves v2"), "{output}");

    cluster.publish("hotfix", JOB, 0).await?;
    cluster.run("config rollback --wait", 0).await?;
    cluster.publish("hotfix", JOB, 0).await?;
    ensure!(pod.served_name().await? == "one");

    cluster.publish_as_admin("two", "--wait", 0).await?;
    cluster.publish("two", JOB, 0).await?;
    cluster.publish("hotfix", JOB, 1).await?;
    cluster
        .publish("hotfix", &format!("{JOB} --retry"), 0)
        .await?;
    ensure!(pod.served_name().await? == "hotfix");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_of_a_lost_history_does_not_count_as_applied() -> Result<()> {
    let mut cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    for name in ["one", "two", "three"] {
        cluster.publish(name, "--wait", 0).await?;
    }
    cluster.group.kill(0).await?;
    std::fs::remove_dir_all(cluster.group.managers[0].data_dir())?;
    cluster.group.restart(0)?;
    cluster.wait_for_node_count(1).await?;
    cluster
        .publish("four", "--if-changed --wait --timeout 3s", 4)
        .await?;
    ensure!(pod.served_name().await? == "three");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_job_respects_its_own_rollback_and_a_colleagues_fix() -> Result<()> {
    const JOB: &str = "--if-changed --wait";
    let cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    cluster.publish_as_admin("one", JOB, 0).await?;
    cluster.publish_as_admin("bad", JOB, 0).await?;
    cluster.run("config rollback --wait", 0).await?;
    cluster.publish_as_admin("bad", JOB, 0).await?;
    ensure!(pod.served_name().await? == "one");

    cluster
        .publish("aborted", "--if-changed --approval", 0)
        .await?;
    cluster.run("rollout abort --wait", 0).await?;
    cluster.publish("aborted", JOB, 3).await?;
    cluster.publish_as_admin("fix", "--wait", 0).await?;
    cluster.publish("aborted", JOB, 5).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn waiting_for_a_version_that_a_rollback_replaced_does_not_succeed() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    let _pod = cluster.start_pod("pod", &[])?;
    cluster.publish("one", "--wait", 0).await?;
    cluster.publish("two", "--wait", 0).await?;
    cluster.run("config rollback --wait", 0).await?;
    let output = cluster.run("config wait 2", 5).await?;
    ensure!(output.contains("replaced by a rollback"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unusable_licence_file_is_an_alarm_until_it_is_corrected() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    for (text, has_alarm) in [("garbage".into(), true), (cluster.issue_license(5)?, false)] {
        cluster.write_secret("license", &text)?;
        until("the alarm follows the file", TIMEOUT, || async {
            let status = cluster.get("/v1/status").await?.to_string();
            Ok(PollResult::ready_if(
                status.contains("setting-unusable") == has_alarm,
                status,
            ))
        })
        .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_job_replaces_a_version_that_no_pod_can_serve() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    cluster
        .publish("${MISSING}", "--if-empty --wait", 3)
        .await?;
    cluster.publish("good", "--if-empty --wait", 0).await?;
    pod.wait_until_serving("good").await?;
    let output = cluster.publish("later", "--if-empty", 0).await?;
    ensure!(output.contains("already has v2"), "{output}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_of_a_group_that_lost_its_data_are_an_alarm() -> Result<()> {
    let mut cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    cluster.publish("one", "--wait", 0).await?;
    pod.wait_until_serving("one").await?;
    cluster.group.kill(0).await?;
    std::fs::remove_dir_all(cluster.group.managers[0].data_dir())?;
    cluster.group.restart(0)?;
    until("the alarm names the pod", TIMEOUT, || async {
        let status = cluster.get("/v1/status").await?.to_string();
        Ok(PollResult::ready_if(
            status.contains("foreign-nodes"),
            status,
        ))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_job_that_returns_to_served_content_declares_what_that_removes() -> Result<()> {
    let cluster = ContainerCluster::start(1).await?;
    let pod = cluster.start_pod("pod", &[])?;
    cluster.publish("one", "--if-changed", 0).await?;
    pod.wait_until_serving("one").await?;
    let file = cluster.group.dir.path().join("other.json");
    let other = std::fs::read_to_string(file.with_file_name("one.json"))?;
    std::fs::write(&file, other.replace("\"/name\"", "\"/other\""))?;
    let line = format!("config publish {} --wait", file.display());
    cluster.run(&line, 0).await?;
    cluster
        .publish_as_admin("one", "--if-changed --canary 1", 0)
        .await?;
    let rollout = cluster.run("rollout show --output json", 0).await?;
    ensure!(rollout.contains("removed:GET /other"), "{rollout}");
    Ok(())
}
