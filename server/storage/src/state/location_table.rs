//! A compact map from key hash to location for a few million records, made of sorted lists that grow by an eighth. A hash table
//! would double, so on average a third of it would be empty, and it would exist twice while growing.

/// This many high bits of a hash select its list.
const LIST_BITS: u32 = 12;
/// In the encoded location of a packed record, this many low bits hold the record's length.
const LENGTH_BITS: u32 = 24;
const STANDALONE_FLAG: u64 = 1 << 63;

/// Maps the hash of a record's key to the record's location and checksum.
#[derive(Debug)]
pub(super) struct RecordLocationTable {
    lists: Vec<Vec<RecordIndexEntry>>,
    len: usize,
}

/// A record's key hash, encoded location and checksum. `packed(4)` avoids the padding that 8-byte alignment would add.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(4))]
pub(super) struct RecordIndexEntry {
    hash: u64,
    location: u64,
    pub(super) checksum: u32,
}

/// Where in sled a record is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordLocation {
    /// The record is stored under its own key. The field is its size in bytes.
    Standalone(u32),
    /// The record is in a pack. The fields are the pack's number and the record's size, which is below 16 MiB and usually a few
    /// hundred bytes.
    Packed(u64, u32),
}

impl RecordIndexEntry {
    pub(super) fn new(hash: u64, checksum: u32, location: RecordLocation) -> Self {
        let location = match location {
            RecordLocation::Standalone(bytes) => STANDALONE_FLAG | u64::from(bytes),
            RecordLocation::Packed(number, bytes) => (number << LENGTH_BITS) | u64::from(bytes),
        };
        Self {
            hash,
            location,
            checksum,
        }
    }

    pub(super) fn location(self) -> RecordLocation {
        let location = self.location;
        if location & STANDALONE_FLAG != 0 {
            return RecordLocation::Standalone(location as u32);
        }
        let bytes = location & ((1 << LENGTH_BITS) - 1);
        RecordLocation::Packed(location >> LENGTH_BITS, bytes as u32)
    }
}

impl Default for RecordLocationTable {
    fn default() -> Self {
        Self {
            lists: vec![Vec::new(); 1 << LIST_BITS],
            len: 0,
        }
    }
}

impl RecordLocationTable {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, hash: u64) -> Option<RecordIndexEntry> {
        let (list, found) = self.find(hash);
        Some(self.lists[list][found.ok()?])
    }

    /// Inserts an entry, and returns the previous entry with the same hash.
    pub(super) fn insert(&mut self, entry: RecordIndexEntry) -> Option<RecordIndexEntry> {
        let (list, found) = self.find(entry.hash);
        let list = &mut self.lists[list];
        match found {
            Ok(index) => Some(std::mem::replace(&mut list[index], entry)),
            Err(index) => {
                if list.len() == list.capacity() {
                    list.reserve_exact(4 + list.len() / 8);
                }
                list.insert(index, entry);
                self.len += 1;
                None
            }
        }
    }

    pub(super) fn remove(&mut self, hash: u64) -> Option<RecordIndexEntry> {
        let (list, found) = self.find(hash);
        let removed = self.lists[list].remove(found.ok()?);
        self.len -= 1;
        Some(removed)
    }

    /// Returns the index of the hash's list, and the result of a binary search in that list.
    fn find(&self, hash: u64) -> (usize, Result<usize, usize>) {
        let list = (hash >> (u64::BITS - LIST_BITS)) as usize;
        let found = self.lists[list].binary_search_by_key(&hash, |entry| entry.hash);
        (list, found)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_table_holds_what_a_map_would() {
        let (mut table, mut map) = (RecordLocationTable::default(), BTreeMap::new());
        for n in 0..20_000_u32 {
            // About a thousand distinct hashes, which fall into two lists.
            let hash = u64::from(n * 7_919 % 1_009) << 43;
            let location = match n % 3 {
                0 => RecordLocation::Standalone(u32::MAX - n),
                _ => RecordLocation::Packed(u64::from(n) << 20, (1 << 24) - 1 - n),
            };
            let fields = |entry: RecordIndexEntry| (entry.checksum, entry.location());
            if n.is_multiple_of(5) {
                assert_eq!(table.remove(hash).map(fields), map.remove(&hash));
            } else {
                let previous = table
                    .insert(RecordIndexEntry::new(hash, n, location))
                    .map(fields);
                assert_eq!(previous, map.insert(hash, (n, location)));
            }
            assert_eq!(table.get(hash).map(fields), map.get(&hash).copied());
            assert_eq!(table.len(), map.len());
        }
    }

    #[test]
    fn a_million_records_take_less_than_24_mib() {
        let mut table = RecordLocationTable::default();
        for n in 0..1_000_000_u64 {
            let hash = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
            table.insert(RecordIndexEntry::new(
                hash,
                0,
                RecordLocation::Standalone(1),
            ));
        }
        let entries: usize = table.lists.iter().map(Vec::capacity).sum();
        let bytes = entries * size_of::<RecordIndexEntry>();
        assert!(bytes < 24 << 20, "{bytes}");
    }
}
