//! Abstracts time, tasks, threads, files and randomness, which a simulation has to control. The rest of the crate accesses them
//! only through this module. Normal builds use tokio and the operating system; this crate's unit tests use the simulator while a
//! simulation runs.

#[cfg(test)]
mod raft;
#[cfg(not(test))]
mod real;
#[cfg(test)]
mod test_runtime;

#[cfg(not(test))]
pub(crate) use real::*;
#[cfg(test)]
pub(crate) use test_runtime::*;

/// Identifies a tokio runtime; `None` outside of any runtime.
pub(crate) type RuntimeId = Option<tokio::runtime::Id>;

pub(crate) fn current_runtime_id() -> RuntimeId {
    let current = tokio::runtime::Handle::try_current();
    current.ok().map(|handle| handle.id())
}
