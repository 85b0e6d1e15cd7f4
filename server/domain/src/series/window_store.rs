//! The windows as the state stores and counts them.
//!
//! An open window is stored packed, because samples and alarm rules use it constantly. From feature level 13 on, ticks close the
//! windows of each tier in key order, and a closed window is stored compact. A late sample still changes a closed window. The
//! windows of an earlier level are all open, so closing them is their migration.

use bytes::Bytes;

use super::compact::{compact, is_compact};
use super::stored::StoredWindowRef;
use super::window_map::{WindowMap, lower_bound};
use super::{MINUTE_MS, PackedWindow, TieredWindowKey, WINDOW_OVERHEAD_BYTES, WindowTier};
use crate::Millis;
use crate::table::{Cell, Journal, Store, ValueError, decode, encode};

/// The memory overhead of a closed window. Most are in blocks, and need little besides their entry in the storage's index.
const CLOSED_OVERHEAD_BYTES: u64 = 48;

/// How long the windows of each tier stay open after their end has been folded into hours. Alarm rules read a fleet's last minutes
/// every few seconds.
const CLOSING_DELAYS: [(WindowTier, Millis); 5] = [
    (WindowTier::NodeDetail, 0),
    (WindowTier::NodeMinute, 0),
    (WindowTier::FleetMinute, 20 * MINUTE_MS),
    (WindowTier::NodeHour, 0),
    (WindowTier::FleetHour, 0),
];

/// All windows of the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct WindowStore {
    windows: WindowMap,
    /// The last closed key of each tier that has one. It is a stored record.
    pub closed_through: Cell<Vec<TieredWindowKey>>,
    /// The size of the windows' records plus their overhead. Equal on all managers, because it decides evictions.
    bytes: u64,
    journal: Journal<TieredWindowKey>,
}

impl WindowStore {
    pub fn len(&self) -> usize {
        self.windows.len()
    }

    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn get(&self, key: &TieredWindowKey) -> Option<StoredWindowRef<'_>> {
        self.windows.get(key)
    }

    /// Iterates over the windows in key order, starting at `first`.
    pub fn iter_from(
        &self,
        first: TieredWindowKey,
    ) -> impl Iterator<Item = (TieredWindowKey, StoredWindowRef<'_>)> {
        self.windows.iter_from(first)
    }

    /// Returns the window as its record has it.
    pub fn record(&self, key: &TieredWindowKey) -> Option<Bytes> {
        let window = self.get(key)?;
        if self.is_closed(key) {
            return Some(window.to_bytes());
        }
        Some(window.packed().0)
    }

    /// Inserts a window from its record.
    pub fn load(&mut self, key: TieredWindowKey, record: Bytes) {
        self.bytes += record_size(&record);
        self.windows.load(key, record);
    }

    /// Must be called after the last [`Self::load`].
    pub fn finish_loading(&mut self) {
        self.windows.compact_past_steps();
    }

    pub fn insert(&mut self, key: TieredWindowKey, window: PackedWindow) {
        let record = if self.is_closed(&key) {
            compact(&window)
        } else {
            window.0
        };
        self.bytes -= self.size_of(&key).unwrap_or(0);
        self.bytes += record_size(&record);
        self.journal.note(key.clone());
        self.windows.insert(key, record);
    }

    pub fn remove(&mut self, key: &TieredWindowKey) {
        if let Some(size) = self.size_of(key) {
            self.bytes -= size;
            self.windows.remove(key);
            self.journal.note(key.clone());
        }
    }

    /// Saves memory without changing any record: see [`WindowMap::compact_some`].
    pub fn compact_some(&mut self, folded_until_ms: Millis) {
        self.windows.compact_some(folded_until_ms);
    }

    /// Returns the next window to close, given that the minutes before `folded_until_ms` are folded.
    pub fn next_to_close(&self, folded_until_ms: Millis) -> Option<TieredWindowKey> {
        CLOSING_DELAYS.into_iter().find_map(|(tier, delay_ms)| {
            let first = self.last_closed(tier).cloned();
            let first = first.unwrap_or_else(|| lower_bound(tier, 0));
            let mut keys = self.iter_from(first).map(|(key, _)| key);
            let key = keys.find(|key| key.tier != tier || !self.is_closed(key))?;
            let is_due = key.start_ms + tier.length_ms() + delay_ms <= folded_until_ms;
            (key.tier == tier && is_due).then_some(key)
        })
    }

    /// Closes the window that [`Self::next_to_close`] returned, and returns its former size.
    pub fn close(&mut self, key: &TieredWindowKey) -> u64 {
        let open_size = self.size_of(key).unwrap_or(0);
        let window = self.get(key).filter(|window| !is_compact(window.bytes()));
        if let Some(window) = window.map(StoredWindowRef::packed) {
            self.windows.insert(key.clone(), compact(&window));
        }
        self.journal.note(key.clone());
        self.closed_through.retain(|last| last.tier != key.tier);
        self.closed_through.push(key.clone());
        self.closed_through.sort();
        self.bytes -= open_size;
        self.bytes += self.size_of(key).unwrap_or(0);
        open_size
    }

    fn last_closed(&self, tier: WindowTier) -> Option<&TieredWindowKey> {
        self.closed_through.iter().find(|last| last.tier == tier)
    }

    fn is_closed(&self, key: &TieredWindowKey) -> bool {
        self.last_closed(key.tier).is_some_and(|last| key <= last)
    }

    /// The bytes that a window counts, which do not depend on how memory holds it.
    fn size_of(&self, key: &TieredWindowKey) -> Option<u64> {
        let window = self.get(key)?;
        if self.is_closed(key) {
            return Some(record_size(window.bytes()));
        }
        Some(window.packed_len() + WINDOW_OVERHEAD_BYTES)
    }
}

impl Store for WindowStore {
    type Key = TieredWindowKey;

    fn stored_keys(&self) -> impl Iterator<Item = TieredWindowKey> + Send {
        self.iter_from(lower_bound(WindowTier::ALL[0], 0))
            .map(|(key, _)| key)
    }

    fn encode_value(&self, key: &TieredWindowKey, _: u32) -> Option<Vec<u8>> {
        self.record(key).as_ref().map(encode)
    }

    fn load_value(&mut self, key: TieredWindowKey, value: &Bytes) -> Result<(), ValueError> {
        // Windows are most of the state, so they share the record's allocation.
        self.load(key, value.slice_ref(decode(value)?));
        Ok(())
    }

    fn share_value(&mut self, other: &Self, key: TieredWindowKey) -> Option<()> {
        let record = other.record(&key)?;
        self.load(key, record);
        Some(())
    }

    fn take_changes(&mut self, note: impl FnMut(TieredWindowKey)) -> bool {
        self.journal.take(note)
    }
}

fn record_size(record: &[u8]) -> u64 {
    if is_compact(record) {
        return record.len() as u64 + CLOSED_OVERHEAD_BYTES;
    }
    record.len() as u64 + WINDOW_OVERHEAD_BYTES
}
