//! The `access` workload, which creates and revokes API keys and tokens while it tries them on every node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use rand::RngExt;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{GATEWAY_FLEET, NODE_COUNT, POLL_INTERVAL, REQUEST_TIMEOUT, TestFleet, node_rng};
use crate::http::HttpRequest;
use crate::robustness::checker::{AccessProbe, CheckResult, RevocationStatus, check_revocations};
use crate::robustness::history::write_json_lines;
use crate::tokens;
use crate::wait::{self, PollResult};

pub(super) const GATEWAY_PORT: u16 = 8080;
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How often the confirmations of one revocation are read, at most.
const MAX_STATUS_READS: usize = 5;
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);

/// An API key or a token.
#[derive(Clone, Debug)]
pub(super) struct Credential {
    pub name: String,
    /// The endpoint that checks it.
    path: &'static str,
    secret: String,
    /// `None` while the outcome of its revocation is unknown.
    is_valid: Option<bool>,
}

#[derive(Debug, Default)]
struct AccessHistory {
    credentials: Vec<Credential>,
    probes: Vec<AccessProbe>,
    statuses: Vec<RevocationStatus>,
}

#[derive(Clone, Debug)]
pub struct AccessWorkload {
    fleet: TestFleet,
    history: Arc<Mutex<AccessHistory>>,
}

/// The endpoints that every version has. Their backend is the gateway's own health path.
pub(super) fn endpoints(key_dir: &Path) -> Value {
    let backend =
        json!([{"host": [format!("http://127.0.0.1:{GATEWAY_PORT}")], "url_pattern": "/__health"}]);
    json!([
        {"endpoint": "/key", "backend": backend, "extra_config": {"auth/api-keys": {}}},
        {"endpoint": "/token", "backend": backend, "extra_config": {"auth/validator": tokens::validator(key_dir)}},
    ])
}

fn fleet_path(resource: &str) -> String {
    format!("/v1/fleets/{GATEWAY_FLEET}/{resource}")
}

impl AccessWorkload {
    pub fn new(fleet: &TestFleet) -> Self {
        Self {
            fleet: fleet.clone(),
            history: Arc::default(),
        }
    }

    /// Changes credentials until `stop`, and tries them until `all_stop`.
    pub fn start(&self, stop: &CancellationToken, all_stop: &CancellationToken) -> JoinSet<()> {
        let mut tasks = JoinSet::new();
        let (workload, stop) = (self.clone(), stop.clone());
        tasks.spawn(async move {
            if let Some(Err(error)) = stop.run_until_cancelled(workload.change()).await {
                eprintln!("the changes of keys ended: {error:#}");
            }
        });
        for node in 0..NODE_COUNT {
            let (workload, stop) = (self.clone(), all_stop.clone());
            tasks.spawn(async move {
                stop.run_until_cancelled(workload.probe_forever(node)).await;
            });
        }
        tasks
    }

    fn now_ns(&self) -> u64 {
        self.fleet.clients.recorder.clock.now_ns()
    }

    /// Sends a request to one manager after another, until one accepts it.
    pub(super) async fn send_until_accepted(&self, request: HttpRequest) -> Value {
        let clients = &self.fleet.clients;
        let key = format!("access-{}", clients.unique_value());
        let request = request.header("idempotency-key", key);
        loop {
            for manager in clients.members() {
                let response = clients.send(manager, request.clone(), REQUEST_TIMEOUT);
                if let Some(json) = response.await.json() {
                    return json;
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Keys and tokens take turns, and every fifth credential stays valid.
    async fn change(&self) -> Result<()> {
        for number in 0.. {
            let (credential, revocation) = self.create(number).await?;
            let name = credential.name.clone();
            self.history.lock().credentials.push(credential);
            tokio::time::sleep(2 * POLL_INTERVAL).await;
            if number % 5 == 4 {
                continue;
            }
            self.history.lock().credentials[number].is_valid = None;
            let revoked = self.send_until_accepted(revocation).await;
            self.history.lock().credentials[number].is_valid = Some(false);
            self.read_confirmations(&name, &revoked["revision"]).await?;
        }
        Ok(())
    }

    /// Returns a new credential, and the request that revokes it.
    pub(super) async fn create(&self, number: usize) -> Result<(Credential, HttpRequest)> {
        let is_key = number.is_multiple_of(2);
        let name = format!("{}-{number}", if is_key { "key" } else { "token" });
        let (path, secret, revocation) = if is_key {
            let create = HttpRequest::json("POST", fleet_path("api-keys"), &json!({"name": name}));
            let created = self.send_until_accepted(create).await;
            let revocation = HttpRequest {
                method: "DELETE",
                ..HttpRequest::get(fleet_path(&format!("api-keys/{name}")))
            };
            let key = created["key"].as_str().context("a key")?;
            ("/key", key.to_owned(), revocation)
        } else {
            let body = json!({"claim": "jti", "value": name});
            let revocation = HttpRequest::json("POST", fleet_path("revocations"), &body);
            ("/token", tokens::sign(&json!({"jti": name}))?, revocation)
        };
        let credential = Credential {
            name,
            path,
            secret,
            is_valid: Some(true),
        };
        Ok((credential, revocation))
    }

    async fn read_confirmations(&self, credential: &str, revision: &Value) -> Result<()> {
        let path = fleet_path(&format!("access-status?revision={revision}"));
        for _ in 0..MAX_STATUS_READS {
            let status = self.send_until_accepted(HttpRequest::get(&path)).await;
            let named = ["pending", "departed"]
                .into_iter()
                .filter_map(|it| status[it].as_array())
                .flatten();
            let index = |node: &Value| {
                let number = node["node_name"].as_str()?.strip_prefix("node-")?;
                number.parse::<usize>().ok()?.checked_sub(1)
            };
            let pending: Option<BTreeSet<_>> = named.map(index).collect();
            let status = RevocationStatus {
                credential: credential.into(),
                received_ns: self.now_ns(),
                pending: pending.with_context(|| format!("an unknown node in {status}"))?,
            };
            let is_complete = status.pending.is_empty();
            self.history.lock().statuses.push(status);
            if is_complete {
                break;
            }
            tokio::time::sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    }

    pub(super) async fn gateway_address(&self, node: usize) -> SocketAddr {
        SocketAddr::new(self.fleet.nodes.lock().await[node].api.ip(), GATEWAY_PORT)
    }

    /// Returns whether the node accepts the credential, or `None` if it does not serve.
    pub(super) async fn probe(
        &self,
        node: usize,
        address: SocketAddr,
        credential: &Credential,
    ) -> Option<bool> {
        let bearer = format!("Bearer {}", credential.secret);
        let request = HttpRequest::get(credential.path).header("authorization", bearer);
        let sent_ns = self.now_ns();
        let response = request.send(address, REQUEST_TIMEOUT).await.ok()?;
        let is_accepted = match response.status.as_u16() {
            200 => true,
            401 => false,
            _ => return None,
        };
        self.history.lock().probes.push(AccessProbe {
            node,
            credential: credential.name.clone(),
            sent_ns,
            is_accepted,
        });
        Some(is_accepted)
    }

    /// Prefers the newest credentials, whose revocations a node is most likely to lose.
    async fn probe_forever(&self, node: usize) {
        let mut rng = node_rng(self.fleet.seed ^ (0xacce55 + node as u64));
        let address = self.gateway_address(node).await;
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let credential = {
                let all = &self.history.lock().credentials;
                let window = if rng.random_bool(0.7) { 4 } else { usize::MAX };
                let age = rng.random_range(0..window.min(all.len()).max(1));
                all.iter().rev().nth(age).cloned()
            };
            if let Some(credential) = credential {
                self.probe(node, address, &credential).await;
            }
        }
    }

    /// Checks that after the last fault, every node rejects exactly the revoked credentials.
    pub async fn check_catch_up(&self) -> CheckResult {
        let credentials = self.history.lock().credentials.clone();
        let agreed = wait::until("all nodes catch up", CATCH_UP_TIMEOUT, async || {
            for node in 0..NODE_COUNT {
                let address = self.gateway_address(node).await;
                for credential in credentials.iter().filter(|it| it.is_valid.is_some()) {
                    let accepts = self.probe(node, address, credential).await;
                    if accepts != credential.is_valid {
                        let text =
                            format!("node-{} accepts {}: {accepts:?}", node + 1, credential.name);
                        return Ok(PollResult::Pending(text));
                    }
                }
            }
            Ok(PollResult::Ready(()))
        });
        match agreed.await {
            Ok(()) => CheckResult::pass(
                "revocations-end",
                format!("all agree on {} keys and tokens", credentials.len()),
            ),
            Err(error) => CheckResult::fail("revocations-end", format!("{error:#}"), Vec::new()),
        }
    }

    /// Writes the history to files in `dir`, and checks it.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn check_history(&self, dir: &Path) -> Result<CheckResult> {
        let history = self.history.lock();
        write_json_lines(&dir.join("access-probes.jsonl"), &history.probes)?;
        write_json_lines(&dir.join("access-statuses.jsonl"), &history.statuses)?;
        Ok(check_revocations(&history.probes, &history.statuses))
    }
}
