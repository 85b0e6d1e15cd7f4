//! The applied records, in sled.

mod engine;
#[cfg(test)]
mod footprint;
mod loading;
mod packs;
mod parts;
mod table;
mod tally;
#[cfg(test)]
mod tests;
mod writing;

use std::{
    fs,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use crate::{DiskSpace, FileError, StateError, failpoint, record};
use engine::Engine;
use parts::write_parts;
use tally::Tally;
use writing::Writing;

/// One tree holds all, because only within a tree a batch is atomic.
const RECORD_PREFIX: u8 = b'r';
const PACK_PREFIX: u8 = b'p';
const META_KEY: &[u8] = b"m";
const TALLY_KEY: &[u8] = b"t";

/// What a store that is written anew leaves to others.
const LEFT_BYTES: u64 = 2 * 1024 * 1024;

/// A record to be written (`Some`) or deleted (`None`).
pub type Change = (Vec<u8>, Option<Vec<u8>>);

/// A record's key and value.
pub type Record = (Vec<u8>, Vec<u8>);

/// The applied records on disk, always together with the position they belong to.
///
/// It may lag behind the state in memory and may lose its newest batches in a crash; it never mixes two positions.
#[derive(Debug)]
pub struct StateStore {
    dir: PathBuf,
    held: Mutex<Held>,
    bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct Held {
    engine: Engine,
    tally: Tally,
}

impl StateStore {
    /// Opens the store and reads all of it, every checksum verified. Only then `restore` gets what the last [`Self::write`]
    /// was given (`None` in a new store, which has no records) and each record once, roughly in the order in which they were
    /// written. It has to take all of them; they are read while it does, so none is in memory for longer than it wants.
    ///
    /// A store that was left in the middle of [`Self::replace`] is an error, and so is what `restore` refuses.
    pub fn open<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = Record>) -> Result<T, String>,
    ) -> Result<(Self, T), StateError> {
        guarded(dir, || Self::open_unguarded(dir, restore))
    }

    fn open_unguarded<T>(
        dir: &Path,
        restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = Record>) -> Result<T, String>,
    ) -> Result<(Self, T), StateError> {
        let mut engine = Engine::open(dir).map_err(|error| open_error(dir, error))?;
        let (tally, meta) = loading::verify(&mut engine, dir)?;
        let restored = loading::restore(&mut engine, dir, &tally, |records| {
            restore(meta.as_deref(), records)
        })?;
        let store = Self {
            dir: dir.into(),
            bytes: Arc::new(tally.bytes.into()),
            held: Mutex::new(Held { engine, tally }),
        };
        Ok((store, restored))
    }

    /// Writes changes and position as one batch. Not durable on return, and need not be. After an error only
    /// [`Self::replace`] helps.
    pub fn write(
        &self,
        meta: &[u8],
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<(), StateError> {
        let Held { engine, tally } = &mut *self.held();
        let mut writing = Writing::begin(tally);
        for (key, value) in changes {
            writing.change(&key, value.as_deref());
        }
        let db = engine.db().map_err(|error| open_error(&self.dir, error))?;
        writing
            .empty_packs(db)
            .map_err(|reason| self.write_error(&reason))?;
        let passed = writing.passed();
        let batch = writing.finish();
        self.apply(engine, batch, meta, tally)?;
        guarded(&self.dir, || {
            let passed = engine.pass_batch(passed);
            passed.map_err(|error| open_error(&self.dir, error))
        })
    }

    /// Replaces everything, as after the installation of a snapshot, part by part. A store that is left in between does
    /// not open: the caller then begins anew with the snapshot's file. Large records are asked for `again`, by key.
    pub fn replace(
        &self,
        meta: &[u8],
        records: impl IntoIterator<Item = Record>,
        again: impl Fn(&[u8]) -> Option<Vec<u8>>,
    ) -> Result<(), StateError> {
        let Held { engine, tally } = &mut *self.held();
        *tally = Tally::default();
        // The position goes first: without one, nothing of the rest counts.
        let cleared = engine.clear(META_KEY);
        let last = cleared.and_then(|()| write_parts(engine, tally, records, again));
        let last = last.map_err(|error| self.write_error(&error))?;
        self.apply(engine, last, meta, tally)
    }

    /// Why [`Self::replace`] had better wait, if so: whoever writes the log needs the room. What is replaced takes about as
    /// much, and is deleted first.
    pub fn no_room_to_replace(&self) -> Option<String> {
        let lies_in = self.dir.parent()?;
        let available = DiskSpace::of(lies_in).ok()?.available;
        let wanted = self.bytes.load(Ordering::Relaxed) + LEFT_BYTES;
        let mib = |bytes: u64| bytes.div_ceil(1024 * 1024);
        (available < wanted).then(|| {
            format!(
                "{} MiB are available on the disk of {}, and it needs {} MiB: free some space",
                mib(available),
                self.dir.display(),
                mib(wanted)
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
    pub fn flush(&self) -> Result<(), StateError> {
        let flushed = self.held().engine.flush();
        flushed.map_err(|error| self.write_error(&error))
    }

    /// Deletes a store that is damaged. The caller rebuilds it from snapshot file and log.
    pub fn delete(dir: &Path) -> Result<(), StateError> {
        if dir.exists() {
            fs::remove_dir_all(dir).map_err(FileError::of("delete", dir))?;
        }
        Ok(())
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(
        &self,
        engine: &mut Engine,
        mut batch: sled::Batch,
        meta: &[u8],
        tally: &Tally,
    ) -> Result<(), StateError> {
        batch.insert(META_KEY, record::seal(META_KEY, meta));
        batch.insert(TALLY_KEY, record::seal(TALLY_KEY, &tally.to_bytes()));
        failpoint::reach("state-write");
        let written = engine.write(batch);
        written.map_err(|error| self.write_error(&error))?;
        self.bytes.store(tally.bytes, Ordering::Relaxed);
        failpoint::reach("state-written");
        Ok(())
    }

    fn write_error(&self, error: &dyn std::fmt::Display) -> StateError {
        StateError::Write {
            dir: self.dir.clone(),
            reason: error.to_string(),
        }
    }
}

/// The engine panics on some damage of its files, which must not take the manager down.
fn guarded<T>(dir: &Path, open: impl FnOnce() -> Result<T, StateError>) -> Result<T, StateError> {
    let opened = catch_unwind(AssertUnwindSafe(open));
    opened.unwrap_or_else(|_| Err(open_error(dir, "its files are damaged")))
}

fn open_error(dir: &Path, reason: impl std::fmt::Display) -> StateError {
    StateError::Open {
        dir: dir.into(),
        reason: reason.to_string(),
    }
}
