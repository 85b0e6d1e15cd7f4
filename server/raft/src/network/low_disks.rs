//! Tracks which managers are low on disk space.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
};

use parking_lot::Mutex;

use crate::types::MemberId;

/// Maximum number of peers tracked. A real group has far fewer.
const MAX_PEERS: usize = 64;

/// The managers whose disk is nearly full. Each manager reports this in every response.
#[derive(Debug, Default)]
pub(crate) struct LowDiskTracker {
    own_low: AtomicBool,
    low: Mutex<BTreeSet<MemberId>>,
}

impl LowDiskTracker {
    pub(crate) fn own_low(&self) -> bool {
        self.own_low.load(Ordering::Relaxed)
    }

    pub(crate) fn set_own_low(&self, low: bool) {
        self.own_low.store(low, Ordering::Relaxed);
    }

    /// Records the flag in a peer's response. Older versions never report a low disk.
    pub(crate) fn record_response(&self, from: MemberId, is_low: bool) {
        let mut low = self.low.lock();
        if !is_low {
            low.remove(&from);
        } else if low.len() < MAX_PEERS {
            low.insert(from);
        }
    }

    /// Whether any manager, including this one, is low on disk space.
    pub(crate) fn is_any_low(&self) -> bool {
        self.own_low() || !self.low.lock().is_empty()
    }

    /// Returns the voters that are low on disk space, if the remaining voters are not a majority. A quorum would then soon be
    /// unable to persist entries. `me` is this manager.
    pub(crate) fn blocking_voters(
        &self,
        voters: &BTreeSet<MemberId>,
        me: MemberId,
    ) -> Option<Vec<MemberId>> {
        let low = self.low.lock();
        let is_low = |id: &&MemberId| {
            if **id == me {
                self.own_low()
            } else {
                low.contains(id)
            }
        };
        let blocking_voters: Vec<_> = voters.iter().filter(is_low).copied().collect();
        let with_space = voters.len() - blocking_voters.len();
        (with_space <= voters.len() / 2 && !voters.is_empty()).then_some(blocking_voters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_lacks_room_when_no_majority_has_any() {
        let low_disks = LowDiskTracker::default();
        let [a, b, c] = [1, 2, 3].map(MemberId::from);
        let voters = BTreeSet::from([a, b, c]);
        assert_eq!(low_disks.blocking_voters(&voters, a), None);
        low_disks.record_response(b, true);
        assert_eq!(
            low_disks.blocking_voters(&voters, a),
            None,
            "two of three have room"
        );
        low_disks.record_response(c, true);
        assert_eq!(low_disks.blocking_voters(&voters, a), Some(vec![b, c]));
        low_disks.record_response(b, false);
        assert_eq!(low_disks.blocking_voters(&voters, a), None);
        low_disks.set_own_low(true);
        assert_eq!(low_disks.blocking_voters(&voters, a), Some(vec![a, c]));
        assert_eq!(
            low_disks.blocking_voters(&BTreeSet::from([a, b]), a),
            Some(vec![a]),
            "both of two are needed"
        );
    }
}
