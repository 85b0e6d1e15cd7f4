//! The copy of the identity in the log's directory, which identifies the log's owner. A manager must not vote if its log was
//! swapped or removed.

use std::{fs, io, path::Path};

use super::{IdentityError, ManagerIdentity, file};
use crate::{FileError, record, write_atomic};

const LOG_DIR: &str = "log";
const FILE: &str = "identity";

/// Why the copy of the identity is unreadable.
#[derive(Debug, thiserror::Error)]
pub(super) enum IdentityCopyError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Envelope(#[from] record::EnvelopeError),
    #[error(transparent)]
    Decode(#[from] IdentityError),
}

/// Reads the copy, or returns `None` if there is none.
pub(super) fn read(dir: &Path) -> Result<Option<ManagerIdentity>, IdentityCopyError> {
    let path = dir.join(LOG_DIR).join(FILE);
    let sealed = match fs::read(&path) {
        Ok(sealed) => sealed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let content = record::open(FILE.as_bytes(), &sealed)?;
    Ok(Some(file::decode(&path, content)?))
}

/// Writes the copy. Does nothing if there is no log directory.
pub(super) fn write(dir: &Path, identity: &ManagerIdentity) -> Result<(), FileError> {
    let log = dir.join(LOG_DIR);
    if !log.is_dir() {
        return Ok(());
    }
    let sealed = record::seal(FILE.as_bytes(), &file::encode(identity));
    // Skip an unchanged copy, because this runs at every start, even on a full disk.
    if fs::read(log.join(FILE)).is_ok_and(|existing| existing == sealed) {
        return Ok(());
    }
    write_atomic(&log.join(FILE), &sealed)
}

/// Whether the data directory `dir` contains any log file.
pub(super) fn has_log(dir: &Path) -> Result<bool, FileError> {
    let wal = dir.join(LOG_DIR).join("wal");
    let entries = match fs::read_dir(&wal) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(FileError::of("list", &wal)(error)),
    };
    Ok(entries
        .flatten()
        .any(|entry| entry.path().extension().is_some_and(|it| it == "wal")))
}
