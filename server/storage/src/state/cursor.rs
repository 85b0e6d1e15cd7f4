//! Scans sled without copying its values, and bounds the memory that only sled's cache still holds.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;

use super::{engine::SledEngine, open_error};
use crate::{StateStoreError, record};

/// Reads sled's entries in key order, and verifies their checksums.
pub(super) struct SledCursor<'a> {
    engine: &'a mut SledEngine,
    dir: &'a Path,
    last_key: sled::IVec,
    /// The size of the values that were dropped since the last read. Only those count towards reopening sled: a value that the
    /// caller retains takes no further memory in the cache.
    dropped_bytes: Arc<AtomicUsize>,
}

pub(super) struct VerifiedEntry {
    pub key: sled::IVec,
    /// The value with its envelope.
    pub sealed: Bytes,
    pub value: Bytes,
}

/// A value that shares its allocation with sled's cache.
struct CachedValue {
    value: sled::IVec,
    dropped_bytes: Arc<AtomicUsize>,
}

impl<'a> SledCursor<'a> {
    pub(super) fn new(engine: &'a mut SledEngine, dir: &'a Path) -> Self {
        Self {
            engine,
            dir,
            last_key: sled::IVec::default(),
            dropped_bytes: Arc::default(),
        }
    }

    pub(super) fn rewind(&mut self) {
        self.last_key = sled::IVec::default();
    }

    pub(super) fn read_next(&mut self) -> Result<Option<VerifiedEntry>, StateStoreError> {
        let next = self.next_unverified();
        let Some((key, value)) = next.map_err(|error| open_error(self.dir, error))? else {
            return Ok(None);
        };
        self.last_key = key.clone();
        let sealed = Bytes::from_owner(CachedValue {
            value,
            dropped_bytes: self.dropped_bytes.clone(),
        });
        let value = record::open(&key, &sealed).map_err(|error| self.damage_error(error))?;
        let value = sealed.slice_ref(value);
        Ok(Some(VerifiedEntry { key, sealed, value }))
    }

    fn next_unverified(&mut self) -> sled::Result<Option<(sled::IVec, sled::IVec)>> {
        let dropped_bytes = self.dropped_bytes.swap(0, Ordering::Relaxed);
        self.engine.count_io(dropped_bytes)?;
        self.engine.read(|db| db.get_gt(&self.last_key))
    }

    /// Builds the error that reports the last entry read as damaged.
    pub(super) fn damage_error(&self, reason: impl ToString) -> StateStoreError {
        StateStoreError::DamagedRecord {
            dir: self.dir.into(),
            key: hex::encode(&self.last_key),
            reason: reason.to_string(),
        }
    }
}

impl AsRef<[u8]> for CachedValue {
    fn as_ref(&self) -> &[u8] {
        &self.value
    }
}

impl Drop for CachedValue {
    fn drop(&mut self) {
        self.dropped_bytes
            .fetch_add(self.value.len(), Ordering::Relaxed);
    }
}
