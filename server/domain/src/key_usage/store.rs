//! Holds the packed records of usage, and chooses the day that gives way.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{CallerTable, Day, UsageBatch, UsageCounts, UsageSlot};
use crate::FleetName;
use crate::series::WINDOW_OVERHEAD_BYTES;
use crate::table::{Store, Table, ValueError, decode};

/// Append variants at the end: the position is the stored format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum UsageKind {
    /// The counts of each key.
    Totals,
    /// The counts of each key at each endpoint.
    Callers,
}

/// It sorts by day before fleet, so that the oldest records of a kind come first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct UsageBlockKey {
    pub kind: UsageKind,
    pub day: Day,
    pub fleet: FleetName,
    pub shard: u8,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct UsageStore {
    blocks: Table<UsageBlockKey, Bytes>,
    bytes: u64,
}

impl UsageKind {
    pub const ALL: [Self; 2] = [Self::Totals, Self::Callers];

    /// Totals cover a year's invoices and the comparison with the year before.
    pub const fn retention_days(self) -> u64 {
        match self {
            Self::Totals => 400,
            Self::Callers => 30,
        }
    }
}

impl UsageBlockKey {
    pub(crate) fn new(kind: UsageKind, fleet: &FleetName, slot: UsageSlot) -> Self {
        Self {
            kind,
            day: slot.day,
            fleet: fleet.clone(),
            shard: slot.shard,
        }
    }

    fn first_of(kind: UsageKind) -> Self {
        Self::new(kind, &FleetName::lowest(), UsageSlot::default())
    }
}

impl UsageStore {
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn keys(&self) -> impl Iterator<Item = &UsageBlockKey> {
        self.blocks.keys()
    }

    pub fn get(&self, key: &UsageBlockKey) -> Option<&Bytes> {
        self.blocks.get(key)
    }

    pub fn insert(&mut self, key: UsageBlockKey, block: Bytes) {
        self.remove(&key);
        self.bytes += block.len() as u64 + WINDOW_OVERHEAD_BYTES;
        self.blocks.insert(key, block);
    }

    pub fn remove(&mut self, key: &UsageBlockKey) {
        if let Some(block) = self.blocks.remove(key) {
            self.bytes -= block.len() as u64 + WINDOW_OVERHEAD_BYTES;
        }
    }

    /// Adds the batch's part of this key's kind.
    pub fn merge(&mut self, key: &UsageBlockKey, batch: &UsageBatch) {
        match key.kind {
            UsageKind::Totals if batch.totals.is_empty() => {}
            UsageKind::Callers if batch.callers.is_empty() => {}
            UsageKind::Totals => self.update(key, |totals: &mut BTreeMap<String, UsageCounts>| {
                for (name, counts) in &batch.totals {
                    totals.entry(name.clone()).or_default().add(*counts);
                }
            }),
            UsageKind::Callers => {
                self.update(key, |callers: &mut CallerTable| {
                    callers.merge(&batch.callers)
                });
            }
        }
    }

    fn update<T>(&mut self, key: &UsageBlockKey, change: impl FnOnce(&mut T))
    where
        T: Default + Serialize + DeserializeOwned,
    {
        let mut value = self.read(key);
        change(&mut value);
        let block = postcard::to_vec(&value).unwrap_or_default();
        self.insert(key.clone(), block.into_boxed_slice().into());
    }

    /// A record's checksum is verified when it is loaded, so only a missing one reads as empty.
    pub(super) fn read<'a, T: Default + Deserialize<'a>>(&'a self, key: &UsageBlockKey) -> T {
        let block = self.blocks.get(key);
        block
            .and_then(|block| postcard::from_bytes(block).ok())
            .unwrap_or_default()
    }

    /// The records of a kind's oldest day, in all fleets.
    pub fn oldest_day(&self, kind: UsageKind) -> Vec<UsageBlockKey> {
        let keys = self.blocks.range(UsageBlockKey::first_of(kind)..);
        let mut keys = keys
            .map(|(key, _)| key)
            .take_while(|key| key.kind == kind)
            .peekable();
        let Some(day) = keys.peek().map(|key| key.day) else {
            return Vec::new();
        };
        keys.take_while(|key| key.day == day).cloned().collect()
    }

    /// The kind whose oldest day has gone through the largest part of its retention. Both kinds then
    /// shrink by the same factor, and today's totals go last.
    pub fn kind_to_evict(&self, today: Day) -> Option<UsageKind> {
        let oldest = UsageKind::ALL.into_iter().filter_map(|kind| {
            let (key, _) = self.blocks.range(UsageBlockKey::first_of(kind)..).next()?;
            Some(key)
        });
        let elapsed_ppm = |key: &&UsageBlockKey| {
            today.0.saturating_sub(key.day.0) * 1_000_000 / key.kind.retention_days()
        };
        oldest.max_by_key(elapsed_ppm).map(|key| key.kind)
    }
}

impl Store for UsageStore {
    type Key = UsageBlockKey;

    fn stored_keys(&self) -> impl Iterator<Item = UsageBlockKey> + Send {
        self.blocks.stored_keys()
    }

    fn encode_value(&self, key: &UsageBlockKey, level: u32) -> Option<Vec<u8>> {
        self.blocks.encode_value(key, level)
    }

    fn load_value(&mut self, key: UsageBlockKey, value: &Bytes) -> Result<(), ValueError> {
        let block: Bytes = decode(value)?;
        self.bytes += block.len() as u64 + WINDOW_OVERHEAD_BYTES;
        self.blocks.load(key, block);
        Ok(())
    }

    fn take_changes(&mut self, note: impl FnMut(UsageBlockKey)) -> bool {
        self.blocks.take_changes(note)
    }
}
