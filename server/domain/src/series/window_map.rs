//! Holds the encoded windows in memory, by key. Most are small per-node windows that no longer change, and those are compacted into
//! blocks. The others are called loose. Each manager forms its blocks at its own times, so nothing that is replicated may depend on
//! them.

use std::sync::Arc;

use bytes::Bytes;
use imbl::OrdMap;

use super::block::{BlockEntry, WindowBlock, WindowBlockSlice};
use super::compact::{compact_reversibly, is_compact};
use super::stored::StoredWindowRef;
use super::{HOUR_MS, MINUTE_MS, PackedWindow, TieredWindowKey, WINDOW_OVERHEAD_BYTES, WindowTier};
use crate::{FleetName, Millis, NodeId};

/// Per-node windows stay loose up to this total size. Otherwise, when many nodes catch up, each block would hold a single window.
const MAX_LOOSE_BYTES: u64 = 4 << 20;
/// Replaces `MAX_LOOSE_BYTES` while loading from storage. It is higher because storage does not return the windows of one minute
/// or hour together.
const MAX_LOADING_BYTES: u64 = 32 << 20;
/// A block is full when it reaches this size or `BLOCK_WINDOWS` windows.
const BLOCK_BYTES: u64 = 64 << 10;
const BLOCK_WINDOWS: usize = 256;

/// An ordered map of encoded windows, each of them packed or compact. A packed window may come back compact.
#[derive(Clone, Debug, Default)]
pub(super) struct WindowMap {
    loose: OrdMap<TieredWindowKey, Bytes>,
    /// The total size in bytes of the loose per-node windows.
    loose_bytes: u64,
    /// The blocks, by the key of their first remaining window. A loose window may sort between two windows of a block, but no
    /// window is both here and in `loose`.
    blocks: OrdMap<TieredWindowKey, WindowBlockSlice>,
    /// The number of windows in blocks.
    compacted: usize,
    /// The key of the last window that [`Self::compact_some`] compacted.
    sweep_cursor: Option<TieredWindowKey>,
}

impl WindowMap {
    pub fn len(&self) -> usize {
        self.loose.len() + self.compacted
    }

    pub fn get(&self, key: &TieredWindowKey) -> Option<StoredWindowRef<'_>> {
        if let Some(window) = self.loose.get(key) {
            return Some(StoredWindowRef::Loose(window));
        }
        let (_, tail) = self.enclosing_block(key)?;
        let index = tail.block.nodes.binary_search(&key.node_id).ok()?;
        Some(StoredWindowRef::InBlock(tail.block.window(index)))
    }

    /// Inserts a window as a loose one, so that further changes to it rebuild no block.
    pub fn insert(&mut self, key: TieredWindowKey, window: Bytes) {
        self.remove_from_block(&key);
        self.loose_bytes += loose_size(&key, &window);
        if let Some(previous) = self.loose.insert(key.clone(), window) {
            self.loose_bytes -= loose_size(&key, &previous);
        }
    }

    pub fn remove(&mut self, key: &TieredWindowKey) {
        match self.loose.remove(key) {
            Some(removed) => self.loose_bytes -= loose_size(key, &removed),
            None => self.remove_from_block(key),
        }
    }

    fn remove_from_block(&mut self, key: &TieredWindowKey) {
        let Some((first, tail)) = self.enclosing_block(key) else {
            return;
        };
        if tail.block.nodes.binary_search(&key.node_id).is_err() {
            return;
        }
        let first = first.clone();
        let tail = tail.clone();
        self.compacted -= 1;
        if first != *key {
            let others = tail.entries().filter(|(node, _)| *node != key.node_id);
            self.insert_block(&first, &others.collect::<Vec<_>>());
            return;
        }
        self.blocks.remove(key);
        let from = tail.from + 1;
        if let Some(next) = tail.block.nodes.get(from) {
            self.blocks
                .insert(key.with_node(*next), WindowBlockSlice { from, ..tail });
        }
    }

    /// Iterates over the windows in key order, starting at `first`.
    pub fn iter_from(
        &self,
        first: TieredWindowKey,
    ) -> impl Iterator<Item = (TieredWindowKey, StoredWindowRef<'_>)> {
        let block = self.enclosing_block(&first);
        let block = block.map_or_else(|| first.clone(), |(key, _)| key.clone());
        let mut loose = self.loose.range(first.clone()..).peekable();
        let blocks = self.blocks.range(block..);
        let compacted = blocks.flat_map(|(first, block)| block.windows(first));
        let mut compacted = compacted
            .skip_while(move |(key, _)| *key < first)
            .peekable();
        std::iter::from_fn(move || {
            let is_loose_next = match (loose.peek(), compacted.peek()) {
                (Some((loose, _)), Some((compacted, _))) => *loose < compacted,
                (loose, _) => loose.is_some(),
            };
            if !is_loose_next {
                return compacted.next();
            }
            let (key, window) = loose.next()?;
            Some((key.clone(), StoredWindowRef::Loose(window)))
        })
    }

    /// Inserts a window loaded from storage. Storage returns windows in several runs, each roughly ordered by time, and most will
    /// not change again.
    pub fn load(&mut self, key: TieredWindowKey, mut window: Bytes) {
        // Compacting a fleet's history now, at any feature level, spares the migration from holding both of its forms.
        let is_history = matches!(key.tier, WindowTier::FleetMinute | WindowTier::FleetHour);
        if is_history && !is_compact(&window) {
            window = compact_reversibly(&PackedWindow(window));
        }
        self.insert(key, window);
        self.compact_above(MAX_LOADING_BYTES);
    }

    /// Compacts per-node windows until at most `max_bytes` remain loose. Finished minutes and hours go first, because the
    /// others may still gain windows.
    fn compact_above(&mut self, max_bytes: u64) {
        if self.loose_bytes <= max_bytes {
            return;
        }
        self.compact_past_steps();
        if self.loose_bytes > max_bytes / 2 {
            for tier in WindowTier::PER_NODE {
                let first = lower_bound(tier, 0);
                while self.compact_block_from(&first, Millis::MAX).is_some() {}
            }
        }
    }

    /// Compacts the per-node windows of each minute or hour for which the next one already has data, because few more windows
    /// will arrive for it.
    pub fn compact_past_steps(&mut self) {
        for tier in WindowTier::PER_NODE {
            let mut from = 0;
            while let Some(start_ms) = self.first_loose_step(tier, from)
                && let Some(next) = start_ms.checked_add(tier.length_ms())
            {
                if self.first_loose_step(tier, next) == Some(next) {
                    let first = lower_bound(tier, start_ms);
                    while self.compact_block_from(&first, next).is_some() {}
                }
                from = next;
            }
        }
    }

    /// The start of the first minute or hour, at or after `from`, that has loose windows in this tier.
    fn first_loose_step(&self, tier: WindowTier, from: Millis) -> Option<Millis> {
        let (key, _) = self.loose.get_next(&lower_bound(tier, from))?;
        (key.tier == tier).then_some(key.start_ms)
    }

    /// Compacts one block of per-node windows if the loose ones exceed [`MAX_LOOSE_BYTES`]. Only windows that end by
    /// `folded_until_ms`, up to which minutes have been aggregated into hours, are eligible.
    ///
    /// Each call resumes where the last one stopped, so that a block gains many windows at once. After an outage, nodes report
    /// the same minute hours apart, and every addition rebuilds the whole block.
    pub fn compact_some(&mut self, folded_until_ms: Millis) {
        if self.loose_bytes > MAX_LOOSE_BYTES {
            self.compact_next(folded_until_ms);
        }
    }

    fn compact_next(&mut self, folded_until_ms: Millis) {
        for begin in [self.sweep_cursor.take(), None] {
            for tier in WindowTier::PER_NODE {
                let until = folded_until_ms.saturating_sub(tier.length_ms() - 1);
                let first = lower_bound(tier, 0);
                let first = begin.clone().map_or(first.clone(), |it| it.max(first));
                self.sweep_cursor = self.compact_block_from(&first, until);
                if self.sweep_cursor.is_some() {
                    return;
                }
            }
        }
    }

    /// Compacts one block from the tier's oldest loose windows that began before `until`. Returns whether there were any.
    #[cfg(test)]
    fn compact_block(&mut self, tier: WindowTier, until: Millis) -> bool {
        self.compact_block_from(&lower_bound(tier, 0), until)
            .is_some()
    }

    /// Compacts one block from the loose windows at or after the key `from`, within its tier. Returns the key of the last
    /// compacted window.
    fn compact_block_from(
        &mut self,
        from: &TieredWindowKey,
        until: Millis,
    ) -> Option<TieredWindowKey> {
        let loose = self.next_block(from, until);
        let (last, _) = loose.last()?;
        let mut windows = Vec::with_capacity(loose.len());
        for (key, window) in &loose {
            self.loose.remove(key);
            self.loose_bytes -= loose_size(key, window);
            let window = if is_compact(window) {
                window.clone()
            } else {
                compact_reversibly(&PackedWindow(window.clone()))
            };
            windows.push((key.node_id, window));
        }
        self.compacted += windows.len();
        let enclosing = self.enclosing_block(last).map(|(_, tail)| tail.clone());
        let existing = enclosing.iter().flat_map(WindowBlockSlice::entries);
        let added = windows.iter().map(|(node, window)| (*node, &window[..]));
        let mut entries: Vec<_> = existing.chain(added).collect();
        entries.sort_by_key(|(node, _)| *node);
        self.insert_block(last, &entries);
        Some(last.clone())
    }

    /// Finds a node list equal to `nodes` in the block of the previous or next minute or hour, so that its allocation can be
    /// shared. Both are tried, because storage returns windows in any order.
    fn shared_node_list(&self, first: &TieredWindowKey, nodes: &[NodeId]) -> Option<Arc<[NodeId]>> {
        let (start, length) = (first.start_ms, first.tier.length_ms());
        let adjacent = [start.saturating_sub(length), start.saturating_add(length)];
        let mut blocks = adjacent.into_iter().filter_map(|start_ms| {
            let first =
                TieredWindowKey::for_node(first.tier, start_ms, &first.fleet, first.node_id);
            self.blocks.get(&first).map(|tail| &tail.block.nodes)
        });
        blocks.find(|existing| ***existing == *nodes).cloned()
    }

    /// The next loose windows that can go into one block: all whose keys fall within one existing block, or a limited
    /// number between two blocks.
    fn next_block(&self, from: &TieredWindowKey, until: Millis) -> Vec<(TieredWindowKey, Bytes)> {
        let mut windows: Vec<(TieredWindowKey, Bytes)> = Vec::new();
        let (mut bytes, mut last_node, mut next_block) = (0, None, None);
        for (key, window) in self.loose.range(from.clone()..) {
            let belongs = match (windows.first(), last_node) {
                (None, _) => key.tier == from.tier && key.start_ms < until,
                (Some((first, _)), Some(last)) => key.is_same_step(first) && key.node_id < last,
                (Some((first, _)), None) => {
                    let is_full = bytes >= BLOCK_BYTES || windows.len() >= BLOCK_WINDOWS;
                    !is_full && key.is_same_step(first) && next_block.is_none_or(|next| key < next)
                }
            };
            if !belongs {
                break;
            }
            if windows.is_empty() {
                let enclosing = self.enclosing_block(key);
                last_node = enclosing.and_then(|(_, tail)| tail.block.nodes.last().copied());
                next_block = self.blocks.get_next(key).map(|(first, _)| first);
            }
            bytes += window.len() as u64;
            windows.push((key.clone(), window.clone()));
        }
        windows
    }

    /// The block whose key range contains `key`, whether or not it has that window.
    fn enclosing_block(
        &self,
        key: &TieredWindowKey,
    ) -> Option<(&TieredWindowKey, &WindowBlockSlice)> {
        let (first, tail) = self.blocks.get_prev(key)?;
        let is_enclosed = first.is_same_step(key) && tail.block.nodes.last() >= Some(&key.node_id);
        is_enclosed.then_some((first, tail))
    }

    /// Stores the entries as a block of the tier, time and fleet of `step`, or as several if they are too many. A block that starts
    /// at the same node is replaced.
    fn insert_block(&mut self, step: &TieredWindowKey, entries: &[BlockEntry<'_>]) {
        let bytes: usize = entries.iter().map(|(_, window)| window.len()).sum();
        let is_long = entries.len() >= 2 * BLOCK_WINDOWS || bytes as u64 >= 2 * BLOCK_BYTES;
        if is_long && entries.len() > 1 {
            let (front, back) = entries.split_at(entries.len() / 2);
            self.insert_block(step, front);
            self.insert_block(step, back);
            return;
        }
        let first = step.with_node(entries[0].0);
        let mut block = WindowBlock::new(entries);
        if let Some(nodes) = self.shared_node_list(&first, &block.nodes) {
            block.nodes = nodes;
        }
        let block = Arc::new(block);
        self.blocks
            .insert(first, WindowBlockSlice { block, from: 0 });
    }
}

/// A key that sorts before all of the tier's windows that start at or after `start_ms`.
pub(crate) fn lower_bound(tier: WindowTier, start_ms: Millis) -> TieredWindowKey {
    TieredWindowKey::for_fleet(tier, start_ms, &FleetName::lowest())
}

/// The bytes that a window counts towards [`MAX_LOOSE_BYTES`].
fn loose_size(key: &TieredWindowKey, window: &[u8]) -> u64 {
    if WindowTier::PER_NODE.contains(&key.tier) {
        window.len() as u64 + WINDOW_OVERHEAD_BYTES
    } else {
        0
    }
}

impl WindowTier {
    /// The tiers with one window per node. Only these form blocks.
    const PER_NODE: [Self; 3] = [Self::NodeDetail, Self::NodeMinute, Self::NodeHour];

    pub(super) fn length_ms(self) -> u64 {
        match self {
            Self::NodeHour | Self::FleetHour => HOUR_MS,
            _ => MINUTE_MS,
        }
    }
}

impl TieredWindowKey {
    /// The key of another node's window for the same time.
    pub(super) fn with_node(&self, node_id: NodeId) -> Self {
        Self {
            node_id,
            ..self.clone()
        }
    }

    /// Whether both keys have the same tier, start time and fleet.
    fn is_same_step(&self, other: &Self) -> bool {
        (self.tier, self.start_ms, &self.fleet) == (other.tier, other.start_ms, &other.fleet)
    }
}

#[cfg(test)]
mod tests;
