//! Loads the store. In key order it has the log position, the packs in write order, the standalone records and the fingerprint.
//!
//! Packs are read twice: a key's newest entry is known only after the last pack, and buffering the entries until then would take
//! more memory than the state that is built from them.

use std::{collections::BTreeMap, path::Path};

use bytes::Bytes;

use super::{
    FINGERPRINT_KEY, LoadedRecord, META_KEY, PACK_PREFIX, RECORD_PREFIX,
    cursor::{SledCursor, VerifiedEntry},
    engine::SledEngine,
    location_table::RecordLocation,
    open_error,
    packs::{RecordPackEntry, parse_entries},
    record_index::RecordIndex,
};
use crate::{StateStoreError, record};

/// Yields each record once, with its newest value, and builds the index.
struct RecordLoader<'a> {
    cursor: SledCursor<'a>,
    index: RecordIndex,
    stored_fingerprint: Option<Bytes>,
    /// The remaining records of the entry that was read last.
    buffered: std::vec::IntoIter<LoadedRecord>,
    yielded: usize,
    failure: Option<StateStoreError>,
}

struct ParsedPack<'a> {
    number: u64,
    entries: Vec<RecordPackEntry<'a>>,
}

/// Feeds the log position and the records to `restore`. Returns its result only if those were all the records that were written.
pub(super) fn load<T>(
    engine: &mut SledEngine,
    dir: &Path,
    restore: impl FnOnce(Option<&[u8]>, &mut dyn Iterator<Item = LoadedRecord>) -> Result<T, String>,
) -> Result<(RecordIndex, T), StateStoreError> {
    let mut loader = RecordLoader {
        cursor: SledCursor::new(engine, dir),
        index: RecordIndex::default(),
        stored_fingerprint: None,
        buffered: Vec::new().into_iter(),
        yielded: 0,
        failure: None,
    };
    let first = loader.cursor.read_next()?;
    if first.as_ref().is_some_and(|entry| entry.key != META_KEY) {
        let reason =
            "its position is missing, as when the installation of a snapshot was not finished";
        return Err(open_error(dir, reason));
    }
    loader.index_packs()?;
    loader.cursor.rewind();

    let restored = restore(first.as_ref().map(|meta| &meta.value[..]), &mut loader);
    let consumed = loader.yielded;
    loader.by_ref().for_each(drop);
    if let Some(failure) = loader.failure {
        return Err(failure);
    }
    let total = loader.index.record_count();
    // A store in the first format version has no fingerprint, so there is nothing to compare.
    if let Some(expected) = loader.stored_fingerprint
        && expected[..] != loader.index.fingerprint()
    {
        let reason = format!("its {total} records are not those that were written");
        return Err(open_error(dir, reason));
    }
    let restored = restored.map_err(|reason| open_error(dir, reason))?;
    if consumed != total {
        let reason = format!("of its {total} records {consumed} were read");
        return Err(open_error(dir, reason));
    }
    Ok((loader.index, restored))
}

impl RecordLoader<'_> {
    fn index_packs(&mut self) -> Result<(), StateStoreError> {
        while let Some(entry) = self.cursor.read_next()?
            && entry.key.first() == Some(&PACK_PREFIX)
        {
            let pack = self.parse_pack(&entry)?;
            for (key, value) in pack.entries {
                if let Some(value) = value {
                    let checksum = record::checksum(key, value);
                    self.index.put(key, value, checksum, Some(pack.number));
                } else {
                    self.index.remove(key);
                    self.index.packs.add(pack.number, key, None);
                }
            }
        }
        Ok(())
    }

    fn parse_pack<'a>(&self, entry: &'a VerifiedEntry) -> Result<ParsedPack<'a>, StateStoreError> {
        let invalid = || self.cursor.damage_error("it is not a pack of records");
        let number = entry.key[1..].try_into().map_err(|_| invalid())?;
        Ok(ParsedPack {
            number: u64::from_be_bytes(number),
            entries: parse_entries(&entry.value).ok_or_else(invalid)?,
        })
    }

    /// Returns the live records in the next sled entry.
    fn read_next(&mut self) -> Result<Option<Vec<LoadedRecord>>, StateStoreError> {
        let Some(entry) = self.cursor.read_next()? else {
            return Ok(None);
        };
        let records = match entry.key.split_first() {
            Some((&RECORD_PREFIX, key)) => {
                let checksum = crc32fast::hash(&entry.sealed);
                self.index.put(key, &entry.value, checksum, None);
                vec![(key.into(), entry.value)]
            }
            Some((&PACK_PREFIX, _)) => self.live_records(self.parse_pack(&entry)?),
            _ if entry.key == META_KEY => Vec::new(),
            _ if entry.key == FINGERPRINT_KEY => {
                self.stored_fingerprint = Some(entry.value);
                Vec::new()
            }
            _ => return Err(self.cursor.damage_error("its kind is unknown")),
        };
        Ok(Some(records))
    }

    /// Copies the values, so that one small record does not retain its whole pack.
    fn live_records(&self, pack: ParsedPack<'_>) -> Vec<LoadedRecord> {
        // Deduplicate by key, because a pack may have two entries for one record.
        let mut live_records = BTreeMap::new();
        for (key, value) in pack.entries {
            if let Some(value) = value
                && let Some(RecordLocation::Packed(number, _)) = self.index.location(key)
                && number == pack.number
            {
                live_records.insert(key.to_vec(), Bytes::copy_from_slice(value));
            }
        }
        live_records.into_iter().collect()
    }
}

impl Iterator for RecordLoader<'_> {
    type Item = LoadedRecord;

    fn next(&mut self) -> Option<LoadedRecord> {
        while self.failure.is_none() {
            if let Some(record) = self.buffered.next() {
                self.yielded += 1;
                return Some(record);
            }
            match self.read_next() {
                Ok(records) => self.buffered = records?.into_iter(),
                Err(error) => self.failure = Some(error),
            }
        }
        None
    }
}
