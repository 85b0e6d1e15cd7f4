//! Stores older per-node statistics windows, which rarely change, in compressed blocks to save memory.

use std::ops::Range;
use std::sync::Arc;

use super::compact::{SeriesDescriptorTable, add_total, compact, header_of, packed_len, restore};
use super::merged::MergedSeries;
use super::{PackedWindow, TieredWindowKey, WindowHeader};
use crate::NodeId;

/// The part of a block from index `from` on, so that expired windows can be removed from the front one by one.
#[derive(Clone, Debug)]
pub(super) struct WindowBlockSlice {
    pub block: Arc<WindowBlock>,
    pub from: usize,
}

/// The compacted windows of several nodes, all for the same time step and fleet.
#[derive(Debug)]
pub(super) struct WindowBlock {
    /// The sorted ids of the nodes that have a window in this block. The list is shared with the block of the previous minute or
    /// hour, which usually has the same nodes.
    pub nodes: Arc<[NodeId]>,
    /// The offset of each window in `bytes`.
    offsets: Box<[u32]>,
    pub bytes: Box<[u8]>,
    /// The table of series names and counter ids that the compacted windows refer to by index. Shared with the previous block if
    /// possible.
    pub shapes: Arc<SeriesDescriptorTable>,
}

/// A reference to a stored statistics window, either uncompacted (`Open`) or compacted into a block.
pub(crate) enum StoredWindowRef<'a> {
    Open(&'a PackedWindow),
    Compacted(CompactedWindow<'a>),
}

/// A reference to one window in a block.
#[derive(Clone, Copy)]
pub(crate) struct CompactedWindow<'a> {
    block: &'a WindowBlock,
    index: usize,
}

impl StoredWindowRef<'_> {
    pub fn packed(&self) -> PackedWindow {
        match self {
            Self::Open(window) => (*window).clone(),
            Self::Compacted(it) => it.block.window(it.index),
        }
    }

    pub fn header(&self) -> WindowHeader {
        match self {
            Self::Open(window) => window.header(),
            Self::Compacted(it) => header_of(it.block.bytes_of(it.index), &it.block.shapes),
        }
    }

    /// Adds the window's total series to `merged`, and returns the window's header.
    pub fn add_total(&self, merged: &mut MergedSeries) -> WindowHeader {
        match self {
            Self::Open(window) => window.add_total(merged),
            Self::Compacted(it) => add_total(it.block.bytes_of(it.index), &it.block.shapes, merged),
        }
    }
}

impl WindowBlock {
    /// Compacts `windows` into a block. Reuses the table of series names and counter ids from `previous` if that table covers all
    /// their series.
    pub fn new(windows: &[(TieredWindowKey, PackedWindow)], previous: Option<&Self>) -> Self {
        let shapes = previous.map_or_else(Arc::default, |block| block.shapes.clone());
        let shapes =
            SeriesDescriptorTable::covering(windows.iter().map(|(_, window)| window), &shapes);
        let (mut offsets, mut bytes) = (Vec::with_capacity(windows.len()), Vec::new());
        for (_, window) in windows {
            offsets.push(bytes.len() as u32);
            bytes.extend(compact(window, &shapes));
        }
        Self {
            nodes: windows.iter().map(|(key, _)| key.node_id).collect(),
            offsets: offsets.into(),
            bytes: exact_size_copy(&bytes),
            shapes,
        }
    }

    /// The size of the window at `index` before compaction.
    pub fn packed_len(&self, index: usize) -> u64 {
        packed_len(self.bytes_of(index), &self.shapes)
    }

    fn bytes_of(&self, index: usize) -> &[u8] {
        self.bytes
            .get(self.offsets[index] as usize..)
            .unwrap_or_default()
    }

    pub fn window(&self, index: usize) -> PackedWindow {
        restore(self.bytes_of(index), &self.shapes)
    }

    fn end_of(&self, windows: usize) -> usize {
        let next = self.offsets.get(windows);
        next.map_or(self.bytes.len(), |start| *start as usize)
    }

    /// A copy in which the window at `index` is replaced by `new`, or removed for `None`.
    pub fn with_replaced(&self, index: usize, new: Option<&PackedWindow>) -> Self {
        let (from, to) = (self.end_of(index), self.end_of(index + 1));
        let window = new.map(|window| compact(window, &self.shapes));
        let window = window.unwrap_or_default();
        let (before, after) = (&self.offsets[..index], &self.offsets[index + 1..]);
        let shift = |start: &u32| *start - (to - from) as u32 + window.len() as u32;
        let nodes = match new {
            Some(_) => self.nodes.clone(),
            None => [&self.nodes[..index], &self.nodes[index + 1..]]
                .concat()
                .into(),
        };
        let start = new.map(|_| from as u32);
        let offsets = before.iter().copied().chain(start);
        Self {
            nodes,
            offsets: offsets.chain(after.iter().map(shift)).collect(),
            bytes: [&self.bytes[..from], window.as_slice(), &self.bytes[to..]]
                .concat()
                .into(),
            shapes: self.shapes.clone(),
        }
    }

    /// A copy of the windows from index `from` on, with `new` inserted in order. The nodes of `new` must not be in the block yet.
    pub fn with_inserted(&self, from: usize, new: &[(TieredWindowKey, PackedWindow)]) -> Self {
        let capacity = self.nodes.len() - from + new.len();
        let (mut nodes, mut offsets) = (Vec::with_capacity(capacity), Vec::with_capacity(capacity));
        let mut bytes = Vec::new();
        let mut next = from;
        // The extra iteration copies the windows after the last new one.
        for new in new.iter().map(Some).chain([None]) {
            let remaining = &self.nodes[next..];
            let before = new.map_or(remaining.len(), |(key, _)| {
                remaining.partition_point(|id| *id < key.node_id)
            });
            let copied = next..next + before;
            let (begin, end) = (self.end_of(copied.start), self.end_of(copied.end));
            let shift = |start: &u32| *start - begin as u32 + bytes.len() as u32;
            offsets.extend(self.offsets[copied.clone()].iter().map(shift));
            bytes.extend_from_slice(&self.bytes[begin..end]);
            nodes.extend_from_slice(&self.nodes[copied.clone()]);
            next = copied.end;
            if let Some((key, window)) = new {
                nodes.push(key.node_id);
                offsets.push(bytes.len() as u32);
                bytes.extend(compact(window, &self.shapes));
            }
        }
        Self {
            nodes: nodes.into(),
            offsets: offsets.into(),
            bytes: exact_size_copy(&bytes),
            shapes: self.shapes.clone(),
        }
    }

    /// A copy with only the windows in this index range.
    pub fn slice(&self, windows: Range<usize>) -> Self {
        let (from, to) = (self.end_of(windows.start), self.end_of(windows.end));
        let offsets = self.offsets[windows.clone()].iter();
        Self {
            nodes: Arc::from(&self.nodes[windows]),
            offsets: offsets.map(|start| start - from as u32).collect(),
            bytes: Box::from(&self.bytes[from..to]),
            shapes: self.shapes.clone(),
        }
    }
}

/// Copies the bytes into an allocation of exactly their size. If a grown vector were converted to a box, the allocator might
/// leave it in place, using up to twice the memory.
fn exact_size_copy(bytes: &[u8]) -> Box<[u8]> {
    bytes.into()
}

impl WindowBlockSlice {
    /// The window at this index of the block.
    pub fn window_ref(&self, index: usize) -> StoredWindowRef<'_> {
        let block = self.block.as_ref();
        StoredWindowRef::Compacted(CompactedWindow { block, index })
    }

    /// The remaining windows with their keys. `first` is the key of the first one.
    pub fn windows<'a>(
        &'a self,
        first: &'a TieredWindowKey,
    ) -> impl Iterator<Item = (TieredWindowKey, CompactedWindow<'a>)> {
        let block = self.block.as_ref();
        let nodes = block.nodes.iter().enumerate().skip(self.from);
        nodes.map(move |(index, id)| (first.with_node(*id), CompactedWindow { block, index }))
    }
}
