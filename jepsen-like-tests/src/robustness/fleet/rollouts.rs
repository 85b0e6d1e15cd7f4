//! The workload `rollout`: versions go through the fleet in stages while people pause, abort and overtake them.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::Result;
use rand::Rng;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{Clients, Fleet, LOOK, LOOK_EVERY, NODES, lane, taken};
use crate::http::Ask;
use crate::robustness::checker::{Finding, Obeyed};
use crate::robustness::workload::make_fleet;
use crate::wait;

/// Every deadline of a rollout may run out in turn.
const ENDS_WITHIN: Duration = Duration::from_secs(120);

/// Not `default`, whose versions are a register of the other workloads.
const FLEET: &str = "gateways";

/// Makes the fleet that the nodes join.
pub async fn own_fleet(clients: &Clients) -> Result<&'static str> {
    make_fleet(&clients.next(), FLEET, super::WITHIN).await?;
    Ok(FLEET)
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Rollouts {
    fleet: Fleet,
    looks: Arc<Mutex<Vec<Obeyed>>>,
}

fn publication(number: u64, parent: Option<&str>) -> Ask {
    let document = json!({"version": 3, "name": format!("number {number}"), "endpoints": []});
    let ask = Ask::json("POST", format!("/v1/fleets/{FLEET}/versions"), &document);
    match parent {
        Some(digest) => ask.header("if-match", format!("\"{digest}\"")),
        None => ask.header("if-none-match", "*"),
    }
}

fn steering(rollout: &Value, action: &str) -> Ask {
    let path = format!("/v1/fleets/{FLEET}/rollouts/{}/{action}", rollout["id"]);
    Ask {
        method: "POST",
        ..Ask::get(path)
    }
}

fn is_over(rollout: &Value) -> bool {
    matches!(
        rollout["phase"].as_str(),
        None | Some("complete" | "rolled_back")
    )
}

impl Rollouts {
    /// Publishes the first version and sets a policy. Without traffic there is nothing to verify.
    ///
    /// # Errors
    /// The group takes neither.
    pub async fn prepare(fleet: &Fleet) -> Result<Self> {
        let policy = json!({"canary": "1", "batches": "each:3", "max_unavailable": "2", "verify_s": 0, "node_deadline_s": 5});
        let ask = Ask::json("PUT", format!("/v1/fleets/{FLEET}/policy"), &policy);
        taken(&fleet.clients, ask, "the policy is set").await?;
        taken(
            &fleet.clients,
            publication(0, None).header("idempotency-key", "the first version"),
            "a version is published",
        )
        .await?;
        Ok(Self {
            fleet: fleet.clone(),
            looks: Arc::default(),
        })
    }

    /// Publishes and steers until `stop`, and looks at the nodes until `all_stop`.
    pub fn start(&self, stop: &CancellationToken, all_stop: &CancellationToken) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.clone().publish(stop.clone()));
        for node in 0..NODES {
            tasks.spawn(self.clone().look(node, all_stop.clone()));
        }
        tasks
    }

    async fn summary(&self, manager: usize) -> Option<Value> {
        let reply = self
            .fleet
            .clients
            .send(manager, Ask::get("/v1/fleets"), LOOK)
            .await;
        let list = reply.json()?;
        let mut fleets = list["fleets"].as_array()?.iter();
        fleets.find(|it| it["name"] == FLEET).cloned()
    }

    async fn publish(self, stop: CancellationToken) {
        let mut rng = lane(self.fleet.seed ^ 0x7011);
        for number in 1.. {
            if tokio::time::timeout(LOOK_EVERY, stop.cancelled())
                .await
                .is_ok()
            {
                return;
            }
            let members = self.fleet.clients.members();
            let manager = members[rng.random_range(0..members.len())];
            let Some(fleet) = self.summary(manager).await else {
                continue;
            };
            let rollout = &fleet["rollout"];
            let ask = match rng.random_range(0..40) {
                roll if roll == 0 || is_over(rollout) => {
                    publication(number, fleet["digest"].as_str())
                }
                1 => steering(rollout, "abort"),
                2 => steering(rollout, "pause"),
                _ if rollout["phase"] == "paused" => steering(rollout, "resume"),
                _ => continue,
            };
            // Whatever comes of it shows in the events.
            self.fleet.clients.send(manager, ask, LOOK).await;
        }
    }

    async fn applied(&self, node: usize) -> Option<Obeyed> {
        let api = self.fleet.nodes.lock().await[node].api;
        let status = Ask::get("/v1/status")
            .send(api, LOOK)
            .await
            .ok()?
            .json()
            .ok()?;
        Some(Obeyed {
            node,
            generation: status["applied"]["generation"].as_u64()?,
            version: status["applied"]["number"].as_u64()?,
        })
    }

    async fn look(self, node: usize, stop: CancellationToken) {
        let mut last = None;
        while tokio::time::timeout(LOOK_EVERY, stop.cancelled())
            .await
            .is_err()
        {
            if let Some(look) = self
                .applied(node)
                .await
                .filter(|it| last.as_ref() != Some(it))
            {
                last = Some(look.clone());
                self.looks
                    .lock()
                    .unwrap_or_else(PoisonError::into_inner)
                    .push(look);
            }
        }
    }

    pub fn looks(&self) -> Vec<Obeyed> {
        self.looks
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// After the last fault the rollout ends, and every node serves the last completed version.
    pub async fn end(&self) -> Finding {
        let ended = wait::until("the rollout ends", ENDS_WITHIN, async || {
            let manager = self.fleet.clients.members()[0];
            let Some(fleet) = self.summary(manager).await else {
                return Ok(wait::Seen::No("the manager is silent".into()));
            };
            let rollout = &fleet["rollout"];
            if rollout["phase"] == "paused" {
                self.fleet
                    .clients
                    .send(manager, steering(rollout, "resume"), LOOK)
                    .await;
            }
            for node in 0..NODES {
                let version = self.applied(node).await.map(|it| it.version);
                if !is_over(rollout) || version != fleet["completed_version"].as_u64() {
                    let text = format!("node-{} serves {version:?}: {fleet}", node + 1);
                    return Ok(wait::Seen::No(text));
                }
            }
            Ok(wait::Seen::Yes(fleet["completed_version"].to_string()))
        });
        match ended.await {
            Ok(version) => Finding::pass("rollouts-end", format!("all serve v{version}")),
            Err(error) => Finding::fail("rollouts-end", format!("{error:#}"), Vec::new()),
        }
    }
}
