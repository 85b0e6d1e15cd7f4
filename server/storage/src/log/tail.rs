//! Verifies the log at startup, and distinguishes a torn tail left by a crash from corruption.
//!
//! A record that was being written when the power failed is torn. It was never acknowledged and may be truncated. It can only lie
//! beyond the fsynced watermark, and no valid record can follow it. Anything else is corruption, and truncating it would lose
//! entries that other managers rely on.
//!
//! The engine creates the next file before the last records of the previous file are written, and writes nothing to it until
//! those are fsynced. So a crash may leave empty files at the end (several if the disk is slow), and the file before them may be
//! torn. Once a file has any content, its predecessor is complete.

use std::{
    fs::{self, OpenOptions},
    path::{Path, PathBuf},
};

use raft_log::codeq::Decode;

use super::engine::LogEngineRecord;
use crate::{FileError, LogStoreError};

/// A log file and its start offset, which is encoded in the file name.
struct LogFile {
    start: u64,
    path: PathBuf,
}

/// Verifies every record of every log file, and truncates a torn tail. Returns the number of bytes removed.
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

/// Removes from the list the trailing files that were created but never written; the engine deletes them. Returns the start
/// offset of the first such file.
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

/// Whether the file is empty or all zeros. Some file systems persist a file's length before its content, which leaves zeros.
fn is_unwritten(path: &Path) -> Result<bool, LogStoreError> {
    let content = fs::read(path).map_err(FileError::of("read", path))?;
    Ok(content.iter().all(|byte| *byte == 0))
}

/// Verifies a file whose successor has content. It must be valid throughout, and end exactly where the successor starts.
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

/// Verifies the newest file with content, and truncates a torn tail. The file may end before the start of an unwritten successor,
/// but not after it.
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

/// Returns the offset of the first valid record at or after `from`, if there is one.
fn find_valid_record(content: &[u8], from: usize) -> Option<usize> {
    (from..content.len()).find(|offset| {
        let mut rest = &content[*offset..];
        // A record starts with its kind, a small big-endian number, so checking for leading zeros avoids most decoding attempts.
        rest.starts_with(&[0, 0, 0]) && LogEngineRecord::decode(&mut rest).is_ok()
    })
}
