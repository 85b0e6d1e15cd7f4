//! What a crash may leave at the end of the log, and what it may not.
//!
//! A record that was being written when the power went is torn: it was never acknowledged and may be cut. It can
//! only lie beyond the fsynced watermark, and nothing valid can follow it. Everything else is damage, and cutting it
//! would forget entries that others count on.
//!
//! The engine makes the next file while the last records of the one before it are still to be written, and writes nothing into it before
//! those are fsynced. So a crash may leave files at the end that hold nothing, more than one where the disk is slow, and the file
//! before them may be torn. Once the next file holds anything, the one before it is whole.

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
};

use raft_log::codeq::Decode;

use super::engine::LogEngineRecord;
use crate::{FileError, LogStoreError};

/// One log file and the offset it starts at: that is its name.
struct LogFile {
    start: u64,
    path: PathBuf,
}

/// Verifies every record of every log file, and cuts a torn tail. Says how many bytes were cut.
pub(super) fn verify(dir: &Path, watermark: u64) -> Result<u64, LogStoreError> {
    let mut files = log_files(dir)?;
    let unwritten_start = pop_unwritten(&mut files, watermark)?;
    let Some(newest) = files.pop() else {
        return match watermark {
            0 => Ok(0),
            _ => Err(LogStoreError::Damaged {
                file: dir.into(),
                offset: 0,
                reason: format!("there is no log file, but {watermark} bytes had been fsynced"),
            }),
        };
    };
    for (n, file) in files.iter().enumerate() {
        let next = files.get(n + 1).unwrap_or(&newest);
        verify_closed(file, next.start)?;
    }
    verify_newest(&newest, watermark, unwritten_start)
}

/// Takes away the files at the end that were made and never written, which the engine deletes. Where the first of them begins.
fn pop_unwritten(files: &mut Vec<LogFile>, watermark: u64) -> Result<Option<u64>, LogStoreError> {
    let mut unwritten_start = None;
    while let [_, .., newest] = files.as_slice()
        && newest.start >= watermark
        && is_unwritten(&newest.path)?
    {
        unwritten_start = Some(newest.start);
        files.pop();
    }
    Ok(unwritten_start)
}

/// Some file systems give a file its length before its content: then it is full of zeros.
fn is_unwritten(path: &Path) -> Result<bool, LogStoreError> {
    let content = fs::read(path).map_err(FileError::of("read", path))?;
    Ok(content.iter().all(|byte| *byte == 0))
}

/// A file that another one with content follows is complete: all of it is valid, and the next begins where it ends.
fn verify_closed(file: &LogFile, next_start: u64) -> Result<(), LogStoreError> {
    let content = fs::read(&file.path).map_err(FileError::of("read", &file.path))?;
    let prefix = valid_prefix(&content);
    let damaged = |reason: String| LogStoreError::Damaged {
        file: file.path.clone(),
        offset: prefix.bytes as u64,
        reason,
    };
    if let Some(failure) = &prefix.failure {
        return Err(damaged(format!(
            "record {} does not decode: {failure}",
            prefix.records
        )));
    }
    let end = file.start + content.len() as u64;
    if end != next_start {
        return Err(damaged(format!(
            "it ends at offset {end}, but the next log file begins at {next_start}"
        )));
    }
    Ok(())
}

/// The newest file with content. It may be shorter than where the next one was begun, and not longer.
fn verify_newest(
    file: &LogFile,
    watermark: u64,
    unwritten_start: Option<u64>,
) -> Result<u64, LogStoreError> {
    let (start, path) = (file.start, &file.path);
    let content = fs::read(path).map_err(FileError::of("read", path))?;
    let prefix = valid_prefix(&content);
    let valid = prefix.bytes;
    let end = start + valid as u64;
    let damaged = |reason: String| LogStoreError::Damaged {
        file: path.clone(),
        offset: valid as u64,
        reason,
    };
    if end < watermark {
        return Err(damaged(match prefix.failure {
            Some(failure) => format!(
                "record {}, which had been fsynced, does not decode: {failure}",
                prefix.records
            ),
            None => format!("the log ends at offset {end}, but {watermark} bytes had been fsynced"),
        }));
    }
    if let Some(next) = unwritten_start.filter(|next| *next < end) {
        return Err(damaged(format!(
            "it ends at offset {end}, but the next log file begins at {next}"
        )));
    }
    let Some(failure) = prefix.failure else {
        return Ok(0);
    };
    if let Some(next) = find_valid_record(&content, valid + 1) {
        return Err(damaged(format!(
            "record {} does not decode ({failure}), but a valid record follows at byte {next}",
            prefix.records
        )));
    }
    let truncated_bytes = (content.len() - valid) as u64;
    tracing::warn!(file = %path.display(), offset = valid, bytes = truncated_bytes, "cutting a record that was being written when the manager stopped; it was never acknowledged");
    let file = OpenOptions::new()
        .write(true)
        .open(path)
        .map_err(FileError::of("open", path))?;
    file.set_len(valid as u64)
        .and_then(|()| file.sync_all())
        .map_err(FileError::of("cut", path))?;
    Ok(truncated_bytes)
}

/// The log files, oldest first.
fn log_files(dir: &Path) -> Result<Vec<LogFile>, LogStoreError> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).map_err(FileError::of("list", dir))? {
        let path = entry.map_err(FileError::of("list", dir))?.path();
        let name = path.file_name().and_then(|name| name.to_str());
        if let Some(start) = name.and_then(parse_start_offset) {
            files.push(LogFile { start, path });
        }
    }
    files.sort_by_key(|file| file.start);
    Ok(files)
}

fn parse_start_offset(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("r-")?.strip_suffix(".wal")?;
    digits.replace('_', "").parse().ok()
}

/// How much of a file decodes, and why the rest does not.
struct ValidLogPrefix {
    bytes: usize,
    records: usize,
    failure: Option<String>,
}

fn valid_prefix(content: &[u8]) -> ValidLogPrefix {
    let mut rest = content;
    let mut records = 0;
    while !rest.is_empty() {
        let before = rest;
        if let Err(error) = LogEngineRecord::decode(&mut rest) {
            return ValidLogPrefix {
                bytes: content.len() - before.len(),
                records,
                failure: Some(error.to_string()),
            };
        }
        records += 1;
    }
    ValidLogPrefix {
        bytes: content.len(),
        records,
        failure: None,
    }
}

/// Where a whole record lies behind a torn one, if anywhere.
fn find_valid_record(content: &[u8], from: usize) -> Option<usize> {
    (from..content.len()).find(|offset| {
        let mut rest = &content[*offset..];
        // Record kinds are small big-endian numbers; the test spares most of the decoding.
        rest.starts_with(&[0, 0, 0]) && LogEngineRecord::decode(&mut rest).is_ok()
    })
}
