//! Turns record changes into one sled batch, and compacts old packs as part of it.

use super::{
    PACK_PREFIX, RECORD_PREFIX,
    engine::{REOPEN_AFTER_BYTES, SledEngine, WRITE_AMPLIFICATION},
    leaves::TouchedLeaves,
    location_table::RecordLocation,
    packs::{MAX_PACKED_VALUE_BYTES, RecordPackBuilder, parse_entries},
    record_index::RecordIndex,
};
use crate::record;

/// A write is split into batches of this size, because sled holds several copies of a batch in memory.
pub(super) const MAX_BATCH_BYTES: usize = 16 * 1024 * 1024;
/// The compaction budget that every batch gets, however small it is.
const MIN_COMPACTION_BYTES: usize = 64 * 1024;

/// Why an old pack cannot be compacted.
#[derive(Debug, thiserror::Error)]
pub(super) enum CompactionError {
    #[error(transparent)]
    Read(#[from] sled::Error),
    #[error("pack {0} is gone")]
    MissingPack(u64),
    #[error(transparent)]
    Envelope(#[from] record::EnvelopeError),
    #[error("pack {0} is incomplete")]
    IncompletePack(u64),
}

/// Builds one sled batch, and updates the record index accordingly.
pub(super) struct StateBatchBuilder<'a> {
    index: &'a mut RecordIndex,
    batch: sled::Batch,
    pack_builder: RecordPackBuilder,
    first_new_pack: u64,
    bytes: usize,
    compacted_bytes: usize,
    leaves: TouchedLeaves,
}

impl<'a> StateBatchBuilder<'a> {
    pub(super) fn begin(index: &'a mut RecordIndex) -> Self {
        let pack_builder = index.packs.builder();
        Self {
            first_new_pack: pack_builder.number(),
            pack_builder,
            index,
            batch: sled::Batch::default(),
            bytes: 0,
            compacted_bytes: 0,
            leaves: TouchedLeaves::default(),
        }
    }

    pub(super) fn add_change(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.bytes += key.len() + value.map_or(0, <[u8]>::len);
        let is_large = value.is_some_and(|value| value.len() > MAX_PACKED_VALUE_BYTES);
        if is_large || self.index.standalone_sizes.contains_key(key) {
            self.leaves.touch(key, &self.index.standalone_sizes);
        }
        match value {
            Some(value) if !is_large => self.pack(key, value),
            Some(value) => {
                let full_key = record_key(key);
                let sealed = record::seal(&full_key, value);
                let previous = self.index.put(key, value, crc32fast::hash(&sealed), None);
                self.batch.insert(full_key, sealed);
                if matches!(previous, Some(RecordLocation::Packed(..))) {
                    self.add_tombstone(key);
                }
            }
            None => match self.index.remove(key) {
                // The record was created and deleted since the last batch, so it was never stored.
                None => {}
                Some(RecordLocation::Standalone(_)) => self.batch.remove(record_key(key)),
                Some(RecordLocation::Packed(..)) => self.add_tombstone(key),
            },
        }
    }

    fn pack(&mut self, key: &[u8], value: &[u8]) {
        let number = self.pack_builder.push(key, Some(value));
        let checksum = record::checksum(key, value);
        let previous = self.index.put(key, value, checksum, Some(number));
        if matches!(previous, Some(RecordLocation::Standalone(_))) {
            self.batch.remove(record_key(key));
        }
    }

    /// Appends a tombstone, because older packs may still have a value for the key.
    fn add_tombstone(&mut self, key: &[u8]) {
        let number = self.pack_builder.push(key, None);
        self.index.packs.add(number, key, None);
    }

    /// Copies the live records of the oldest packs into new packs. Processes twice as many bytes as the batch writes, so that
    /// compaction keeps up.
    pub(super) fn compact_packs(&mut self, engine: &mut SledEngine) -> Result<(), CompactionError> {
        let mut budget = MIN_COMPACTION_BYTES + 2 * self.bytes;
        while let Some(oldest) = self.index.packs.next_to_compact()
            && oldest < self.first_new_pack
        {
            let key = pack_key(oldest);
            let stored = engine.read(|db| db.get(key))?;
            let sealed = stored.ok_or(CompactionError::MissingPack(oldest))?;
            let content = record::open(&key, &sealed)?;
            let entries = parse_entries(content).ok_or(CompactionError::IncompletePack(oldest))?;
            for (key, value) in entries {
                let is_live = matches!(self.index.location(key), Some(RecordLocation::Packed(number, _)) if number == oldest);
                if let (true, Some(value)) = (is_live, value) {
                    self.pack(key, value);
                }
            }
            self.index.packs.remove(oldest);
            self.batch.remove(&key);
            self.compacted_bytes += content.len();
            budget = budget.saturating_sub(content.len());
            if budget == 0 {
                break;
            }
        }
        Ok(())
    }

    /// Whether further changes would take too much memory.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MAX_BATCH_BYTES || self.io_bytes() >= REOPEN_AFTER_BYTES
    }

    /// Estimates the bytes that this batch adds to sled's cache.
    pub(super) fn io_bytes(&self) -> usize {
        self.bytes + 2 * self.compacted_bytes + self.leaves.bytes
    }

    /// Estimates the most disk space that this batch takes, which is when sled rewrites every touched leaf.
    pub(super) fn disk_bytes(&self) -> usize {
        (self.bytes + self.compacted_bytes) * WRITE_AMPLIFICATION + self.leaves.bytes
    }

    pub(super) fn finish(mut self) -> sled::Batch {
        for (number, content) in self.pack_builder.finish() {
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
    let mut full_key = Vec::with_capacity(1 + key.len());
    full_key.push(RECORD_PREFIX);
    full_key.extend_from_slice(key);
    full_key
}
