//! Reads snapshot files and verifies their checksums.

use std::{
    fs::File,
    io::{self, BufReader, Read},
    path::{Path, PathBuf},
};

use super::{FORMAT, MAGIC};
use crate::{
    FileError, SnapshotError,
    pairs::{KeyValuePair, KeyValueReader, MAX_FIELD_BYTES},
};

/// Reads a snapshot record by record. Corruption may be reported as late as after the last record, so the records must not be
/// used until the iterator has ended without an error.
pub struct SnapshotReader {
    pairs: KeyValueReader<ChecksumReader>,
    path: PathBuf,
    meta: Vec<u8>,
}

impl SnapshotReader {
    /// Opens the file and verifies its header.
    pub fn open(path: &Path) -> Result<Self, SnapshotError> {
        let file = File::open(path).map_err(FileError::of("open", path))?;
        let mut file = BufReader::new(file);
        let meta = read_header(&mut file, path)?;
        let body = zstd::Decoder::with_buffer(file).map_err(FileError::of("read", path))?;
        let checksum = crc32fast::Hasher::new();
        Ok(Self {
            pairs: KeyValueReader::new(ChecksumReader { body, checksum }, ChecksumReader::verify),
            path: path.into(),
            meta,
        })
    }

    /// Returns the verified metadata that was supplied when the snapshot was written.
    pub fn meta(&self) -> &[u8] {
        &self.meta
    }
}

impl Iterator for SnapshotReader {
    type Item = Result<KeyValuePair, SnapshotError>;

    fn next(&mut self) -> Option<Self::Item> {
        let pair = self.pairs.next()?;
        Some(pair.map_err(|error| SnapshotError::Damaged {
            file: self.path.clone(),
            location: self.pairs.location(),
            reason: error.to_string(),
        }))
    }
}

/// Decompresses the body, and computes the checksum of the bytes read so far.
struct ChecksumReader {
    body: zstd::Decoder<'static, BufReader<File>>,
    checksum: crc32fast::Hasher,
}

impl ChecksumReader {
    fn verify(&mut self) -> io::Result<()> {
        let mut stored = [0; 4];
        self.body.read_exact(&mut stored)?;
        if u32::from_le_bytes(stored) == self.checksum.clone().finalize() {
            Ok(())
        } else {
            Err(io::Error::other("the content does not match its checksum"))
        }
    }
}

impl Read for ChecksumReader {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let read = self.body.read(bytes)?;
        self.checksum.update(&bytes[..read]);
        Ok(read)
    }
}

fn read_header(file: &mut impl Read, path: &Path) -> Result<Vec<u8>, SnapshotError> {
    let damaged = |reason: String| SnapshotError::Damaged {
        file: path.into(),
        location: "its head".into(),
        reason,
    };
    let mut header = vec![0; MAGIC.len() + 8];
    file.read_exact(&mut header)
        .map_err(|error| damaged(error.to_string()))?;
    let read_u32 = |offset: usize| {
        u32::from_le_bytes([
            header[offset],
            header[offset + 1],
            header[offset + 2],
            header[offset + 3],
        ])
    };
    if !header.starts_with(MAGIC) {
        return Err(damaged("it is not a snapshot".into()));
    }
    let (format, meta_bytes) = (read_u32(MAGIC.len()), read_u32(MAGIC.len() + 4));
    if format != FORMAT {
        return Err(SnapshotError::UnknownFormat {
            file: path.into(),
            found: format,
            supported: FORMAT,
        });
    }
    if meta_bytes > MAX_FIELD_BYTES {
        return Err(damaged("its length is beyond the limit".into()));
    }
    let mut meta = vec![0; meta_bytes as usize];
    let mut checksum = [0; 4];
    file.read_exact(&mut meta)
        .and_then(|()| file.read_exact(&mut checksum))
        .map_err(|error| damaged(error.to_string()))?;
    header.extend_from_slice(&meta);
    if crc32fast::hash(&header) != u32::from_le_bytes(checksum) {
        return Err(damaged("it does not match its checksum".into()));
    }
    Ok(meta)
}
