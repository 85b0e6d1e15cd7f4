//! Adapts the storage engine, the `raft-log` crate, to our types. The encodings defined here are on-disk formats.

use std::{
    cmp::Ordering,
    io::{self, Read, Write},
    path::Path,
    sync::Arc,
};

use bytes::Bytes;
use raft_log::{
    Callback, Config, RaftLog, RaftLogRecord, Types,
    codeq::{Decode, Encode},
};

use super::{LogPosition, LogSettings, VoteRecord};

/// The largest entry that is accepted. A greater length is treated as corruption instead of being allocated.
const MAX_PAYLOAD_BYTES: u32 = 64 * 1024 * 1024;
/// Entries up to this length are read into a buffer of exactly their size.
const MAX_PREALLOCATED_BYTES: u32 = 64 * 1024;
const READ_BUFFER_BYTES: usize = 1024 * 1024;

pub(super) type LogEngine = RaftLog<LogEngineTypes>;
pub(super) type LogEngineRecord = RaftLogRecord<LogEngineTypes>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct LogEngineTypes;

impl Types for LogEngineTypes {
    type LogId = (u64, u64);
    type LogPayload = EntryPayload;
    type Vote = VoteRecord;
    type Callback = FsyncCallback;
    type UserData = String;

    fn log_index(log_id: &Self::LogId) -> u64 {
        log_id.1
    }

    fn payload_size(payload: &Self::LogPayload) -> u64 {
        payload.0.len() as u64
    }
}

/// A callback that runs on the engine's thread after an fsync.
pub(super) struct FsyncCallback(pub Box<dyn FnOnce(io::Result<()>) + Send>);

impl Callback for FsyncCallback {
    fn send(self, result: io::Result<()>) {
        (self.0)(result);
    }
}

#[derive(Clone, Debug)]
pub(super) struct EntryPayload(pub Bytes);

impl Encode for EntryPayload {
    fn encode<W: Write>(&self, mut writer: W) -> io::Result<usize> {
        write_bytes(&mut writer, &self.0)
    }
}

impl Decode for EntryPayload {
    fn decode<R: Read>(mut reader: R) -> io::Result<Self> {
        read_bytes(&mut reader).map(|bytes| Self(bytes.into()))
    }
}

impl PartialOrd for VoteRecord {
    /// Votes of the same rank compare as equal here, because only Raft knows which of them may replace the other.
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.rank().cmp(&other.rank()))
    }
}

impl Encode for VoteRecord {
    fn encode<W: Write>(&self, mut writer: W) -> io::Result<usize> {
        let mut written = self.term.encode(&mut writer)?;
        written += u8::from(self.committed).encode(&mut writer)?;
        written += write_bytes(&mut writer, &self.bytes)?;
        Ok(written)
    }
}

impl Decode for VoteRecord {
    fn decode<R: Read>(mut reader: R) -> io::Result<Self> {
        Ok(Self {
            term: u64::decode(&mut reader)?,
            committed: u8::decode(&mut reader)? != 0,
            bytes: read_bytes(&mut reader)?,
        })
    }
}

fn write_bytes(writer: &mut impl Write, bytes: &[u8]) -> io::Result<usize> {
    let length = u32::try_from(bytes.len())
        .ok()
        .filter(|length| *length <= MAX_PAYLOAD_BYTES)
        .ok_or_else(|| io::Error::other("an entry above 64 MiB cannot be logged"))?;
    let header_bytes = length.encode(&mut *writer)?;
    writer.write_all(bytes)?;
    Ok(header_bytes + bytes.len())
}

fn read_bytes(reader: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = u32::decode(&mut *reader)?;
    if length > MAX_PAYLOAD_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a length of {length} bytes is beyond the limit"),
        ));
    }
    // Allocate exactly for typical entries, because many stay in memory. Larger buffers grow with the data actually read, so that
    // a corrupt length cannot cause a huge allocation.
    let mut bytes = Vec::with_capacity(length.min(MAX_PREALLOCATED_BYTES) as usize);
    let bytes_read = reader.take(u64::from(length)).read_to_end(&mut bytes)?;
    if bytes_read < length as usize {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

/// Opens the engine, which replays all of its files.
pub(super) fn open(dir: &Path, settings: &LogSettings) -> io::Result<LogEngine> {
    let mut config = Config::new(dir.display());
    config.wal.read_buffer_size = Some(READ_BUFFER_BYTES);
    config.wal.chunk_max_size = Some(settings.file_bytes);
    // The engine would truncate at any record that does not decode. The `tail` module decides what is safe to truncate.
    config.wal.truncate_incomplete_record = Some(false);
    // The next fsync already covers everything appended during the one in flight, so a batching delay would only add latency.
    config.wal.flush_batch_wait = Some(std::time::Duration::ZERO);
    // The engine's own thread queues the next fsync when the previous one ends. It also drains this queue, so waiting for room
    // would deadlock. The amount queued is bounded by the producers of the entries instead.
    config.wal.flush_queue_max_bytes = Some(usize::MAX);
    config.log_cache_capacity = Some(settings.cache_bytes);
    RaftLog::open(Arc::new(config))
}

impl From<LogPosition> for (u64, u64) {
    fn from(position: LogPosition) -> Self {
        (position.term, position.index)
    }
}

impl From<(u64, u64)> for LogPosition {
    fn from((term, index): (u64, u64)) -> Self {
        Self { term, index }
    }
}
