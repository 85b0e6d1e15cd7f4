//! A test with many node processes and three managers. It restarts all nodes at once, isolates and reconnects half of them, flaps
//! one link, and isolates the leader. Node states must converge on every manager, and no spurious event may be reported.

mod expected_events;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::FaultRunOptions;
use super::checker::{CheckResult, NodeEvent};
use super::fleet::{NodeMachine, NodeMachineOptions, create_join_token, install_license};
use super::history::{HistoryRecorder, RunClock};
use super::host::{LabNetwork, LabSetupError, LinkCut, NetworkLab};
use super::run::bootstrap::{form_group, prepare};
use super::workload::{ClientContext, ManagerEndpoint};
use crate::http::HttpRequest;
use crate::managers::write_private;
use crate::wait;
use expected_events::{NodeDisruption, check_node_events};

/// Slightly longer than a manager takes to detect a silent session.
const FLAP_CUT_DURATION: Duration = Duration::from_secs(12);
const HEALED_DURATION: Duration = Duration::from_secs(6);
/// Long enough for the isolated leader to consider most of a hundred nodes dead.
const LEADER_CUT_DURATION: Duration = Duration::from_secs(60);
/// Generous, because a hundred debug builds may start at once on two processors.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(420);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The size of the large-fleet test.
#[derive(Clone, Copy, Debug)]
pub struct LargeFleetSize {
    /// The number of nodes, at least 4.
    pub nodes: usize,
    /// How many times the flapping link is cut and healed.
    pub flaps: usize,
}

impl LargeFleetSize {
    /// The size that the `--crowd` flag uses.
    pub const HUNDRED: Self = Self {
        nodes: 100,
        flaps: 6,
    };

    /// The node whose link flaps. It runs alone on the third node host.
    fn flapping_node(self) -> usize {
        self.nodes - 1
    }

    /// The nodes that run on the second node host.
    fn second_half(self) -> std::ops::Range<usize> {
        self.nodes / 2..self.flapping_node()
    }
}

/// The outcome of the large-fleet test.
#[derive(Debug)]
pub enum LargeFleetOutcome {
    Skipped(String),
    Done(Vec<CheckResult>),
}

struct LargeFleet {
    size: LargeFleetSize,
    nodes: Vec<NodeMachine>,
    clients: ClientContext,
    network: LabNetwork,
    managers: usize,
}

/// Runs the large-fleet test, taking the manager count, binaries and directory from `options`.
///
/// # Errors
/// The test could not be carried out.
pub async fn run_large_fleet(
    options: &FaultRunOptions,
    size: LargeFleetSize,
    on_result: &mut dyn FnMut(&CheckResult),
) -> Result<LargeFleetOutcome> {
    let managers = options.managers;
    let lab = match NetworkLab::new(managers + 3) {
        Ok(lab) => lab,
        Err(LabSetupError::NotPermitted(reason)) => return Ok(LargeFleetOutcome::Skipped(reason)),
        Err(LabSetupError::Failed(error)) => return Err(error.context("make hosts")),
    };
    let prepared = prepare(&lab, options)?;
    let (machines, token) = form_group(prepared.machines).await?;
    let servers = machines.iter().map(|machine| ManagerEndpoint {
        http: machine.http,
        starts: machine.starts(),
        is_member: Arc::new(AtomicBool::new(true)),
    });
    let recorder = HistoryRecorder::new(RunClock::start());
    let clients = ClientContext::new(recorder, servers.collect(), &token, options.keys);
    install_license(options, &clients, &prepared.secret, size.nodes as u64).await?;
    let dir = std::fs::canonicalize(&options.dir)?;
    let file = dir.join("node-join-token");
    write_private(&file, &create_join_token(&clients, "default").await?)?;
    let seeds: Vec<_> = (0..managers).map(|host| lab.address(host)).collect();
    let program = options.program.with_file_name("krakend-node");
    let node_options = NodeMachineOptions {
        dir: &dir,
        program: &program,
        seeds: &seeds,
        token: &file,
        planted_bug: None,
        fake_clocks: false,
        shared_host: true,
    };
    let nodes = (0..size.nodes).map(|number| {
        let host = if number == size.flapping_node() {
            2
        } else {
            usize::from(size.second_half().contains(&number))
        };
        NodeMachine::new(&lab, managers + host, number, node_options)
    });
    let mut fleet = LargeFleet {
        size,
        nodes: nodes.collect::<Result<_>>()?,
        clients,
        network: lab.network(),
        managers,
    };
    let mut results = Vec::new();
    let mut record = |result: CheckResult| {
        on_result(&result);
        results.push(result);
    };
    let started = Instant::now();
    fleet.start_all()?;
    fleet.wait_for_states(&|_| "active").await?;
    record(pass_with_duration("all-join", started));
    record(fleet.restart_all().await?);
    record(fleet.isolate_half().await?);
    record(fleet.flap_one_link().await?);
    record(fleet.isolate_leader().await?);
    Ok(LargeFleetOutcome::Done(results))
}

fn pass_with_duration(check: &'static str, started: Instant) -> CheckResult {
    CheckResult::pass(check, format!("{} s", started.elapsed().as_secs()))
}

impl LargeFleet {
    fn start_all(&mut self) -> Result<()> {
        self.nodes.iter_mut().try_for_each(NodeMachine::start)
    }

    async fn restart_all(&mut self) -> Result<CheckResult> {
        let since = self.applied_index().await?;
        for node in &mut self.nodes {
            node.kill().await?;
        }
        let started = Instant::now();
        self.start_all()?;
        self.wait_for_sessions().await?;
        self.wait_for_states(&|_| "active").await?;
        let result = self
            .check_events_since(since, "all-restart", |_| NodeDisruption::Restarted)
            .await?;
        Ok(with_recovery_time(result, started))
    }

    async fn isolate_half(&self) -> Result<CheckResult> {
        let since = self.applied_index().await?;
        self.isolate_host(Some(self.managers + 1))?;
        let expected_state = |number| {
            if self.size.second_half().contains(&number) {
                "down"
            } else {
                "active"
            }
        };
        self.wait_for_states(&expected_state).await?;
        let started = Instant::now();
        self.isolate_host(None)?;
        self.wait_for_states(&|_| "active").await?;
        let disruption = |number| {
            if self.size.second_half().contains(&number) {
                NodeDisruption::Away
            } else {
                NodeDisruption::Undisturbed
            }
        };
        let result = self
            .check_events_since(since, "half-away", disruption)
            .await?;
        Ok(with_recovery_time(result, started))
    }

    async fn flap_one_link(&self) -> Result<CheckResult> {
        let since = self.applied_index().await?;
        for _ in 0..self.size.flaps {
            self.isolate_host(Some(self.managers + 2))?;
            tokio::time::sleep(FLAP_CUT_DURATION).await;
            self.isolate_host(None)?;
            tokio::time::sleep(HEALED_DURATION).await;
        }
        let started = Instant::now();
        self.wait_for_states(&|_| "active").await?;
        let disruption = |number| {
            if number == self.size.flapping_node() {
                NodeDisruption::Flapped(self.size.flaps)
            } else {
                NodeDisruption::Undisturbed
            }
        };
        let result = self
            .check_events_since(since, "one-flaps", disruption)
            .await?;
        Ok(with_recovery_time(result, started))
    }

    /// To the isolated leader, all nodes appear to die. It must not act on that, either during the partition or after it heals.
    async fn isolate_leader(&self) -> Result<CheckResult> {
        let since = self.applied_index().await?;
        let leader = self
            .clients
            .leader(REQUEST_TIMEOUT)
            .await
            .context("nobody leads")?;
        self.isolate_host(Some(leader))?;
        tokio::time::sleep(LEADER_CUT_DURATION).await;
        let started = Instant::now();
        self.isolate_host(None)?;
        self.wait_for_states(&|_| "active").await?;
        // Leave time for any decisions of the old leader to appear as events.
        tokio::time::sleep(HEALED_DURATION).await;
        let result = self
            .check_events_since(since, "leader-away", |_| NodeDisruption::Undisturbed)
            .await?;
        Ok(with_recovery_time(result, started))
    }

    /// Partitions one host from all others, in both directions. `None` heals the partition.
    fn isolate_host(&self, isolated: Option<usize>) -> Result<()> {
        let others = (0..self.managers + 3).filter(|host| Some(*host) != isolated);
        let cuts: BTreeSet<LinkCut> = isolated
            .into_iter()
            .flat_map(|isolated| {
                others
                    .clone()
                    .flat_map(move |it| [(isolated, it), (it, isolated)])
            })
            .collect();
        self.network.set_node_cuts(&cuts)
    }

    async fn node_list(&self, manager: usize) -> Result<(u64, Vec<Value>)> {
        let request = HttpRequest::get("/v1/nodes?consistency=stale&limit=1000");
        let reply = self.clients.send(manager, request, REQUEST_TIMEOUT).await;
        let index = reply
            .header("x-cluster-index")
            .context("no index")?
            .parse()?;
        let node_list = reply.json().context("no list of nodes")?;
        Ok((
            index,
            node_list["nodes"].as_array().cloned().unwrap_or_default(),
        ))
    }

    /// Waits until every manager reports the expected state for every node.
    async fn wait_for_states(&self, expected_state: &dyn Fn(usize) -> &'static str) -> Result<()> {
        wait::until(
            "states are true on every manager",
            CONVERGENCE_TIMEOUT,
            async || {
                for manager in 0..self.managers {
                    let (_, nodes) = self.node_list(manager).await?;
                    let states: BTreeMap<_, _> = nodes
                        .iter()
                        .filter_map(|it| Some((it["name"].as_str()?, it["state"].as_str()?)))
                        .collect();
                    let wrong = self.nodes.iter().enumerate().filter(|(number, node)| {
                        states.get(node.name.as_str()).copied() != Some(expected_state(*number))
                    });
                    let wrong = wrong.count();
                    if wrong > 0 {
                        let counts = nodes.iter().fold(BTreeMap::new(), |mut counts, it| {
                            *counts.entry(it["state"].to_string()).or_insert(0) += 1;
                            counts
                        });
                        return Ok(wait::PollResult::Pending(format!(
                            "manager-{}: {wrong} are not as they should be: {counts:?}",
                            manager + 1
                        )));
                    }
                }
                Ok(wait::PollResult::Ready(()))
            },
        )
        .await
    }

    /// Waits until every node itself reports a session. Until then, a manager's node list may still show the state from before
    /// the restart.
    async fn wait_for_sessions(&self) -> Result<()> {
        wait::until(
            "every node has a session",
            CONVERGENCE_TIMEOUT,
            async || {
                for node in &self.nodes {
                    let status = HttpRequest::get("/v1/status")
                        .send(node.api, REQUEST_TIMEOUT)
                        .await?
                        .ok()?
                        .json()?;
                    if status["state"] != "joined" {
                        return Ok(wait::PollResult::Pending(format!(
                            "{}: {}",
                            node.name, status["state"]
                        )));
                    }
                }
                Ok(wait::PollResult::Ready(()))
            },
        )
        .await
    }

    /// Returns the first manager's applied index. All future events have a higher index.
    async fn applied_index(&self) -> Result<u64> {
        Ok(self.node_list(0).await?.0)
    }

    /// Retries, because the read is linearizable and a manager that was cut off needs time to find the leader again.
    async fn events(&self) -> Result<Value> {
        wait::until(
            "the first manager lists the events",
            CONVERGENCE_TIMEOUT,
            async || {
                let request = HttpRequest::get("/v1/events?history=true&limit=1000");
                let reply = self.clients.send(0, request, REQUEST_TIMEOUT).await;
                Ok(match reply.json() {
                    Some(list) => wait::PollResult::Ready(list),
                    None => wait::PollResult::Pending(format!("{:?}", reply.outcome())),
                })
            },
        )
        .await
    }

    async fn check_events_since(
        &self,
        since: u64,
        check: &'static str,
        disruption: impl Fn(usize) -> NodeDisruption,
    ) -> Result<CheckResult> {
        let (_, nodes) = self.node_list(0).await?;
        let mut disruptions = BTreeMap::new();
        for (number, node) in self.nodes.iter().enumerate() {
            let listed = nodes.iter().find(|it| it["name"] == node.name.as_str());
            let id = listed
                .and_then(|it| it["id"].as_str())
                .context("a node is missing")?;
            disruptions.insert(id.to_owned(), disruption(number));
        }
        ensure!(
            disruptions.len() == self.size.nodes,
            "{} ids of {} nodes",
            disruptions.len(),
            self.size.nodes
        );
        let list = self.events().await?;
        let events = list["events"].as_array().context("no events")?;
        let mut node_events: Vec<_> = events.iter().filter_map(NodeEvent::from_json).collect();
        node_events.reverse();
        ensure!(
            node_events
                .first()
                .is_some_and(|first| first.index <= since)
                || node_events.len() < 1_000,
            "more events than are looked at"
        );
        node_events.retain(|it| it.index > since);
        Ok(check_node_events(check, &node_events, &disruptions))
    }
}

fn with_recovery_time(mut result: CheckResult, started: Instant) -> CheckResult {
    let text = format!(
        "; true again {} s after it was over",
        started.elapsed().as_secs()
    );
    result.detail.push_str(&text);
    result
}
