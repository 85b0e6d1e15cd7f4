//! Stores a large record as several smaller ones. sled reads, caches and rewrites a leaf of up to 17 records as a whole, which for
//! documents of megabytes takes more memory than a manager may have.
//!
//! A part's key is [`PART_PREFIX`], the length of the record's key, that key, the record's size and the part's offset. So the parts
//! of a record are adjacent, and in order.

use std::{collections::BTreeMap, ops::Range};

use super::{LoadedRecord, RecordChange};

/// Callers' keys must not begin with this.
const PART_PREFIX: &[u8] = &[0xff, 0xff];
pub(super) const MAX_WHOLE_BYTES: usize = 512 * 1024;
const MAX_PART_BYTES: usize = 128 * 1024;

/// Splits and joins records, and tracks the size of each one that is stored in parts.
#[derive(Debug, Default)]
pub(super) struct RecordSplitter {
    pub is_enabled: bool,
    sizes: BTreeMap<Vec<u8>, usize>,
}

struct PartKey<'a> {
    record_key: &'a [u8],
    record_bytes: usize,
    offset: usize,
}

impl RecordSplitter {
    pub fn clear(&mut self) {
        self.sizes.clear();
    }

    /// Translates a record's change into the changes of what is stored for it.
    pub fn split(
        &mut self,
        (key, mut value): RecordChange,
    ) -> impl Iterator<Item = RecordChange> + use<> {
        let old_parts = self.sizes.remove(&key).map(|bytes| parts_of(&key, bytes));
        let deletions = old_parts.into_iter().flatten().map(|(key, _)| (key, None));
        let large = value.take_if(|value| self.is_enabled && value.len() > MAX_WHOLE_BYTES);
        let additions = large.map(|large| {
            self.sizes.insert(key.clone(), large.len());
            let parts = parts_of(&key, large.len()).into_iter();
            parts.map(move |(key, range)| (key, Some(large[range].to_vec())))
        });
        deletions
            .chain([(key, value)])
            .chain(additions.into_iter().flatten())
    }

    /// Joins the parts among the stored records. A record that lacks a part is left out; the store's fingerprint reports that.
    pub fn join(
        &mut self,
        stored: impl Iterator<Item = LoadedRecord>,
    ) -> impl Iterator<Item = LoadedRecord> {
        let mut joined = Vec::new();
        stored.filter_map(move |(key, value)| {
            let Some(part) = PartKey::parse(&key) else {
                return Some((key, value));
            };
            if part.offset == 0 {
                joined = Vec::with_capacity(part.record_bytes);
            }
            if part.offset != joined.len() {
                return None;
            }
            joined.extend_from_slice(&value);
            if joined.len() < part.record_bytes {
                return None;
            }
            self.sizes.insert(part.record_key.into(), joined.len());
            Some((part.record_key.into(), std::mem::take(&mut joined).into()))
        })
    }
}

/// Returns each part's key and range. The parts are about equal, because a short one would go into a pack and load out of order.
fn parts_of(record_key: &[u8], record_bytes: usize) -> Vec<(Vec<u8>, Range<usize>)> {
    let count = record_bytes.div_ceil(MAX_PART_BYTES);
    let offset_of = |number: usize| record_bytes * number / count;
    let parts = (0..count).map(|number| {
        let key = PartKey {
            record_key,
            record_bytes,
            offset: offset_of(number),
        };
        (key.to_bytes(), key.offset..offset_of(number + 1))
    });
    parts.collect()
}

impl<'a> PartKey<'a> {
    fn to_bytes(&self) -> Vec<u8> {
        let encode = |number: usize| (number as u32).to_be_bytes();
        [
            PART_PREFIX,
            &encode(self.record_key.len()),
            self.record_key,
            &encode(self.record_bytes),
            &encode(self.offset),
        ]
        .concat()
    }

    fn parse(key: &'a [u8]) -> Option<Self> {
        let (_, rest) = key.strip_prefix(PART_PREFIX)?.split_first_chunk::<4>()?;
        let (rest, offset) = rest.split_last_chunk()?;
        let (record_key, record_bytes) = rest.split_last_chunk()?;
        Some(Self {
            record_key,
            record_bytes: u32::from_be_bytes(*record_bytes) as usize,
            offset: u32::from_be_bytes(*offset) as usize,
        })
    }
}
