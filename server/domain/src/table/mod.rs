//! The storages of the state's records. Each notes its own changes, so that `apply` persists the
//! record and wakes its watchers, and no command can forget to.

mod cell;
mod codec;
pub(crate) mod extensible;
mod fleet;
mod map;

use bytes::Bytes;

pub(crate) use cell::Cell;
pub(crate) use codec::{
    Codec, FirstFormat, Format, Optional, Packed, ValueError, Versioned, decode, encode,
};
pub(crate) use extensible::{Extensible, added_field};
pub(crate) use fleet::FleetTable;
pub(crate) use map::Table;

/// The interface through which a storage is persisted and loaded.
pub(crate) trait Store {
    type Key;

    /// The keys that may have a value, in a fixed order.
    fn stored_keys(&self) -> impl Iterator<Item = Self::Key> + Send;

    /// The value as a group at this feature level stores it.
    fn encode_value(&self, key: &Self::Key, level: u32) -> Option<Vec<u8>>;

    /// Adds a stored value, which is no change.
    fn load_value(&mut self, key: Self::Key, value: &Bytes) -> Result<(), ValueError>;

    /// Like [`Self::load_value`], with the allocation that `other` has. `None` if it cannot be shared.
    fn share_value(&mut self, _other: &Self, _key: Self::Key) -> Option<()> {
        None
    }

    /// Passes on the keys that have changed, and returns whether watchers must be woken.
    fn take_changes(&mut self, note: impl FnMut(Self::Key)) -> bool;
}

/// The keys that have changed in the current log entry.
#[derive(Clone, Debug)]
pub(crate) struct Journal<K> {
    keys: Vec<K>,
    wakes: bool,
}

impl<K> Default for Journal<K> {
    fn default() -> Self {
        Self {
            keys: Vec::new(),
            wakes: false,
        }
    }
}

impl<K> Journal<K> {
    pub fn note(&mut self, key: K) {
        self.keys.push(key);
        self.wakes = true;
    }

    /// Notes a change that wakes no watcher.
    pub fn note_quietly(&mut self, key: K) {
        self.keys.push(key);
    }

    pub fn take(&mut self, note: impl FnMut(K)) -> bool {
        std::mem::take(&mut self.keys).into_iter().for_each(note);
        std::mem::take(&mut self.wakes)
    }
}
