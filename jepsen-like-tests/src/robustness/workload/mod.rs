//! The client workloads that run while faults are injected.

mod blocking_reads;
mod client;
mod final_read;
mod idempotent;
mod readers;
mod register;
mod watch;

pub use client::{ClientContext, ManagerEndpoint, SendOutcome, WorkloadClient};
pub use final_read::{
    barrier_write, create_fleet, create_fleets, list_versions, read_from_all_managers, tokens,
};
pub use watch::EventStreamReader;

use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// What is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkloadKind {
    /// Reads and compare-and-sets on the newest versions of several fleets.
    Register,
    /// Writes with an Idempotency-Key, resent until they are decided.
    Idempotent,
    /// Readers of the event stream, and reads that wait for a change, over something that writes.
    Watch,
    /// More nodes than seats: never one seat too many, and none lost. Only when it is named.
    Seats,
    /// Nodes that die, stop, come back and flap: their states come to be true. Only when it is named.
    Lifecycle,
    /// Nodes with leases of seconds, whose clocks jump: none is licensed after its lease, and none is degraded while it has one.
    /// Only when it is named.
    Lease,
    /// Clients that stay with one manager each and wait for nobody: most reads reach a manager just when it may have been
    /// deposed. Only when it is named.
    Readers,
    /// Staged rollouts over ten nodes: none obeys an older order, no step is taken twice, and the last rollout ends. Only when it is
    /// named, and not with `seats`.
    Rollout,
    /// API keys and tokens that are revoked while ten nodes are tried: none accepts one after it has confirmed. Only when it is
    /// named, and not with `seats`.
    Access,
    /// Five teams that publish, cancel and roll back over ten nodes: no acknowledged publication is lost or revived. Only when it
    /// is named, and not with `seats` or `rollout`.
    Teams,
    /// Revokes keys while nodes reach the managers through a balancer, or only some of them
    Sites,
}

const REGISTER_CLIENTS: usize = 5;
const IDEMPOTENT_CLIENTS: usize = 3;
const BLOCKING_READ_CLIENTS: usize = 3;

/// Starts the clients of `workloads`; they end when `stop` is cancelled.
pub fn start(
    workloads: &[WorkloadKind],
    clients: &ClientContext,
    seed: u64,
    stop: &CancellationToken,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    let has = |workload| workloads.contains(&workload);
    let registers = match (has(WorkloadKind::Register), has(WorkloadKind::Watch)) {
        (true, _) => REGISTER_CLIENTS,
        // Event readers need some writers to produce events.
        (false, true) => 2,
        (false, false) => 0,
    };
    for _ in 0..registers {
        let client = clients.new_client();
        let rng = seeded_rng(seed, client.id);
        tasks.spawn(register::run(client, rng, stop.clone()));
    }
    if has(WorkloadKind::Watch) {
        for _ in 0..BLOCKING_READ_CLIENTS {
            let client = clients.new_client();
            let rng = seeded_rng(seed, client.id);
            tasks.spawn(blocking_reads::run(client, rng, stop.clone()));
        }
    }
    if has(WorkloadKind::Idempotent) {
        for _ in 0..IDEMPOTENT_CLIENTS {
            let client = clients.new_client();
            let rng = seeded_rng(seed, client.id);
            tasks.spawn(idempotent::run(client, rng, stop.clone()));
        }
    }
    if has(WorkloadKind::Readers) {
        for manager in clients.members() {
            for writes in [true, false, false] {
                let client = clients.new_client();
                let rng = seeded_rng(seed, client.id);
                tasks.spawn(readers::run(client, manager, writes, rng, stop.clone()));
            }
        }
    }
    tasks
}

/// Derives a random number generator from the run's seed. Each consumer uses its own `stream` number.
pub fn seeded_rng(seed: u64, stream: usize) -> StdRng {
    let stream = (stream as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    StdRng::seed_from_u64(seed ^ stream)
}
