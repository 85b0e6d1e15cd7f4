//! Reads the data directory of a stopped manager, and reports what a recovery would keep.

use std::path::{Path, PathBuf};

use krakend_domain::{ClusterState, Command, LogEntry};
use krakend_storage::{
    DataDirLock, LogPosition, LogSettings, LogStore, ManagerIdentity, SnapshotFiles,
    finish_replacement,
};
use openraft::EntryPayload;
use uuid::Uuid;

use super::{OfflineError, new_group::NewGroupInitialState};
use crate::{
    codec,
    feature_level::check_identity,
    store::{StatisticsChoice, check_level_supported, read_state},
    types::{ManagerNode, MemberId, StoredMembership},
};

/// Maximum number of log bytes per read.
const READ_BATCH_BYTES: usize = 1024 * 1024;

/// The contents of a data directory, and what a recovery would make of them.
#[derive(Clone, Debug)]
pub struct DataDirReport {
    pub data_dir: PathBuf,
    pub group_id: Uuid,
    pub manager_id: Uuid,
    pub epoch: u64,
    pub generation: u64,
    /// The last entry in the log.
    pub last_index: u64,
    pub last_term: u64,
    /// The highest index that this directory knows to be committed, if any.
    pub committed_index: Option<u64>,
    pub members: Vec<StoredMember>,
    pub state: ClusterState,
}

/// A member of the group, according to the membership stored in this directory.
#[derive(Clone, Debug)]
pub struct StoredMember {
    pub id: Uuid,
    pub node: ManagerNode,
    pub voter: bool,
}

impl DataDirReport {
    /// Returns the number of entries that are not known to be committed. A recovery keeps them.
    pub fn unconfirmed_entries(&self) -> u64 {
        self.last_index
            .saturating_sub(self.committed_index.unwrap_or(0))
    }

    /// Returns the other members, which a recovery removes from the group.
    pub fn dropped_members(&self) -> impl Iterator<Item = &StoredMember> {
        self.members
            .iter()
            .filter(|member| member.id != self.manager_id)
    }
}

/// A data directory that has been locked and read.
pub(super) struct LockedDataDir {
    pub report: DataDirReport,
    pub base: NewGroupInitialState,
    pub node: ManagerNode,
    pub _lock: DataDirLock,
}

/// Inspects a data directory that no manager is using. Makes only the changes that any start would make: it finishes an
/// interrupted directory replacement, and truncates a torn record at the end of the log.
pub async fn inspect_data_dir(
    data_dir: &Path,
    statistics: StatisticsChoice,
) -> Result<DataDirReport, OfflineError> {
    Ok(lock_and_read(data_dir, statistics).await?.report)
}

pub(super) async fn lock_and_read(
    data_dir: &Path,
    statistics: StatisticsChoice,
) -> Result<LockedDataDir, OfflineError> {
    let dir = || data_dir.to_path_buf();
    if !data_dir.is_dir() {
        return Err(OfflineError::NoDirectory { dir: dir() });
    }
    let no_group = || OfflineError::NoGroup { dir: dir() };
    let lock = DataDirLock::acquire(data_dir)?;
    finish_replacement(data_dir)?;
    let identity = ManagerIdentity::load(data_dir)?.ok_or_else(no_group)?;
    check_identity(&identity)?;
    let group_id = identity.group_id.ok_or_else(no_group)?;
    let log = LogStore::open(&data_dir.join("log"), LogSettings::default())?;
    let replayed = replay(data_dir, &log, statistics).await;
    let summary = log.summary().await;
    log.close().await;
    let (replayed, summary) = (replayed?, summary?);
    let position = replayed.position.ok_or_else(no_group)?;
    if replayed.state.meta().group_id.is_none() {
        return Err(no_group());
    }
    let meta = replayed.state.meta();
    let members = members(&replayed.membership);
    let own_member = members.iter().find(|it| it.id == identity.manager_id);
    let node = own_member.map(|it| it.node.clone()).unwrap_or_default();
    let committed = summary.committed.max(replayed.snapshot);
    let report = DataDirReport {
        data_dir: dir(),
        group_id,
        manager_id: identity.manager_id,
        epoch: meta.epoch,
        generation: meta.generation,
        last_index: position.index,
        last_term: position.term,
        committed_index: committed.map(|it| it.index),
        members,
        state: replayed.state.clone(),
    };
    Ok(LockedDataDir {
        report,
        base: NewGroupInitialState {
            state: replayed.state,
            position,
            voted_term: summary.vote.map_or(0, |vote| vote.term),
        },
        node,
        _lock: lock,
    })
}

struct ReplayedState {
    state: ClusterState,
    membership: StoredMembership,
    position: Option<LogPosition>,
    snapshot: Option<LogPosition>,
}

/// Loads the newest snapshot and applies all later log entries, including those not known to be committed: a quorum may have
/// acknowledged an entry without this manager having learnt of it. The stored applied state is ignored, because it can only be
/// older.
async fn replay(
    data_dir: &Path,
    log: &LogStore,
    statistics: StatisticsChoice,
) -> Result<ReplayedState, OfflineError> {
    let summary = log.summary().await?;
    let mut replayed = newest_snapshot(data_dir, statistics)?;
    let start = replayed.position.map_or(0, |it| it.index + 1);
    if summary.purged > replayed.position {
        let purged = summary.purged.map_or(0, |it| it.index);
        return Err(OfflineError::Incomplete {
            dir: data_dir.into(),
            reason: format!(
                "its log begins after entry {purged}, but its newest snapshot ends before it"
            ),
        });
    }
    let end = summary.last.map_or(0, |it| it.index + 1);
    let mut next = start;
    while next < end {
        let records = log.read(next, end, READ_BATCH_BYTES).await?;
        if records.first().is_none_or(|it| it.position.index != next) {
            return Err(OfflineError::Incomplete {
                dir: data_dir.into(),
                reason: format!("log entry {next} is missing"),
            });
        }
        for record in records {
            next = record.position.index + 1;
            let apply = apply(&mut replayed, &record, statistics);
            apply.map_err(|error| OfflineError::Entry {
                dir: data_dir.into(),
                index: record.position.index,
                reason: error.to_string(),
            })?;
        }
    }
    Ok(replayed)
}

fn newest_snapshot(
    data_dir: &Path,
    statistics: StatisticsChoice,
) -> Result<ReplayedState, OfflineError> {
    let files = SnapshotFiles::open(&data_dir.join("snapshots"))?;
    let Some(file) = files.newest()? else {
        return Ok(ReplayedState {
            state: ClusterState::default(),
            membership: StoredMembership::default(),
            position: None,
            snapshot: None,
        });
    };
    let read = read_state(&file, &ClusterState::default(), statistics);
    let (meta, state) = read.map_err(|error| OfflineError::Incomplete {
        dir: data_dir.into(),
        reason: error.to_string(),
    })?;
    let position = meta.last_log_id.as_ref().map(codec::position);
    Ok(ReplayedState {
        state,
        membership: meta.last_membership,
        position,
        snapshot: position,
    })
}

fn apply(
    replayed: &mut ReplayedState,
    record: &krakend_storage::LogRecord,
    statistics: StatisticsChoice,
) -> std::io::Result<()> {
    let entry = codec::record_to_entry(record)?;
    match entry.payload {
        EntryPayload::Normal(payload) => {
            check_level_supported(entry.log_id.index, replayed.state.meta().feature_level)?;
            let command: LogEntry = codec::decode(&payload.0)?;
            let is_sample = matches!(
                command.command,
                Command::RecordStatistics { .. } | Command::RecordSamples { .. }
            );
            if statistics == StatisticsChoice::Keep || !is_sample {
                // No client is waiting for the result of a replayed command.
                drop(replayed.state.apply(entry.log_id.index, &command));
            }
        }
        EntryPayload::Membership(membership) => {
            replayed.membership = StoredMembership::new(Some(entry.log_id), membership);
        }
        EntryPayload::Blank => {}
    }
    replayed.position = Some(record.position);
    Ok(())
}

fn members(membership: &StoredMembership) -> Vec<StoredMember> {
    let voters: Vec<MemberId> = membership.membership().voter_ids().collect();
    let member = |(id, member): (&MemberId, &crate::types::GroupMember)| StoredMember {
        id: id.0,
        node: member.node.clone(),
        voter: voters.contains(id),
    };
    let mut members: Vec<_> = membership.membership().nodes().map(member).collect();
    members.sort_by(|a, b| a.node.name.cmp(&b.node.name));
    members
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Digest, FEATURE_LEVEL, TokenRecord, TokenRole};

    use super::*;
    use crate::types::{LogId, RaftEntry};

    #[test]
    fn a_program_that_is_too_old_for_the_group_does_not_replay_its_log() {
        let begin = Command::Bootstrap {
            group_id: Uuid::nil(),
            first_token: TokenRecord {
                id: Uuid::nil(),
                name: "admin".into(),
                role: TokenRole::Admin,
                sha256: Digest([0; 32]),
                created_by: "bootstrap".into(),
                expires_ms: None,
            },
        };
        let raise = Command::RaiseFeatureLevel {
            level: FEATURE_LEVEL + 1,
            by: "a newer version".into(),
        };
        let mut replayed = ReplayedState {
            state: ClusterState::default(),
            membership: StoredMembership::default(),
            position: None,
            snapshot: None,
        };
        let mut apply = |index: u64, command: &Command| {
            let entry = RaftEntry {
                log_id: LogId::new_term_index(1, index),
                payload: EntryPayload::Normal(codec::encode_command(1, command)?),
            };
            super::apply(
                &mut replayed,
                &codec::entry_to_record(&entry)?,
                StatisticsChoice::Keep,
            )
        };
        apply(1, &begin).expect("applied");
        apply(2, &raise).expect("applied");
        let error = apply(3, &Command::Tick).expect_err("too old");
        assert!(error.to_string().contains("newer version"), "{error}");
    }
}
