//! The steps of a start that may wait for the disk. The gateway serves without them, and no manager
//! is contacted before them.

use std::path::Path;

use crate::control::{self, ControlReceivers};
use crate::disk;
use crate::lease::LeaseTracker;
use crate::statistics::SampleSpool;
use crate::store::{NodeIdentity, NodeStore};

/// What startup obtains from the data directory.
pub(super) struct StartupState {
    pub identity: NodeIdentity,
    pub requests: ControlReceivers,
    /// Whether everything that earlier runs wrote is known to be on disk.
    pub is_synced: bool,
}

/// Syncs the data directory first: a run that was killed between a write and its fsync left that
/// write in the page cache, and this run would confirm it to a manager.
pub(super) fn load_startup_state(
    directory: &Path,
    store: &NodeStore,
    lease: &LeaseTracker,
    spool: &SampleSpool,
) -> anyhow::Result<StartupState> {
    // A failing disk must cut the node off neither from traffic nor from revocations.
    let is_synced = disk::sync_tree(directory)
        .inspect_err(|error| tracing::error!("cannot sync the data directory: {error}"))
        .is_ok();
    let identity = store.load_identity()?;
    let requests = control::listen(directory).unwrap_or_else(|error| {
        // A disk that has become read-only must not keep the node from serving.
        tracing::error!(
            "cannot open the socket for `krakend-node leave` and `compare` in {}: {error}",
            directory.display()
        );
        ControlReceivers::closed()
    });
    spool.load()?;
    if let Some(enrollment) = &identity.enrolled {
        lease.load(enrollment);
    }
    Ok(StartupState {
        identity,
        requests,
        is_synced,
    })
}
