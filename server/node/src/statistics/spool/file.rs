//! Reads, writes and lists the spool's checksummed sample files.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;

use krakend_proto::{SampleError, decode_sample};
use uuid::Uuid;

use crate::disk::{self, DiskError};

const EXTENSION: &str = "sample";
const CHECKSUM_BYTES: usize = 4;

/// Maps each sample's sequence number to the size of its file.
pub type SampleFileSizes = BTreeMap<u64, u64>;

/// Why a sample's file is unusable.
#[derive(Debug, thiserror::Error)]
pub enum SampleFileError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("it is cut off")]
    Truncated,
    #[error("its checksum does not match")]
    ChecksumMismatch,
    #[error(transparent)]
    Decode(#[from] SampleError),
}

pub fn name(seq: u64) -> String {
    format!("{seq}.{EXTENSION}")
}

/// Writes a sample's file, and returns its size in bytes.
pub fn write(directory: &Path, seq: u64, body: &[u8]) -> Result<u64, DiskError> {
    let mut bytes = crc32fast::hash(body).to_le_bytes().to_vec();
    bytes.extend(body);
    disk::write(&directory.join(name(seq)), &bytes)?;
    Ok(bytes.len() as u64)
}

/// Returns the sample in its wire encoding, or the reason why the file is unusable.
pub fn read(path: &Path) -> Result<Vec<u8>, SampleFileError> {
    let bytes = std::fs::read(path)?;
    let (checksum, body) = bytes
        .split_at_checked(CHECKSUM_BYTES)
        .ok_or(SampleFileError::Truncated)?;
    if crc32fast::hash(body).to_le_bytes() != checksum {
        return Err(SampleFileError::ChecksumMismatch);
    }
    decode_sample(body)?;
    Ok(body.to_vec())
}

/// Lists the streams left by earlier runs, oldest first.
pub fn scan(directory: &Path) -> Result<VecDeque<(Uuid, SampleFileSizes)>, DiskError> {
    let mut runs = Vec::new();
    let entries = std::fs::read_dir(directory).map_err(DiskError::at(directory))?;
    for entry in entries.flatten() {
        let name = entry.file_name();
        let Some(stream) = name.to_str().and_then(|name| Uuid::parse_str(name).ok()) else {
            continue;
        };
        let seqs = scan_stream(&entry.path());
        if seqs.is_empty() {
            let _ = std::fs::remove_dir_all(entry.path());
            continue;
        }
        runs.push((stream_start_ms(&entry.path(), &seqs), stream, seqs));
    }
    runs.sort_by_key(|(start_ms, stream, _)| (*start_ms, *stream));
    let streams = runs.into_iter().map(|(_, stream, seqs)| (stream, seqs));
    Ok(streams.collect())
}

/// Lists a stream's sample files, and removes partial files left by a crash.
fn scan_stream(directory: &Path) -> SampleFileSizes {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let seq = |path: &Path| -> Option<u64> {
        let is_sample = path
            .extension()
            .is_some_and(|extension| extension == EXTENSION);
        is_sample.then(|| path.file_stem()?.to_str()?.parse().ok())?
    };
    let file = |entry: std::fs::DirEntry| match seq(&entry.path()) {
        Some(seq) => Some((seq, entry.metadata().map_or(0, |metadata| metadata.len()))),
        None => {
            let _ = std::fs::remove_file(entry.path());
            None
        }
    };
    entries.filter_map(file).collect()
}

/// Returns the start time of the stream's first readable sample.
fn stream_start_ms(directory: &Path, seqs: &SampleFileSizes) -> u64 {
    let mut samples = seqs.keys().filter_map(|seq| {
        let bytes = read(&directory.join(name(*seq))).ok()?;
        decode_sample(&bytes).ok()
    });
    samples.next().map_or(0, |sample| sample.start_ms)
}
