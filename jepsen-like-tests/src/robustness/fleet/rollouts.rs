//! The `rollout` workload, which runs staged rollouts while randomly pausing, aborting and superseding them.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{
    GATEWAY_FLEET, NODE_COUNT, POLL_INTERVAL, REQUEST_TIMEOUT, TestFleet, node_rng,
    setup::send_until_accepted,
};
use crate::http::HttpRequest;
use crate::robustness::checker::{AppliedOrder, CheckResult};
use crate::wait;

/// Long enough for every deadline of a rollout to expire in sequence.
const COMPLETION_TIMEOUT: Duration = Duration::from_secs(120);

/// Drives staged rollouts, and records the orders that the nodes apply.
#[derive(Clone, Debug)]
pub struct RolloutWorkload {
    fleet: TestFleet,
    samples: Arc<Mutex<Vec<AppliedOrder>>>,
}

fn control_request(rollout: &Value, action: &str) -> HttpRequest {
    let path = format!(
        "/v1/fleets/{GATEWAY_FLEET}/rollouts/{}/{action}",
        rollout["id"]
    );
    HttpRequest {
        method: "POST",
        ..HttpRequest::get(path)
    }
}

fn is_finished(rollout: &Value) -> bool {
    matches!(
        rollout["phase"].as_str(),
        None | Some("complete" | "rolled_back")
    )
}

impl RolloutWorkload {
    /// Sets a rollout policy. It skips verification, because there is no traffic.
    ///
    /// # Errors
    /// The group does not accept the policy.
    pub async fn prepare(fleet: &TestFleet) -> Result<Self> {
        let policy = json!({"canary": "1", "batches": "each:3", "max_unavailable": "2", "verify_s": 0, "node_deadline_s": 5});
        let request =
            HttpRequest::json("PUT", format!("/v1/fleets/{GATEWAY_FLEET}/policy"), &policy);
        send_until_accepted(&fleet.clients, request, "the policy is set").await?;
        Ok(Self {
            fleet: fleet.clone(),
            samples: Arc::default(),
        })
    }

    /// Publishes versions and controls their rollouts until `stop`, and polls the nodes until `all_stop`.
    pub fn start(&self, stop: &CancellationToken, all_stop: &CancellationToken) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().publish(stop.clone()));
        for node in 0..NODE_COUNT {
            tasks.spawn(self.clone().poll_node(node, all_stop.clone()));
        }
        tasks
    }

    async fn fleet_summary(&self, manager: usize) -> Option<Value> {
        let reply = self
            .fleet
            .clients
            .send(manager, HttpRequest::get("/v1/fleets"), REQUEST_TIMEOUT)
            .await;
        let list = reply.json()?;
        let mut fleets = list["fleets"].as_array()?.iter();
        fleets.find(|it| it["name"] == GATEWAY_FLEET).cloned()
    }

    async fn publish(self, stop: CancellationToken) {
        let mut rng = node_rng(self.fleet.seed ^ 0x7011);
        for number in 1.. {
            if tokio::time::timeout(POLL_INTERVAL, stop.cancelled())
                .await
                .is_ok()
            {
                return;
            }
            let members = self.fleet.clients.members();
            let manager = members[rng.random_range(0..members.len())];
            let Some(fleet) = self.fleet_summary(manager).await else {
                continue;
            };
            let rollout = &fleet["rollout"];
            let request = match rng.random_range(0..40) {
                roll if roll == 0 || is_finished(rollout) => {
                    self.fleet.publish_request(number, fleet["digest"].as_str())
                }
                1 => control_request(rollout, "abort"),
                2 => control_request(rollout, "pause"),
                _ if rollout["phase"] == "paused" => control_request(rollout, "resume"),
                _ => continue,
            };
            // The response is ignored, because the events record the outcome.
            self.fleet
                .clients
                .send(manager, request, REQUEST_TIMEOUT)
                .await;
        }
    }

    async fn applied_order(&self, node: usize) -> Option<AppliedOrder> {
        let api = self.fleet.nodes.lock().await[node].api;
        let status = HttpRequest::get("/v1/status")
            .send(api, REQUEST_TIMEOUT)
            .await
            .ok()?
            .json()
            .ok()?;
        Some(AppliedOrder {
            node,
            generation: status["applied"]["generation"].as_u64()?,
            version: status["applied"]["number"].as_u64()?,
        })
    }

    async fn poll_node(self, node: usize, stop: CancellationToken) {
        let mut last = None;
        while tokio::time::timeout(POLL_INTERVAL, stop.cancelled())
            .await
            .is_err()
        {
            if let Some(sample) = self
                .applied_order(node)
                .await
                .filter(|it| last.as_ref() != Some(it))
            {
                last = Some(sample.clone());
                self.samples.lock().push(sample);
            }
        }
    }

    pub fn samples(&self) -> Vec<AppliedOrder> {
        self.samples.lock().clone()
    }

    /// Checks that the rollout finishes after the last fault, and that every node serves the last completed version.
    pub async fn check_completion(&self) -> CheckResult {
        let ended = wait::until("the rollout ends", COMPLETION_TIMEOUT, async || {
            let manager = self.fleet.clients.members()[0];
            let Some(fleet) = self.fleet_summary(manager).await else {
                return Ok(wait::PollResult::Pending("the manager is silent".into()));
            };
            let rollout = &fleet["rollout"];
            if rollout["phase"] == "paused" {
                self.fleet
                    .clients
                    .send(manager, control_request(rollout, "resume"), REQUEST_TIMEOUT)
                    .await;
            }
            for node in 0..NODE_COUNT {
                let version = self.applied_order(node).await.map(|it| it.version);
                if !is_finished(rollout) || version != fleet["completed_version"].as_u64() {
                    let text = format!("node-{} serves {version:?}: {fleet}", node + 1);
                    return Ok(wait::PollResult::Pending(text));
                }
            }
            Ok(wait::PollResult::Ready(
                fleet["completed_version"].to_string(),
            ))
        });
        match ended.await {
            Ok(version) => CheckResult::pass("rollouts-end", format!("all serve v{version}")),
            Err(error) => CheckResult::fail("rollouts-end", format!("{error:#}"), Vec::new()),
        }
    }
}
