//! Step 7: all managers are killed. The nodes keep serving, one restarts without any manager, and the managers recover their full
//! state.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;

use super::STEP_TIMEOUT;
use super::publish_under_traffic::run_traffic_for;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::{PollResult, ms_since, until};

/// The measurements of the outage of all managers.
#[derive(Debug, Serialize)]
pub struct ManagerOutageReport {
    /// The number of requests served while no manager was running.
    pub requests_without_managers: u64,
    /// The time from starting a node without any manager until it served requests.
    pub node_served_ms: u64,
    /// The time from restarting the managers until a leader was elected.
    pub leader_ms: u64,
    /// The time from restarting the managers until every node was active again.
    pub nodes_active_ms: u64,
    pub versions: usize,
    pub failed: u64,
}

/// Kills all managers, restarts a node during the outage, and then restarts the managers.
///
/// # Errors
/// A request fails, a node does not serve, or state is lost.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<ManagerOutageReport> {
    let failed_before = cluster.ledger.failed_requests();
    let completed_before = cluster.ledger.completed_requests();
    for manager in &mut cluster.managers {
        manager.kill().await?;
    }
    run_traffic_for(Duration::from_secs(2)).await;
    let node_served_ms = restart_node(cluster, 0).await?;
    run_traffic_for(Duration::from_secs(2)).await;
    let requests_without_managers = cluster.ledger.completed_requests() - completed_before;
    cluster.expect_no_failures_since(failed_before)?;

    let start = Instant::now();
    for manager in &mut cluster.managers {
        manager.start()?;
    }
    cluster.wait_for_leader(None, STEP_TIMEOUT).await?;
    let leader_ms = ms_since(start);
    let versions = expect_state_intact(cluster).await?;
    for index in 0..cluster.nodes.len() {
        cluster
            .wait_for_node_state(index, "active", STEP_TIMEOUT)
            .await?;
    }
    let nodes_active_ms = ms_since(start);
    cluster.expect_no_failures_since(failed_before)?;
    Ok(ManagerOutageReport {
        requests_without_managers,
        node_served_ms,
        leader_ms,
        nodes_active_ms,
        versions,
        failed: 0,
    })
}

/// Restarts a node while no manager is running. Returns the milliseconds until it serves again.
async fn restart_node(cluster: &mut ScenarioCluster, index: usize) -> Result<u64> {
    let target = cluster.nodes[index].target.clone();
    cluster.traffic.mark_stopping(index);
    cluster.nodes[index].process()?.terminate()?;
    let status = cluster.nodes[index]
        .process()?
        .wait(Duration::from_secs(20))
        .await?;
    ensure!(
        status.code() == Some(0),
        "{} ended with {status} after SIGTERM instead of 0",
        target.name
    );
    cluster.traffic.remove(index).await;
    let start = Instant::now();
    cluster.nodes[index].start()?;
    cluster
        .wait_until_serves(&target, cluster.digests.len() as u64, STEP_TIMEOUT)
        .await?;
    let served_ms = ms_since(start);
    cluster.traffic.add(target);
    Ok(served_ms)
}

async fn expect_state_intact(cluster: &ScenarioCluster) -> Result<usize> {
    let list = until("the managers answer", STEP_TIMEOUT, || async {
        Ok(PollResult::Ready(
            cluster.api.get("/v1/fleets/default/versions").await?,
        ))
    })
    .await?;
    let list = list["versions"].as_array().context("no list of versions")?;
    let digests: Vec<_> = list
        .iter()
        .rev()
        .filter_map(|version| version["digest"].as_str())
        .collect();
    ensure!(
        digests == cluster.digests,
        "the versions are {digests:?} instead of {:?}",
        cluster.digests
    );
    let license = cluster.api.get("/v1/license").await?;
    ensure!(
        license["max_nodes"] == cluster.options.nodes,
        "the licence is lost: {license}"
    );
    for index in 0..cluster.nodes.len() {
        cluster.node_status(index).await?;
    }
    Ok(digests.len())
}
