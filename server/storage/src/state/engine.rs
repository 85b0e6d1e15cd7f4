use std::{
    fs::{self, File, TryLockError},
    io,
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    thread,
    time::{Duration, Instant},
};

const CACHE_BYTES: u64 = 32 * 1024 * 1024;
/// So much may pass through the engine before it is opened anew. It keeps that in memory, whatever cache it is given: it
/// looks for what it could give up at every 64th access to one of 256 groups of pages, and leaves each a page of any size.
pub(super) const REOPEN_AFTER_BYTES: usize = 32 * 1024 * 1024;
/// Ordinary batches have it opened anew after so many times as long as that took: it reads what was written since, and
/// its few fsyncs hold up those of the log.
const REOPEN_COOLDOWN_FACTOR: u32 = 50;
/// So much ends the rest: a day of statistics of many nodes, told at once, would fill the memory in it.
pub(super) const FORCE_REOPEN_AFTER_BYTES: usize = 4 * REOPEN_AFTER_BYTES;
/// Longer than a flush takes, unless the disk stands still.
const FLUSH_RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// Its threads end within milliseconds.
const UNLOCK_TIMEOUT: Duration = Duration::from_secs(2);

/// The engine in its directory. Of what passes through it no more than a part stays in memory.
#[derive(Debug)]
pub(super) struct SledEngine {
    dir: PathBuf,
    /// Absent only where it could not be opened anew.
    db: Option<sled::Db>,
    /// A write did not end well. Whoever writes, flushes or closes after that may wait without end, because the engine still
    /// counts with what was given up, and all other engines of this process wait with it.
    failed: bool,
    pub(super) io_bytes: usize,
    /// Until then no ordinary batch has it opened anew.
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

    /// The entry that follows `key`. For whoever reads all of them.
    pub(super) fn next_after(
        &mut self,
        key: &[u8],
    ) -> sled::Result<Option<(sled::IVec, sled::IVec)>> {
        let found = self.db()?.get_gt(key)?;
        let bytes = found.as_ref().map_or(0, |(key, it)| key.len() + it.len());
        self.count_io(bytes)?;
        Ok(found)
    }

    /// Writes all of the batch or nothing.
    pub(super) fn write(&mut self, batch: sled::Batch) -> sled::Result<()> {
        // Until it is over: the engine may panic.
        self.failed = true;
        self.db()?.apply_batch(batch)?;
        // Out of the engine's buffer, so that a killed process has little to replay. This waits for the disk, but
        // commits nothing in the file system's journal.
        self.flush_with_retry()?;
        self.failed = false;
        Ok(())
    }

    pub(super) fn flush(&self) -> sled::Result<()> {
        match self.failed {
            true => Err(io::Error::other("an earlier write failed").into()),
            false => self.flush_with_retry(),
        }
    }

    /// On a thread of its own: a write that fails at the wrong moment does not wake who waits for it, and whoever flushes
    /// again then does.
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

    /// Notes what was read or written as a part of all.
    pub(super) fn count_io(&mut self, bytes: usize) -> sled::Result<()> {
        self.io_bytes += bytes;
        if self.io_bytes < REOPEN_AFTER_BYTES {
            return Ok(());
        }
        self.close()?;
        self.reopen()
    }

    /// Notes what an ordinary batch wrote and read.
    pub(super) fn count_batch_io(&mut self, bytes: usize) -> sled::Result<()> {
        if Instant::now() < self.cooldown_until && self.io_bytes + bytes < FORCE_REOPEN_AFTER_BYTES
        {
            self.io_bytes += bytes;
            return Ok(());
        }
        self.count_io(bytes)
    }

    /// Deletes everything. The entry `first` goes before all others; where the engine cannot write any more, the content of
    /// its main file does, without which the others are nothing.
    pub(super) fn clear(&mut self, first_key: &[u8]) -> sled::Result<()> {
        if self.db.is_some() && !self.failed {
            let mut batch = sled::Batch::default();
            batch.remove(first_key);
            if self.write(batch).is_ok() {
                self.close()?;
            }
        }
        self.abandon();
        // Removed alone it would keep its room where an engine that failed has it open.
        let main_file = File::options().write(true).open(self.dir.join("db"));
        ignore_not_found(main_file.and_then(|it| it.set_len(0)))?;
        ignore_not_found(fs::remove_dir_all(&self.dir))?;
        self.reopen()
    }

    /// The engine's threads may use its files for a moment longer.
    pub(super) fn close(&mut self) -> sled::Result<()> {
        self.db = None;
        File::open(self.dir.join("db"))?.lock()?;
        Ok(())
    }

    fn reopen(&mut self) -> sled::Result<()> {
        let started = Instant::now();
        self.wait_for_unlock();
        // No timed flush: the engine would fsync its file each second, for which every fsync of the log waits in the file
        // system's journal. What a power loss takes or mixes is noticed by checksums and tally, and rebuilt.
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
    /// Whoever opens the directory next finds it free.
    fn drop(&mut self) {
        self.abandon();
    }
}

impl SledEngine {
    /// The engine's threads may hang where its files are damaged: they are not waited for without end.
    fn abandon(&mut self) {
        let Some(db) = self.db.take() else { return };
        if self.failed {
            // Its cache is the price of a failure.
            return std::mem::forget(db);
        }
        drop(db);
        self.wait_for_unlock();
    }

    /// Waits a moment for who still has the engine's file locked: its own threads, or a process that another thread is just
    /// starting, which has open what this one has.
    fn wait_for_unlock(&self) {
        let Ok(file) = File::open(self.dir.join("db")) else {
            return;
        };
        let deadline = Instant::now() + UNLOCK_TIMEOUT;
        while matches!(file.try_lock(), Err(TryLockError::WouldBlock)) && Instant::now() < deadline
        {
            thread::sleep(Duration::from_millis(1));
        }
        // Nobody is there to be told: whoever opens it next sees whether it is free.
        let _ = file.unlock();
    }
}
