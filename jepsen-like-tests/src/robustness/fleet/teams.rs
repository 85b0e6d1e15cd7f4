//! The `teams` workload, in which teams publish, cancel and roll back while the platform publishes too.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::access::GATEWAY_PORT;
use super::{
    GATEWAY_FLEET, NODE_COUNT, POLL_INTERVAL, REQUEST_TIMEOUT, RolloutWorkload, TestFleet, node_rng,
};
use crate::http::{HttpRequest, HttpResponse};
use crate::robustness::checker::{CheckResult, TeamEvent, TeamStep, check_teams};
use crate::robustness::history::write_json_lines;
use crate::robustness::workload::SendOutcome;
use crate::wait::{self, PollResult};

const TEAM_COUNT: usize = 5;
const PLATFORM_INTERVAL: Duration = Duration::from_secs(15);
/// Long enough for a batch to be bisected after the last fault.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(240);

pub struct TeamWorkload {
    pipelines: JoinSet<Result<TeamPipeline>>,
    _platform: JoinSet<()>,
}

struct TeamPipeline {
    fleet: TestFleet,
    team: usize,
    last_content: u64,
    events: Vec<TeamEvent>,
}

fn fleet_path(resource: &str) -> String {
    format!("/v1/fleets/{GATEWAY_FLEET}/{resource}")
}

/// Repeats a request under one idempotency key, until a manager accepts or rejects it.
async fn send_until_decided(fleet: &TestFleet, request: HttpRequest) -> HttpResponse {
    let clients = &fleet.clients;
    let request = request.header(
        "idempotency-key",
        format!("teams-{}", clients.unique_value()),
    );
    loop {
        for manager in clients.members() {
            if let SendOutcome::Response(response) = clients
                .send(manager, request.clone(), REQUEST_TIMEOUT)
                .await
                && !response.status.is_server_error()
            {
                return response;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn read(fleet: &TestFleet, resource: &str) -> Result<Value> {
    send_until_decided(fleet, HttpRequest::get(fleet_path(resource)))
        .await
        .ok()?
        .json()
}

impl TeamWorkload {
    /// # Errors
    /// The group does not accept the policy or a team.
    pub async fn start(fleet: &TestFleet, stop: &CancellationToken) -> Result<Self> {
        RolloutWorkload::prepare(fleet).await?;
        let mut pipelines = JoinSet::new();
        for team in 0..TEAM_COUNT {
            let grant = json!({"prefixes": [format!("/team-{team}")], "hosts": ["127.0.0.1"]});
            let request =
                HttpRequest::json("PUT", fleet_path(&format!("teams/team-{team}")), &grant);
            send_until_decided(fleet, request).await.ok()?;
            let pipeline = TeamPipeline {
                fleet: fleet.clone(),
                team,
                last_content: 0,
                events: Vec::new(),
            };
            pipelines.spawn(pipeline.run(stop.clone()));
        }
        let mut platform = JoinSet::new();
        let publishing = stop
            .clone()
            .run_until_cancelled_owned(publish_as_platform(fleet.clone()));
        platform.spawn(async move {
            publishing.await;
        });
        Ok(Self {
            pipelines,
            _platform: platform,
        })
    }

    /// Waits for the outcome of every publication, writes the history to `dir`, and checks it.
    ///
    /// # Errors
    /// A file cannot be written.
    pub async fn check(self, dir: &Path) -> Result<CheckResult> {
        let drained = async {
            let mut steps = Vec::new();
            for pipeline in self.pipelines.join_all().await {
                let mut pipeline = pipeline?;
                let content = pipeline.observe().await?;
                pipeline.wait_until_nodes_serve(content).await?;
                let team = pipeline.team;
                steps.extend(
                    pipeline
                        .events
                        .into_iter()
                        .map(|event| TeamStep { team, event }),
                );
            }
            anyhow::Ok(steps)
        };
        let steps = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
        match steps.context("a publication has no outcome").flatten() {
            Ok(steps) => {
                write_json_lines(&dir.join("team-steps.jsonl"), &steps)?;
                Ok(check_teams(&steps))
            }
            Err(error) => Ok(CheckResult::fail("teams", format!("{error:#}"), Vec::new())),
        }
    }
}

/// The platform's documents have no team's endpoints, and interrupt their batches.
async fn publish_as_platform(fleet: TestFleet) {
    for number in 1_000_000..u64::MAX {
        tokio::time::sleep(PLATFORM_INTERVAL).await;
        if let Ok(list) = read(&fleet, "versions?limit=1").await {
            let request = fleet.publish_request(number, list["versions"][0]["digest"].as_str());
            send_until_decided(&fleet, request).await;
        }
    }
}

impl TeamPipeline {
    async fn run(mut self, stop: CancellationToken) -> Result<Self> {
        let mut rng = node_rng(self.fleet.seed ^ (0x7ea5 + self.team as u64));
        while !stop.is_cancelled() {
            let delay = Duration::from_millis(rng.random_range(0..1_500));
            match rng.random_range(0..12) {
                0 => self.roll_back().await?,
                action => {
                    let mut published = vec![self.publish().await?];
                    tokio::time::sleep(delay).await;
                    match action {
                        1 => drop(
                            self.post(
                                &format!("publications/{}/cancel", published[0].id),
                                &json!({}),
                            )
                            .await,
                        ),
                        2 | 3 => published.push(self.publish().await?),
                        _ => {}
                    }
                    for publication in published {
                        self.wait_for_outcome(publication).await?;
                    }
                }
            }
            self.observe().await?;
            tokio::time::sleep(delay).await;
            self.observe().await?;
        }
        Ok(self)
    }

    async fn post(&self, resource: &str, body: &Value) -> HttpResponse {
        send_until_decided(
            &self.fleet,
            HttpRequest::json("POST", fleet_path(resource), body),
        )
        .await
    }

    fn endpoint(&self, content: u64) -> String {
        format!("/team-{}/{content}", self.team)
    }

    async fn publish(&mut self) -> Result<AcknowledgedPublication> {
        self.last_content += 1;
        let backend = json!([{"host": [format!("http://127.0.0.1:{GATEWAY_PORT}")], "url_pattern": "/__health"}]);
        let document = json!({"endpoints": [{"endpoint": self.endpoint(self.last_content), "backend": backend}]});
        let resource = format!("teams/team-{}/publications", self.team);
        let receipt = self.post(&resource, &document).await.ok()?.json()?;
        Ok(AcknowledgedPublication {
            id: receipt["publication"]["id"]
                .as_u64()
                .context("a publication's id")?,
            content: self.last_content,
        })
    }

    async fn roll_back(&mut self) -> Result<()> {
        let response = self
            .post(&format!("teams/team-{}/rollback", self.team), &json!({}))
            .await;
        // There is nothing to roll back, or a batch has completed meanwhile.
        if response.status != 409 {
            response.ok()?;
            self.events.push(TeamEvent::RolledBack);
        }
        Ok(())
    }

    async fn wait_for_outcome(&mut self, acknowledged: AcknowledgedPublication) -> Result<()> {
        let event = loop {
            let publication =
                read(&self.fleet, &format!("publications/{}", acknowledged.id)).await?;
            match publication["status"].as_str() {
                Some("served") => break TeamEvent::Served(acknowledged.content),
                Some("failed" | "cancelled" | "superseded") => {
                    break TeamEvent::Dropped(acknowledged.content);
                }
                Some("queued" | "rolling_out") => tokio::time::sleep(POLL_INTERVAL).await,
                _ => bail!("nothing in this run leads to {publication}"),
            }
        };
        self.events.push(event);
        Ok(())
    }

    /// Records and returns the team's content in the serving version.
    async fn observe(&mut self) -> Result<u64> {
        let serving = read(&self.fleet, "versions?limit=1").await?["serving_version"].clone();
        let document = read(&self.fleet, &format!("versions/{serving}/document")).await?;
        let prefix = format!("/team-{}/", self.team);
        let endpoints = document["endpoints"].as_array().into_iter().flatten();
        let own = Vec::from_iter(
            endpoints.filter_map(|endpoint| endpoint["endpoint"].as_str()?.strip_prefix(&prefix)),
        );
        ensure!(
            own.len() <= 1,
            "v{serving} mixes publications of {prefix}: {own:?}"
        );
        let content = own.first().map_or(Ok(0), |content| content.parse())?;
        self.events.push(TeamEvent::Observed(content));
        Ok(content)
    }

    async fn wait_until_nodes_serve(&self, content: u64) -> Result<()> {
        if content == 0 {
            return Ok(());
        }
        let path = self.endpoint(content);
        for node in 0..NODE_COUNT {
            let address =
                SocketAddr::new(self.fleet.nodes.lock().await[node].api.ip(), GATEWAY_PORT);
            wait::until(
                &format!("node-{} serves {path}", node + 1),
                DRAIN_TIMEOUT,
                async || {
                    let status = HttpRequest::get(&path)
                        .send(address, REQUEST_TIMEOUT)
                        .await?
                        .status;
                    Ok(PollResult::ready_if(status == 200, status))
                },
            )
            .await?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
struct AcknowledgedPublication {
    id: u64,
    content: u64,
}
