//! The encoding used on disk and on the wire: a format marker byte, followed by postcard.

use std::io;

use krakend_domain::Command;
use krakend_storage::{LogPosition, LogRecord, VoteRecord};
use serde::{Serialize, de::DeserializeOwned};

use crate::{
    types::{CommandPayload, LogId, RaftEntry, SnapshotMeta, Vote},
    wire,
};

const FORMAT: u8 = 1;

pub(crate) fn encode<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    let mut bytes = vec![FORMAT];
    postcard::to_extend(value, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    let invalid = |reason: String| io::Error::new(io::ErrorKind::InvalidData, reason);
    match bytes.split_first() {
        Some((&FORMAT, rest)) => {
            postcard::from_bytes(rest).map_err(|error| invalid(error.to_string()))
        }
        Some((&found, _)) => Err(invalid(format!(
            "format {found} is unknown, this program reads format {FORMAT}: use a newer version"
        ))),
        None => Err(invalid("there are no bytes".into())),
    }
}

/// Encodes a borrowed command to exactly the bytes of a [`krakend_domain::LogEntry`], without cloning it.
pub(crate) fn encode_command(time_ms: u64, command: &Command) -> io::Result<CommandPayload> {
    #[derive(Serialize)]
    struct LogEntryRef<'a> {
        time_ms: u64,
        command: &'a Command,
    }
    encode(&LogEntryRef { time_ms, command }).map(|bytes| CommandPayload(bytes.into()))
}

/// Decodes only the timestamp of a [`krakend_domain::LogEntry`], which is its first field.
pub(crate) fn decode_timestamp(bytes: &[u8]) -> io::Result<u64> {
    decode(bytes)
}

pub(crate) fn entry_to_record(entry: &RaftEntry) -> io::Result<LogRecord> {
    Ok(LogRecord {
        position: position(&entry.log_id),
        bytes: encode(&wire::EntryPayload::from(&entry.payload))?.into(),
    })
}

pub(crate) fn record_to_entry(record: &LogRecord) -> io::Result<RaftEntry> {
    let payload = decode::<wire::EntryPayload>(&record.bytes).and_then(TryInto::try_into);
    let payload = payload.map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("log entry {}: {error}", record.position.index),
        )
    })?;
    Ok(RaftEntry {
        log_id: log_id(record.position),
        payload,
    })
}

pub(crate) fn vote_to_record(vote: &Vote) -> io::Result<VoteRecord> {
    Ok(VoteRecord {
        term: vote.leader_id.term,
        committed: vote.committed,
        bytes: encode(&wire::Vote::from(*vote))?,
    })
}

pub(crate) fn record_to_vote(record: &VoteRecord) -> io::Result<Vote> {
    decode::<wire::Vote>(&record.bytes).map(Vote::from)
}

pub(crate) fn encode_snapshot_meta(meta: &SnapshotMeta) -> io::Result<Vec<u8>> {
    encode(&wire::SnapshotMeta::from(meta))
}

pub(crate) fn decode_snapshot_meta(bytes: &[u8]) -> io::Result<SnapshotMeta> {
    decode::<wire::SnapshotMeta>(bytes)?.try_into()
}

pub(crate) fn position(log_id: &LogId) -> LogPosition {
    LogPosition {
        term: log_id.leader_id.term,
        index: log_id.index,
    }
}

pub(crate) fn log_id(position: LogPosition) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use krakend_domain::LogEntry;

    #[test]
    fn a_stamped_command_is_what_a_log_entry_is() {
        let command = Command::RaiseFeatureLevel {
            level: 6,
            by: "admin".into(),
        };
        let stamped = encode_command(7, &command).expect("encoded");
        let entry = LogEntry {
            time_ms: 7,
            command,
        };
        assert_eq!(stamped.0, encode(&entry).expect("encoded"));
        assert_eq!(decode_timestamp(&stamped.0).expect("a time"), 7);
    }
}
