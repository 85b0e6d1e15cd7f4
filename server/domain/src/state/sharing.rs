//! Builds a state from records while sharing memory with the state that it replaces.

use bytes::Bytes;

use super::ClusterState;
use crate::{AuditTrail, FEATURE_LEVEL, RecordDecodeError, RecordKey};

impl ClusterState {
    /// Builds a new state from `records`, sharing unchanged records with `self`. Readers use the old state until the new one is
    /// complete, so memory use could otherwise double.
    pub fn rebuild_from_records(
        &self,
        records: impl IntoIterator<Item = (Vec<u8>, impl Into<Bytes>)>,
    ) -> Result<Self, RecordDecodeError> {
        let mut state = Self::default();
        for (key, value) in records {
            let key = RecordKey::from_bytes(&key)?;
            let value: Bytes = value.into();
            if state.share_record(self, &key, &value).is_none() {
                state.load(key, &value)?;
            }
            // Snapshots and backups begin with the level, so this precedes any record of a kind that is unknown here.
            if state.meta.feature_level > FEATURE_LEVEL {
                return Err(RecordDecodeError::NewerLevel(state.meta.feature_level));
            }
        }
        state.attach_side_records()?;
        state.series.finish_loading();
        Ok(state)
    }

    /// Reuses the allocation of a record in `other`. Returns `None` if the record differs there, or is of a kind too small to be
    /// reference-counted.
    fn share_record(&mut self, other: &Self, key: &RecordKey, value: &[u8]) -> Option<()> {
        // Compare the encoded bytes, because those are what the managers' divergence check compares.
        let is_equal = || other.encode_record(key).as_deref() == Some(value);
        match key {
            RecordKey::Version(fleet, number) => {
                let found = other.version(fleet, *number).filter(|_| is_equal())?;
                self.versions
                    .load(fleet, *number, other.without_side_records(found));
            }
            RecordKey::Window(window) => {
                let found = other.legacy_windows.get(window).filter(|_| is_equal())?;
                self.legacy_windows.insert(window.clone(), found.clone());
            }
            RecordKey::Event(index, position) => {
                let map_key = (*index, *position);
                let found = other.events.get(&map_key).filter(|_| is_equal())?;
                self.events.insert(map_key, found.clone());
            }
            RecordKey::Idempotency(name) => {
                let found = other
                    .idempotency
                    .get(name.as_str())
                    .filter(|_| is_equal())?;
                self.idempotency.insert(name.as_str().into(), found.clone());
            }
            RecordKey::StagedChunk(upload, part) => {
                let map_key = (*upload, *part);
                let found = other.upload_chunks.get(&map_key).filter(|_| is_equal())?;
                self.upload_chunks.insert(map_key, found.clone());
            }
            RecordKey::Series(series) => {
                let found = other.series.record(series).filter(|_| is_equal())?;
                self.series.load(series.clone(), found);
            }
            RecordKey::File(fleet, sha256) => {
                let found = other.file(fleet, sha256).filter(|_| is_equal())?;
                self.files.insert((fleet.clone(), *sha256), found.clone());
            }
            RecordKey::Audit(index) => {
                let records = &other.audit_chain(AuditTrail::Writes).records;
                let found = records.get(index).filter(|_| is_equal())?;
                self.audit_chain_mut(AuditTrail::Writes)
                    .records
                    .insert(*index, found.clone());
            }
            RecordKey::AccessEntry(fleet, digest) => {
                let found = other
                    .access_lists
                    .get(fleet)?
                    .get(digest)
                    .filter(|_| is_equal())?;
                self.access_list_mut(fleet).insert(found.clone());
            }
            _ => return None,
        }
        Some(())
    }
}
