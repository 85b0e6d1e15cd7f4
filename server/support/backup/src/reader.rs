//! Verifies and reads backup files.

use std::{
    fs::File,
    io::{self, BufReader, Read, Seek, SeekFrom, Take},
    path::{Path, PathBuf},
};

use sha2::{Digest as _, Sha256};

use super::{FIXED_HEADER_BYTES, FORMAT, MAGIC, MAX_META_BYTES, TRAILER_BYTES, TRAILER_MAGIC};
use crate::{
    FileError,
    pairs::{KeyValuePair, KeyValueReader},
};

/// How a file from `age` begins, without and with `--armor`.
const AGE_MAGICS: [&[u8]; 2] = [b"age-encryption", b"-----BEGIN AGE"];
const CHUNK_BYTES: usize = 64 * 1024;

/// A backup is unusable. None of its content was applied.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("{} is not a cluster backup: create one with `krakend-cluster-manager snapshot save FILE`", file.display())]
    NotABackup { file: PathBuf },
    #[error("the backup {} is encrypted: name a file with its age key by --identity", file.display())]
    Encrypted { file: PathBuf },
    #[error("the backup {} has format {found}; this program reads format {FORMAT}: use the version that wrote it, or a newer one", file.display())]
    UnknownFormat { file: PathBuf, found: u32 },
    #[error("the backup {} is incomplete: it ends after {bytes} bytes without its closing mark. Use another copy, or an older backup", file.display())]
    Truncated { file: PathBuf, bytes: u64 },
    #[error("the backup {} is damaged: its SHA-256 is {found}, expected {stored}. Use another copy, or an older backup", file.display())]
    Digest {
        file: PathBuf,
        found: String,
        stored: String,
    },
    #[error("the backup {} is invalid at {location}: {reason}", file.display())]
    Malformed {
        file: PathBuf,
        location: String,
        reason: String,
    },
    #[error(transparent)]
    File(#[from] FileError),
}

/// Reads a backup record by record. The digest of the whole file is verified before the first record is returned.
pub struct BackupReader {
    pairs: KeyValueReader<zstd::Decoder<'static, BufReader<Take<File>>>>,
    path: PathBuf,
    meta: Vec<u8>,
    bytes: u64,
    sha256: [u8; 32],
}

impl BackupReader {
    /// Opens the file and verifies it completely, in one streaming pass.
    pub fn open(path: &Path) -> Result<Self, BackupError> {
        let read_error = |error| FileError::of("read", path)(error);
        let mut file = File::open(path).map_err(FileError::of("open", path))?;
        let bytes = file.metadata().map_err(read_error)?.len();
        let meta_bytes = verify_header(&mut file, path, bytes)?;
        let sha256 = verify_digest(&mut file, path, bytes)?;
        let header_bytes = FIXED_HEADER_BYTES as u64 + u64::from(meta_bytes);
        let meta = read_meta(&mut file, path, meta_bytes)?;
        file.seek(SeekFrom::Start(header_bytes))
            .map_err(read_error)?;
        let body = file.take((bytes - TRAILER_BYTES as u64).saturating_sub(header_bytes));
        let body = zstd::Decoder::with_buffer(BufReader::new(body)).map_err(read_error)?;
        Ok(Self {
            pairs: KeyValueReader::new(body, expect_eof),
            path: path.into(),
            meta,
            bytes,
            sha256,
        })
    }

    /// Reads only the metadata, without verifying the file.
    pub fn peek_meta(path: &Path) -> Result<Vec<u8>, BackupError> {
        let mut file = File::open(path).map_err(FileError::of("open", path))?;
        let bytes = file.metadata().map_err(FileError::of("read", path))?.len();
        let meta_bytes = verify_header(&mut file, path, bytes)?;
        read_meta(&mut file, path, meta_bytes)
    }

    /// Returns the metadata that was supplied when the backup was written.
    pub fn meta(&self) -> &[u8] {
        &self.meta
    }

    /// Returns the size of the backup file in bytes.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// SHA-256 of the whole file.
    pub fn sha256(&self) -> [u8; 32] {
        self.sha256
    }
}

impl Iterator for BackupReader {
    type Item = Result<KeyValuePair, BackupError>;

    fn next(&mut self) -> Option<Self::Item> {
        let pair = self.pairs.next()?;
        Some(pair.map_err(|error| BackupError::Malformed {
            file: self.path.clone(),
            location: self.pairs.location(),
            reason: error.to_string(),
        }))
    }
}

fn expect_eof(body: &mut impl Read) -> io::Result<()> {
    match body.read(&mut [0])? {
        0 => Ok(()),
        _ => Err(io::Error::other("more follows the last record")),
    }
}

/// Checks that the file is a backup in a supported format. Returns the length of the metadata.
fn verify_header(file: &mut File, path: &Path, bytes: u64) -> Result<u32, BackupError> {
    let mut header = Vec::new();
    file.take(MAGIC.len() as u64 + 8)
        .read_to_end(&mut header)
        .map_err(FileError::of("read", path))?;
    if AGE_MAGICS.iter().any(|magic| header.starts_with(magic)) {
        return Err(BackupError::Encrypted { file: path.into() });
    }
    let magic_len = header.len().min(MAGIC.len());
    if magic_len == 0 || header[..magic_len] != MAGIC[..magic_len] {
        return Err(BackupError::NotABackup { file: path.into() });
    }
    let truncated = || BackupError::Truncated {
        file: path.into(),
        bytes,
    };
    let read_u32 = |offset: usize| -> Option<u32> {
        let bytes = header.get(offset..offset + 4)?;
        Some(u32::from_le_bytes(bytes.try_into().ok()?))
    };
    let format = read_u32(MAGIC.len()).ok_or_else(truncated)?;
    if format != FORMAT {
        return Err(BackupError::UnknownFormat {
            file: path.into(),
            found: format,
        });
    }
    let meta_bytes = read_u32(MAGIC.len() + 4).ok_or_else(truncated)?;
    let min_bytes = (FIXED_HEADER_BYTES + TRAILER_BYTES) as u64;
    if bytes < min_bytes {
        return Err(truncated());
    }
    Ok(meta_bytes)
}

/// Verifies the digest in the trailer, reading the file in chunks. Returns the SHA-256 of the whole file.
fn verify_digest(file: &mut File, path: &Path, bytes: u64) -> Result<[u8; 32], BackupError> {
    let read_error = |error: io::Error| FileError::of("read", path)(error);
    file.seek(SeekFrom::Start(0)).map_err(read_error)?;
    // The digest covers the trailer's magic, but not itself.
    let mut remaining = bytes - (TRAILER_BYTES - TRAILER_MAGIC.len()) as u64;
    let mut hash = Sha256::new();
    let mut chunk = vec![0; CHUNK_BYTES];
    let mut trailer_magic = [0; TRAILER_MAGIC.len()];
    while remaining > 0 {
        let length =
            usize::try_from(remaining).map_or(CHUNK_BYTES, |remaining| remaining.min(CHUNK_BYTES));
        file.read_exact(&mut chunk[..length]).map_err(read_error)?;
        hash.update(&chunk[..length]);
        remaining -= length as u64;
    }
    let offset = bytes - TRAILER_BYTES as u64;
    file.seek(SeekFrom::Start(offset)).map_err(read_error)?;
    let mut stored = [0; TRAILER_BYTES - TRAILER_MAGIC.len()];
    file.read_exact(&mut trailer_magic).map_err(read_error)?;
    file.read_exact(&mut stored).map_err(read_error)?;
    if trailer_magic != *TRAILER_MAGIC {
        return Err(BackupError::Truncated {
            file: path.into(),
            bytes,
        });
    }
    let found: [u8; 32] = hash.clone().finalize().into();
    if found != stored {
        return Err(BackupError::Digest {
            file: path.into(),
            found: hex::encode(found),
            stored: hex::encode(stored),
        });
    }
    hash.update(stored);
    Ok(hash.finalize().into())
}

fn read_meta(file: &mut File, path: &Path, meta_bytes: u32) -> Result<Vec<u8>, BackupError> {
    let malformed = |reason: &str| BackupError::Malformed {
        file: path.into(),
        location: "its head".into(),
        reason: reason.into(),
    };
    if meta_bytes > MAX_META_BYTES {
        return Err(malformed("its length is beyond the limit"));
    }
    file.seek(SeekFrom::Start(0))
        .map_err(FileError::of("read", path))?;
    let mut header = Vec::new();
    let length = FIXED_HEADER_BYTES as u64 + u64::from(meta_bytes);
    file.take(length)
        .read_to_end(&mut header)
        .map_err(FileError::of("read", path))?;
    let Some((header, checksum)) = header.split_last_chunk::<4>() else {
        return Err(malformed("it ends early"));
    };
    if header.len() as u64 + 4 != length || crc32fast::hash(header) != u32::from_le_bytes(*checksum)
    {
        return Err(malformed("it does not match its checksum"));
    }
    Ok(header[MAGIC.len() + 8..].to_vec())
}
