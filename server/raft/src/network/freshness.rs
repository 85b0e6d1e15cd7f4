use crate::rt::Instant;
use std::sync::{Mutex, PoisonError};

/// How fresh a follower's state is: since when it contains everything that its leader had committed.
///
/// A message from the leader alone does not make the state fresh: a follower that lags has heard of entries that it
/// does not have.
#[derive(Debug)]
pub(crate) struct FreshnessTracker {
    timestamps: Mutex<FreshnessTimestamps>,
}

#[derive(Debug, Default)]
struct FreshnessTimestamps {
    /// The leader was heard then, whether the state has everything or not.
    last_contact: Option<Instant>,
    /// The state had everything that was committed then.
    up_to_date_at: Option<Instant>,
    /// The leader said then that it had committed up to here, and we have not applied it yet.
    pending: Option<(u64, Instant)>,
}

impl FreshnessTracker {
    pub(crate) fn new() -> Self {
        Self {
            timestamps: Mutex::default(),
        }
    }

    /// The leader said at `at` that it has committed up to `committed`; `applied` is where we are.
    pub(crate) fn record_contact(&self, committed: u64, at: Instant, applied: u64) {
        let mut timestamps = self
            .timestamps
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        timestamps.last_contact = timestamps.last_contact.max(Some(at));
        timestamps.resolve_pending(applied);
        if committed <= applied {
            timestamps.up_to_date_at = timestamps.up_to_date_at.max(Some(at));
        } else if timestamps.pending.is_none() {
            // The oldest one waits: younger ones would put the moment off for ever under load.
            timestamps.pending = Some((committed, at));
        }
    }

    /// Since when the state is known to be complete; `None` when no leader was heard since the start.
    pub(crate) fn up_to_date_at(&self, applied: u64) -> Option<Instant> {
        let mut timestamps = self
            .timestamps
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        timestamps.resolve_pending(applied);
        timestamps.up_to_date_at
    }
}

impl FreshnessTracker {
    /// When a living leader was heard last.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.timestamps
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .last_contact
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
