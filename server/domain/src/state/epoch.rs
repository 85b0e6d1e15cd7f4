//! Starts a new epoch, in which a new group continues with the state of a restored or recovered one.

use std::time::Duration;

use super::{ApplyTransaction, ClusterState};
use crate::{
    ActiveSecretRecord, ApplyRule, CommandError, CommandOutput, EventKind, FormerGroup, NewEpoch,
    NewEpochReason,
};

impl ClusterState {
    /// The log index at which this group inherited another group's state, or 0 if it never did. A client that read from the
    /// former group, at a lower index, may have seen changes that this state lacks.
    pub fn epoch_start_index(&self) -> u64 {
        self.lineage.last().map_or(0, |former| former.index + 1)
    }
}

impl ApplyTransaction<'_> {
    /// Starts the new epoch. Nodes compare instructions by epoch first, so every instruction from the new group supersedes all
    /// those from the former group.
    pub(super) fn apply_begin_epoch(
        &mut self,
        new: &NewEpoch,
    ) -> Result<CommandOutput, CommandError> {
        let former = self
            .state
            .meta
            .group_id
            .ok_or(CommandError::NotBootstrapped)?;
        let used = former == new.group_id
            || self
                .state
                .lineage
                .iter()
                .any(|group| group.group_id == new.group_id);
        if used {
            return Err(CommandError::GroupIdUsed(new.group_id));
        }
        if new.epoch <= self.state.meta.epoch {
            return Err(CommandError::EpochTooLow {
                least: self.state.meta.epoch + 1,
            });
        }
        if self.state.has_rule(ApplyRule::Changes) {
            self.skip_lost_numbers(Duration::from_millis(
                self.entry_time_ms.saturating_sub(self.previous_time_ms),
            ));
        }
        // Accept the entry's timestamp however far ahead it is: an operator issued this command, and the state may be days old.
        self.state.clock.hold = None;
        self.set_time(self.entry_time_ms.max(self.now));
        let ended = FormerGroup {
            group_id: former,
            epoch: self.state.meta.epoch,
            index: self.index.saturating_sub(1),
            ended_ms: self.now,
            cause: new.cause,
        };
        self.state.lineage.push_back(ended);
        while self.state.lineage.len() > FormerGroup::MAX_RECORDS {
            self.state.lineage.pop_front();
        }
        self.state.meta.group_id = Some(new.group_id);
        self.state.meta.epoch = new.epoch;
        self.state.meta.leader = None;
        // Reset the secret in use. The state may predate the last rotation and refer to a secret that no longer exists.
        self.state.secret.set(ActiveSecretRecord::default());
        self.state
            .managers
            .remove_where(|id, _| *id != new.manager_id);
        if new.cause == NewEpochReason::Restored {
            self.end_sessions_after_restore();
        }
        let kind = match new.cause {
            NewEpochReason::Restored => EventKind::GroupRestored,
            NewEpochReason::Recovered => EventKind::GroupRecovered,
        };
        let (group, epoch) = (new.group_id, self.state.meta.epoch);
        let message = format!("{}; now group {group}, epoch {epoch}", new.message);
        self.emit(kind, message);
        Ok(CommandOutput::Done)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use crate::{
        ClusterState, Command, CommandError, CommandOutput, EventKind, LogEntry, ManagerRecord,
        NewEpoch, NewEpochReason,
    };

    const NOW: u64 = 1_800_000_000_000;

    fn apply(
        state: &mut ClusterState,
        index: u64,
        command: Command,
    ) -> Result<CommandOutput, CommandError> {
        let entry = LogEntry {
            time_ms: NOW + index,
            command,
        };
        state.apply(index, &entry).result
    }

    /// Builds a `BeginEpoch` command that uses `group` as both the group id and the epoch.
    fn begin_epoch(group: u128) -> Command {
        Command::BeginEpoch(NewEpoch {
            group_id: Uuid::from_u128(group),
            epoch: group as u64,
            cause: NewEpochReason::Recovered,
            manager_id: Uuid::from_u128(12),
            message: "recovered".into(),
        })
    }

    fn bootstrapped() -> ClusterState {
        let mut state = ClusterState::default();
        apply(&mut state, 1, Command::test_bootstrap()).unwrap();
        for id in 11..14 {
            let record = ManagerRecord {
                id: Uuid::from_u128(id),
                name: format!("manager-{id}"),
                raft_address: String::new(),
                node_address: String::new(),
                http_address: String::new(),
                version: String::new(),
            };
            apply(&mut state, id as u64, Command::RegisterManager(record)).unwrap();
        }
        state
    }

    #[test]
    fn a_new_epoch_keeps_the_data_forgets_the_managers_and_remembers_the_group() {
        let mut state = bootstrapped();
        let tokens = state.tokens().count();
        apply(&mut state, 20, begin_epoch(2)).unwrap();
        let meta = state.meta();
        assert_eq!((meta.group_id, meta.epoch), (Some(Uuid::from_u128(2)), 2));
        assert_eq!(state.tokens().count(), tokens);
        let managers: Vec<_> = state.managers().map(|it| it.id.as_u128()).collect();
        assert_eq!(managers, [12]);
        let former: Vec<_> = state.lineage().collect();
        assert_eq!(former.len(), 1);
        assert_eq!(former[0].group_id, Uuid::from_u128(1));
        assert_eq!((former[0].epoch, former[0].index), (1, 19));
        assert_eq!(state.epoch_start_index(), 20);
        let event = state.events().next().unwrap();
        assert_eq!(event.kind, EventKind::GroupRecovered);
        assert!(event.message.contains("epoch 2"), "{}", event.message);
        let loaded = ClusterState::from_records(state.records()).unwrap();
        assert!(loaded.lineage().eq(state.lineage()));
    }

    #[test]
    fn a_group_id_is_used_once() {
        let mut state = bootstrapped();
        apply(&mut state, 20, begin_epoch(2)).unwrap();
        for used in [1, 2] {
            let rejected = apply(&mut state, 21, begin_epoch(used)).unwrap_err();
            assert_eq!(rejected, CommandError::GroupIdUsed(Uuid::from_u128(used)));
        }
        assert_eq!(state.meta().epoch, 2);
    }

    #[test]
    fn an_epoch_never_goes_back_or_stays() {
        let mut state = bootstrapped();
        apply(&mut state, 20, begin_epoch(7)).unwrap();
        assert_eq!(state.meta().epoch, 7);
        for lower in 2..7 {
            let rejected = apply(&mut state, 21, begin_epoch(lower)).unwrap_err();
            assert_eq!(rejected, CommandError::EpochTooLow { least: 8 });
        }
    }

    #[test]
    fn a_new_epoch_is_rejected_before_bootstrap() {
        let mut state = ClusterState::default();
        let rejected = apply(&mut state, 1, begin_epoch(2)).unwrap_err();
        assert_eq!(rejected, CommandError::NotBootstrapped);
    }

    #[test]
    fn only_the_newest_groups_are_remembered() {
        let mut state = bootstrapped();
        for group in 2..100 {
            apply(&mut state, 20, begin_epoch(group)).unwrap();
        }
        assert_eq!(state.lineage().count(), crate::FormerGroup::MAX_RECORDS);
    }
}
