//! Wraps sled, to bound its memory use and to keep its failures from hanging the process.

use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    thread,
    time::{Duration, Instant},
};

use crate::DiskSpace;

/// sled writes a value when it is inserted, and again when its leaf is consolidated or split.
pub(super) const WRITE_AMPLIFICATION: usize = 3;
/// The disk space that writes leave free.
pub(super) const LOG_HEADROOM_BYTES: u64 = 2 * 1024 * 1024;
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
pub(super) const FORCE_REOPEN_AFTER_BYTES: usize = 2 * REOPEN_AFTER_BYTES;
/// Garbage is freed two epochs later, a few hundred objects in each round.
const GARBAGE_COLLECTION_ROUNDS: usize = 16;
/// A flush is retried after this time, which it exceeds only if the disk is stalled.
const FLUSH_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for sled's file lock to be released. Its threads normally end within milliseconds.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// A sled database that is reopened periodically, so that only a bounded part of the data read and written stays in memory.
#[derive(Debug)]
pub(super) struct SledEngine {
    dir: PathBuf,
    /// `None` while it is suspended, or if reopening failed.
    db: Option<sled::Db>,
    /// Whether a write has failed. Any later write, flush or close could block forever, because sled still waits for the
    /// abandoned write, and all other sled instances in this process would block with it.
    failed: bool,
    pub(super) io_bytes: usize,
    /// Until this time, ordinary batches do not trigger a reopen.
    pub(super) cooldown_until: Instant,
}

impl SledEngine {
    /// Returns an engine that [`Self::resume`] opens.
    pub(super) fn suspended(dir: &Path) -> Self {
        Self {
            dir: dir.into(),
            db: None,
            failed: false,
            io_bytes: 0,
            cooldown_until: Instant::now(),
        }
    }

    pub(super) fn db(&self) -> sled::Result<&sled::Db> {
        let db = self.db.as_ref();
        db.ok_or_else(|| io::Error::other("it did not open again").into())
    }

    /// Runs a read. Its failure counts like that of a write, because sled splits and merges the leaves that a read passes.
    pub(super) fn read<T>(
        &mut self,
        read: impl FnOnce(&sled::Db) -> sled::Result<T>,
    ) -> sled::Result<T> {
        let had_failed = std::mem::replace(&mut self.failed, true);
        let value = read(self.db()?)?;
        self.failed = had_failed;
        Ok(value)
    }

    /// Fails unless writing this much leaves space for the log. The store can be rewritten later, but a manager stops if it cannot
    /// write its log.
    pub(super) fn check_space(&self, bytes: usize) -> io::Result<()> {
        if DiskSpace::of(&self.dir)?.available < bytes as u64 + LOG_HEADROOM_BYTES {
            let reason = "the disk is nearly full, and the log needs what is left: free some space";
            return Err(io::Error::new(io::ErrorKind::StorageFull, reason));
        }
        Ok(())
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
            return Err(io::Error::other("an earlier write failed").into());
        }
        if self.db.is_none() {
            return Ok(());
        }
        self.flush_with_retry()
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

    /// Deletes everything, and leaves the engine suspended.
    pub(super) fn clear(&mut self) -> io::Result<()> {
        self.abandon();
        // Truncating the main file invalidates the others. It also frees its space while a failed sled instance has it open.
        let main_file = File::options().write(true).open(self.dir.join("db"));
        ignore_not_found(main_file.and_then(|it| it.set_len(0)))?;
        ignore_not_found(fs::remove_dir_all(&self.dir))
    }

    /// Closes sled and waits for its file lock, because its threads may use the files a little longer.
    pub(super) fn close(&mut self) -> sled::Result<()> {
        self.db = None;
        File::open(self.dir.join("db"))?.lock()?;
        // sled frees replaced pages by epoch, which advances only while it is used.
        for _ in 0..GARBAGE_COLLECTION_ROUNDS {
            sled::pin().flush();
        }
        Ok(())
    }

    /// Closes sled until [`Self::resume`], which frees its cache.
    pub(super) fn suspend(&mut self) -> sled::Result<()> {
        if self.failed || self.db.is_none() {
            return Ok(());
        }
        self.close()
    }

    pub(super) fn resume(&mut self) -> sled::Result<()> {
        if self.db.is_some() {
            return Ok(());
        }
        self.reopen()
    }

    fn reopen(&mut self) -> sled::Result<()> {
        let started = Instant::now();
        fs::create_dir_all(&self.dir)?;
        // sled writes while it is opened, and can block forever if that fails.
        self.check_space(0)?;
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
