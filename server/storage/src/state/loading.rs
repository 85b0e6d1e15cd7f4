//! Loads the store in two passes. The newest entry for a key is known only after a full scan, and buffering the entries until
//! then would take more memory than the state that is built from them.

use std::{collections::BTreeMap, path::Path};

use super::{
    FINGERPRINT_KEY, META_KEY, PACK_PREFIX, RECORD_PREFIX, StateRecord, engine::SledEngine,
    location_table::RecordLocation, open_error, packs::parse_entries, record_index::RecordIndex,
};
use crate::{StateStoreError, record};

/// Scans all sled entries in key order, which for packs is the write order. Packs come before standalone records, because their
/// prefix is lower.
struct SledCursor<'a> {
    engine: &'a mut SledEngine,
    dir: &'a Path,
    last_key: sled::IVec,
}

/// The results that the first pass accumulates.
#[derive(Default)]
struct VerificationPass {
    meta: Option<Vec<u8>>,
    index: RecordIndex,
    stored_fingerprint: Option<Vec<u8>>,
}

/// The second pass, which yields each record once, with its newest value.
struct LiveRecordIterator<'a> {
    cursor: SledCursor<'a>,
    index: &'a RecordIndex,
    /// The remaining records of the pack that was read last.
    buffered: std::vec::IntoIter<StateRecord>,
    yielded: usize,
    failure: Option<StateStoreError>,
}

/// Runs the first pass, which verifies every checksum. Returns the index of the live records, and the log position.
pub(super) fn verify(
    engine: &mut SledEngine,
    dir: &Path,
) -> Result<(RecordIndex, Option<Vec<u8>>), StateStoreError> {
    let db = engine.db().map_err(|error| open_error(dir, error))?;
    let has_position = db.contains_key(META_KEY);
    if !has_position.map_err(|error| open_error(dir, error))? && !db.is_empty() {
        let reason =
            "its position is missing, as when the installation of a snapshot was not finished";
        return Err(open_error(dir, reason));
    }
    let mut cursor = SledCursor::new(engine, dir);
    let mut pass = VerificationPass::default();
    while let Some((key, sealed)) = cursor.read_next()? {
        let result = pass.add_entry(&key, &sealed);
        result.map_err(|reason| cursor.damage_error(reason))?;
    }
    pass.finish().map_err(|reason| open_error(dir, reason))
}

/// Runs the second pass, which feeds the records to `restore`. Fails unless all records in the index were read.
pub(super) fn restore<T>(
    engine: &mut SledEngine,
    dir: &Path,
    index: &RecordIndex,
    restore: impl FnOnce(&mut dyn Iterator<Item = StateRecord>) -> Result<T, String>,
) -> Result<T, StateStoreError> {
    let mut records = LiveRecordIterator {
        cursor: SledCursor::new(engine, dir),
        index,
        buffered: Vec::new().into_iter(),
        yielded: 0,
        failure: None,
    };
    let restored = restore(&mut records);
    if let Some(failure) = records.failure {
        return Err(failure);
    }
    let restored = restored.map_err(|reason| open_error(dir, reason))?;
    let (yielded, total) = (records.yielded, index.record_count());
    if yielded != total {
        let reason = format!("of its {total} records {yielded} were read again");
        return Err(open_error(dir, reason));
    }
    Ok(restored)
}

impl<'a> SledCursor<'a> {
    fn new(engine: &'a mut SledEngine, dir: &'a Path) -> Self {
        Self {
            engine,
            dir,
            last_key: sled::IVec::default(),
        }
    }

    fn read_next(&mut self) -> Result<Option<(sled::IVec, sled::IVec)>, StateStoreError> {
        let next = self.engine.next_after(&self.last_key);
        let next = next.map_err(|error| open_error(self.dir, error))?;
        if let Some((key, _)) = &next {
            self.last_key = key.clone();
        }
        Ok(next)
    }

    /// Builds the error that reports the last entry read as damaged.
    fn damage_error(&self, reason: String) -> StateStoreError {
        StateStoreError::DamagedRecord {
            dir: self.dir.into(),
            key: hex(&self.last_key),
            reason,
        }
    }
}

impl VerificationPass {
    fn add_entry(&mut self, key: &[u8], sealed: &[u8]) -> Result<(), String> {
        let value = record::open(key, sealed).map_err(|error| error.to_string())?;
        match key.split_first() {
            Some((&RECORD_PREFIX, rest)) => {
                self.index.put(rest, value, crc32fast::hash(sealed), None);
            }
            Some((&PACK_PREFIX, rest)) => {
                let unpacked = pack_number(rest).and_then(|it| self.unpack(it, value));
                unpacked.ok_or("it is not a pack of records")?;
            }
            _ if key == META_KEY => self.meta = Some(value.into()),
            _ if key == FINGERPRINT_KEY => self.stored_fingerprint = Some(value.into()),
            _ => return Err("its kind is unknown".into()),
        }
        Ok(())
    }

    fn unpack(&mut self, number: u64, content: &[u8]) -> Option<()> {
        for (key, value) in parse_entries(content)? {
            match value {
                Some(value) => {
                    let checksum = record::checksum(key, value);
                    self.index.put(key, value, checksum, Some(number));
                }
                None => {
                    self.index.remove(key);
                    self.index.packs.add(number, key, None);
                }
            }
        }
        Some(())
    }

    fn finish(self) -> Result<(RecordIndex, Option<Vec<u8>>), String> {
        // A store in the first format version has no fingerprint, so there is nothing to compare.
        if let Some(expected) = self.stored_fingerprint
            && expected != self.index.fingerprint()
        {
            let found = self.index.record_count();
            return Err(format!(
                "its {found} records are not those that were written"
            ));
        }
        Ok((self.index, self.meta))
    }
}

impl LiveRecordIterator<'_> {
    /// Returns the live records in the next sled entry.
    fn read_next(&mut self) -> Result<Option<Vec<StateRecord>>, StateStoreError> {
        let Some((key, sealed)) = self.cursor.read_next()? else {
            return Ok(None);
        };
        let value = record::open(&key, &sealed)
            .map_err(|error| self.cursor.damage_error(error.to_string()))?;
        let records = match key.split_first() {
            Some((&RECORD_PREFIX, rest)) => vec![(rest.into(), value.into())],
            Some((&PACK_PREFIX, rest)) => {
                let live_records = pack_number(rest).and_then(|it| self.live_records(it, value));
                live_records.ok_or_else(|| {
                    self.cursor
                        .damage_error("it is not a pack of records".into())
                })?
            }
            _ => Vec::new(),
        };
        Ok(Some(records))
    }

    fn live_records(&self, number: u64, content: &[u8]) -> Option<Vec<StateRecord>> {
        // Deduplicate by key, because a pack may have two entries for one record.
        let mut live_records = BTreeMap::new();
        for (key, value) in parse_entries(content)? {
            let location = self.index.location(key);
            if let (Some(value), Some(RecordLocation::Packed(pack, _))) = (value, location)
                && pack == number
            {
                live_records.insert(key, value);
            }
        }
        let records = live_records.into_iter();
        Some(records.map(|(key, it)| (key.into(), it.into())).collect())
    }
}

impl Iterator for LiveRecordIterator<'_> {
    type Item = StateRecord;

    fn next(&mut self) -> Option<StateRecord> {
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

fn pack_number(rest: &[u8]) -> Option<u64> {
    rest.try_into().map(u64::from_be_bytes).ok()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
