//! Tracks the managers' time, so that certificate validation does not depend on this machine's clock.

use std::sync::Arc;
use std::time::Instant;

use krakend_proto::tls::TrustedTime;
use parking_lot::Mutex;

/// The group's time as last received from a manager, and when it was received. It is unknown after a start, until a manager sends
/// it.
#[derive(Clone, Default)]
pub struct ClusterClock(Arc<Mutex<Option<(u64, Instant)>>>);

impl ClusterClock {
    /// Records the group's time. Returns true if this is the first update, or the first for an hour.
    pub fn set(&self, ms: u64) -> bool {
        let mut last_sync = self.0.lock();
        let previous = last_sync.replace((ms, Instant::now()));
        previous.is_none_or(|(_, received_at)| received_at.elapsed().as_secs() >= 3_600)
    }

    pub fn trusted(&self) -> TrustedTime {
        let last_sync = self.0.clone();
        TrustedTime::new(move || {
            let last_sync = *last_sync.lock();
            last_sync.map(|(ms, received_at)| ms + received_at.elapsed().as_millis() as u64)
        })
    }
}
