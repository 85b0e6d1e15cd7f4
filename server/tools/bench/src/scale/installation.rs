//! Three managers with a restored history, and the simulated nodes of their fleets.

use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use hyper::Method;
use krakend_proto::join::JoinToken;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use super::fleets::{FleetPlan, NODES_PER_FLEET};
use crate::commands::ADMIN_TOKEN;
use crate::managers::ManagerGroup;
use crate::nodes::fleet_observer::{FleetObserver, NodeProgress};
use crate::nodes::simulated_node::{SampleBacklog, SimulatedNode, enrol};
use crate::nodes::{create_join_token, install_license};
use crate::process::run_to_end;
use crate::system_under_test::SystemUnderTest;

pub const MANAGERS: usize = 3;
pub const MEMORY_LIMIT_BYTES: u64 = 1_536 << 20;
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Everything stops when this is dropped.
pub struct Installation {
    nodes: JoinSet<()>,
    pub group: ManagerGroup,
    /// In the order of the plan.
    pub observers: Vec<Arc<FleetObserver>>,
}

impl Installation {
    pub async fn start(
        dir: &Path,
        program: &Path,
        backup: &Path,
        fleets: &[FleetPlan],
    ) -> Result<Self> {
        let mut installation = Self {
            nodes: JoinSet::new(),
            group: ManagerGroup::with_size(dir, program, MANAGERS)?,
            observers: Vec::new(),
        };
        installation.restore(program, backup).await?;
        install_license(&installation.group, program, fleets.len() * NODES_PER_FLEET).await?;
        for fleet in fleets {
            installation.publish(fleet, "first").await?;
            installation.start_nodes(fleet).await?;
        }
        installation.wait_for_nodes(|node| node.version > 0).await?;
        installation.confirm_budget().await?;
        Ok(installation)
    }

    async fn restore(&mut self, program: &Path, backup: &Path) -> Result<()> {
        self.group.use_token(ADMIN_TOKEN)?;
        for member in 0..MANAGERS {
            let mut settings = std::fs::File::options()
                .append(true)
                .open(self.group.settings_file(member))?;
            writeln!(settings, "memory_limit_bytes: {MEMORY_LIMIT_BYTES}")?;
        }
        let mut restore = Command::new(program);
        restore.args(["snapshot", "restore"]).arg(backup);
        run_to_end(restore.arg("--settings").arg(self.group.settings_file(0)))?;
        for member in 0..MANAGERS {
            self.start_manager(member).await?;
        }
        let started = Instant::now();
        while self.get("/v1/status").await?["voters"] != MANAGERS {
            ensure!(
                started.elapsed() < WAIT_TIMEOUT,
                "the managers do not become voters"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let levels = self.get("/v1/feature-level").await?;
        if levels["supported"] != levels["level"] {
            self.post("/v1/feature-level", &json!({"level": levels["supported"]}))
                .await?;
        }
        Ok(())
    }

    pub async fn start_manager(&mut self, member: usize) -> Result<()> {
        self.group.members_mut().start(member)?;
        let started = Instant::now();
        while !self.group.is_ready(member).await {
            self.group.members_mut().expect_running()?;
            ensure!(
                started.elapsed() < WAIT_TIMEOUT,
                "a manager does not get ready"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    pub async fn publish(&self, fleet: &FleetPlan, name: &str) -> Result<()> {
        let path = format!("/v1/fleets/{}", fleet.name);
        let parent = self.get(&path).await?["digest"]
            .as_str()
            .map(|digest| format!("\"{digest}\""));
        let precondition = parent
            .as_deref()
            .map_or(("if-none-match", "*"), |etag| ("if-match", etag));
        let document = Bytes::from(fleet.traffic.node.document(name).to_string());
        let mut leader = self.group.connection(self.group.leader().await?)?;
        let response = leader
            .send(
                Method::POST,
                &format!("{path}/versions"),
                Some(precondition),
                document,
                REQUEST_TIMEOUT,
            )
            .await;
        response?.ok().map(drop)
    }

    async fn start_nodes(&mut self, fleet: &FleetPlan) -> Result<()> {
        let token = create_join_token(&self.group, &fleet.name, NODES_PER_FLEET).await?;
        let token = JoinToken::parse(&token).map_err(|error| anyhow!("the token: {error}"))?;
        let leader = self.group.leader().await?;
        let address = self.group.node_addresses()[leader].to_string();
        let identities =
            try_join_all((0..NODES_PER_FLEET).map(|_| enrol(&token, &address))).await?;
        let observer = Arc::new(FleetObserver::default());
        for (index, identity) in identities.into_iter().enumerate() {
            let node = SimulatedNode {
                number: self.observers.len() * NODES_PER_FLEET + index,
                identity: Arc::new(identity),
                managers: self.group.node_addresses().into(),
                leader,
                samples: fleet.traffic.samples.clone(),
                backlog: SampleBacklog::of_minutes(0),
                total_backlog: Arc::default(),
                observer: observer.clone(),
                is_aligned: true,
                generation: 0,
            };
            self.nodes.spawn(node.run(None));
        }
        self.observers.push(observer);
        Ok(())
    }

    /// The restored history may exceed the budget, which then cuts it only when an admin agrees.
    async fn confirm_budget(&self) -> Result<()> {
        let budget = self.get("/v1/budget").await?;
        if budget["unconfirmed"] == true {
            let confirmation = json!({"statistics_bytes": budget["plan"]["statistics_bytes"]});
            self.post("/v1/budget/confirm", &confirmation).await?;
        }
        Ok(())
    }

    pub async fn wait_for_nodes(&self, condition: impl Fn(&NodeProgress) -> bool) -> Result<()> {
        let fleets = self
            .observers
            .iter()
            .map(|fleet| fleet.wait_for(NODES_PER_FLEET, &condition));
        let waited = tokio::time::timeout(WAIT_TIMEOUT, join_all(fleets)).await;
        waited.map(drop).context("waiting for the nodes")
    }

    pub fn acknowledged_samples(&self) -> u64 {
        let counts = self
            .observers
            .iter()
            .map(|fleet| fleet.acknowledged_samples.load(Ordering::Relaxed));
        counts.sum()
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        let body = self
            .group
            .send_to_leader(Method::GET, path, Bytes::new())
            .await;
        Ok(serde_json::from_slice(
            &body.with_context(|| format!("GET {path}"))?,
        )?)
    }

    async fn post(&self, path: &str, body: &Value) -> Result<()> {
        let response = self
            .group
            .send_to_leader(Method::POST, path, body.to_string().into())
            .await;
        response.map(drop).with_context(|| format!("POST {path}"))
    }
}
