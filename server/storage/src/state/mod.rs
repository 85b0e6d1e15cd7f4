//! The applied records, in sled.

mod batch_builder;
mod bulk_write;
mod engine;
#[cfg(test)]
mod footprint;
mod loading;
mod location_table;
mod packs;
mod record_index;
#[cfg(test)]
mod tests;

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{DiskSpace, FileError, StateStoreError, failpoint, record};
use batch_builder::StateBatchBuilder;
use bulk_write::write_chunks;
use engine::SledEngine;
use record_index::RecordIndex;

/// One tree holds all, because only within a tree a batch is atomic.
const RECORD_PREFIX: u8 = b'r';
const PACK_PREFIX: u8 = b'p';
const META_KEY: &[u8] = b"m";
const FINGERPRINT_KEY: &[u8] = b"t";

/// What a store that is written anew leaves to others.
const REPLACE_HEADROOM_BYTES: u64 = 2 * 1024 * 1024;

/// A record to be written (`Some`) or deleted (`None`).
pub type RecordChange = (Vec<u8>, Option<Vec<u8>>);

/// A record's key and value.
pub type StateRecord = (Vec<u8>, Vec<u8>);

/// The applied records on disk, always together with the position they belong to.
///
/// It may lag behind the state in memory and may lose its newest batches in a crash; it never mixes two positions.
#[derive(Debug)]
pub struct StateStore {
    dir: PathBuf,
    inner: Mutex<EngineAndIndex>,
    bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct EngineAndIndex {
    engine: SledEngine,
    index: RecordIndex,
}

impl StateStore {
    /// Opens the store and reads all of it, every checksum verified. Only then `restore` gets what the last [`Self::write`]
    /// was given (`None` in a new store, which has no records) and each record once, roughly in the order in which they were
    /// written. It has to take all of them; they are read while it does, so none is in memory for longer than it wants.
    ///
    /// A store that was left in the middle of [`Self::replace`] is an error, and so is what `restore` refuses.
    pub fn open<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = StateRecord>) -> Result<T, String>,
    ) -> Result<(Self, T), StateStoreError> {
        catch_engine_panic(dir, || Self::open_unguarded(dir, restore))
    }

    fn open_unguarded<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = StateRecord>) -> Result<T, String>,
    ) -> Result<(Self, T), StateStoreError> {
        let mut engine = SledEngine::open(dir).map_err(|error| open_error(dir, error))?;
        let (index, meta) = loading::verify(&mut engine, dir)?;
        let restored = loading::restore(&mut engine, dir, &index, |records| {
            restore(meta.as_deref(), records)
        })?;
        let store = Self {
            dir: dir.into(),
            bytes: Arc::new(index.bytes.into()),
            inner: Mutex::new(EngineAndIndex { engine, index }),
        };
        Ok((store, restored))
    }

    /// Writes changes and position as one batch. Not durable on return, and need not be. After an error only
    /// [`Self::replace`] helps.
    pub fn write(
        &self,
        meta: &[u8],
        changes: impl IntoIterator<Item = RecordChange>,
    ) -> Result<(), StateStoreError> {
        let EngineAndIndex { engine, index } = &mut *self.lock();
        let mut builder = StateBatchBuilder::begin(index);
        for (key, value) in changes {
            builder.add_change(&key, value.as_deref());
        }
        let db = engine.db().map_err(|error| open_error(&self.dir, error))?;
        builder
            .compact_packs(db)
            .map_err(|reason| self.write_error(&reason))?;
        let io_bytes = builder.io_bytes();
        let batch = builder.finish();
        self.apply(engine, batch, meta, index)?;
        catch_engine_panic(&self.dir, || {
            let io_bytes = engine.count_batch_io(io_bytes);
            io_bytes.map_err(|error| open_error(&self.dir, error))
        })
    }

    /// Replaces everything, as after the installation of a snapshot, part by part. A store that is left in between does
    /// not open: the caller then begins anew with the snapshot's file. Large records are asked for `again`, by key.
    pub fn replace(
        &self,
        meta: &[u8],
        records: impl IntoIterator<Item = StateRecord>,
        fetch_value: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<(), StateStoreError> {
        let EngineAndIndex { engine, index } = &mut *self.lock();
        *index = RecordIndex::default();
        // The position goes first: without one, nothing of the rest counts.
        let cleared = engine.clear(META_KEY);
        let last_batch = cleared.and_then(|()| write_chunks(engine, index, records, fetch_value));
        let last_batch = last_batch.map_err(|error| self.write_error(&error))?;
        self.apply(engine, last_batch, meta, index)
    }

    /// Why [`Self::replace`] had better wait, if so: whoever writes the log needs the room. What is replaced takes about as
    /// much, and is deleted first.
    pub fn replace_space_shortage(&self) -> Option<String> {
        let parent = self.dir.parent()?;
        let available = DiskSpace::of(parent).ok()?.available;
        let required = self.bytes.load(Ordering::Relaxed) + REPLACE_HEADROOM_BYTES;
        let mib = |bytes: u64| bytes.div_ceil(1024 * 1024);
        (available < required).then(|| {
            format!(
                "{} MiB are available on the disk of {}, and it needs {} MiB: free some space",
                mib(available),
                self.dir.display(),
                mib(required)
            )
        })
    }

    /// What the records take together, keys included and uncompressed, as of the newest batch. For whoever asks while one
    /// is written.
    pub fn bytes(&self) -> Arc<AtomicU64> {
        self.bytes.clone()
    }

    /// What the engine's main file takes, of which much may be outdated; 0 where there is none.
    pub fn bytes_on_disk(dir: &Path) -> u64 {
        fs::metadata(dir.join("db")).map_or(0, |file| file.len())
    }

    /// Hands everything to the operating system, for a clean stop.
    pub fn flush(&self) -> Result<(), StateStoreError> {
        let flushed = self.lock().engine.flush();
        flushed.map_err(|error| self.write_error(&error))
    }

    /// Deletes a store that is damaged. The caller rebuilds it from snapshot file and log.
    pub fn delete(dir: &Path) -> Result<(), StateStoreError> {
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(FileError::of("delete", dir))?;
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, EngineAndIndex> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(
        &self,
        engine: &mut SledEngine,
        mut batch: sled::Batch,
        meta: &[u8],
        index: &RecordIndex,
    ) -> Result<(), StateStoreError> {
        batch.insert(META_KEY, record::seal(META_KEY, meta));
        batch.insert(
            FINGERPRINT_KEY,
            record::seal(FINGERPRINT_KEY, &index.fingerprint()),
        );
        failpoint::reach("state-write");
        let written = engine.write(batch);
        written.map_err(|error| self.write_error(&error))?;
        self.bytes.store(index.bytes, Ordering::Relaxed);
        failpoint::reach("state-written");
        Ok(())
    }

    fn write_error(&self, error: &dyn std::fmt::Display) -> StateStoreError {
        StateStoreError::Write {
            dir: self.dir.clone(),
            reason: error.to_string(),
        }
    }
}

/// The engine panics on some damage of its files, which must not take the manager down.
fn catch_engine_panic<T>(
    dir: &Path,
    open: impl FnOnce() -> Result<T, StateStoreError>,
) -> Result<T, StateStoreError> {
    let opened = catch_unwind(AssertUnwindSafe(open));
    opened.unwrap_or_else(|_| Err(open_error(dir, "its files are damaged")))
}

fn open_error(dir: &Path, reason: impl std::fmt::Display) -> StateStoreError {
    StateStoreError::Open {
        dir: dir.into(),
        reason: reason.to_string(),
    }
}
