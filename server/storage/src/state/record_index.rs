//! The in-memory index of the stored records, with a fingerprint that detects lost or stale ones.

use std::hash::{BuildHasher, RandomState};

use super::{
    leaves::StandaloneSizes,
    location_table::{RecordIndexEntry, RecordLocation, RecordLocationTable},
    packs::{PackUsageTable, entry_size},
};

/// Tracks which records the store should contain, and where. Its fingerprint is the record count and the sum of the records'
/// mixed checksums. The checksum of a record or pack detects corruption; the fingerprint detects a record that is missing or has
/// reverted to an older value.
#[derive(Debug, Default)]
pub(super) struct RecordIndex {
    /// Keyed by a hash, because the keys of a million records would take more memory than everything else. If two hashes ever
    /// collide, the sum is wrong at the next start and the store is rebuilt.
    entries: RecordLocationTable,
    hasher: RandomState,
    sum: u64,
    /// The total size of all records.
    pub(super) bytes: u64,
    pub(super) packs: PackUsageTable,
    pub(super) standalone_sizes: StandaloneSizes,
}

impl RecordIndex {
    /// Registers a record's new value, and returns its previous location.
    pub(super) fn put(
        &mut self,
        key: &[u8],
        value: &[u8],
        checksum: u32,
        pack: Option<u64>,
    ) -> Option<RecordLocation> {
        let bytes = entry_size(key, Some(value));
        if let Some(number) = pack {
            self.packs.add(number, key, Some(value));
            self.standalone_sizes.remove(key);
        } else {
            self.standalone_sizes.insert(key.into(), value.len());
        }
        self.bytes += bytes;
        self.sum = self.sum.wrapping_add(mix_checksum(checksum));
        let location = match pack {
            Some(number) => RecordLocation::Packed(number, bytes as u32),
            None => RecordLocation::Standalone(bytes as u32),
        };
        let entry = RecordIndexEntry::new(self.hash(key), checksum, location);
        let previous = self.entries.insert(entry);
        self.subtract_entry(previous)
    }

    /// Removes a record, and returns its previous location.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<RecordLocation> {
        self.standalone_sizes.remove(key);
        let previous = self.entries.remove(self.hash(key));
        self.subtract_entry(previous)
    }

    fn subtract_entry(&mut self, previous: Option<RecordIndexEntry>) -> Option<RecordLocation> {
        let previous = previous?;
        self.sum = self.sum.wrapping_sub(mix_checksum(previous.checksum));
        let location = previous.location();
        let (RecordLocation::Standalone(bytes) | RecordLocation::Packed(_, bytes)) = location;
        self.bytes -= u64::from(bytes);
        if let RecordLocation::Packed(number, _) = location {
            self.packs.mark_dead(number, bytes.into());
        }
        Some(location)
    }

    pub(super) fn location(&self, key: &[u8]) -> Option<RecordLocation> {
        self.entries
            .get(self.hash(key))
            .map(RecordIndexEntry::location)
    }

    /// Returns the number of live records.
    pub(super) fn record_count(&self) -> usize {
        self.entries.len()
    }

    fn hash(&self, key: &[u8]) -> u64 {
        self.hasher.hash_one(key)
    }

    pub(super) fn fingerprint(&self) -> [u8; 16] {
        let mut bytes = [0; 16];
        bytes[..8].copy_from_slice(&(self.entries.len() as u64).to_le_bytes());
        bytes[8..].copy_from_slice(&self.sum.to_le_bytes());
        bytes
    }
}

/// The checksum is spread over 64 bits so that sums do not cancel out.
fn mix_checksum(checksum: u32) -> u64 {
    let mut mixed = u64::from(checksum).wrapping_add(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
