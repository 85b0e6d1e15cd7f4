//! Writes compressed, checksummed snapshot files.

use std::{
    io::{BufWriter, Write},
    path::{Path, PathBuf},
};

use super::{FORMAT, MAGIC, incremental_sync::IncrementalSyncFile};
use crate::{FileError, SnapshotError, pairs::END_MARKER};

/// Speed matters more than size, because the leader writes snapshots while it serves requests.
const COMPRESSION_LEVEL: i32 = 1;

/// Records are small, so they are buffered and passed to the checksum and the compressor in chunks of this size.
const BUFFER_BYTES: usize = 128 * 1024;

/// Writes one snapshot, record by record, to a temporary file.
pub struct SnapshotWriter {
    body: zstd::Encoder<'static, BufWriter<IncrementalSyncFile>>,
    path: PathBuf,
    checksum: crc32fast::Hasher,
    count: u64,
    /// The bytes that have not been checksummed and compressed yet.
    buffer: Vec<u8>,
}

impl SnapshotWriter {
    pub(super) fn create(path: &Path, meta: &[u8]) -> Result<Self, SnapshotError> {
        let file = IncrementalSyncFile::create(path).map_err(FileError::of("create", path))?;
        let mut header = Vec::with_capacity(MAGIC.len() + 12 + meta.len());
        header.extend_from_slice(MAGIC);
        header.extend_from_slice(&FORMAT.to_le_bytes());
        header.extend_from_slice(&(meta.len() as u32).to_le_bytes());
        header.extend_from_slice(meta);
        let checksum = crc32fast::hash(&header);
        header.extend_from_slice(&checksum.to_le_bytes());
        let mut file = BufWriter::new(file);
        file.write_all(&header)
            .map_err(FileError::of("write", path))?;
        let body = zstd::Encoder::new(file, COMPRESSION_LEVEL)
            .map_err(FileError::of("compress into", path))?;
        Ok(Self {
            body,
            path: path.into(),
            checksum: crc32fast::Hasher::new(),
            count: 0,
            buffer: Vec::with_capacity(BUFFER_BYTES),
        })
    }

    /// Appends one record. The caller is responsible for the order of the records.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<(), SnapshotError> {
        self.write(&(key.len() as u32).to_le_bytes())?;
        self.write(&(value.len() as u32).to_le_bytes())?;
        self.write(key)?;
        self.write(value)?;
        self.count += 1;
        Ok(())
    }

    /// Completes the file and fsyncs it.
    pub(super) fn finish(mut self) -> Result<(), SnapshotError> {
        self.write(&END_MARKER.to_le_bytes())?;
        let count = self.count.to_le_bytes();
        self.write(&count)?;
        self.flush_buffer()?;
        let checksum = self.checksum.clone().finalize().to_le_bytes();
        let path = self.path;
        self.body
            .write_all(&checksum)
            .map_err(FileError::of("write", &path))?;
        let file = self
            .body
            .finish()
            .map_err(FileError::of("write", &path))?
            .into_inner()
            .map_err(|error| FileError::of("write", &path)(error.into_error()))?;
        file.finish().map_err(FileError::of("fsync", &path))?;
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            self.flush_buffer()?;
        }
        match bytes.len() {
            BUFFER_BYTES.. => self.write_unbuffered(bytes),
            _ => {
                self.buffer.extend_from_slice(bytes);
                Ok(())
            }
        }
    }

    fn flush_buffer(&mut self) -> Result<(), SnapshotError> {
        let mut buffer = std::mem::take(&mut self.buffer);
        let result = self.write_unbuffered(&buffer);
        buffer.clear();
        self.buffer = buffer;
        result
    }

    fn write_unbuffered(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.checksum.update(bytes);
        self.body
            .write_all(bytes)
            .map_err(FileError::of("write", &self.path))
            .map_err(Into::into)
    }
}
