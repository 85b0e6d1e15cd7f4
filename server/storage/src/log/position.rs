//! The value types of the Raft log: positions, entries, votes and the summary.

use bytes::Bytes;

/// Identifies a log entry by the term in which it was proposed and its index. Ordered by term, then by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LogPosition {
    pub term: u64,
    pub index: u64,
}

/// One log entry. Its bytes are opaque to this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    pub position: LogPosition,
    pub bytes: Bytes,
}

/// A stored Raft vote, ordered by `term` and then `committed`. Its bytes are opaque to this crate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoteRecord {
    pub term: u64,
    /// Whether a quorum has granted the vote.
    pub committed: bool,
    pub bytes: Vec<u8>,
}

impl VoteRecord {
    /// The vote's ordering key, which must never decrease.
    pub(crate) fn rank(&self) -> (u64, bool) {
        (self.term, self.committed)
    }
}

/// The log's boundary positions, vote and size, reflecting all earlier calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSummary {
    pub last: Option<LogPosition>,
    /// The last purged entry. A snapshot file covers everything up to it.
    pub purged: Option<LogPosition>,
    pub committed: Option<LogPosition>,
    pub vote: Option<VoteRecord>,
    /// Size of all log files, in bytes.
    pub bytes_on_disk: u64,
    /// The offset of the next record, in bytes since the log was created. It never decreases.
    pub end_offset: u64,
    /// The files that are no longer written, oldest first.
    pub closed_files: Vec<ClosedLogFile>,
}

/// A complete log file. A purge frees its space only if it includes the file's last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClosedLogFile {
    pub last_index: u64,
    pub bytes: u64,
}
