//! Packs, which store many small records as one sled value.
//!
//! Every insertion into sled's tree copies a leaf, which costs ten times the CPU time that a record of 200 bytes warrants. So
//! small records are appended to packs in write order. The newest entry for a key wins, and an entry without a value is a
//! tombstone. Once dead bytes exceed live bytes, the oldest packs are compacted into the newest, so all packs together stay below
//! three times their live data.

use std::collections::BTreeMap;

/// The size limit of a pack. A sled leaf holds at most seventeen packs, which together stay below the size at which sled moves a
/// leaf into a separate file.
const MAX_PACK_BYTES: usize = 7 * 1024;
/// A larger value is stored under its own key instead of in a pack.
pub(super) const MAX_PACKED_VALUE_BYTES: usize = 4 * 1024;
/// Compaction is not worthwhile for fewer dead bytes than this.
const MIN_DEAD_BYTES: u64 = 1024 * 1024;
const ENTRY_HEADER_BYTES: usize = 8;
const TOMBSTONE: u32 = u32::MAX;

/// One entry of a pack: a key with its value, or with `None` as a tombstone.
pub(super) type RecordPackEntry<'a> = (&'a [u8], Option<&'a [u8]>);

/// The total and live bytes of each pack, by pack number.
#[derive(Debug, Default)]
pub(super) struct PackUsageTable {
    packs: BTreeMap<u64, PackUsage>,
    bytes: u64,
    live_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct PackUsage {
    bytes: u64,
    live_bytes: u64,
}

/// Builds new packs. Their numbers increase, so packs are read in the order in which they were written.
#[derive(Debug)]
pub(super) struct RecordPackBuilder {
    number: u64,
    content: Vec<u8>,
    full: Vec<(u64, Vec<u8>)>,
}

impl PackUsageTable {
    pub(super) fn builder(&self) -> RecordPackBuilder {
        RecordPackBuilder {
            number: self.packs.last_key_value().map_or(1, |(last, _)| last + 1),
            content: Vec::new(),
            full: Vec::new(),
        }
    }

    /// Accounts for a new entry in a pack.
    pub(super) fn add(&mut self, number: u64, key: &[u8], value: Option<&[u8]>) {
        let size = entry_size(key, value);
        let pack = self.packs.entry(number).or_default();
        pack.bytes += size;
        self.bytes += size;
        if value.is_some() {
            pack.live_bytes += size;
            self.live_bytes += size;
        }
    }

    /// Accounts for a value in a pack that was overwritten or deleted.
    pub(super) fn mark_dead(&mut self, number: u64, size: u64) {
        if let Some(pack) = self.packs.get_mut(&number) {
            pack.live_bytes = pack.live_bytes.saturating_sub(size);
            self.live_bytes = self.live_bytes.saturating_sub(size);
        }
    }

    /// Returns the oldest pack if compaction is due, which is when dead bytes exceed live bytes.
    pub(super) fn next_to_compact(&self) -> Option<u64> {
        let dead = self.bytes.saturating_sub(self.live_bytes);
        if dead <= self.live_bytes.max(MIN_DEAD_BYTES) {
            return None;
        }
        self.packs.first_key_value().map(|(first, _)| *first)
    }

    /// Returns the dead and the live bytes of all packs.
    #[cfg(test)]
    pub(super) fn dead_and_live_bytes(&self) -> (u64, u64) {
        (self.bytes - self.live_bytes, self.live_bytes)
    }

    /// Removes a pack that has been compacted.
    pub(super) fn remove(&mut self, number: u64) {
        if let Some(pack) = self.packs.remove(&number) {
            self.bytes -= pack.bytes;
            self.live_bytes -= pack.live_bytes;
        }
    }
}

impl RecordPackBuilder {
    /// Returns the number of the pack that is being filled.
    pub(super) fn number(&self) -> u64 {
        self.number
    }

    /// Appends an entry, and returns the number of the pack that contains it.
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) -> u64 {
        let needed = ENTRY_HEADER_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        if !self.content.is_empty() && self.content.len() + needed > MAX_PACK_BYTES {
            let content = std::mem::take(&mut self.content);
            self.full.push((self.number, content));
            self.number += 1;
        }
        let length = |bytes: &[u8]| (bytes.len() as u32).to_le_bytes();
        self.content.extend(length(key));
        self.content
            .extend(value.map_or(TOMBSTONE.to_le_bytes(), length));
        self.content.extend(key);
        self.content.extend(value.unwrap_or_default());
        self.number
    }

    /// All packs, ready to be stored.
    pub(super) fn finish(mut self) -> Vec<(u64, Vec<u8>)> {
        if !self.content.is_empty() {
            self.full.push((self.number, self.content));
        }
        self.full
    }
}

/// Returns the encoded size of a pack entry, in bytes.
pub(super) fn entry_size(key: &[u8], value: Option<&[u8]>) -> u64 {
    (ENTRY_HEADER_BYTES + key.len() + value.map_or(0, <[u8]>::len)) as u64
}

/// Parses the entries of a pack, oldest first. Returns `None` if the last entry is incomplete.
pub(super) fn parse_entries(content: &[u8]) -> Option<Vec<RecordPackEntry<'_>>> {
    let mut entries = Vec::new();
    let mut rest = content;
    while !rest.is_empty() {
        let (header, after) = rest.split_at_checked(ENTRY_HEADER_BYTES)?;
        let read_u32 = |offset: usize| {
            header
                .get(offset..offset + 4)?
                .try_into()
                .ok()
                .map(u32::from_le_bytes)
        };
        let (key, after) = after.split_at_checked(read_u32(0)? as usize)?;
        let length = read_u32(4)?;
        let (value, after) = match length {
            TOMBSTONE => (None, after),
            length => {
                let (value, after) = after.split_at_checked(length as usize)?;
                (Some(value), after)
            }
        };
        entries.push((key, value));
        rest = after;
    }
    Some(entries)
}
