//! Stores the applied records of the state machine in sled.

mod batch_builder;
mod bulk_write;
mod cursor;
mod engine;
#[cfg(test)]
mod footprint;
mod leaves;
mod loading;
mod location_table;
mod packs;
mod parts;
mod record_index;
#[cfg(test)]
mod tests;

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{DiskSpace, FileError, StateStoreError, directory_bytes, failpoint, record};
use batch_builder::StateBatchBuilder;
use bulk_write::write_chunks;
use engine::{LOG_HEADROOM_BYTES, SledEngine};
use parking_lot::Mutex;
use parts::{MAX_WHOLE_BYTES, RecordSplitter};
use record_index::RecordIndex;

/// All kinds of entries share one sled tree and differ by key prefix, because a batch is atomic only within one tree.
const RECORD_PREFIX: u8 = b'r';
const PACK_PREFIX: u8 = b'p';
const META_KEY: &[u8] = b"m";
const FINGERPRINT_KEY: &[u8] = b"t";

/// The store is bloated if its files exceed this multiple of its records by [`MIN_BLOATED_BYTES`], or on a small disk by its size
/// divided by [`BLOAT_DISK_DIVISOR`].
const MAX_SPACE_FACTOR: u64 = 3;
const MIN_BLOATED_BYTES: u64 = 64 * 1024 * 1024;
const BLOAT_DISK_DIVISOR: u64 = 8;

/// A record to be written (`Some`) or deleted (`None`).
pub type RecordChange = (Vec<u8>, Option<Vec<u8>>);

/// A record's key and value.
pub type StateRecord = (Vec<u8>, Vec<u8>);

/// A record that was read. Retaining a large value costs less memory than copying it, because sled's cache shares it.
pub type LoadedRecord = (Vec<u8>, bytes::Bytes);

/// The applied records on disk, always stored together with the log position that they reflect.
///
/// The store may lag behind the state in memory and may lose its newest batches in a crash, but it never mixes records of two
/// positions.
#[derive(Debug)]
pub struct StateStore {
    dir: PathBuf,
    inner: Mutex<StoreInner>,
    bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct StoreInner {
    engine: SledEngine,
    index: RecordIndex,
    splitter: RecordSplitter,
}

impl StateStore {
    /// Opens the store, and calls `restore` with the `meta` of the last [`Self::write`] (`None` in a new, empty store) and an
    /// iterator that yields each record once. `restore` must consume all records. They are read lazily, so only those that it
    /// retains stay in memory.
    ///
    /// Fails if a [`Self::replace`] was interrupted, if a record is damaged or missing, or if `restore` returns an error. A missing
    /// record is detected only at the end, so `restore` must have no effect besides its result.
    pub fn open<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = LoadedRecord>) -> Result<T, String>,
    ) -> Result<(Self, T), StateStoreError> {
        catch_engine_panic(dir, || Self::open_unguarded(dir, restore))
    }

    fn open_unguarded<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = LoadedRecord>) -> Result<T, String>,
    ) -> Result<(Self, T), StateStoreError> {
        let mut engine = SledEngine::suspended(dir);
        engine.resume().map_err(|error| open_error(dir, error))?;
        let mut splitter = RecordSplitter::default();
        let (index, restored) = loading::load(&mut engine, dir, |meta, stored| {
            restore(meta, &mut splitter.join(stored))
        })?;
        Ok((Self::new(dir, engine, index, splitter), restored))
    }

    /// Deletes a store that cannot be opened, and returns an empty one, which needs no disk space until its first write. The caller
    /// rebuilds it from snapshot file and log.
    pub fn recreate(dir: &Path) -> Result<Self, StateStoreError> {
        let mut engine = SledEngine::suspended(dir);
        engine.clear().map_err(FileError::of("delete", dir))?;
        Ok(Self::new(
            dir,
            engine,
            RecordIndex::default(),
            RecordSplitter::default(),
        ))
    }

    fn new(dir: &Path, engine: SledEngine, index: RecordIndex, splitter: RecordSplitter) -> Self {
        Self {
            dir: dir.into(),
            bytes: Arc::new(index.bytes.into()),
            inner: Mutex::new(StoreInner {
                engine,
                index,
                splitter,
            }),
        }
    }

    /// Enables storing large records in parts. Reading that format needs feature level 13.
    pub fn split_large_records(&self) {
        self.inner.lock().splitter.is_enabled = true;
    }

    /// Whether records that belong in parts are still stored whole, until the next [`Self::replace`].
    pub fn has_unsplit_records(&self) -> bool {
        let inner = self.inner.lock();
        let mut sizes = inner.index.standalone_sizes.values();
        inner.splitter.is_enabled && sizes.any(|bytes| *bytes > MAX_WHOLE_BYTES)
    }

    /// Writes the changes and the log position (`meta`). They are not durable on return, and need not be. After an error, only
    /// [`Self::replace`] makes the store usable again.
    ///
    /// The write is one atomic batch unless it is very large. Then it is split to save memory, and an interruption makes the store
    /// fail to open.
    pub fn write(
        &self,
        meta: &[u8],
        changes: impl IntoIterator<Item = RecordChange>,
    ) -> Result<(), StateStoreError> {
        let StoreInner {
            engine,
            index,
            splitter,
        } = &mut *self.inner.lock();
        catch_engine_panic(&self.dir, || {
            engine
                .resume()
                .map_err(|error| open_error(&self.dir, error))
        })?;
        let mut changes = changes
            .into_iter()
            .flat_map(|change| splitter.split(change))
            .peekable();
        loop {
            let mut builder = StateBatchBuilder::begin(index);
            while !builder.is_full()
                && let Some((key, value)) = changes.next()
            {
                builder.add_change(&key, value.as_deref());
            }
            builder
                .compact_packs(engine)
                .map_err(|reason| self.write_error(&reason))?;
            let io_bytes = builder.io_bytes();
            engine
                .check_space(builder.disk_bytes())
                .map_err(|error| self.write_error(&error))?;
            let mut batch = builder.finish();
            let is_last = changes.peek().is_none();
            if is_last {
                self.apply(engine, batch, meta, index)?;
            } else {
                batch.remove(META_KEY);
                engine
                    .write(batch)
                    .map_err(|error| self.write_error(&error))?;
            }
            catch_engine_panic(&self.dir, || {
                let counted = if is_last {
                    engine.count_batch_io(io_bytes)
                } else {
                    engine.count_io(io_bytes)
                };
                counted.map_err(|error| open_error(&self.dir, error))
            })?;
            if is_last {
                return Ok(());
            }
        }
    }

    /// Frees the memory that sled has cached. The next write has to open sled again, so this is for long pauses.
    pub fn release_cache(&self) -> Result<(), StateStoreError> {
        catch_engine_panic(&self.dir, || {
            let suspended = self.inner.lock().engine.suspend();
            suspended.map_err(|error| self.write_error(&error))
        })
    }

    /// Whether the files are so much larger than the records that [`Self::replace`] is worthwhile. sled reuses free space, but
    /// rarely returns it.
    pub fn is_bloated(&self) -> bool {
        let disk_bytes = DiskSpace::of(&self.dir).map_or(u64::MAX, |space| space.total);
        let slack_bytes = MIN_BLOATED_BYTES.min(disk_bytes / BLOAT_DISK_DIVISOR);
        let max_bytes = self.bytes.load(Ordering::Relaxed) * MAX_SPACE_FACTOR + slack_bytes;
        directory_bytes(&self.dir) > max_bytes
    }

    /// Replaces the whole content in several batches, for example after a snapshot is installed. If this is interrupted, the
    /// store fails to open and the caller rebuilds it from the snapshot file. Large records are fetched a second time by key,
    /// through `fetch_value`.
    pub fn replace(
        &self,
        meta: &[u8],
        records: impl IntoIterator<Item = StateRecord>,
        fetch_value: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<(), StateStoreError> {
        let StoreInner {
            engine,
            index,
            splitter,
        } = &mut *self.inner.lock();
        *index = RecordIndex::default();
        splitter.clear();
        match write_chunks(engine, index, splitter, records, fetch_value) {
            Ok(last_batch) => self.apply(engine, last_batch, meta, index),
            Err(error) => {
                // A partial store would only occupy space.
                engine.clear().map_err(|error| self.write_error(&error))?;
                Err(self.write_error(&error))
            }
        }
    }

    /// Returns a message if [`Self::replace`] should wait because records of this size would not fit. The old content is deleted
    /// first, so its space counts as available.
    pub fn replace_space_shortage(&self, record_bytes: u64) -> Option<String> {
        let parent = self.dir.parent()?;
        let available = DiskSpace::of(parent).ok()?.available + directory_bytes(&self.dir);
        let required = record_bytes * MAX_SPACE_FACTOR + LOG_HEADROOM_BYTES;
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

    /// Returns the total uncompressed size of all keys and values as of the latest batch. It is an atomic, so that it can be read
    /// while a batch is being written.
    pub fn bytes(&self) -> Arc<AtomicU64> {
        self.bytes.clone()
    }

    /// Returns the size of sled's main file, much of which may be obsolete data, or 0 if there is no such file.
    pub fn bytes_on_disk(dir: &Path) -> u64 {
        fs::metadata(dir.join("db")).map_or(0, |file| file.len())
    }

    /// Flushes all buffered writes to the operating system, for a clean shutdown.
    pub fn flush(&self) -> Result<(), StateStoreError> {
        let flushed = self.inner.lock().engine.flush();
        flushed.map_err(|error| self.write_error(&error))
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

/// Converts a panic into an error. sled panics on some kinds of file corruption, which must not take the manager down.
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
