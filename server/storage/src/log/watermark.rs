//! The watermark: a small file that records the offset up to which the log is known to be fsynced.
//!
//! It is written periodically and not with each fsync. A stale watermark only makes recovery more tolerant of a torn tail, and
//! never makes the log less durable.

use std::{fs, io, path::Path};

use crate::{FileError, LogStoreError, record, write_atomic};

const FILE: &str = "watermark";

/// Reads the watermark, a byte offset across all log files. Returns 0 if there is no watermark file.
pub(super) fn read(dir: &Path) -> Result<u64, LogStoreError> {
    let path = dir.join(FILE);
    let sealed = match fs::read(&path) {
        Ok(sealed) => sealed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
        Err(error) => return Err(FileError::of("read", &path)(error).into()),
    };
    let damaged = |reason: String| LogStoreError::Damaged {
        file: path.clone(),
        offset: 0,
        reason,
    };
    let value =
        record::open(FILE.as_bytes(), &sealed).map_err(|error| damaged(error.to_string()))?;
    let bytes = value
        .try_into()
        .map_err(|_| damaged("it does not hold 8 bytes".into()))?;
    Ok(u64::from_le_bytes(bytes))
}

pub(super) fn write(dir: &Path, offset: u64) -> Result<(), FileError> {
    write_atomic(
        &dir.join(FILE),
        &record::seal(FILE.as_bytes(), &offset.to_le_bytes()),
    )
}
