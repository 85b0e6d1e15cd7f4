//! Stores all windows of the state by key. Most are per-node windows that no longer change, and those are compacted into blocks.
//! The others are called open. Compaction is transparent to reads and writes.

use std::panic::resume_unwind;
use std::sync::Arc;

use imbl::OrdMap;

use super::block::{StoredWindowRef, WindowBlock, WindowBlockSlice};
use super::{HOUR_MS, MINUTE_MS, PackedWindow, TieredWindowKey, WINDOW_OVERHEAD_BYTES, WindowTier};
use crate::{FleetName, Millis, NodeId};

/// Per-node windows stay uncompacted up to this total size. Otherwise, when many nodes catch up, each block would hold a single
/// window.
const MAX_OPEN_BYTES: u64 = 8 << 20;
/// Replaces `MAX_OPEN_BYTES` as the limit on uncompacted windows while loading from storage. It is higher because storage does
/// not return the windows of one minute or hour together.
const MAX_LOADING_BYTES: u64 = 32 << 20;
/// A block is full when it reaches this size or `BLOCK_WINDOWS` windows.
const BLOCK_BYTES: u64 = 64 << 10;
const BLOCK_WINDOWS: usize = 256;

/// The number of threads that build blocks while loading from storage.
const COMPACTION_THREADS: usize = 4;

/// An ordered map of all windows, which compacts older per-node windows to save memory.
#[derive(Clone, Debug, Default)]
pub(crate) struct WindowStore {
    open: OrdMap<TieredWindowKey, PackedWindow>,
    /// The total size in bytes of the per-node windows that are not compacted yet.
    open_bytes: u64,
    /// The blocks of compacted windows, by the key of their first remaining window. An uncompacted window may sort between two
    /// windows of a block, but no window is both here and in `open`.
    blocks: OrdMap<TieredWindowKey, WindowBlockSlice>,
    /// The number of windows in blocks.
    compacted: usize,
    /// The key of the last window that [`Self::compact_some`] compacted.
    sweep_cursor: Option<TieredWindowKey>,
}

impl WindowStore {
    pub fn len(&self) -> usize {
        self.open.len() + self.compacted
    }

    pub fn get(&self, key: &TieredWindowKey) -> Option<PackedWindow> {
        Some(self.window_ref(key)?.packed())
    }

    /// A reference to the window, without decoding it.
    pub fn window_ref(&self, key: &TieredWindowKey) -> Option<StoredWindowRef<'_>> {
        let compacted = || {
            let (_, tail, index) = self.find_in_block(key)?;
            Some(tail.window_ref(index))
        };
        self.open
            .get(key)
            .map(StoredWindowRef::Open)
            .or_else(compacted)
    }

    /// Returns the window only if it is uncompacted, in which case its bytes are shared without copying.
    pub fn get_open(&self, key: &TieredWindowKey) -> Option<PackedWindow> {
        self.open.get(key).cloned()
    }

    pub fn insert(&mut self, key: TieredWindowKey, window: PackedWindow) {
        if let Some((first, tail, index)) = self.find_in_block(&key) {
            let block = tail.block.with_replaced(index, Some(&window));
            let (first, from) = (first.clone(), tail.from);
            self.insert_block(first, block, from);
            return;
        }
        self.open_bytes += open_size(&key, &window);
        if let Some(previous) = self.open.insert(key.clone(), window) {
            self.open_bytes -= open_size(&key, &previous);
        }
    }

    /// Removes a window and returns its size in bytes.
    pub fn remove(&mut self, key: &TieredWindowKey) -> Option<u64> {
        if let Some(WindowBlockSlice { block, from }) = self.blocks.remove(key) {
            let length = block.packed_len(from);
            self.compacted -= 1;
            let from = from + 1;
            if let Some(next) = block.nodes.get(from).copied() {
                self.blocks
                    .insert(key.with_node(next), WindowBlockSlice { block, from });
            }
            return Some(length);
        }
        if let Some((first, tail, index)) = self.find_in_block(key) {
            let length = tail.block.packed_len(index);
            let block = tail.block.with_replaced(index, None);
            let (first, from) = (first.clone(), tail.from);
            self.compacted -= 1;
            self.insert_block(first, block, from);
            return Some(length);
        }
        let removed = self.open.remove(key)?;
        self.open_bytes -= open_size(key, &removed);
        Some(removed.len())
    }

    /// Iterates over the windows in key order, starting at `first`.
    pub fn iter_from(
        &self,
        first: TieredWindowKey,
    ) -> impl Iterator<Item = (TieredWindowKey, StoredWindowRef<'_>)> {
        let block = self.enclosing_block(&first);
        let block = block.map_or_else(|| first.clone(), |(key, _)| key.clone());
        let open = self.open.range(first.clone()..);
        let mut open = open.peekable();
        let blocks = self.blocks.range(block..);
        let compacted = blocks.flat_map(|(first, block)| block.windows(first));
        let mut compacted = compacted
            .skip_while(move |(key, _)| *key < first)
            .peekable();
        std::iter::from_fn(move || {
            let is_open_next = match (open.peek(), compacted.peek()) {
                (Some((open, _)), Some((compacted, _))) => *open < compacted,
                (open, _) => open.is_some(),
            };
            if is_open_next {
                open.next()
                    .map(|(key, it)| (key.clone(), StoredWindowRef::Open(it)))
            } else {
                compacted
                    .next()
                    .map(|(key, it)| (key, StoredWindowRef::Compacted(it)))
            }
        })
    }

    /// The keys of all windows, in order.
    pub fn keys(&self) -> impl Iterator<Item = TieredWindowKey> {
        self.iter_from(lower_bound(WindowTier::ALL[0], 0))
            .map(|(key, _)| key)
    }

    /// Inserts a window loaded from storage. Storage returns windows in several runs, each roughly ordered by time, and most will
    /// not change again.
    pub fn load(&mut self, key: TieredWindowKey, window: PackedWindow) {
        self.insert(key, window);
        self.compact_above(MAX_LOADING_BYTES);
    }

    /// Compacts per-node windows until at most `max_bytes` remain uncompacted. Finished minutes and hours go first, because the
    /// others may still gain windows.
    fn compact_above(&mut self, max_bytes: u64) {
        if self.open_bytes <= max_bytes {
            return;
        }
        self.compact_past_steps();
        if self.open_bytes > max_bytes / 2 {
            let mut blocks = Vec::new();
            for tier in WindowTier::PER_NODE {
                let first = lower_bound(tier, 0);
                blocks.extend(std::iter::from_fn(|| self.take_block(&first, Millis::MAX)));
            }
            self.compact_all(blocks);
        }
    }

    /// Compacts the per-node windows of each minute or hour for which the next one already has data, because few more windows
    /// will arrive for it.
    pub fn compact_past_steps(&mut self) {
        let mut blocks = Vec::new();
        for tier in WindowTier::PER_NODE {
            let mut from = 0;
            while let Some(start_ms) = self.first_open_step(tier, from)
                && let Some(next) = start_ms.checked_add(tier.length_ms())
            {
                if self.first_open_step(tier, next) == Some(next) {
                    let first = lower_bound(tier, start_ms);
                    blocks.extend(std::iter::from_fn(|| self.take_block(&first, next)));
                }
                from = next;
            }
        }
        self.compact_all(blocks);
    }

    /// Builds the blocks on several threads, because the CPUs have nothing else to do during startup.
    fn compact_all(&mut self, blocks: Vec<WindowBlockBuilder>) {
        let part = blocks.len().div_ceil(COMPACTION_THREADS).max(1);
        let built: Vec<WindowBlock> = std::thread::scope(|scope| {
            let parts = blocks.chunks(part);
            let parts = parts
                .map(|part| scope.spawn(|| part.iter().map(WindowBlockBuilder::build).collect()));
            let parts: Vec<std::thread::ScopedJoinHandle<'_, Vec<WindowBlock>>> = parts.collect();
            let built = parts.into_iter().map(|it| it.join());
            built
                .flat_map(|it| it.unwrap_or_else(|panic| resume_unwind(panic)))
                .collect()
        });
        for (pending, block) in blocks.into_iter().zip(built) {
            self.insert_block(pending.first, block, 0);
        }
    }

    /// The start of the first minute or hour, at or after `from`, that has uncompacted windows in this tier.
    fn first_open_step(&self, tier: WindowTier, from: Millis) -> Option<Millis> {
        let (key, _) = self.open.get_next(&lower_bound(tier, from))?;
        (key.tier == tier).then_some(key.start_ms)
    }

    /// Compacts one block of per-node windows if the uncompacted ones exceed [`MAX_OPEN_BYTES`]. Only windows that end by
    /// `folded_until_ms`, up to which minutes have been aggregated into hours, are eligible.
    ///
    /// Each call resumes where the last one stopped, so that a block gains many windows at once. After an outage, nodes report
    /// the same minute hours apart, and every addition rebuilds the whole block.
    pub fn compact_some(&mut self, folded_until_ms: Millis) {
        if self.open_bytes > MAX_OPEN_BYTES {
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

    /// Compacts one block from the tier's oldest uncompacted windows that began before `until`. Returns whether there were any.
    #[cfg(test)]
    fn compact_block(&mut self, tier: WindowTier, until: Millis) -> bool {
        self.compact_block_from(&lower_bound(tier, 0), until)
            .is_some()
    }

    /// Compacts one block from the uncompacted windows at or after the key `from`, within its tier. Returns the key of the last
    /// compacted window.
    fn compact_block_from(
        &mut self,
        from: &TieredWindowKey,
        until: Millis,
    ) -> Option<TieredWindowKey> {
        let pending = self.take_block(from, until)?;
        let last = pending.windows.last().map(|(key, _)| key.clone());
        let block = pending.build();
        self.insert_block(pending.first, block, 0);
        last
    }

    /// Removes and returns the uncompacted windows that will form the next block. The caller must build and insert that block.
    fn take_block(&mut self, from: &TieredWindowKey, until: Millis) -> Option<WindowBlockBuilder> {
        let windows = self.next_block(from, until);
        let (first, _) = windows.first()?;
        let enclosing = self.enclosing_block(first);
        let previous = self
            .blocks
            .get_prev(first)
            .map(|(_, tail)| tail.block.clone());
        let pending = WindowBlockBuilder {
            first: enclosing.map_or(first, |(first, _)| first).clone(),
            enclosing: enclosing.map(|(_, tail)| tail.clone()),
            previous,
            windows,
        };
        for (key, window) in &pending.windows {
            self.open.remove(key);
            self.open_bytes -= open_size(key, window);
        }
        self.compacted += pending.windows.len();
        Some(pending)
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

    /// The next uncompacted windows that can go into one block: all whose keys fall within one existing block, or a limited
    /// number between two blocks.
    fn next_block(
        &self,
        from: &TieredWindowKey,
        until: Millis,
    ) -> Vec<(TieredWindowKey, PackedWindow)> {
        let mut windows: Vec<(TieredWindowKey, PackedWindow)> = Vec::new();
        let (mut bytes, mut last_node, mut next_block) = (0, None, None);
        for (key, window) in self.open.range(from.clone()..) {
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
            bytes += window.len();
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

    /// The block that contains this window, and the window's index in it.
    fn find_in_block(
        &self,
        key: &TieredWindowKey,
    ) -> Option<(&TieredWindowKey, &WindowBlockSlice, usize)> {
        let (first, tail) = self.enclosing_block(key)?;
        let index = tail.block.nodes.binary_search(&key.node_id).ok()?;
        Some((first, tail, index))
    }

    /// Inserts a block, splitting it if it has grown too large.
    fn insert_block(&mut self, first: TieredWindowKey, mut block: WindowBlock, from: usize) {
        let (end, middle) = (block.nodes.len(), from.midpoint(block.nodes.len()));
        let is_long =
            end - from >= 2 * BLOCK_WINDOWS || block.bytes.len() as u64 >= 2 * BLOCK_BYTES;
        if middle == from || !is_long {
            if let Some(nodes) = self.shared_node_list(&first, &block.nodes) {
                block.nodes = nodes;
            }
            let block = Arc::new(block);
            self.blocks.insert(first, WindowBlockSlice { block, from });
            return;
        }
        for part in [from..middle, middle..end] {
            let key = first.with_node(block.nodes[part.start]);
            self.insert_block(key, block.slice(part), 0);
        }
    }
}

/// Statistics windows that are about to be compacted into one block.
struct WindowBlockBuilder {
    windows: Vec<(TieredWindowKey, PackedWindow)>,
    /// The key of the block's first window.
    first: TieredWindowKey,
    /// The existing block that the windows are inserted into, if any.
    enclosing: Option<WindowBlockSlice>,
    /// The preceding block, whose table of series names and counter ids the new block may reuse.
    previous: Option<Arc<WindowBlock>>,
}

impl WindowBlockBuilder {
    fn build(&self) -> WindowBlock {
        match &self.enclosing {
            Some(tail) => tail.block.with_inserted(tail.from, &self.windows),
            None => WindowBlock::new(&self.windows, self.previous.as_deref()),
        }
    }
}

/// A key that sorts before all of the tier's windows that start at or after `start_ms`.
fn lower_bound(tier: WindowTier, start_ms: Millis) -> TieredWindowKey {
    TieredWindowKey::for_fleet(tier, start_ms, &FleetName::lowest())
}

/// The bytes that a window counts towards [`MAX_OPEN_BYTES`].
fn open_size(key: &TieredWindowKey, window: &PackedWindow) -> u64 {
    if WindowTier::PER_NODE.contains(&key.tier) {
        window.len() + WINDOW_OVERHEAD_BYTES
    } else {
        0
    }
}

impl WindowTier {
    /// The tiers with one window per node. Only these are compacted.
    const PER_NODE: [Self; 3] = [Self::NodeDetail, Self::NodeMinute, Self::NodeHour];

    fn length_ms(self) -> u64 {
        match self {
            Self::NodeHour => HOUR_MS,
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
