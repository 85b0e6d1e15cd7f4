//! Converts the state to and from records, for the write-behind store and for snapshots.

use bytes::Bytes;

use super::{ClusterState, RecordKey};
use crate::table::ValueError;
use crate::{ApplyRule, FEATURE_LEVEL};

/// A persisted record that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordDecodeError {
    #[error("record key {key} cannot be read: {reason}")]
    Key { key: String, reason: String },
    #[error("record {key:?} cannot be read: {reason}")]
    Value { key: RecordKey, reason: String },
    #[error(
        "record {key:?} has format {found}; this program reads up to {newest}: start a newer version"
    )]
    Newer {
        key: RecordKey,
        found: u8,
        newest: u8,
    },
    #[error(
        "the data has feature level {0}, and this program supports {max}: use a newer version",
        max = crate::FEATURE_LEVEL
    )]
    NewerLevel(u32),
}

impl RecordDecodeError {
    fn of_value(key: RecordKey, error: ValueError) -> Self {
        match error {
            ValueError::Malformed(reason) => Self::Value { key, reason },
            ValueError::Newer { found, newest } => Self::Newer { key, found, newest },
        }
    }
}

impl ClusterState {
    /// Encodes all records, grouped by kind and sorted by key, so that equal states produce identical bytes.
    pub fn records(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> + '_ {
        self.keys().filter_map(|key| {
            let value = self.encode_record(&key)?;
            Some((key.to_bytes(), value))
        })
    }

    /// Rebuilds a state from its records. They may come in any order, but each must occur only once.
    pub fn from_records(
        records: impl IntoIterator<Item = (Vec<u8>, impl Into<Bytes>)>,
    ) -> Result<Self, RecordDecodeError> {
        Self::default().rebuild_from_records(records)
    }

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
            if !self.has_record(&key, &value) || state.share(self, &key).is_none() {
                if let Err(error) = state.load(&key, &value) {
                    return Err(RecordDecodeError::of_value(key, error));
                }
                if let RecordKey::Version(fleet, number) = &key {
                    state.share_document(fleet, *number);
                }
            }
            // Snapshots and backups begin with the level, so this precedes any record of a kind that is unknown here.
            if state.meta.feature_level > FEATURE_LEVEL {
                return Err(RecordDecodeError::NewerLevel(state.meta.feature_level));
            }
        }
        state.attach_side_records();
        state.series.finish_loading();
        Ok(state)
    }

    /// Compares the encoded bytes, as the managers' divergence check does. With side records, equal
    /// bytes do not make an equal value.
    fn has_record(&self, key: &RecordKey, value: &[u8]) -> bool {
        self.has_rule(ApplyRule::Changes) && self.encode_record(key).as_deref() == Some(value)
    }
}
