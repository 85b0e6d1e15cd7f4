//! Runs real `krakend-node` processes on separate hosts for the workloads `seats`, `lifecycle`, `lease`, `rollout`, `access`, `teams` and `sites`.
//! Injects faults into them, and checks that the managers' view of them converges to their actual state.

mod access;
mod balancer;
mod converge;
mod leases;
mod machine;
mod plan;
mod rollouts;
mod setup;
mod sites;
mod teams;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::FaultRunOptions;
use super::checker::{LeaseObservations, SeatCountSample};
use super::history::RunClock;
use super::host::{LabNetwork, LinkCut, NetworkLab};
use super::workload::{ClientContext, SendOutcome, WorkloadKind, create_fleet, seeded_rng};
use crate::http::HttpRequest;
use crate::managers::write_private;
use plan::{NodeFault, NodePlanScope, ScheduledNodeFault, plan, plan_packet_loss};

pub use access::AccessWorkload;
pub use machine::{NodeMachine, NodeMachineOptions};
pub use plan::has_early_clock_jump;
pub use rollouts::RolloutWorkload;
pub use setup::{create_join_token, install_license};
pub use sites::SitesWorkload;
pub use teams::TeamWorkload;

/// The number of nodes in a run.
const NODE_COUNT: usize = 10;
/// The seat limit in the `seats` workload. It is below the node count, so that nodes compete for seats.
const SCARCE_SEATS: u64 = 5;
/// The grace period after which an unreachable node is marked down in these runs.
pub const GRACE_S: u64 = 6;
/// The lease duration in the `lease` workload, short enough to expire repeatedly. No other timing is scaled down.
pub const LEASE_MS: u64 = 10_000;
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const DAY_S: i64 = 86_400;
/// The fleet whose nodes serve versions. The other workloads use the versions of `default` as a register.
const GATEWAY_FLEET: &str = "gateways";

/// All nodes of a run. Clones share them.
#[derive(Clone, Debug)]
pub struct TestFleet {
    nodes: Arc<tokio::sync::Mutex<Vec<NodeMachine>>>,
    network: LabNetwork,
    /// Only in the `sites` workload, which then has the only faults of nodes.
    balancer: Option<Arc<balancer::Balancer>>,
    dir: PathBuf,
    /// The number of manager hosts. Node hosts are numbered after them.
    managers: usize,
    clients: ClientContext,
    /// The number of seats that the licence allows.
    pub seat_limit: u64,
    /// Whether some nodes are stopped cleanly at the end. Stopped nodes keep their seats, so this needs enough seats for all.
    may_stop: bool,
    /// Whether leases are short enough to expire during this run.
    short_leases: bool,
    seed: u64,
    seat_samples: Arc<Mutex<Vec<SeatCountSample>>>,
    leases: Arc<Mutex<LeaseObservations>>,
    executed_faults: Arc<Mutex<Vec<ExecutedNodeFault>>>,
    /// Ends the fault plans, and cuts their current faults short.
    faults_stop: CancellationToken,
    /// Each running plan holds a read lock.
    running_plans: Arc<tokio::sync::RwLock<()>>,
}

/// A node fault that was injected, and when.
#[derive(Clone, Debug, serde::Serialize)]
struct ExecutedNodeFault {
    at_ns: u64,
    fault: NodeFault,
}

/// Returns the number of node hosts that the workloads need.
pub fn host_count(workloads: &[WorkloadKind]) -> usize {
    let node_workloads = [
        WorkloadKind::Seats,
        WorkloadKind::Lifecycle,
        WorkloadKind::Lease,
        WorkloadKind::Rollout,
        WorkloadKind::Access,
        WorkloadKind::Teams,
        WorkloadKind::Sites,
    ];
    if workloads.iter().any(|it| node_workloads.contains(it)) {
        NODE_COUNT
    } else {
        0
    }
}

/// Whether the nodes serve versions in these workloads.
pub fn serves_versions(workloads: &[WorkloadKind]) -> bool {
    let serving = [
        WorkloadKind::Rollout,
        WorkloadKind::Access,
        WorkloadKind::Teams,
        WorkloadKind::Sites,
    ];
    serving.iter().any(|workload| workloads.contains(workload))
}

impl TestFleet {
    /// Installs the licence, prepares the nodes, and starts them all at once.
    ///
    /// # Errors
    /// The group does not accept the licence, or a process cannot be started.
    pub async fn start(
        lab: &NetworkLab,
        network: LabNetwork,
        options: &FaultRunOptions,
        clients: &ClientContext,
        secret: &Path,
        managers: usize,
    ) -> Result<Self> {
        let scarce = options.workloads.contains(&WorkloadKind::Seats);
        let seat_limit = if scarce {
            SCARCE_SEATS
        } else {
            NODE_COUNT as u64
        };
        install_license(options, clients, secret, seat_limit).await?;
        let dir = std::fs::canonicalize(&options.dir)?;
        let fleet = if serves_versions(&options.workloads) {
            create_fleet(&clients.new_client(), GATEWAY_FLEET, SETUP_TIMEOUT).await?;
            GATEWAY_FLEET
        } else {
            "default"
        };
        let token = create_join_token(clients, fleet).await?;
        let file = dir.join("node-join-token");
        write_private(&file, &token)?;
        let seeds: Vec<_> = (0..options.managers)
            .map(|host| lab.address(host))
            .collect();
        let program = options.program.with_file_name("krakend-node");
        let short_leases = options.workloads.contains(&WorkloadKind::Lease);
        let node_options = NodeMachineOptions {
            dir: &dir,
            program: &program,
            seeds: &seeds,
            token: &file,
            planted_bug: options.planted_bug.as_deref(),
            fake_clocks: true,
            shared_host: false,
        };
        let nodes = (0..NODE_COUNT)
            .map(|number| NodeMachine::new(lab, managers + number, number, node_options));
        let mut nodes = nodes.collect::<Result<Vec<_>>>()?;
        let mut balancer = None;
        if options.workloads.contains(&WorkloadKind::Sites) {
            let started = balancer::Balancer::start(lab.bridge_address(), seeds).await?;
            for node in &mut nodes[..sites::REMOTE_NODES] {
                node.move_behind(started.address);
            }
            balancer = Some(Arc::new(started));
        }
        for node in &mut nodes {
            node.start()?;
        }
        Ok(Self {
            nodes: Arc::new(tokio::sync::Mutex::new(nodes)),
            network,
            balancer,
            dir,
            managers,
            clients: clients.clone(),
            seat_limit,
            may_stop: !scarce,
            short_leases,
            seed: options.seed,
            seat_samples: Arc::default(),
            leases: Arc::default(),
            executed_faults: Arc::default(),
            faults_stop: CancellationToken::new(),
            running_plans: Arc::default(),
        })
    }

    /// Spawns tasks that inject node faults for `time` and poll every manager. With short leases, the nodes are polled too.
    pub fn spawn_faults_and_pollers(
        &self,
        time: Duration,
        with_packet_loss: bool,
        clock: RunClock,
        stop: CancellationToken,
    ) -> tokio::task::JoinSet<()> {
        let mut tasks = tokio::task::JoinSet::new();
        let scope = NodePlanScope {
            nodes: NODE_COUNT,
            time_ms: time.as_millis() as u64,
        };
        let losses = with_packet_loss.then(|| plan_packet_loss(self.seed, scope));
        for steps in [Some(plan(self.seed, scope)), losses].into_iter().flatten() {
            if self.balancer.is_some() {
                break;
            }
            let faults = self.clone();
            tasks.spawn(async move {
                if let Err(error) = faults.run_plan(steps, scope.time_ms, clock).await {
                    eprintln!("the faults of nodes ended: {error:#}");
                }
            });
        }
        for manager in self.clients.members() {
            tasks.spawn(self.clone().poll_seats(manager, stop.clone()));
        }
        if self.short_leases {
            for node in 0..NODE_COUNT {
                tasks.spawn(self.clone().poll_node_lease(node, stop.clone()));
            }
        }
        tasks
    }

    async fn run_plan(
        &self,
        steps: Vec<ScheduledNodeFault>,
        time_ms: u64,
        clock: RunClock,
    ) -> Result<()> {
        let (_running, stop) = (self.running_plans.read().await, &self.faults_stop);
        let started = clock.now_ns();
        for ScheduledNodeFault { at_ms, fault } in steps {
            let elapsed_ms = (clock.now_ns() - started) / 1_000_000;
            if elapsed_ms >= time_ms {
                break;
            }
            let wait = Duration::from_millis(at_ms.saturating_sub(elapsed_ms));
            if tokio::time::timeout(wait, stop.cancelled()).await.is_ok() {
                break;
            }
            let executed = ExecutedNodeFault {
                at_ns: clock.now_ns(),
                fault: fault.clone(),
            };
            self.executed_faults.lock().push(executed);
            self.execute(&fault).await?;
        }
        Ok(())
    }

    async fn execute(&self, fault: &NodeFault) -> Result<()> {
        let sleep = async |ms: &u64| {
            let stopped = self.faults_stop.cancelled();
            let _ = tokio::time::timeout(Duration::from_millis(*ms), stopped).await;
        };
        match fault {
            NodeFault::Kill { nodes, ms } => {
                self.kill(nodes).await?;
                sleep(ms).await;
                self.start_all().await
            }
            NodeFault::Stop { nodes, ms } => {
                let mut machines = self.nodes.lock().await;
                for number in nodes {
                    machines[*number].terminate()?;
                }
                for number in nodes {
                    machines[*number].wait_for_exit().await?;
                }
                drop(machines);
                sleep(ms).await;
                self.start_all().await
            }
            NodeFault::Pause { nodes, ms } => {
                self.set_paused(nodes, true).await?;
                sleep(ms).await;
                self.set_paused(nodes, false).await
            }
            NodeFault::Cut { nodes, ms } => {
                self.cut(nodes).await?;
                sleep(ms).await;
                self.cut(&[]).await
            }
            NodeFault::Flap { nodes, times, ms } => {
                for _ in 0..*times {
                    self.cut(nodes).await?;
                    sleep(ms).await;
                    self.cut(&[]).await?;
                    sleep(ms).await;
                }
                Ok(())
            }
            NodeFault::CutManagers { nodes, deaf, ms } => {
                self.cut_managers(nodes, *deaf).await?;
                sleep(ms).await;
                self.cut(&[]).await
            }
            NodeFault::Loss { nodes, percent, ms } => {
                self.set_packet_loss(nodes, *percent).await?;
                sleep(ms).await;
                self.set_packet_loss(nodes, 0).await
            }
            NodeFault::Clock {
                nodes,
                days,
                crash,
                ms,
            } => {
                if *crash {
                    self.cut_managers(nodes, false).await?;
                }
                self.set_clocks(nodes, days * DAY_S).await?;
                if *crash {
                    self.kill(nodes).await?;
                    self.start_all().await?;
                }
                sleep(ms).await;
                self.set_clocks(nodes, 0).await?;
                self.cut(&[]).await
            }
        }
    }

    async fn set_clocks(&self, nodes: &[usize], ahead_s: i64) -> Result<()> {
        let machines = self.nodes.lock().await;
        nodes
            .iter()
            .try_for_each(|number| machines[*number].set_clock(ahead_s))
    }

    async fn kill(&self, nodes: &[usize]) -> Result<()> {
        let mut machines = self.nodes.lock().await;
        for number in nodes {
            machines[*number].kill().await?;
        }
        Ok(())
    }

    async fn set_paused(&self, nodes: &[usize], paused: bool) -> Result<()> {
        let mut machines = self.nodes.lock().await;
        for number in nodes {
            machines[*number].set_paused(paused)?;
        }
        Ok(())
    }

    async fn start_all(&self) -> Result<()> {
        let mut machines = self.nodes.lock().await;
        machines.iter_mut().try_for_each(NodeMachine::start)
    }

    /// Partitions these nodes from all managers and all other nodes, in both directions.
    async fn cut(&self, nodes: &[usize]) -> Result<()> {
        self.cut_from(nodes, self.managers + NODE_COUNT, false)
            .await
    }

    /// Partitions these nodes from the managers. With `inbound_only`, only packets from the managers are dropped.
    async fn cut_managers(&self, nodes: &[usize], inbound_only: bool) -> Result<()> {
        self.cut_from(nodes, self.managers, inbound_only).await
    }

    /// Partitions these nodes from hosts `0..hosts`. Manager hosts have the lowest numbers.
    async fn cut_from(&self, nodes: &[usize], hosts: usize, inbound_only: bool) -> Result<()> {
        let isolated: BTreeSet<usize> = nodes.iter().map(|node| self.managers + node).collect();
        let pairs = isolated
            .iter()
            .flat_map(|from| (0..hosts).map(move |to| (*from, to)));
        let cuts: BTreeSet<LinkCut> = pairs
            .filter(|(from, to)| from != to)
            .flat_map(|(from, to)| [Some((to, from)), (!inbound_only).then_some((from, to))])
            .flatten()
            .collect();
        self.set_cuts(cuts).await
    }

    async fn set_cuts(&self, cuts: BTreeSet<LinkCut>) -> Result<()> {
        let network = self.network.clone();
        tokio::task::spawn_blocking(move || network.set_node_cuts(&cuts)).await?
    }

    async fn set_packet_loss(&self, nodes: &[usize], percent: u8) -> Result<()> {
        let hosts: Vec<_> = nodes.iter().map(|node| self.managers + node).collect();
        let network = self.network.clone();
        tokio::task::spawn_blocking(move || network.set_packet_loss(&hosts, percent)).await?
    }

    /// Ends the fault plans and undoes all faults, so that every node is connected and running.
    ///
    /// # Errors
    /// A system call or command fails.
    pub async fn heal(&self) -> Result<()> {
        // A fault that ended later would restart the nodes that a check has killed.
        self.faults_stop.cancel();
        drop(self.running_plans.write().await);
        self.cut(&[]).await?;
        let all: Vec<_> = (0..NODE_COUNT).collect();
        self.set_packet_loss(&all, 0).await?;
        self.set_clocks(&all, 0).await?;
        self.set_paused(&all, false).await?;
        self.start_all().await
    }

    /// Returns the names and API addresses of the nodes that gossip. Those without a seat or behind the balancer do not.
    ///
    /// # Errors
    /// No manager responds.
    pub async fn members(&self) -> Result<Vec<(String, std::net::SocketAddr)>> {
        let active = self.active_nodes().await?;
        let nodes = self.nodes.lock().await;
        let remote = self.balancer.as_ref().map_or(0, |_| sites::REMOTE_NODES);
        let members = nodes[remote..]
            .iter()
            .filter(|node| active.contains(&node.name));
        Ok(members.map(|node| (node.name.clone(), node.api)).collect())
    }

    async fn poll_seats(self, manager: usize, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let request = HttpRequest::get("/v1/nodes?consistency=stale");
            let reply = self.clients.send(manager, request, REQUEST_TIMEOUT).await;
            if let Some(list) = reply.json().filter(|_| self.short_leases) {
                self.leases.lock().record_committed(&list, leases::now_ms());
            }
            if let Some(sample) = parse_seat_sample(manager, &reply) {
                let mut all = self.seat_samples.lock();
                // Skip a sample that repeats the previous one.
                if all.last().is_none_or(|last| *last != sample) {
                    all.push(sample);
                }
            }
            let _ = tokio::time::timeout(POLL_INTERVAL, stop.cancelled()).await;
        }
    }

    /// Returns the seat counts that the managers reported.
    pub fn seat_samples(&self) -> Vec<SeatCountSample> {
        self.seat_samples.lock().clone()
    }

    /// Returns how many times each node was stopped with SIGTERM, by node name.
    pub async fn stop_counts(&self) -> BTreeMap<String, usize> {
        let nodes = self.nodes.lock().await;
        let stop_counts = nodes.iter().map(|node| (node.name.clone(), node.stops));
        stop_counts.collect()
    }

    /// Returns the collected lease data, or `None` if leases do not expire in this run.
    pub fn lease_observations(&self) -> Option<LeaseObservations> {
        self.short_leases.then(|| self.leases.lock().clone())
    }

    /// Writes the injected node faults and the lease observations to files in `dir`.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, dir: &Path) -> Result<()> {
        let executed_faults = self.executed_faults.lock();
        super::history::write_json_lines(&dir.join("node-faults.jsonl"), &executed_faults)?;
        let Some(leases) = self.lease_observations() else {
            return Ok(());
        };
        super::history::write_json_lines(&dir.join("lease-ends.jsonl"), &leases.expiries)?;
        super::history::write_json_lines(&dir.join("lease-looks.jsonl"), &leases.samples)
    }
}

fn parse_seat_sample(manager: usize, reply: &SendOutcome) -> Option<SeatCountSample> {
    let index = reply.header("x-cluster-index")?.parse().ok()?;
    let list = reply.json()?;
    let nodes = list["nodes"].as_array()?;
    let seats = nodes.iter().filter(|node| node["holds_seat"] == true);
    Some(SeatCountSample {
        manager,
        index,
        seats: seats.count() as u64,
    })
}

/// The random number stream for node faults.
const RNG_STREAM: usize = 30_001;

fn node_rng(seed: u64) -> rand::rngs::StdRng {
    seeded_rng(seed, RNG_STREAM)
}
