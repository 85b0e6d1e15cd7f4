//! Wraps sled, to bound its memory use and to keep its failures from hanging the process.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    thread,
    time::{Duration, Instant},
};

const CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// sled is reopened after this many bytes have been read or written, because it retains them in memory regardless of its cache
/// size. It only considers eviction on every 64th access to one of its 256 cache shards, and leaves each shard one page of any
/// size.
pub(super) const REOPEN_AFTER_BYTES: usize = 32 * 1024 * 1024;
/// After a reopen, ordinary batches trigger no other for this multiple of the time that it took. Reopening reads everything
/// written since the last time, and its few fsyncs delay those of the log.
const REOPEN_COOLDOWN_FACTOR: u32 = 50;
/// This many bytes force a reopen even during the cooldown. Otherwise a burst, such as many nodes sending a day of statistics at
/// once, would exhaust the memory.
pub(super) const FORCE_REOPEN_AFTER_BYTES: usize = 4 * REOPEN_AFTER_BYTES;
/// A flush is retried after this time, which it exceeds only if the disk is stalled.
const FLUSH_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for sled's file lock to be released. Its threads normally end within milliseconds.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// A sled database that is reopened periodically, so that only a bounded part of the data read and written stays in memory.
#[derive(Debug)]
pub(super) struct SledEngine {
    dir: PathBuf,
    /// `None` only if reopening failed.
    db: Option<sled::Db>,
    /// Whether a write has failed. Any later write, flush or close could block forever, because sled still waits for the
    /// abandoned write, and all other sled instances in this process would block with it.
    failed: bool,
    pub(super) io_bytes: usize,
    /// Until this time, ordinary batches do not trigger a reopen.
    pub(super) cooldown_until: Instant,
}

impl SledEngine {
    pub(super) fn open(dir: &Path) -> sled::Result<Self> {
        let mut engine = Self {
            dir: dir.into(),
            db: None,
            failed: false,
            io_bytes: 0,
            cooldown_until: Instant::now(),
        };
        engine.reopen()?;
        Ok(engine)
    }

    pub(super) fn db(&self) -> sled::Result<&sled::Db> {
        let db = self.db.as_ref();
        db.ok_or_else(|| io::Error::other("it did not open again").into())
    }

    /// Returns the entry that follows `key`. Used for full scans.
    pub(super) fn next_after(
        &mut self,
        key: &[u8],
    ) -> sled::Result<Option<(sled::IVec, sled::IVec)>> {
        let found = self.db()?.get_gt(key)?;
        let bytes = found.as_ref().map_or(0, |(key, it)| key.len() + it.len());
        self.count_io(bytes)?;
        Ok(found)
    }

    /// Writes the batch atomically.
    pub(super) fn write(&mut self, batch: sled::Batch) -> sled::Result<()> {
        // Assume failure until the write has completed, because sled may panic.
        self.failed = true;
        self.db()?.apply_batch(batch)?;
        // Flush sled's buffer, so that a killed process has little to replay. This waits for the disk, but does not commit the
        // file system's journal.
        self.flush_with_retry()?;
        self.failed = false;
        Ok(())
    }

    pub(super) fn flush(&self) -> sled::Result<()> {
        if self.failed {
            Err(io::Error::other("an earlier write failed").into())
        } else {
            self.flush_with_retry()
        }
    }

    /// Flushes on a separate thread, and flushes again after a timeout. A write that fails at the wrong time does not wake the
    /// thread that waits for it, but a second flush does.
    fn flush_with_retry(&self) -> sled::Result<()> {
        let db = self.db()?;
        let (sender, receiver) = sync_channel(1);
        let flushed = db.clone();
        let thread = thread::Builder::new().name("state-flush".into());
        thread.spawn(move || drop(sender.send(flushed.flush().map(drop))))?;
        match receiver.recv_timeout(FLUSH_RETRY_TIMEOUT) {
            Ok(flushed) => flushed,
            Err(_) => db.flush().map(drop),
        }
    }

    /// Counts bytes that a full scan or rewrite has read or written, and reopens sled at the limit.
    pub(super) fn count_io(&mut self, bytes: usize) -> sled::Result<()> {
        self.io_bytes += bytes;
        if self.io_bytes < REOPEN_AFTER_BYTES {
            return Ok(());
        }
        self.close()?;
        self.reopen()
    }

    /// Counts bytes that an ordinary batch has read and written. Unlike `count_io`, this respects the cooldown.
    pub(super) fn count_batch_io(&mut self, bytes: usize) -> sled::Result<()> {
        if Instant::now() < self.cooldown_until && self.io_bytes + bytes < FORCE_REOPEN_AFTER_BYTES
        {
            self.io_bytes += bytes;
            return Ok(());
        }
        self.count_io(bytes)
    }

    /// Deletes everything, starting with the entry `first_key`. If sled can no longer write, its main file is truncated first
    /// instead, which invalidates the other files.
    pub(super) fn clear(&mut self, first_key: &[u8]) -> sled::Result<()> {
        if self.db.is_some() && !self.failed {
            let mut batch = sled::Batch::default();
            batch.remove(first_key);
            if self.write(batch).is_ok() {
                self.close()?;
            }
        }
        self.abandon();
        // Truncate the file before removing it. Otherwise its space is not freed while a failed sled instance still has it open.
        let main_file = File::options().write(true).open(self.dir.join("db"));
        ignore_not_found(main_file.and_then(|it| it.set_len(0)))?;
        ignore_not_found(fs::remove_dir_all(&self.dir))?;
        self.reopen()
    }

    /// Closes sled and waits for its file lock, because its threads may use the files a little longer.
    pub(super) fn close(&mut self) -> sled::Result<()> {
        self.db = None;
        File::open(self.dir.join("db"))?.lock()?;
        Ok(())
    }

    fn reopen(&mut self) -> sled::Result<()> {
        let started = Instant::now();
        self.wait_for_unlock();
        // Disable the periodic flush: sled would fsync its file each second, and every fsync of the log would wait for that in
        // the file system's journal. Data that a power failure loses or mixes up is detected by the checksums and the index's
        // fingerprint, and rebuilt.
        let config = sled::Config::new()
            .path(&self.dir)
            .cache_capacity(CACHE_BYTES)
            .flush_every_ms(None);
        self.db = Some(config.open()?);
        self.failed = false;
        self.io_bytes = 0;
        self.cooldown_until = Instant::now() + started.elapsed() * REOPEN_COOLDOWN_FACTOR;
        Ok(())
    }
}

fn ignore_not_found(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

impl Drop for SledEngine {
    /// Waits for the file lock to be released, so that the directory can be opened again right away.
    fn drop(&mut self) {
        self.abandon();
    }
}

impl SledEngine {
    /// Closes sled with a bounded wait, because its threads may hang if its files are damaged.
    fn abandon(&mut self) {
        let Some(db) = self.db.take() else { return };
        if self.failed {
            // Leak the failed instance with its cache, because dropping it could block forever.
            return std::mem::forget(db);
        }
        drop(db);
        self.wait_for_unlock();
    }

    /// Waits briefly for sled's file lock to be released. It may still be held by sled's threads, or by a child process that
    /// another thread is just spawning, which inherits our open files.
    fn wait_for_unlock(&self) {
        let Ok(file) = File::open(self.dir.join("db")) else {
            return;
        };
        let deadline = Instant::now() + UNLOCK_TIMEOUT;
        while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline
        {
            thread::sleep(Duration::from_millis(1));
        }
        // The error can be ignored, because the next open fails if the file is still locked.
        let _ = file.unlock();
    }
}
