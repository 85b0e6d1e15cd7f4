//! Stores a second copy of the vote, because a manager that forgets its vote could help elect two leaders in one term.

use std::{fs, io, path::Path};

use raft_log::codeq::{Decode, Encode};

use super::VoteRecord;
use crate::{FileError, LogStoreError, record, write_atomic};

const FILE: &str = "vote";

/// Reads the vote file. A damaged file is logged and ignored, because the Raft log has the other copy.
pub(super) fn read(dir: &Path) -> Result<Option<VoteRecord>, LogStoreError> {
    let path = dir.join(FILE);
    let sealed = match fs::read(&path) {
        Ok(sealed) => sealed,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(FileError::of("read", &path)(error).into()),
    };
    let vote = record::open(FILE.as_bytes(), &sealed)
        .map_err(|error| error.to_string())
        .and_then(|mut value| VoteRecord::decode(&mut value).map_err(|error| error.to_string()));
    match vote {
        Ok(vote) => Ok(Some(vote)),
        Err(reason) => {
            tracing::warn!(file = %path.display(), reason, "the second copy of the vote is damaged: restoring it from the log");
            Ok(None)
        }
    }
}

/// Replaces the vote file. Durable on return.
pub(super) fn write(dir: &Path, vote: &VoteRecord) -> Result<(), LogStoreError> {
    let path = dir.join(FILE);
    let mut value = Vec::new();
    vote.encode(&mut value)
        .map_err(FileError::of("write", &path))?;
    Ok(write_atomic(&path, &record::seal(FILE.as_bytes(), &value))?)
}
