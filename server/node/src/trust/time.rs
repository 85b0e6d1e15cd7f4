use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use krakend_proto::tls::TrustedTime;

/// The group's time as a manager said it last, and how long ago that was. Nothing after a start, until one has.
#[derive(Clone, Default)]
pub struct ClusterClock(Arc<Mutex<Option<(u64, Instant)>>>);

impl ClusterClock {
    /// True when it is the first word for an hour.
    pub fn set(&self, ms: u64) -> bool {
        let mut last_sync = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let previous = last_sync.replace((ms, Instant::now()));
        previous.is_none_or(|(_, received_at)| received_at.elapsed().as_secs() >= 3_600)
    }

    pub fn trusted(&self) -> TrustedTime {
        let last_sync = self.0.clone();
        TrustedTime::new(move || {
            let last_sync = *last_sync.lock().unwrap_or_else(PoisonError::into_inner);
            last_sync.map(|(ms, received_at)| ms + received_at.elapsed().as_millis() as u64)
        })
    }
}
