//! All windows of the state, by key. Most are of single nodes and do not change any more: those are closed, which is to say packed
//! together in rows. What is asked for or changed is as before.

use std::panic::resume_unwind;
use std::sync::Arc;

use imbl::OrdMap;

use super::block::{BlockTail, WindowBlock, WindowRef};
use super::{HOUR_MS, MINUTE_MS, PackedWindow, SeriesKey, WINDOW_OVERHEAD_BYTES, WindowTier};
use crate::{FleetName, Millis, NodeId};

/// Windows of nodes stay open up to this: where many catch up, rows would else be of one window each.
const MAX_OPEN_BYTES: u64 = 8 << 20;
/// And so far while a store gives them: it has those of one step scattered among others.
const MAX_LOADING_BYTES: u64 = 32 << 20;
/// A row ends with the window that reaches one of these.
const BLOCK_BYTES: u64 = 64 << 10;
const BLOCK_WINDOWS: usize = 256;

/// Rows that are made at the same time while a store is read.
const COMPACTION_THREADS: usize = 4;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct WindowStore {
    open: OrdMap<SeriesKey, PackedWindow>,
    /// What the open ones take that could be closed.
    open_bytes: u64,
    /// By the key of the first window that is left. An open one may lie between two of the same row; none is in both.
    blocks: OrdMap<SeriesKey, BlockTail>,
    /// Windows in rows.
    compacted: usize,
    /// The last one that [`Self::close_some`] closed.
    sweep_cursor: Option<SeriesKey>,
}

impl WindowStore {
    pub fn len(&self) -> usize {
        self.open.len() + self.compacted
    }

    pub fn get(&self, key: &SeriesKey) -> Option<PackedWindow> {
        Some(self.window_ref(key)?.packed())
    }

    /// The window where it lies.
    pub fn window_ref(&self, key: &SeriesKey) -> Option<WindowRef<'_>> {
        let compacted = || {
            let (_, tail, index) = self.find_in_block(key)?;
            Some(tail.window_ref(index))
        };
        self.open.get(key).map(WindowRef::Open).or_else(compacted)
    }

    /// The window if it is open: others can have it without a copy.
    pub fn get_open(&self, key: &SeriesKey) -> Option<PackedWindow> {
        self.open.get(key).cloned()
    }

    pub fn insert(&mut self, key: SeriesKey, window: PackedWindow) {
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

    /// The length of the window that is gone.
    pub fn remove(&mut self, key: &SeriesKey) -> Option<u64> {
        if let Some(BlockTail { block, from }) = self.blocks.remove(key) {
            let length = block.packed_len(from);
            self.compacted -= 1;
            let from = from + 1;
            if let Some(next) = block.nodes.get(from).copied() {
                self.blocks
                    .insert(key.with_node(next), BlockTail { block, from });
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

    /// In order, from this key on.
    pub fn iter_from(&self, first: SeriesKey) -> impl Iterator<Item = (SeriesKey, WindowRef<'_>)> {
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
            match is_open_next {
                true => open
                    .next()
                    .map(|(key, it)| (key.clone(), WindowRef::Open(it))),
                false => compacted
                    .next()
                    .map(|(key, it)| (key, WindowRef::Compacted(it))),
            }
        })
    }

    /// All keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = SeriesKey> {
        self.iter_from(lower_bound(WindowTier::ALL[0], 0))
            .map(|(key, _)| key)
    }

    /// Takes a window as a store gives it: roughly in the order of time, several times over, and most do not change any more.
    pub fn load(&mut self, key: SeriesKey, window: PackedWindow) {
        self.insert(key, window);
        self.compact_above(MAX_LOADING_BYTES);
    }

    /// Leaves no more than this open, and gives steps that may go on a chance to be whole.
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

    /// Closes the steps behind which the next has begun: of those hardly any window is still to come.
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

    /// On several processors: a start has nothing else to do in that time.
    fn compact_all(&mut self, blocks: Vec<PendingBlock>) {
        let part = blocks.len().div_ceil(COMPACTION_THREADS).max(1);
        let built: Vec<WindowBlock> = std::thread::scope(|scope| {
            let parts = blocks.chunks(part);
            let parts =
                parts.map(|part| scope.spawn(|| part.iter().map(PendingBlock::build).collect()));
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

    /// When the first step begins, from this time on, that has open windows.
    fn first_open_step(&self, tier: WindowTier, from: Millis) -> Option<Millis> {
        let (key, _) = self.open.get_next(&lower_bound(tier, from))?;
        (key.tier == tier).then_some(key.start_ms)
    }

    /// Closes some windows of nodes, if there are many. `folded_until_ms` is what came to hours and totals already.
    ///
    /// It goes on from where it was last, so that each row gets many at a time: after an outage nodes tell their minutes
    /// hours apart, and a row is made anew as a whole.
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

    /// Closes the first open windows of a tier that began before `until`. Whether there was one.
    #[cfg(test)]
    fn compact_block(&mut self, tier: WindowTier, until: Millis) -> bool {
        self.compact_block_from(&lower_bound(tier, 0), until)
            .is_some()
    }

    /// Closes the first open windows from this key on, within its tier. The key of the last one.
    fn compact_block_from(&mut self, from: &SeriesKey, until: Millis) -> Option<SeriesKey> {
        let pending = self.take_block(from, until)?;
        let last = pending.windows.last().map(|(key, _)| key.clone());
        let block = pending.build();
        self.insert_block(pending.first, block, 0);
        last
    }

    /// Takes them out of the open ones. Whoever does must put them into a row.
    fn take_block(&mut self, from: &SeriesKey, until: Millis) -> Option<PendingBlock> {
        let windows = self.next_block(from, until);
        let (first, _) = windows.first()?;
        let enclosing = self.enclosing_block(first);
        let previous = self
            .blocks
            .get_prev(first)
            .map(|(_, tail)| tail.block.clone());
        let pending = PendingBlock {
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

    /// Those of the row of the step before, or behind, if they are the same. A store gives steps in no order.
    fn shared_node_list(&self, first: &SeriesKey, nodes: &[NodeId]) -> Option<Arc<[NodeId]>> {
        let (start, length) = (first.start_ms, first.tier.length_ms());
        let adjacent = [start.saturating_sub(length), start.saturating_add(length)];
        let mut blocks = adjacent.into_iter().filter_map(|start_ms| {
            let first = SeriesKey::for_node(first.tier, start_ms, &first.fleet, first.node_id);
            self.blocks.get(&first).map(|tail| &tail.block.nodes)
        });
        blocks.find(|existing| ***existing == *nodes).cloned()
    }

    /// Open windows that can lie together: all that lie within the same row, or some between two rows.
    fn next_block(&self, from: &SeriesKey, until: Millis) -> Vec<(SeriesKey, PackedWindow)> {
        let mut windows: Vec<(SeriesKey, PackedWindow)> = Vec::new();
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

    /// The row in which a window with this key lies, or would lie between two others.
    fn enclosing_block(&self, key: &SeriesKey) -> Option<(&SeriesKey, &BlockTail)> {
        let (first, tail) = self.blocks.get_prev(key)?;
        let is_enclosed = first.is_same_step(key) && tail.block.nodes.last() >= Some(&key.node_id);
        is_enclosed.then_some((first, tail))
    }

    /// The row that has this window, and its place there.
    fn find_in_block(&self, key: &SeriesKey) -> Option<(&SeriesKey, &BlockTail, usize)> {
        let (first, tail) = self.enclosing_block(key)?;
        let index = tail.block.nodes.binary_search(&key.node_id).ok()?;
        Some((first, tail, index))
    }

    /// In parts where it has grown.
    fn insert_block(&mut self, first: SeriesKey, mut block: WindowBlock, from: usize) {
        let (end, middle) = (block.nodes.len(), from.midpoint(block.nodes.len()));
        let is_long =
            end - from >= 2 * BLOCK_WINDOWS || block.bytes.len() as u64 >= 2 * BLOCK_BYTES;
        if middle == from || !is_long {
            if let Some(nodes) = self.shared_node_list(&first, &block.nodes) {
                block.nodes = nodes;
            }
            let block = Arc::new(block);
            self.blocks.insert(first, BlockTail { block, from });
            return;
        }
        for part in [from..middle, middle..end] {
            let key = first.with_node(block.nodes[part.start]);
            self.insert_block(key, block.slice(part), 0);
        }
    }
}

/// Windows that come to a row together.
struct PendingBlock {
    windows: Vec<(SeriesKey, PackedWindow)>,
    /// Of the row.
    first: SeriesKey,
    /// The row in which they lie.
    enclosing: Option<BlockTail>,
    /// The row before. It may have the same shapes.
    previous: Option<Arc<WindowBlock>>,
}

impl PendingBlock {
    fn build(&self) -> WindowBlock {
        match &self.enclosing {
            Some(tail) => tail.block.with_inserted(tail.from, &self.windows),
            None => WindowBlock::new(&self.windows, self.previous.as_deref()),
        }
    }
}

/// Before all windows of a tier that begin then or later.
fn lower_bound(tier: WindowTier, start_ms: Millis) -> SeriesKey {
    SeriesKey::for_fleet(tier, start_ms, &FleetName::lowest())
}

/// What counts against [`OPEN_BYTES`].
fn open_size(key: &SeriesKey, window: &PackedWindow) -> u64 {
    match WindowTier::PER_NODE.contains(&key.tier) {
        true => window.len() + WINDOW_OVERHEAD_BYTES,
        false => 0,
    }
}

impl WindowTier {
    /// Those whose windows are closed: there is one for each node.
    const PER_NODE: [Self; 3] = [Self::NodeDetail, Self::NodeMinute, Self::NodeHour];

    fn length_ms(self) -> u64 {
        match self {
            Self::NodeHour => HOUR_MS,
            _ => MINUTE_MS,
        }
    }
}

impl SeriesKey {
    /// The window of another node at the same time.
    pub(super) fn with_node(&self, node_id: NodeId) -> Self {
        Self {
            node_id,
            ..self.clone()
        }
    }

    /// Whether both are of the same step and fleet.
    fn is_same_step(&self, other: &Self) -> bool {
        (self.tier, self.start_ms, &self.fleet) == (other.tier, other.start_ms, &other.fleet)
    }
}

#[cfg(test)]
mod tests;
