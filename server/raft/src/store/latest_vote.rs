//! Exposes this manager's latest vote outside the Raft core, for confirming leadership.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::types::{MemberId, Vote};

/// This manager's latest vote, updated before the vote is saved. A vote is sent only after it is on disk, so no peer can have
/// received a newer vote than the one stored here. Clones share the value.
#[derive(Clone, Debug, Default)]
pub(crate) struct LatestVote(Arc<Mutex<Option<Vote>>>);

impl LatestVote {
    /// Records a vote. Must be called before the vote is saved or sent.
    pub(crate) fn set(&self, vote: &Vote) {
        *self.0.lock() = Some(*vote);
    }

    pub(crate) fn get(&self) -> Option<Vote> {
        *self.0.lock()
    }

    /// Whether this manager has voted neither in a later term than `term`, nor for a candidate other than `leader` in `term`.
    pub(crate) fn confirms_leader(&self, leader: MemberId, term: u64) -> bool {
        #[cfg(any(test, feature = "planted-bugs"))]
        if crate::planted_bugs::is_active(crate::planted_bugs::PlantedBug::ConfirmIgnoresVote) {
            return true;
        }
        self.0.lock().is_none_or(|vote| {
            let leader_id = &vote.leader_id;
            leader_id.term < term || (leader_id.term == term && leader_id.voted_for == leader)
        })
    }

    /// Whether the latest vote is the committed vote that made `leader` the leader of `term`.
    pub(crate) fn is_elected(&self, leader: MemberId, term: u64) -> bool {
        self.0.lock().is_some_and(|vote| {
            let leader_id = &vote.leader_id;
            vote.committed && leader_id.term == term && leader_id.voted_for == leader
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_for_another_candidate_stops_confirming_earlier_leaders() {
        let (one, other) = (MemberId::from(1), MemberId::from(2));
        let latest = LatestVote::default();
        assert!(latest.confirms_leader(one, 3), "no vote was given at all");
        latest.set(&Vote::new(2, other));
        assert!(latest.confirms_leader(one, 3), "an older one");
        latest.set(&Vote::new(3, one));
        assert!(latest.confirms_leader(one, 3) && !latest.confirms_leader(other, 3));
        assert!(!latest.is_elected(one, 3), "asked for, not yet elected");
        latest.set(&Vote::new_committed(3, one));
        assert!(
            latest.is_elected(one, 3) && !latest.is_elected(one, 2) && !latest.is_elected(other, 3)
        );
        latest.set(&Vote::new(4, other));
        assert!(!latest.confirms_leader(one, 3) && !latest.is_elected(one, 3));
    }
}
