//! Writes, reads and verifies backup files.

use std::{collections::BTreeMap, io::Write, path::Path};

use krakend_domain::{ClusterState, RecordKey};
use krakend_storage::{BackupMeta, BackupReader, BackupWriter, WrittenBackup};
use uuid::Uuid;

use super::OfflineError;
use crate::store::{AppliedState, StatisticsChoice};

/// An immutable copy of the state and its log position, from which a backup is written. It shares structure with the live state,
/// so it costs memory only for what changes while it is held.
#[derive(Clone, Debug, Default)]
pub struct BackupSource {
    current: AppliedState,
}

impl BackupSource {
    pub(crate) fn new(current: AppliedState) -> Self {
        Self { current }
    }

    /// Returns the backup's metadata, or `None` if there is nothing to back up because no entry is applied or the group is not
    /// bootstrapped.
    pub fn meta(&self) -> Option<BackupMeta> {
        let state = &self.current.state;
        let position = self.current.last_applied?;
        let members = self.current.membership.membership().nodes();
        Some(BackupMeta {
            group_id: state.meta().group_id?,
            epoch: state.meta().epoch,
            generation: state.meta().generation,
            index: position.index,
            term: position.leader_id.term,
            time_ms: state.meta().time_ms,
            version: env!("CARGO_PKG_VERSION").into(),
            managers: members
                .map(|(_, member)| member.node.name.clone())
                .collect(),
        })
    }

    /// Returns the ids of this group and of the groups that it was restored or recovered from.
    pub fn lineage(&self) -> Vec<Uuid> {
        let state = &self.current.state;
        let former = state.lineage().map(|it| it.group_id);
        former.chain(state.meta().group_id).collect()
    }

    /// Writes the backup record by record, blocking until `out` has accepted all of it.
    pub fn write<W: Write>(
        &self,
        out: W,
        meta: &BackupMeta,
    ) -> std::io::Result<(W, WrittenBackup)> {
        let meta = serde_json::to_vec(meta).map_err(std::io::Error::other)?;
        let mut writer = BackupWriter::begin(out, &meta)?;
        for (key, value) in self.current.state.for_backup().records() {
            writer.push(&key, &value)?;
        }
        writer.finish()
    }
}

/// The number and total size of the records of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordKindStats {
    pub count: u64,
    /// Total size of the keys and values before compression.
    pub bytes: u64,
}

/// A backup, read and verified completely.
#[derive(Clone, Debug)]
pub struct BackupContents {
    pub meta: BackupMeta,
    /// Length and SHA-256 of the file.
    pub bytes: u64,
    pub sha256: [u8; 32],
    /// Statistics for each kind of record, sorted by name.
    pub kinds: BTreeMap<&'static str, RecordKindStats>,
    pub state: ClusterState,
}

/// Reads a backup and verifies the digest, every record, and that the header and the state belong to the same group.
pub fn read_backup(
    file: &Path,
    statistics: StatisticsChoice,
) -> Result<BackupContents, OfflineError> {
    let invalid = |reason: String| OfflineError::BackupContent {
        file: file.into(),
        reason,
    };
    let mut reader = BackupReader::open(file)?;
    let meta = BackupMeta::parse(reader.meta(), file)?;
    let mut kinds: BTreeMap<&'static str, RecordKindStats> = BTreeMap::new();
    let mut failure: Option<OfflineError> = None;
    let records = std::iter::from_fn(|| {
        let record = reader.next()?.map_err(OfflineError::from);
        let counted = record.and_then(|(key, value)| {
            let size = kinds
                .entry(RecordKey::from_bytes(&key)?.group_name())
                .or_default();
            size.count += 1;
            size.bytes += (key.len() + value.len()) as u64;
            Ok((key, value))
        });
        counted.map_err(|error| failure = Some(error)).ok()
    });
    let state = ClusterState::from_records(records.filter(|(key, _)| statistics.includes(key)));
    if let Some(failure) = failure {
        return Err(failure);
    }
    let state = state?;
    crate::check_level(state.meta().feature_level)?;
    let state_meta = state.meta();
    if state_meta.group_id != Some(meta.group_id) || state_meta.epoch != meta.epoch {
        return Err(invalid(format!(
            "its head says group {}, epoch {}, its state says {:?}, epoch {}",
            meta.group_id, meta.epoch, state_meta.group_id, state_meta.epoch
        )));
    }
    Ok(BackupContents {
        meta,
        bytes: reader.bytes(),
        sha256: reader.sha256(),
        kinds,
        state,
    })
}
