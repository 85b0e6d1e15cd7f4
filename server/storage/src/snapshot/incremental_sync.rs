//! Fsyncs a large file in small steps, so that it does not delay the Raft log's fsyncs.

use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

/// The file is fsynced after this many bytes. A larger backlog would delay the log's fsyncs on the same disk.
const MAX_UNSYNCED_BYTES: usize = 4 * 1024 * 1024;

/// A file that is fsynced periodically while it is written, instead of all at once at the end.
#[derive(Debug)]
pub(super) struct IncrementalSyncFile {
    file: File,
    unsynced: usize,
}

impl IncrementalSyncFile {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        let file = File::create(path)?;
        Ok(Self { file, unsynced: 0 })
    }

    /// Fsyncs the rest of the file, which is durable on return.
    pub(super) fn finish(&self) -> io::Result<()> {
        self.file.sync_all()
    }
}

impl Write for IncrementalSyncFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.file.write(bytes)?;
        self.unsynced += written;
        if self.unsynced >= MAX_UNSYNCED_BYTES {
            self.file.sync_data()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
