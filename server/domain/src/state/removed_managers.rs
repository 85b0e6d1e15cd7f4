//! Tracks the managers that were removed from the group. Their ids are retired permanently, so that a join request that was sent
//! before the removal but is handled after it cannot add the manager again.

use super::{ClusterState, ManagerId};
use crate::RecordKey;

/// Maximum number of retained ids. The oldest are evicted, because no join request is delayed for that long.
pub const MAX_REMOVED_MANAGERS: usize = 4_096;

impl ClusterState {
    /// Applies a Raft membership entry to the state. `removed` are the members that the entry dropped. Returns the key of the
    /// changed record, if any.
    pub fn record_removed_managers(
        &mut self,
        removed: impl IntoIterator<Item = ManagerId>,
    ) -> Option<RecordKey> {
        if self.is_forming() {
            return None;
        }
        let before = self.removed_managers.len();
        for id in removed {
            if !self.is_removed_manager(id) {
                self.removed_managers.push_back(id);
            }
        }
        if self.removed_managers.len() == before {
            return None;
        }
        let surplus = self
            .removed_managers
            .len()
            .saturating_sub(MAX_REMOVED_MANAGERS);
        *self.removed_managers = self.removed_managers.skip(surplus);
        Some(RecordKey::RemovedManagers)
    }

    /// Whether this manager was removed from the group. Removal is permanent.
    pub fn is_removed_manager(&self, id: ManagerId) -> bool {
        self.removed_managers.contains(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(number: usize) -> ManagerId {
        uuid::Uuid::from_u128(number as u128)
    }

    fn state() -> ClusterState {
        let mut state = ClusterState::default();
        state.meta.feature_level = crate::ApplyRule::Formed.level();
        state
    }

    #[test]
    fn a_removed_manager_stays_known_through_records() {
        let mut state = state();
        assert_eq!(
            state.record_removed_managers([id(1), id(2)]),
            Some(RecordKey::RemovedManagers)
        );
        assert_eq!(state.record_removed_managers([id(1)]), None);
        let loaded = ClusterState::from_records(state.records()).unwrap();
        assert!(loaded.is_removed_manager(id(1)) && loaded.is_removed_manager(id(2)));
        assert!(!loaded.is_removed_manager(id(3)));
    }

    #[test]
    fn the_oldest_removals_are_forgotten_beyond_the_bound() {
        let mut state = state();
        for number in 0..=MAX_REMOVED_MANAGERS {
            state.record_removed_managers([id(number)]);
        }
        assert!(!state.is_removed_manager(id(0)));
        assert!(state.is_removed_manager(id(1)));
        assert_eq!(state.removed_managers.len(), MAX_REMOVED_MANAGERS);
    }
}
