//! openraft's storage traits over `krakend-storage`.

mod dirty_keys;
mod entry_cache;
#[cfg(test)]
pub(crate) mod footprint;
mod last_write_error;
mod latest_vote;
mod log;
mod shared_state;
#[cfg(test)]
#[path = "../../tests/all/support/small_disk.rs"]
pub(crate) mod small_disk;
mod snapshot;
mod state_hashes;
mod state_machine;
mod statistics_choice;
#[cfg(test)]
mod suite;
mod write_behind;
mod write_pacer;

#[cfg(test)]
pub(crate) use crate::simulation::LogStore;
#[cfg(not(test))]
pub(crate) use krakend_storage::LogStore;

use entry_cache::LogEntryCache;
pub(crate) use last_write_error::LastWriteError;
pub(crate) use latest_vote::LatestVote;
pub(crate) use log::LogStorage;
pub(crate) use shared_state::{AppliedState, SharedAppliedState};
pub(crate) use snapshot::build as build_snapshot;
#[cfg(test)]
pub(crate) use state_hashes::hash as state_hash;
pub(crate) use state_hashes::{StateHash, StateHashCache};
pub(crate) use state_machine::{StateMachine, check_level_supported, read_state};
pub use statistics_choice::StatisticsChoice;
pub(crate) use write_behind::WriteBehind;
