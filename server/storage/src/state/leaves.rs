//! Estimates how much sled loads for a batch. To change one record it loads the whole leaf, so a batch of a few megabytes can load
//! the whole store.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A leaf has 8 to 17 records, so a record shares it with about this many on each side.
const NEIGHBOURS: usize = 6;

/// The size of each standalone record, by key.
pub(super) type StandaloneSizes = BTreeMap<Arc<[u8]>, usize>;

/// The stored records in the leaves that a batch touches.
#[derive(Default)]
pub(super) struct TouchedLeaves {
    keys: BTreeSet<Arc<[u8]>>,
    pub bytes: usize,
}

impl TouchedLeaves {
    /// Must be called before the change to `key` is entered into `sizes`.
    pub(super) fn touch(&mut self, key: &[u8], sizes: &StandaloneSizes) {
        let key: Arc<[u8]> = key.into();
        let before = sizes.range(..key.clone()).rev().take(NEIGHBOURS);
        let from = sizes.range(key.clone()..).take(NEIGHBOURS);
        for (neighbour, bytes) in before.chain(from) {
            if self.keys.insert(neighbour.clone()) {
                self.bytes += bytes;
            }
        }
        // The batch's own value is counted as written.
        self.keys.insert(key);
    }
}
