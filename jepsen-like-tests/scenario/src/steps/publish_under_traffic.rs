//! Step 4: a second version is published under steady traffic, and no request fails.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::STEP_TIMEOUT;
use super::publish_first::publish_next;
use crate::scenario_cluster::ScenarioCluster;
use crate::wait::ms_since;

/// The requests, over all nodes, that are served before the publication and again after the switch.
const REQUESTS_AROUND_SWITCH: u64 = 600;

/// The measurements of publishing under traffic.
#[derive(Debug, Serialize)]
pub struct PublicationUnderTrafficReport {
    pub version: u64,
    /// The time from publication until every node acknowledged and served the version.
    pub served_ms: u64,
    /// The number of requests completed during the step.
    pub requests: u64,
    pub requests_per_s: f64,
    pub failed: u64,
}

/// Starts the traffic, and publishes version 2 while it flows.
///
/// # Errors
/// A request fails, too few requests are served, or a node does not apply the version.
pub async fn run(cluster: &mut ScenarioCluster) -> Result<PublicationUnderTrafficReport> {
    let targets: Vec<_> = cluster
        .nodes
        .iter()
        .map(|node| node.target.clone())
        .collect();
    for target in targets {
        cluster.traffic.add(target);
    }
    let failed_before = cluster.ledger.failed_requests();
    let completed_before = cluster.ledger.completed_requests();
    let start = Instant::now();
    serve_requests(cluster).await?;
    let published = Instant::now();
    let version = publish_next(cluster).await?;
    cluster.wait_until_all_serve(version, STEP_TIMEOUT).await?;
    let served_ms = ms_since(published);
    serve_requests(cluster).await?;
    let requests = cluster.ledger.completed_requests() - completed_before;
    let requests_per_s = (requests as f64 / start.elapsed().as_secs_f64()).round();
    cluster.expect_no_failures_since(failed_before)?;
    Ok(PublicationUnderTrafficReport {
        version,
        served_ms,
        requests,
        requests_per_s,
        failed: 0,
    })
}

async fn serve_requests(cluster: &ScenarioCluster) -> Result<()> {
    let target = cluster.ledger.completed_requests() + REQUESTS_AROUND_SWITCH;
    let deadline = Instant::now() + STEP_TIMEOUT;
    run_traffic_for(Duration::from_secs(3)).await;
    while cluster.ledger.completed_requests() < target {
        ensure!(
            Instant::now() < deadline,
            "fewer than {REQUESTS_AROUND_SWITCH} requests were served in {STEP_TIMEOUT:?}"
        );
        run_traffic_for(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Lets the traffic run for `time`. This sleep is an observation period, not a wait for a condition.
pub(crate) async fn run_traffic_for(time: Duration) {
    tokio::time::sleep(time).await;
}
