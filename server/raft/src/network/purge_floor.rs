//! Ends replication to a follower that would hold back a purge of the log.

use tokio::sync::watch;

/// The index up to which the log must be purged, whatever the followers still need. It only rises.
#[derive(Debug, Default)]
pub(crate) struct PurgeFloor(watch::Sender<u64>);

impl PurgeFloor {
    pub(crate) fn raise(&self, index: u64) {
        self.0.send_if_modified(|floor| {
            let is_higher = index > *floor;
            *floor = index.max(*floor);
            is_higher
        });
    }

    /// Resolves once a follower that has the entries up to `matched` needs one that must be purged.
    pub(crate) async fn passed(&self, matched: u64) {
        // The sender is `self`, so the channel cannot close.
        let _ = self.0.subscribe().wait_for(|floor| *floor > matched).await;
    }
}
