use std::hash::{BuildHasher, RandomState};

use super::{
    location_table::{RecordIndexEntry, RecordLocation, RecordLocationTable},
    packs::{PackUsageTable, entry_size},
};

/// Which records a store should hold: their number and the sum of a mark for each. Every record has a checksum of its
/// own, or its pack's; this notices one that is missing, or that came back in an older shape.
#[derive(Debug, Default)]
pub(super) struct RecordIndex {
    /// By a hash of the key: of a million records the keys would take more room than all the rest. Should two ever have the
    /// same, the sum is wrong at the next start, and the store is rebuilt.
    entries: RecordLocationTable,
    hasher: RandomState,
    sum: u64,
    /// What all records take.
    pub(super) bytes: u64,
    pub(super) packs: PackUsageTable,
}

impl RecordIndex {
    /// Notes that the record is this now, and tells where it was.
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

    /// Notes that the record is gone, and tells where it was.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<RecordLocation> {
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

    /// How many there are.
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
