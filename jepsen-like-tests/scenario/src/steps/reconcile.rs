//! Step 8: once the statistics windows have closed, their counts equal the requests that were sent.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use serde::Serialize;
use serde_json::Value;

use crate::ledger::now_ms;
use crate::scenario_cluster::ScenarioCluster;
use crate::statistics::{NodeReconciliation, SentRequests, compare};
use crate::wait::{PollResult, ms_since, until};

/// A window is a minute; it closes when every node has reported past its end.
const WINDOW_CLOSE_TIMEOUT: Duration = Duration::from_secs(100);

/// The result of comparing the statistics with the sent requests.
#[derive(Debug, Serialize)]
pub struct ReconciliationReport {
    /// The number of requests sent to endpoints, over all nodes.
    pub sent: u64,
    pub reported: u64,
    /// Calls that the sample backend counted itself.
    pub backend_calls: u64,
    pub backend_calls_reported: u64,
    /// The number of requests missing from the killed nodes' statistics, which is at most their last samples.
    pub lost_with_kill: u64,
    /// The time from the last request until the last window closed.
    pub closed_ms: u64,
    pub nodes: Vec<NodeReconciliation>,
}

/// Stops the traffic, waits for the windows to close, and compares the statistics with the ledger.
///
/// # Errors
/// A request was counted twice, or is missing although it was not in a killed node's last sample.
pub async fn run(cluster: &mut ScenarioCluster, from: &str) -> Result<ReconciliationReport> {
    cluster.traffic.stop().await;
    let stopped = Instant::now();
    let stopped_ms = now_ms();
    let statistics = until("every window is closed", WINDOW_CLOSE_TIMEOUT, || {
        poll_windows_closed(cluster, from, stopped_ms)
    })
    .await?;
    let closed_ms = ms_since(stopped);
    let entries = cluster.ledger.entries();
    let sent_requests = SentRequests::new(&entries);
    let mut nodes = Vec::new();
    let mut mismatches = Vec::new();
    for node in &cluster.nodes {
        match compare(&sent_requests, node, &statistics) {
            Ok(report) => nodes.push(report),
            Err(error) => mismatches.push(format!("{}: {error:#}", node.target.name)),
        }
    }
    if !mismatches.is_empty() {
        bail!("{}", mismatches.join("\n"));
    }
    let total = |key: fn(&NodeReconciliation) -> u64| nodes.iter().map(key).sum::<u64>();
    let report = ReconciliationReport {
        sent: total(|node| node.sent),
        reported: total(|node| node.reported),
        backend_calls: cluster.backend.calls().values().sum(),
        backend_calls_reported: total(|node| node.backend_calls_reported),
        lost_with_kill: total(|node| node.sent - node.reported),
        closed_ms,
        nodes,
    };
    // Validate the ledger against the backend's own count. If they differ, the ledger is not a reliable reference.
    let expected = sent_requests.backend_calls();
    ensure!(
        report.backend_calls == expected,
        "the backend counted {} calls, the requests sent make {expected}",
        report.backend_calls
    );
    Ok(report)
}

async fn poll_windows_closed(
    cluster: &ScenarioCluster,
    from: &str,
    stopped_ms: u64,
) -> Result<PollResult<Value>> {
    let to = jiff::Timestamp::now() + jiff::SignedDuration::from_secs(60);
    let statistics = cluster
        .api
        .get(&format!("/v1/statistics?fleet=default&from={from}&to={to}"))
        .await?;
    let points = statistics["points"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    // Windows that start after the traffic stopped contain no requests, so they may stay open.
    let open = points
        .iter()
        .filter(|point| point["closed"] != true && start_ms(point) <= stopped_ms)
        .count();
    let behind: Vec<_> = statistics["nodes"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|node| reported_ms(node) < stopped_ms)
        .map(|node| format!("{} until {}", node["node_id"], node["reported_until"]))
        .collect();
    let known = statistics["nodes"].as_array().map_or(0, Vec::len);
    if open == 0 && behind.is_empty() && known >= cluster.nodes.len() && !points.is_empty() {
        return Ok(PollResult::Ready(statistics));
    }
    Ok(PollResult::Pending(format!(
        "{open} of {} windows are open; {known} nodes have reported; behind: {}",
        points.len(),
        behind.join(", ")
    )))
}

fn start_ms(point: &Value) -> u64 {
    crate::statistics::time_ms(&point["start"])
}

fn reported_ms(node: &Value) -> u64 {
    crate::statistics::time_ms(&node["reported_until"])
}
