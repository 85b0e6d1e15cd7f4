//! The `sites` workload, which checks that a node that reaches any manager of the majority gets every revocation.
//!
//! Half of the nodes do not gossip, and reach the managers only through a balancer. Each round cuts random links, among them at
//! times those of one manager to the others. It then revokes a credential, and waits until the nodes reject it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rand::RngExt;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::access::Credential;
use super::{
    AccessWorkload, GATEWAY_FLEET, NODE_COUNT, POLL_INTERVAL, REQUEST_TIMEOUT, TestFleet, node_rng,
};
use crate::http::HttpRequest;
use crate::robustness::checker::CheckResult;
use crate::robustness::host::LinkCut;

const CHECK: &str = "reach";
/// The nodes with lower numbers are behind the balancer.
pub(super) const REMOTE_NODES: usize = NODE_COUNT / 2;
/// How long a node may take while every manager of the majority works. Other faults restart this time.
const DEADLINE: Duration = Duration::from_secs(30);
/// Keeps the names apart from those of the `access` workload.
const FIRST_CREDENTIAL: usize = 1_000_000;

/// Which links exist during one round.
#[derive(Debug)]
struct Topology {
    /// The manager that reaches no other.
    isolated: Option<usize>,
    balanced: BTreeSet<usize>,
    /// For each node, the managers that it reaches directly.
    direct: Vec<BTreeSet<usize>>,
}

pub struct SitesWorkload(AbortOnDropHandle<Result<String>>);

impl Topology {
    fn random(rng: &mut StdRng, managers: usize) -> Self {
        let some_managers = |rng: &mut StdRng| {
            let mut chosen: BTreeSet<_> = (0..managers).filter(|_| rng.random_bool(0.25)).collect();
            chosen.insert(rng.random_range(0..managers));
            chosen
        };
        let mut direct = vec![BTreeSet::new(); REMOTE_NODES];
        direct.resize_with(NODE_COUNT, || some_managers(rng));
        let isolates = managers >= 3 && rng.random_bool(0.4);
        Self {
            isolated: isolates.then(|| rng.random_range(0..managers)),
            balanced: some_managers(rng),
            direct,
        }
    }

    fn reaches_majority(&self, node: usize) -> bool {
        let reached = if node < REMOTE_NODES {
            &self.balanced
        } else {
            &self.direct[node]
        };
        reached
            .iter()
            .any(|manager| Some(*manager) != self.isolated)
    }

    /// Node hosts are numbered after the `manager_hosts`.
    fn cuts(&self, manager_hosts: usize) -> BTreeSet<LinkCut> {
        let mut cuts = BTreeSet::new();
        for manager in 0..manager_hosts {
            let nodes = (0..NODE_COUNT).filter(|node| !self.direct[*node].contains(&manager));
            let hosts = nodes.map(|node| manager_hosts + node).chain(self.isolated);
            cuts.extend(hosts.flat_map(|host| [(host, manager), (manager, host)]));
        }
        cuts
    }
}

impl SitesWorkload {
    /// Plays rounds until `stop`.
    pub fn start(fleet: &TestFleet, stop: &CancellationToken) -> Self {
        Self(AbortOnDropHandle::new(tokio::spawn(play_rounds(
            fleet.clone(),
            stop.clone(),
        ))))
    }

    /// Waits for the rounds to end, after which all links are back.
    pub async fn finish(self) -> CheckResult {
        match self.0.await.context("the rounds panicked").flatten() {
            Ok(summary) => CheckResult::pass(CHECK, summary),
            Err(error) => CheckResult::fail(CHECK, format!("{error:#}"), Vec::new()),
        }
    }
}

async fn play_rounds(fleet: TestFleet, stop: CancellationToken) -> Result<String> {
    let access = AccessWorkload::new(&fleet);
    let balancer = fleet
        .balancer
        .as_ref()
        .context("the nodes have no balancer")?;
    let managers = fleet.clients.members().len();
    let mut rng = node_rng(fleet.seed ^ 0x517e5);
    let mut slowest = Duration::ZERO;
    let mut relayed_sessions = 0;
    let mut rounds = 0;
    let mut outcome = Ok(());
    while outcome.is_ok() && !stop.is_cancelled() {
        let topology = Topology::random(&mut rng, managers);
        fleet.set_cuts(topology.cuts(fleet.managers)).await?;
        balancer.enable(topology.balanced.clone());
        let round = Round {
            fleet: &fleet,
            access: &access,
            topology: &topology,
        };
        // Together with another fault, the cuts may leave no majority, and then the round cannot end.
        let Some(played) = stop
            .run_until_cancelled(round.play(FIRST_CREDENTIAL + rounds))
            .await
        else {
            break;
        };
        outcome = played.map(|result| {
            slowest = slowest.max(result.delay);
            relayed_sessions += result.relayed_sessions;
            rounds += 1;
        });
    }
    // The group has to be whole for the run's other checks, whatever this one finds.
    fleet.set_cuts(BTreeSet::new()).await?;
    balancer.enable((0..managers).collect());
    outcome?;
    ensure!(
        relayed_sessions > 0,
        "no session was relayed, so nothing is shown"
    );
    Ok(format!(
        "{rounds} revocations reached every node that reached the majority, within {slowest:.1?}; {relayed_sessions} relayed sessions"
    ))
}

struct Round<'a> {
    fleet: &'a TestFleet,
    access: &'a AccessWorkload,
    topology: &'a Topology,
}

struct RoundResult {
    /// Until the last node rejected the revoked credential.
    delay: Duration,
    relayed_sessions: usize,
}

impl Round<'_> {
    async fn play(&self, number: usize) -> Result<RoundResult> {
        let (credential, revocation) = self.access.create(number).await?;
        // A node that never got a key would reject it for the wrong reason.
        self.wait_for_nodes(&credential, true).await?;
        self.access.send_until_accepted(revocation).await;
        Ok(RoundResult {
            delay: self.wait_for_nodes(&credential, false).await?,
            relayed_sessions: self.count_relayed_sessions().await,
        })
    }

    /// Returns the time from the majority's last fault until the last node has decided as expected.
    async fn wait_for_nodes(&self, credential: &Credential, is_accepted: bool) -> Result<Duration> {
        let mut calm_since = Instant::now();
        for node in (0..NODE_COUNT).filter(|node| self.topology.reaches_majority(*node)) {
            let address = self.access.gateway_address(node).await;
            while self.access.probe(node, address, credential).await != Some(is_accepted) {
                if !self.is_majority_working().await {
                    calm_since = Instant::now();
                }
                if calm_since.elapsed() > DEADLINE {
                    let verb = if is_accepted { "accept" } else { "reject" };
                    bail!(
                        "node-{} does not {verb} {} after {DEADLINE:?} in {:?}",
                        node + 1,
                        credential.name,
                        self.topology
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok(calm_since.elapsed())
    }

    /// A linearizable read succeeds only on a manager that reaches a leader with a quorum.
    async fn is_majority_working(&self) -> bool {
        for manager in self.fleet.clients.members() {
            let request = HttpRequest::get(format!("/v1/fleets/{GATEWAY_FLEET}"));
            if Some(manager) != self.topology.isolated
                && self
                    .fleet
                    .clients
                    .send(manager, request, REQUEST_TIMEOUT)
                    .await
                    .json()
                    .is_none()
            {
                return false;
            }
        }
        true
    }

    async fn count_relayed_sessions(&self) -> usize {
        let list = self
            .access
            .send_until_accepted(HttpRequest::get("/v1/nodes"))
            .await;
        let nodes = list["nodes"].as_array().into_iter().flatten();
        nodes.filter(|node| node["relayed_by"].is_string()).count()
    }
}
