//! Tracks how stale a follower's state is.

use parking_lot::Mutex;

use crate::rt::Instant;

/// Tracks when a follower's state last included everything that its leader had committed.
///
/// A message from the leader is not enough to make the state fresh, because a lagging follower learns of commits that it has not
/// applied yet.
#[derive(Debug)]
pub(crate) struct FreshnessTracker {
    timestamps: Mutex<FreshnessTimestamps>,
}

#[derive(Debug, Default)]
struct FreshnessTimestamps {
    /// When the leader last made contact, whether or not the state was up to date.
    last_contact: Option<Instant>,
    /// The state includes everything that was committed at this time.
    up_to_date_at: Option<Instant>,
    /// A commit index that is not applied yet, and when the leader reported it.
    pending: Option<(u64, Instant)>,
}

impl FreshnessTracker {
    pub(crate) fn new() -> Self {
        Self {
            timestamps: Mutex::default(),
        }
    }

    /// Records that the leader reported commit index `committed` at time `at`. `applied` is the local applied index.
    pub(crate) fn record_contact(&self, committed: u64, at: Instant, applied: u64) {
        let mut timestamps = self.timestamps.lock();
        timestamps.last_contact = timestamps.last_contact.max(Some(at));
        timestamps.resolve_pending(applied);
        if committed <= applied {
            timestamps.up_to_date_at = timestamps.up_to_date_at.max(Some(at));
        } else if timestamps.pending.is_none() {
            // Keep the oldest pending index. Under load, replacing it with newer ones would mean that it is never reached.
            timestamps.pending = Some((committed, at));
        }
    }

    /// Returns the latest time as of which the state is known to be complete; `None` if it has not caught up with any leader
    /// since startup.
    pub(crate) fn up_to_date_at(&self, applied: u64) -> Option<Instant> {
        let mut timestamps = self.timestamps.lock();
        timestamps.resolve_pending(applied);
        timestamps.up_to_date_at
    }
}

impl FreshnessTracker {
    /// Returns when a live leader last made contact.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.timestamps.lock().last_contact
    }
}

impl FreshnessTimestamps {
    fn resolve_pending(&mut self, applied: u64) {
        if let Some((committed, at)) = self.pending
            && committed <= applied
        {
            self.up_to_date_at = self.up_to_date_at.max(Some(at));
            self.pending = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_follower_that_hears_its_leader_and_lags_is_not_fresh() {
        let start = Instant::now();
        let at = |s| start + Duration::from_secs(s);
        let freshness = FreshnessTracker::new();
        assert_eq!(freshness.up_to_date_at(9), None);
        freshness.record_contact(9, at(1), 9);
        assert_eq!(freshness.up_to_date_at(9), Some(at(1)));
        freshness.record_contact(20, at(2), 9);
        freshness.record_contact(30, at(3), 9);
        assert_eq!(freshness.up_to_date_at(19), Some(at(1)));
        assert_eq!(
            freshness.up_to_date_at(20),
            Some(at(2)),
            "what it heard first counts"
        );
        freshness.record_contact(30, at(4), 30);
        assert_eq!(freshness.up_to_date_at(30), Some(at(4)));
        freshness.record_contact(30, at(3), 30);
        assert_eq!(
            freshness.up_to_date_at(30),
            Some(at(4)),
            "it never gets older"
        );
    }
}
