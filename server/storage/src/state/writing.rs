use super::{
    PACK_PREFIX, RECORD_PREFIX,
    packs::{Filling, PACKED_AT_MOST, mentions},
    table::Place,
    tally::Tally,
};
use crate::record;

/// So much is copied out of old packs beside a batch, whatever its size.
const EMPTIED_AT_LEAST: usize = 64 * 1024;

/// One batch in the making.
pub(super) struct Writing<'a> {
    tally: &'a mut Tally,
    batch: sled::Batch,
    filling: Filling,
    first: u64,
    bytes: usize,
    emptied: usize,
}

impl<'a> Writing<'a> {
    pub(super) fn begin(tally: &'a mut Tally) -> Self {
        let filling = tally.packs.filling();
        Self {
            first: filling.number(),
            filling,
            tally,
            batch: sled::Batch::default(),
            bytes: 0,
            emptied: 0,
        }
    }

    pub(super) fn change(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        match value {
            Some(value) if value.len() <= PACKED_AT_MOST => self.pack(key, value),
            Some(value) => {
                let full = record_key(key);
                let sealed = record::seal(&full, value);
                let before = self.tally.put(key, value, crc32fast::hash(&sealed), None);
                self.batch.insert(full, sealed);
                if matches!(before, Some(Place::Packed(..))) {
                    self.say_gone(key);
                }
            }
            None => match self.tally.remove(key) {
                // Came and went since the last batch.
                None => {}
                Some(Place::Alone(_)) => self.batch.remove(record_key(key)),
                Some(Place::Packed(..)) => self.say_gone(key),
            },
        }
    }

    fn pack(&mut self, key: &[u8], value: &[u8]) {
        let number = self.filling.push(key, Some(value));
        let checksum = record::checksum(key, value);
        let before = self.tally.put(key, value, checksum, Some(number));
        if matches!(before, Some(Place::Alone(_))) {
            self.batch.remove(record_key(key));
        }
    }

    /// Older packs may mention it.
    fn say_gone(&mut self, key: &[u8]) {
        let number = self.filling.push(key, None);
        self.tally.packs.add(number, key, None);
    }

    /// Copies what lives in the oldest packs into new ones, twice as much as was written: so it keeps up.
    pub(super) fn empty_packs(&mut self, db: &sled::Db) -> Result<(), String> {
        let mut left = EMPTIED_AT_LEAST + 2 * self.bytes;
        while let Some(oldest) = self.tally.packs.to_empty()
            && oldest < self.first
        {
            let key = pack_key(oldest);
            let stored = db.get(key).map_err(|error| error.to_string())?;
            let sealed = stored.ok_or_else(|| format!("pack {oldest} is gone"))?;
            let content = record::open(&key, &sealed)?;
            let mentions =
                mentions(content).ok_or_else(|| format!("pack {oldest} is incomplete"))?;
            for (key, value) in mentions {
                let lives =
                    matches!(self.tally.place(key), Some(Place::Packed(at, _)) if at == oldest);
                if let (true, Some(value)) = (lives, value) {
                    self.pack(key, value);
                }
            }
            self.tally.packs.remove(oldest);
            self.batch.remove(&key);
            self.emptied += content.len();
            left = left.saturating_sub(content.len());
            if left == 0 {
                break;
            }
        }
        Ok(())
    }

    /// What the engine reads and writes for this batch, in bytes and at most.
    pub(super) fn passed(&self) -> usize {
        self.bytes + 2 * self.emptied
    }

    pub(super) fn finish(mut self) -> sled::Batch {
        for (number, content) in self.filling.finish() {
            let key = pack_key(number);
            self.batch.insert(&key, record::seal(&key, &content));
        }
        self.batch
    }
}

pub(super) fn pack_key(number: u64) -> [u8; 9] {
    let mut key = [PACK_PREFIX; 9];
    key[1..].copy_from_slice(&number.to_be_bytes());
    key
}

fn record_key(key: &[u8]) -> Vec<u8> {
    let mut full = Vec::with_capacity(1 + key.len());
    full.push(RECORD_PREFIX);
    full.extend_from_slice(key);
    full
}
