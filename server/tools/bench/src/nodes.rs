//! The `nodes` benchmark, which runs simulated nodes against three real managers. Each node has its own identity (join token,
//! certificate), TLS session and gossip socket, and sends heartbeats and statistics as `krakend-node` does. There is no gateway.

pub(crate) mod fleet_observer;
mod gossip_pool;
mod key_changes;
mod publishing;
pub(crate) mod real_node;
pub(crate) mod reporting_fleet;
pub(crate) mod simulated_node;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use hyper::Method;
use krakend_proto::join::{DirectDialer, JoinToken, connect};
use krakend_proto::node::NodeMessage;
use krakend_proto::node::manager_message::Message as InboundMessage;
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;

use crate::args::{FillFleetArguments, NodesArguments};
use crate::group::await_leader;
use crate::managers::ManagerGroup;
use crate::run_dir::in_run_dir;
use crate::system_under_test::{GROUP_SIZE, SystemUnderTest, ready};

/// How many times `fill` tries to register each node.
const MAX_REGISTER_ATTEMPTS: u32 = 20;
const MAX_CONCURRENT_ENROLMENTS: usize = 16;
const WAIT_TIMEOUT: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The poll interval for timing events that may take less than `POLL_INTERVAL`.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(20);

use gossip_pool::{GossipMembership, GossipPoolReport, SharedGossipPool};
use publishing::PublishingReport;
use simulated_node::{SampleBacklog, SimulatedNode, enrol, hello, small_sample};

/// The results of the `nodes` benchmark.
#[derive(Debug, Serialize)]
pub struct NodesReport {
    pub nodes: usize,
    /// Whether the binaries were built without optimisation.
    pub debug_build: bool,
    /// Enrolments per second. Each exchanges the join token for a certificate.
    pub enrolled_per_s: f64,
    /// The time from when all nodes start joining until the group reports them all as active.
    pub all_active_s: f64,
    pub joins_per_s: f64,
    /// The gossip measurements, or `None` if gossip is disabled.
    pub gossip: Option<GossipPoolReport>,
    /// Each manager's memory in MiB, with all nodes idle, after some were killed and restarted.
    pub memory_mb: Vec<f64>,
    /// Each manager's CPU usage with all nodes idle, in percent of one processor.
    pub cpu_percent: Vec<f64>,
    pub rest_s: f64,
    pub publishing: PublishingReport,
    pub key_changes: key_changes::KeyChangeReport,
    /// The time from killing a tenth of the nodes at once until the group counts only the survivors as active.
    pub gone_s: f64,
    /// The time from restarting the killed nodes until all nodes are active.
    pub back_s: f64,
    /// The time that a killed follower took to become ready after its restart.
    pub restarted_s: f64,
    /// The restarted follower's memory when it became ready, in MiB.
    pub restarted_mb: f64,
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// The group does not start, or nodes fail to join. Data and logs are then retained.
pub async fn run(arguments: &NodesArguments) -> Result<()> {
    let _ = krakend_connect::crypto_provider().install_default();
    let measuring = async |dir: &Path| measure(arguments, dir).await;
    let report = in_run_dir(&arguments.run.dir, "nodes", measuring).await?;
    if arguments.run.json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        println!("{}", report.text());
    }
    Ok(())
}

async fn measure(arguments: &NodesArguments, dir: &Path) -> Result<NodesReport> {
    let mut managers = ManagerGroup::new(dir, &arguments.run.manager)?;
    managers.members_mut().start_all()?;
    // The readiness check writes through each manager, and each of those writes needs its own fleet.
    await_leader(&mut managers).await?;
    managers.create_fleets(GROUP_SIZE).await?;
    ready(&mut managers).await?;
    install_license(&managers, &arguments.run.manager, arguments.nodes).await?;
    let token = create_join_token(&managers, "default", arguments.nodes).await?;
    let token = JoinToken::parse(&token).map_err(|error| anyhow::anyhow!("the token: {error}"))?;
    let leader = managers.leader().await?;
    eprintln!("enrolling {} nodes", arguments.nodes);
    let started = Instant::now();
    let address = managers.node_addresses()[leader].to_string();
    let identities: Vec<_> = futures::stream::iter(0..arguments.nodes)
        .map(|_| enrol(&token, &address))
        .buffer_unordered(MAX_CONCURRENT_ENROLMENTS)
        .try_collect()
        .await?;
    let enrolled_s = started.elapsed().as_secs_f64();
    eprintln!("all join at once");
    let started = Instant::now();
    let pool = (!arguments.no_gossip).then(|| SharedGossipPool::new(managers.node_addresses()));
    let addresses: Arc<[_]> = managers.node_addresses().into();
    let backlog_minutes = arguments.kept_h * 60;
    let total_backlog = Arc::new(AtomicU64::new(backlog_minutes * arguments.nodes as u64));
    let nodes = identities.into_iter().enumerate();
    let nodes = nodes.map(|(number, identity)| SimulatedNode {
        number,
        identity: Arc::new(identity),
        managers: addresses.clone(),
        leader,
        samples: Arc::new(small_sample),
        backlog: SampleBacklog::of_minutes(backlog_minutes),
        total_backlog: total_backlog.clone(),
        observer: Arc::default(),
        is_aligned: false,
        generation: 0,
    });
    let mut fleet = SimulatedFleet::start(nodes.collect(), pool.clone());
    wait_for_active(&mut managers, arguments.nodes, started).await?;
    let all_active_s = started.elapsed().as_secs_f64();
    eprintln!("all are active after {all_active_s:.1} s");
    let mut all_known_s = 0.0;
    if let Some(pool) = &pool {
        all_known_s = pool
            .wait_for_convergence(arguments.nodes, started, WAIT_TIMEOUT)
            .await?;
        eprintln!("all know all after {all_known_s:.1} s");
    }
    wait_for_backlog(&mut managers, &total_backlog).await?;
    eprintln!("at rest for {} s", arguments.rest_s);
    // Let the work caused by the joins finish before measuring.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let gossip = pool
        .as_ref()
        .map(|pool| pool.start_measurement(all_known_s));
    let before = managers.members().cpu_s()?;
    let idle_start = Instant::now();
    tokio::time::sleep(Duration::from_secs(arguments.rest_s)).await;
    let rest_s = idle_start.elapsed().as_secs_f64();
    let after = managers.members().cpu_s()?;
    let busy = before.iter().zip(&after);
    let cpu_percent = busy.map(|(before, after)| (after - before) * 100.0 / rest_s);
    let active = managers.nodes_active().await?;
    if active != arguments.nodes {
        bail!(
            "{active} of {} nodes are active after the rest",
            arguments.nodes
        );
    }
    managers.members_mut().expect_running()?;
    let gossip = gossip.map(|measurement| measurement.finish());
    let (gone_s, back_s) = fleet.kill_and_restart_tenth(&mut managers).await?;
    let memory_mb = managers.members().memory_mb()?;
    let publishing = publishing::measure(&managers, arguments.nodes).await?;
    let key_changes = key_changes::measure(&managers, arguments.nodes).await?;
    let (restarted_s, restarted_mb) = restart_follower(&mut managers).await?;
    Ok(NodesReport {
        nodes: arguments.nodes,
        debug_build: cfg!(debug_assertions),
        enrolled_per_s: arguments.nodes as f64 / enrolled_s,
        all_active_s,
        joins_per_s: arguments.nodes as f64 / all_active_s,
        gossip,
        memory_mb,
        cpu_percent: cpu_percent.collect(),
        rest_s,
        publishing,
        key_changes,
        gone_s,
        back_s,
        restarted_s,
        restarted_mb,
    })
}

/// Registers nodes that then disconnect, and waits until the group has marked them all down. In later measurements, they exist
/// only in the replicated state.
///
/// # Errors
/// A node is rejected, or not all nodes are down within ten minutes.
pub async fn populate(managers: &mut ManagerGroup, program: &Path, nodes: usize) -> Result<()> {
    let _ = krakend_connect::crypto_provider().install_default();
    install_license(managers, program, nodes).await?;
    let token = create_join_token(managers, "default", nodes).await?;
    let token = JoinToken::parse(&token).map_err(|error| anyhow::anyhow!("the token: {error}"))?;
    let leader = managers.leader().await?;
    let address = managers.node_addresses()[leader].to_string();
    eprintln!("registering {nodes} nodes");
    register_all(nodes, &token, &address).await?;
    eprintln!("waiting until they count as down");
    let started = Instant::now();
    loop {
        let down = managers.nodes_down().await.unwrap_or(0);
        if down >= nodes {
            return Ok(());
        }
        managers.members_mut().expect_running()?;
        if started.elapsed() > WAIT_TIMEOUT {
            bail!("{down} of {nodes} nodes are down after {WAIT_TIMEOUT:?}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Registers nodes with a running group, to show what a large fleet looks like.
///
/// # Errors
/// The token cannot be read, or a node is rejected.
pub async fn fill(arguments: &FillFleetArguments) -> Result<()> {
    let _ = krakend_connect::crypto_provider().install_default();
    let file = &arguments.join_token_file;
    let token = std::fs::read_to_string(file).with_context(|| file.display().to_string())?;
    let token = JoinToken::parse(token.trim())
        .map_err(|error| anyhow::anyhow!("the token in {}: {error}", file.display()))?;
    futures::stream::iter(0..arguments.nodes)
        .map(|number| register_with_retry(number, &token, &arguments.leader))
        .buffer_unordered(MAX_CONCURRENT_ENROLMENTS)
        .try_collect::<Vec<()>>()
        .await
        .map(drop)
}

/// Retries, because a response may time out on a busy machine. The node may then be registered twice.
async fn register_with_retry(number: usize, token: &JoinToken, address: &str) -> Result<()> {
    let mut attempt = 0;
    loop {
        attempt += 1;
        match register(number, token, address).await {
            Err(error) if attempt < MAX_REGISTER_ATTEMPTS => {
                eprintln!("node {number}: {error:#}; again");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
            result => return result,
        }
    }
}

async fn register_all(nodes: usize, token: &JoinToken, address: &str) -> Result<()> {
    futures::stream::iter(0..nodes)
        .map(|number| register(number, token, address))
        .buffer_unordered(MAX_CONCURRENT_ENROLMENTS)
        .try_collect::<Vec<()>>()
        .await
        .map(drop)
}

/// Enrols a node, has it take its seat, and ends its session.
async fn register(number: usize, token: &JoinToken, address: &str) -> Result<()> {
    let identity = enrol(token, address).await?;
    let mut connection = connect(&DirectDialer, address, identity.tls_config.clone()).await?;
    let (sender, outgoing) = mpsc::channel(1);
    let message = Some(hello(number, &identity, ""));
    sender
        .try_send(NodeMessage { message })
        .context("the channel is new")?;
    let incoming = connection.client.session(ReceiverStream::new(outgoing));
    let mut incoming = incoming.await?.into_inner();
    while let Some(message) = incoming.message().await? {
        match message.message {
            Some(InboundMessage::Welcome(_)) => return Ok(()),
            Some(
                InboundMessage::Redirect(_)
                | InboundMessage::Refused(_)
                | InboundMessage::Farewell(_),
            ) => break,
            _ => {}
        }
    }
    bail!("node {number} was not taken")
}

pub(crate) async fn install_license(
    managers: &ManagerGroup,
    program: &Path,
    nodes: usize,
) -> Result<()> {
    let issued = tokio::process::Command::new(program)
        .args(["license", "issue", "--subscriber", "Bench", "--secret-file"])
        .arg(managers.secret())
        .args(["--max-nodes", &nodes.to_string()])
        .output()
        .await
        .context("run `license issue`")?;
    let token = String::from_utf8_lossy(&issued.stdout).trim().to_owned();
    let body = serde_json::json!({ "token": token }).to_string();
    managers
        .send_to_leader(Method::PUT, "/v1/license", body.into())
        .await
        .map(drop)
}

/// Also lets the fleet's versions go to all nodes at once, because no benchmark measures a canary.
pub(crate) async fn create_join_token(
    managers: &ManagerGroup,
    fleet: &str,
    uses: usize,
) -> Result<String> {
    let opt_out = Bytes::from_static(br#"{"canary": "0", "batches": "rest", "verify_s": 0}"#);
    managers
        .send_to_leader(Method::PUT, &format!("/v1/fleets/{fleet}/policy"), opt_out)
        .await?;
    let body = serde_json::json!({"fleet": fleet, "ttl_s": 86_400, "max_uses": uses});
    let body = Bytes::from(body.to_string());
    let response = managers
        .send_to_leader(Method::POST, "/v1/join-tokens", body)
        .await?;
    let response: serde_json::Value = serde_json::from_slice(&response)?;
    let token = response["token"]
        .as_str()
        .context("no token in the answer")?;
    Ok(token.to_owned())
}

/// All simulated nodes, with the handles that abort their tasks.
struct SimulatedFleet {
    nodes: Vec<SimulatedNode>,
    pool: Option<SharedGossipPool>,
    tasks: JoinSet<()>,
    abort_handles: Vec<AbortHandle>,
}

impl SimulatedFleet {
    fn start(nodes: Vec<SimulatedNode>, pool: Option<SharedGossipPool>) -> Self {
        let mut fleet = Self {
            nodes: Vec::new(),
            pool,
            tasks: JoinSet::new(),
            abort_handles: Vec::new(),
        };
        fleet.abort_handles = nodes
            .iter()
            .map(|node| fleet.spawn_node(node.clone()))
            .collect();
        fleet.nodes = nodes;
        fleet
    }

    fn spawn_node(&mut self, node: SimulatedNode) -> AbortHandle {
        let membership = self.pool.clone();
        let membership = membership.map(|pool| GossipMembership::new(pool, node.identity.id));
        self.tasks.spawn(node.run(membership))
    }

    /// Kills a tenth of the nodes at once, and then restarts them. Returns the seconds until the group reports them as gone, and
    /// the seconds until it reports them as active again.
    async fn kill_and_restart_tenth(&mut self, managers: &mut ManagerGroup) -> Result<(f64, f64)> {
        let (all, dying) = (self.nodes.len(), self.nodes.len() / 10);
        eprintln!("{dying} nodes die");
        let started = Instant::now();
        self.abort_handles[..dying]
            .iter()
            .for_each(AbortHandle::abort);
        wait_for_active(managers, all - dying, started).await?;
        let gone_s = started.elapsed().as_secs_f64();
        eprintln!("they are gone after {gone_s:.1} s, and return");
        let started = Instant::now();
        for index in 0..dying {
            let node = self.nodes[index].clone();
            self.spawn_node(SimulatedNode {
                backlog: SampleBacklog::of_minutes(0),
                ..node
            });
        }
        wait_for_active(managers, all, started).await?;
        Ok((gone_s, started.elapsed().as_secs_f64()))
    }
}

/// Kills and restarts a follower. Returns the seconds until it was ready, and its memory in MiB at that point.
async fn restart_follower(managers: &mut ManagerGroup) -> Result<(f64, f64)> {
    let member = (managers.leader().await? + 1) % GROUP_SIZE;
    managers.members_mut().kill(member).await?;
    let started = Instant::now();
    managers.members_mut().start(member)?;
    while !managers.is_ready(member).await {
        managers.members_mut().expect_running()?;
        if started.elapsed() > WAIT_TIMEOUT {
            bail!("a manager that was started again is not ready after {WAIT_TIMEOUT:?}");
        }
        tokio::time::sleep(FAST_POLL_INTERVAL).await;
    }
    let ready_s = started.elapsed().as_secs_f64();
    Ok((ready_s, managers.members().memory_mb()?[member]))
}

/// Waits until the nodes have uploaded their statistics backlog.
async fn wait_for_backlog(managers: &mut ManagerGroup, total_backlog: &AtomicU64) -> Result<()> {
    let mut polls = 0;
    loop {
        match total_backlog.load(Ordering::Relaxed) {
            0 => return Ok(()),
            _ if polls % 40 > 0 => {}
            minutes => eprintln!("{minutes} minutes of single nodes are not told yet"),
        }
        polls += 1;
        managers.members_mut().expect_running()?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until the group reports exactly `nodes` nodes as active.
async fn wait_for_active(
    managers: &mut ManagerGroup,
    nodes: usize,
    started: Instant,
) -> Result<()> {
    loop {
        let active = managers.nodes_active().await.unwrap_or(0);
        if active == nodes {
            return Ok(());
        }
        managers.members_mut().expect_running()?;
        if started.elapsed() > WAIT_TIMEOUT {
            bail!("{active} nodes are active after {WAIT_TIMEOUT:?}, not {nodes}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl NodesReport {
    /// Formats the report as human-readable text.
    pub fn text(&self) -> String {
        let list = |values: &[f64]| {
            let values: Vec<_> = values.iter().map(|value| format!("{value:.1}")).collect();
            values.join(", ")
        };
        let build = if self.debug_build {
            " (debug build)"
        } else {
            ""
        };
        let gossip = match &self.gossip {
            Some(gossip) => format!(
                "all know all after {:.1} s; {:.0} bytes/s of a node, {} held for dead by somebody",
                gossip.all_known_s, gossip.bytes_per_node_s, gossip.false_downs
            ),
            None => "none".into(),
        };
        format!(
            "{} simulated nodes, three managers{build}\nenrolled     {:.0} a second\nall active   {:.1} s after all began to join ({:.0} a second)\ngossip       {gossip}\na tenth dies {:.1} s until it is gone, {:.1} s from its return until all are active\nmemory       {} MiB\nprocessor    {} % of one, over {:.0} s at rest\nrestart      ready after {:.1} s, with {:.0} MiB\npublication  on all nodes after {} ms (median of {}; slowest {} ms)\nkey change   on all nodes after {} ms (median of {}; p99 {} ms)",
            self.nodes,
            self.enrolled_per_s,
            self.all_active_s,
            self.joins_per_s,
            self.gone_s,
            self.back_s,
            list(&self.memory_mb),
            list(&self.cpu_percent),
            self.rest_s,
            self.restarted_s,
            self.restarted_mb,
            self.publishing.median_ms,
            self.publishing.publications,
            self.publishing.slowest_ms,
            self.key_changes.median_ms,
            self.key_changes.changes,
            self.key_changes.p99_ms,
        )
    }
}
