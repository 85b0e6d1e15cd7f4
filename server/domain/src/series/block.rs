//! Holds the windows of many nodes in one allocation, because a large fleet has millions of small windows.

use std::sync::Arc;

use super::TieredWindowKey;
use super::stored::StoredWindowRef;
use crate::NodeId;

/// The part of a block from index `from` on, so that expired windows can be removed from the front one by one.
#[derive(Clone, Debug)]
pub(super) struct WindowBlockSlice {
    pub block: Arc<WindowBlock>,
    pub from: usize,
}

/// The compact windows of several nodes, all for the same time step and fleet.
#[derive(Debug)]
pub(super) struct WindowBlock {
    /// The sorted ids of the nodes that have a window in this block. The list is shared with the block of the previous minute or
    /// hour, which usually has the same nodes.
    pub nodes: Arc<[NodeId]>,
    /// The offset of each window in `bytes`.
    offsets: Box<[u32]>,
    pub bytes: Box<[u8]>,
}

/// A node's encoded window.
pub(super) type BlockEntry<'a> = (NodeId, &'a [u8]);

impl WindowBlock {
    /// Creates a block from entries that are sorted by node.
    pub fn new(entries: &[BlockEntry<'_>]) -> Self {
        let total_bytes = entries.iter().map(|(_, window)| window.len()).sum();
        let mut bytes = Vec::with_capacity(total_bytes);
        let mut offsets = Vec::with_capacity(entries.len());
        for (_, window) in entries {
            offsets.push(bytes.len() as u32);
            bytes.extend_from_slice(window);
        }
        Self {
            nodes: entries.iter().map(|(node, _)| *node).collect(),
            offsets: offsets.into(),
            bytes: bytes.into(),
        }
    }

    pub fn window(&self, index: usize) -> &[u8] {
        let end = self.offsets.get(index + 1);
        let end = end.map_or(self.bytes.len(), |offset| *offset as usize);
        &self.bytes[self.offsets[index] as usize..end]
    }
}

impl WindowBlockSlice {
    /// The remaining windows with their nodes.
    pub fn entries(&self) -> impl Iterator<Item = BlockEntry<'_>> {
        let nodes = self.block.nodes.iter().enumerate().skip(self.from);
        nodes.map(|(index, node)| (*node, self.block.window(index)))
    }

    /// The remaining windows with their keys. `first` is the key of the first one.
    pub fn windows<'a>(
        &'a self,
        first: &'a TieredWindowKey,
    ) -> impl Iterator<Item = (TieredWindowKey, StoredWindowRef<'a>)> {
        self.entries()
            .map(|(node, window)| (first.with_node(node), StoredWindowRef::InBlock(window)))
    }
}
