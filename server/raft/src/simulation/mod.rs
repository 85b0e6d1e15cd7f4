//! Managers in one process, in a world where a seed decides everything: when what runs, how long a message takes, who
//! loses power and what was on its disk then. The same seed gives the same run, event by event.
//!
//! Real are Raft, our stores' and our network's code, the state and all that [`crate::group`] does. Simulated are time,
//! tasks, chance ([`world`]), the way between two managers below gRPC ([`network`]) and the disk below the log
//! ([`disk`]). Nothing here knows tokio's runtime: what would escape into it panics.
//!
//! Neither tokio's paused clock nor turmoil would do: tokio takes randomness that no seed reaches (the order in which `watch`
//! wakes, the branches of `select!`), and turmoil adds HTTP/2 and a TCP of its own, at a multiple of the time.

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

/// Begins a task of the manager that is running.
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
