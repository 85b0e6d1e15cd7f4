use std::{
    fs::File,
    io::{self, Write},
    path::Path,
};

/// What may wait for the disk at a time: the log's fsyncs on the same disk would wait behind more.
const MAX_UNSYNCED_BYTES: usize = 4 * 1024 * 1024;

/// A file that goes to the disk while it is written, and not all of it at the end.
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

    /// Durable on return.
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
