//! Polls the nodes' lease status, and checks that active nodes are licensed after the faults.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::Value;
use tokio_util::sync::CancellationToken;

use super::TestFleet;
use crate::http::HttpRequest;
use crate::robustness::checker::{CheckResult, NodeLeaseSample};
use crate::wait;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Leases expire and are renewed within seconds. The rest of this timeout allows for a busy machine.
const RELICENSE_TIMEOUT: Duration = Duration::from_secs(120);

pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_millis() as u64)
}

impl TestFleet {
    /// Polls one node's lease status. The requests come from the bridge, so partitions do not affect them.
    pub(super) async fn poll_node_lease(self, node: usize, stop: CancellationToken) {
        let (api, starts) = {
            let nodes = self.nodes.lock().await;
            (nodes[node].api, nodes[node].starts.clone())
        };
        while !stop.is_cancelled() {
            let (run, asked_ms) = (starts.load(Ordering::SeqCst), now_ms());
            let status = HttpRequest::get("/v1/status")
                .send(api, REQUEST_TIMEOUT)
                .await;
            let status: Option<Value> = status.and_then(|response| response.ok()?.json()).ok();
            if let Some(status) = status {
                let lease = &status["lease"];
                self.leases.lock().samples.push(NodeLeaseSample {
                    node,
                    run,
                    asked_ms,
                    answered_ms: now_ms(),
                    licensed: status["mode"] == "cluster",
                    remaining_ms: lease["remaining_ms"].as_u64().unwrap_or(0),
                    clock_moved_ms: lease["clock_moved_ms"].as_i64().unwrap_or(0),
                    id: status["node_id"].as_str().unwrap_or_default().to_owned(),
                });
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await;
        }
    }

    /// Checks that every active node serves with the licence's limits once all faults are healed.
    pub async fn check_relicensed(&self) -> CheckResult {
        const CHECK: &str = "licensed-again";
        let all = wait::until(
            "every active node is licensed",
            RELICENSE_TIMEOUT,
            async || {
                let active = self.active_nodes().await?;
                let nodes = self.nodes.lock().await;
                for node in nodes.iter().filter(|node| active.contains(&node.name)) {
                    let status = HttpRequest::get("/v1/status")
                        .send(node.api, REQUEST_TIMEOUT)
                        .await?;
                    let status = status.ok()?.json()?;
                    if status["mode"] != "cluster" {
                        return Ok(wait::PollResult::Pending(format!(
                            "{}: {status}",
                            node.name
                        )));
                    }
                }
                Ok(wait::PollResult::Ready(active.len()))
            },
        );
        match all.await {
            Ok(count) => CheckResult::pass(CHECK, format!("{count} nodes")),
            Err(error) => CheckResult::fail(CHECK, format!("{error:#}"), Vec::new()),
        }
    }

    /// Names of the nodes that a manager shows as active.
    pub(super) async fn active_nodes(&self) -> Result<Vec<String>> {
        let manager = self.clients.members().first().copied().unwrap_or(0);
        let reply = self
            .clients
            .send(manager, HttpRequest::get("/v1/nodes"), REQUEST_TIMEOUT);
        let list = reply.await.json().unwrap_or_default();
        let nodes = list["nodes"].as_array().cloned().unwrap_or_default();
        let active_nodes = nodes.iter().filter(|it| it["state"] == "active");
        let active_nodes: Vec<_> = active_nodes
            .filter_map(|it| Some(it["name"].as_str()?.to_owned()))
            .collect();
        ensure!(!active_nodes.is_empty(), "no manager shows an active node");
        Ok(active_nodes)
    }
}
