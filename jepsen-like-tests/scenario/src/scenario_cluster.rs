//! The managers, nodes, backend and traffic of a scenario run, and how they are wired together.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::api::ApiClient;
use crate::backend::SampleBackend;
use crate::ledger::RequestLedger;
use crate::log_lines;
use crate::managers::{self, ManagerProcess};
use crate::nodes::{self, NodeProcess};
use crate::options::ScenarioOptions;
use crate::traffic::{TrafficGenerator, TrafficTarget};
use crate::wait::{PollResult, until};

/// The number of managers in the group.
pub const MANAGER_COUNT: usize = 3;
/// The grace period after which an unreachable node is marked down. Shorter than the default of sixty seconds, to speed up the
/// scenario.
pub const GRACE_S: u64 = 5;
/// Requests per second over all nodes.
pub const REQUESTS_PER_S: u64 = 330;

/// All processes of a scenario run. Dropping the cluster kills them.
#[derive(Debug)]
pub struct ScenarioCluster {
    pub options: ScenarioOptions,
    pub managers: Vec<ManagerProcess>,
    pub nodes: Vec<NodeProcess>,
    /// The extra node that is rejected for lack of a seat.
    pub rejected_node: Option<NodeProcess>,
    pub backend: SampleBackend,
    pub ledger: RequestLedger,
    pub traffic: TrafficGenerator,
    /// The API client. It is usable only after the group has formed.
    pub api: ApiClient,
    /// Digests of the versions published so far, oldest first.
    pub digests: Vec<String>,
    spare_node_ports: Vec<[u16; nodes::PORTS_PER_NODE]>,
}

impl ScenarioCluster {
    /// Chooses ports and writes settings. Only the sample backend is started.
    ///
    /// # Errors
    /// The directory is not empty or not writable, a binary is missing, or too few ports are free.
    pub async fn prepare(
        mut options: ScenarioOptions,
        dashboard_port: Option<u16>,
    ) -> Result<Self> {
        std::fs::create_dir_all(&options.dir)
            .with_context(|| format!("make {}", options.dir.display()))?;
        options.dir = options.dir.canonicalize()?;
        if std::fs::read_dir(&options.dir)?.next().is_some() {
            bail!(
                "{} is not empty: name a new directory with --dir",
                options.dir.display()
            );
        }
        let node_count = options.nodes + 1;
        let ports = crate::ports::reserve_many(
            MANAGER_COUNT * managers::PORTS_PER_MANAGER + node_count * nodes::PORTS_PER_NODE + 1,
        )?;
        let (backend_port, ports) = ports.split_first().context("no ports")?;
        let (for_managers, for_nodes) = ports.split_at(MANAGER_COUNT * managers::PORTS_PER_MANAGER);
        let program = options.binary_path("krakend-cluster-manager")?;
        let mut managers = Vec::new();
        for (index, ports) in for_managers.as_chunks().0.iter().enumerate() {
            let mut ports = *ports;
            if let (0, Some(port)) = (index, dashboard_port) {
                ports[0] = crate::ports::prefer(port, ports[0]);
            }
            managers.push(ManagerProcess::new(
                index + 1,
                &options.dir,
                &program,
                ports,
            )?);
        }
        let peers: Vec<_> = managers
            .iter()
            .map(|manager| manager.peer_address)
            .collect();
        let secret = options.dir.join("group-secret");
        managers::write_secret(&secret)?;
        for manager in &managers {
            manager.configure(&peers, &secret, GRACE_S)?;
        }
        let ledger = RequestLedger::default();
        Ok(Self {
            traffic: TrafficGenerator::new(ledger.clone(), REQUESTS_PER_S, options.nodes),
            ledger,
            backend: SampleBackend::start(*backend_port).await?,
            api: ApiClient::new(Vec::new(), String::new()),
            managers,
            nodes: Vec::new(),
            rejected_node: None,
            digests: Vec::new(),
            spare_node_ports: for_nodes.as_chunks().0.to_vec(),
            options,
        })
    }

    /// Waits for the admin token, which every manager writes once the group has formed, and creates the API client.
    ///
    /// # Errors
    /// The token does not appear within `timeout`.
    pub async fn wait_for_admin_token(&mut self, timeout: Duration) -> Result<()> {
        let mut token = String::new();
        for manager in &self.managers {
            let file = manager.admin_token_path();
            let description = format!("the admin's token in {}", file.display());
            token = until(&description, timeout, || async {
                let text = std::fs::read_to_string(&file)?.trim().to_owned();
                Ok(if text.is_empty() {
                    PollResult::Pending("an empty file".into())
                } else {
                    PollResult::Ready(text)
                })
            })
            .await?;
        }
        self.api = ApiClient::new(
            self.managers.iter().map(|manager| manager.http).collect(),
            token,
        );
        Ok(())
    }

    /// Issues a licence for `max_nodes` with the CLI, and installs it.
    ///
    /// # Errors
    /// The command fails, or the licence is rejected.
    pub async fn install_license(&self, max_nodes: usize) -> Result<()> {
        let mut command = Command::new(self.options.binary_path("krakend-cluster-manager")?);
        command.args([
            "license",
            "issue",
            "--subscriber",
            "Sample",
            "--days",
            "365",
        ]);
        command
            .args(["--max-nodes", &max_nodes.to_string(), "--secret-file"])
            .arg(self.options.dir.join("group-secret"));
        let output = command
            .output()
            .context("run `krakend-cluster-manager license issue`")?;
        if !output.status.success() {
            bail!(
                "`license issue` ended with {}: {}",
                output.status,
                String::from_utf8_lossy(&output.stderr)
            );
        }
        self.api
            .install_license(String::from_utf8_lossy(&output.stdout).trim())
            .await
    }

    /// Prepares the next node. Consecutive nodes use different managers as their seed.
    ///
    /// # Errors
    /// No reserved ports are left, or a file cannot be written.
    pub fn prepare_node(&mut self, index: usize) -> Result<NodeProcess> {
        self.prepare_named_node(
            index,
            format!("node-{}", index + 1),
            &self.join_token_file(),
        )
    }

    pub(crate) fn prepare_named_node(
        &mut self,
        index: usize,
        name: String,
        join_token: &Path,
    ) -> Result<NodeProcess> {
        let ports = self
            .spare_node_ports
            .pop()
            .context("no ports left for another node")?;
        let seed = self.managers[index % self.managers.len()].node_address;
        NodeProcess::named(name, index, &self.options, seed, join_token, ports)
    }

    /// The path of the join token that all nodes use.
    pub fn join_token_file(&self) -> PathBuf {
        self.options.dir.join("join-token")
    }

    /// Returns a node's entry in the API's node list.
    ///
    /// # Errors
    /// No manager responds, or the node is not listed.
    pub async fn node_status(&self, index: usize) -> Result<Value> {
        let node = &self.nodes[index];
        let all = self.api.nodes().await?;
        let found = all
            .into_iter()
            .find(|status| status["id"] == node.id.as_str());
        found.with_context(|| format!("{} ({}) is not in /v1/nodes", node.target.name, node.id))
    }

    /// Waits until the API reports this state for a node.
    ///
    /// # Errors
    /// The state is not reached within `timeout`.
    pub async fn wait_for_node_state(
        &self,
        index: usize,
        state: &str,
        timeout: Duration,
    ) -> Result<Value> {
        let description = format!("{} is {state}", self.nodes[index].target.name);
        until(&description, timeout, || async {
            let status = self.node_status(index).await?;
            Ok(if status["state"] == state {
                PollResult::Ready(status)
            } else {
                PollResult::Pending(status["state"].to_string())
            })
        })
        .await
    }

    /// Waits until every node has acknowledged and serves this version.
    ///
    /// # Errors
    /// A node does not do so within `timeout`.
    pub async fn wait_until_all_serve(&self, version: u64, timeout: Duration) -> Result<()> {
        until(
            &format!("every node has acknowledged version {version}"),
            timeout,
            || async {
                let nodes = self.api.nodes().await?;
                let acknowledged: Vec<_> = nodes
                    .iter()
                    .filter(|node| node["applied_version"] == version && node["state"] == "active")
                    .collect();
                let describe = || {
                    nodes.iter().map(|node| {
                        format!(
                            "{} {} {} {}",
                            node["name"], node["state"], node["applied_version"], node["refusal"]
                        )
                    })
                };
                Ok(PollResult::ready_if(
                    acknowledged.len() >= self.nodes.len(),
                    describe().collect::<Vec<_>>().join(", "),
                ))
            },
        )
        .await
        .with_context(|| self.node_warnings())?;
        for node in &self.nodes {
            self.wait_until_serves(&node.target, version, timeout)
                .await?;
        }
        Ok(())
    }

    /// The nodes' latest warnings and errors, for a failure report.
    fn node_warnings(&self) -> String {
        let mut report = String::from("the nodes' last warnings:");
        for node in &self.nodes {
            let mut lines = log_lines::tail(&node.log_path(), usize::MAX);
            lines.retain(|line| line.contains("▶ WARNIN") || line.contains("▶ ERROR"));
            for line in &lines[lines.len().saturating_sub(5)..] {
                report += &format!("\n{}: {line}", node.target.name);
            }
        }
        report
    }

    /// Waits until a node serves requests with this version.
    ///
    /// # Errors
    /// The node does not do so within `timeout`.
    pub async fn wait_until_serves(
        &self,
        target: &TrafficTarget,
        version: u64,
        timeout: Duration,
    ) -> Result<()> {
        until(
            &format!("{} serves version {version}", target.name),
            timeout,
            || async {
                let served = crate::traffic::served_version(target, &self.ledger).await?;
                Ok(PollResult::ready_if(
                    served == Some(version),
                    format!("{served:?}"),
                ))
            },
        )
        .await
    }

    /// Waits for a leader whose name is not `other_than`, and returns its index among the managers.
    ///
    /// # Errors
    /// There is no such leader within `timeout`.
    pub async fn wait_for_leader(
        &self,
        other_than: Option<&str>,
        timeout: Duration,
    ) -> Result<usize> {
        until("the group has a leader", timeout, || async {
            let status = self.api.get("/v1/status").await?;
            let name = status["leader_name"].as_str();
            let found = name
                .filter(|name| Some(*name) != other_than)
                .and_then(|name| {
                    self.managers
                        .iter()
                        .position(|manager| manager.name == name)
                });
            Ok(found.map_or_else(
                || PollResult::Pending(format!("leader_name {name:?}")),
                PollResult::Ready,
            ))
        })
        .await
    }

    /// Checks that the number of failed requests is still `before`.
    ///
    /// # Errors
    /// More requests have failed. The error lists the first few.
    pub fn expect_no_failures_since(&self, before: u64) -> Result<()> {
        let failed = self.ledger.failed_requests();
        if failed == before {
            return Ok(());
        }
        let first: Vec<String> = self
            .ledger
            .failures()
            .iter()
            .skip(usize::try_from(before)?)
            .take(5)
            .map(|f| format!("{} {} {}: {}", f.at, f.node, f.endpoint, f.reason))
            .collect();
        bail!(
            "{} requests failed:\n  {}",
            failed - before,
            first.join("\n  ")
        )
    }
}

/// Returns the demo's instructions: addresses to open and commands to try.
pub fn demo_guide(cluster: &ScenarioCluster, next_version: &Path) -> String {
    let client = cluster.options.bin_dir.join("krakendctl");
    let server = format!(
        "--server http://{} --token-file {}",
        cluster.managers[0].http,
        cluster.managers[0].admin_token_path().display()
    );
    let cli = |arguments: &str| format!("{} {arguments} {server}", client.display());
    let pid = |process: &Option<crate::process::ChildProcess>| {
        process
            .as_ref()
            .map_or(0, crate::process::ChildProcess::pid)
    };
    let managers: Vec<String> = cluster
        .managers
        .iter()
        .map(|it| format!("{} http://{} (pid {})", it.name, it.http, pid(&it.process)))
        .collect();
    let nodes: Vec<String> = cluster
        .nodes
        .iter()
        .map(|it| {
            format!(
                "{} http://{}/users/1 (pid {})",
                it.target.name,
                it.target.address,
                pid(&it.process)
            )
        })
        .collect();
    let last = cluster.nodes.last().map_or(0, |node| pid(&node.process));
    format!(
        "\n  Dashboard    http://{}/\n  Admin token  {}\n\n  Managers     {}\n  Nodes        {}\n\n  To try, in another terminal:\n    {}\n    {}\n    kill -9 {last}      # a node: unreachable, then down; the others serve on\n    kill -9 {}      # a manager: another one leads, no request fails\n\n  Ctrl-C ends all of it. Files and logs: {}\n",
        cluster.managers[0].http,
        cluster.api.token(),
        managers.join("\n               "),
        nodes.join("\n               "),
        cli("status"),
        cli(&format!(
            "config publish {} -m \"The second version\" --canary 1 --verify 30s --wait",
            next_version.display()
        )),
        cluster.managers.last().map_or(0, |it| pid(&it.process)),
        cluster.options.dir.display(),
    )
}
