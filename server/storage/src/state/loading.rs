//! A store is read twice: only after all of it is known which mention of a record is the newest, and keeping them until
//! then would take more memory than the state that is made of them.

use std::{collections::BTreeMap, path::Path};

use super::{
    META_KEY, PACK_PREFIX, RECORD_PREFIX, Record, TALLY_KEY, engine::Engine, open_error,
    packs::mentions, table::Place, tally::Tally,
};
use crate::{StateError, record};

/// Everything that the engine holds, in the order in which it was written: packs come before records that stand alone,
/// because their prefix is lower.
struct Stored<'a> {
    engine: &'a mut Engine,
    dir: &'a Path,
    last: sled::IVec,
}

/// What the first reading found.
#[derive(Default)]
struct Found {
    meta: Option<Vec<u8>>,
    tally: Tally,
    stored_tally: Option<Vec<u8>>,
}

/// The second reading: each record once, in its newest shape.
struct Records<'a> {
    stored: Stored<'a>,
    tally: &'a Tally,
    /// Of the pack that was read last.
    ready: std::vec::IntoIter<Record>,
    given: usize,
    failure: Option<StateError>,
}

/// Reads everything, every checksum verified. Gives back what there should be, and the position.
pub(super) fn verify(
    engine: &mut Engine,
    dir: &Path,
) -> Result<(Tally, Option<Vec<u8>>), StateError> {
    let db = engine.db().map_err(|error| open_error(dir, error))?;
    let has_position = db.contains_key(META_KEY);
    if !has_position.map_err(|error| open_error(dir, error))? && !db.is_empty() {
        let reason =
            "its position is missing, as when the installation of a snapshot was not finished";
        return Err(open_error(dir, reason));
    }
    let mut stored = Stored::of(engine, dir);
    let mut found = Found::default();
    while let Some((key, sealed)) = stored.read_on()? {
        let taken = found.take(&key, &sealed);
        taken.map_err(|reason| stored.damaged(reason))?;
    }
    found.finish().map_err(|reason| open_error(dir, reason))
}

/// Reads everything again, and has `restore` make something of the records. That counts only if they were all there.
pub(super) fn restore<T>(
    engine: &mut Engine,
    dir: &Path,
    tally: &Tally,
    restore: impl FnOnce(&mut dyn Iterator<Item = Record>) -> Result<T, String>,
) -> Result<T, StateError> {
    let mut records = Records {
        stored: Stored::of(engine, dir),
        tally,
        ready: Vec::new().into_iter(),
        given: 0,
        failure: None,
    };
    let restored = restore(&mut records);
    if let Some(failure) = records.failure {
        return Err(failure);
    }
    let restored = restored.map_err(|reason| open_error(dir, reason))?;
    let (given, all) = (records.given, tally.records());
    if given != all {
        let reason = format!("of its {all} records {given} were read again");
        return Err(open_error(dir, reason));
    }
    Ok(restored)
}

impl<'a> Stored<'a> {
    fn of(engine: &'a mut Engine, dir: &'a Path) -> Self {
        Self {
            engine,
            dir,
            last: sled::IVec::default(),
        }
    }

    fn read_on(&mut self) -> Result<Option<(sled::IVec, sled::IVec)>, StateError> {
        let next = self.engine.next(&self.last);
        let next = next.map_err(|error| open_error(self.dir, error))?;
        if let Some((key, _)) = &next {
            self.last = key.clone();
        }
        Ok(next)
    }

    /// What was read last is wrong.
    fn damaged(&self, reason: String) -> StateError {
        StateError::DamagedRecord {
            dir: self.dir.into(),
            key: hex(&self.last),
            reason,
        }
    }
}

impl Found {
    fn take(&mut self, key: &[u8], sealed: &[u8]) -> Result<(), String> {
        let value = record::open(key, sealed)?;
        match key.split_first() {
            Some((&RECORD_PREFIX, rest)) => {
                self.tally.put(rest, value, crc32fast::hash(sealed), None);
            }
            Some((&PACK_PREFIX, rest)) => {
                let unpacked = pack_number(rest).and_then(|it| self.unpack(it, value));
                unpacked.ok_or("it is not a pack of records")?;
            }
            _ if key == META_KEY => self.meta = Some(value.into()),
            _ if key == TALLY_KEY => self.stored_tally = Some(value.into()),
            _ => return Err("its kind is unknown".into()),
        }
        Ok(())
    }

    fn unpack(&mut self, number: u64, content: &[u8]) -> Option<()> {
        for (key, value) in mentions(content)? {
            match value {
                Some(value) => {
                    let checksum = record::checksum(key, value);
                    self.tally.put(key, value, checksum, Some(number));
                }
                None => {
                    self.tally.remove(key);
                    self.tally.packs.add(number, key, None);
                }
            }
        }
        Some(())
    }

    fn finish(self) -> Result<(Tally, Option<Vec<u8>>), String> {
        // Written since the second version of this store; a store without it is of the first.
        if let Some(stored) = self.stored_tally
            && stored != self.tally.to_bytes()
        {
            let found = self.tally.records();
            return Err(format!(
                "its {found} records are not those that were written"
            ));
        }
        Ok((self.tally, self.meta))
    }
}

impl Records<'_> {
    /// The records that count of what the engine holds next.
    fn read_on(&mut self) -> Result<Option<Vec<Record>>, StateError> {
        let Some((key, sealed)) = self.stored.read_on()? else {
            return Ok(None);
        };
        let value = record::open(&key, &sealed).map_err(|it| self.stored.damaged(it))?;
        let records = match key.split_first() {
            Some((&RECORD_PREFIX, rest)) => vec![(rest.into(), value.into())],
            Some((&PACK_PREFIX, rest)) => {
                let living = pack_number(rest).and_then(|it| self.living(it, value));
                living.ok_or_else(|| self.stored.damaged("it is not a pack of records".into()))?
            }
            _ => Vec::new(),
        };
        Ok(Some(records))
    }

    fn living(&self, number: u64, content: &[u8]) -> Option<Vec<Record>> {
        // By key, because a pack may mention a record twice.
        let mut living = BTreeMap::new();
        for (key, value) in mentions(content)? {
            let place = self.tally.place(key);
            if let (Some(value), Some(Place::Packed(at, _))) = (value, place)
                && at == number
            {
                living.insert(key, value);
            }
        }
        let records = living.into_iter();
        Some(records.map(|(key, it)| (key.into(), it.into())).collect())
    }
}

impl Iterator for Records<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        while self.failure.is_none() {
            if let Some(record) = self.ready.next() {
                self.given += 1;
                return Some(record);
            }
            match self.read_on() {
                Ok(records) => self.ready = records?.into_iter(),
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
