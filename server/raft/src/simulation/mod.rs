//! Deterministic simulation of several managers in one process. A seed decides the scheduling, message latencies, power losses
//! and what survives on disk. The same seed gives the same run, event by event.
//!
//! Raft, the storage and network adapters, the state machine and all of [`crate::group`] are real. Time, tasks and randomness
//! ([`world`]), the links below gRPC ([`network`]) and the disk below the log ([`disk`]) are simulated. No tokio runtime exists
//! here, so code that tries to use one panics.
//!
//! Neither tokio's paused clock nor turmoil is suitable. tokio uses randomness that cannot be seeded (the wake order of `watch`,
//! the branches of `select!`), and turmoil adds HTTP/2 and its own TCP, which makes runs several times slower.

mod disk;
mod elections;
mod forming;
mod invariants;
mod late_apply;
mod late_response;
mod log;
mod machine;
mod membership_reconciler;
mod multi_site;
mod nemesis;
mod network;
mod random;
mod run;
#[cfg(test)]
mod tests;
mod trace;
mod workload;
mod world;

use std::future::Future;

use tokio::sync::oneshot;

pub(crate) use invariants::{check_applied, summarize_entry};
pub(crate) use late_apply::before_applying;
pub(crate) use log::LogStore;
pub(crate) use network::{Transport, dial};
pub(crate) use random::SeededRng;
pub(crate) use trace::EventTrace;
pub(crate) use world::{SimulatedSleep, is_running, world};

/// Spawns a task in the simulated process that is currently running.
pub(crate) fn spawn<F>(future: F) -> oneshot::Receiver<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    let (sender, receiver) = oneshot::channel();
    let world = world();
    world.spawn(world.current_process(), async move {
        drop(sender.send(future.await));
    });
    receiver
}
