//! The storage of records by key.

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::ops::Deref;

use bytes::Bytes;
use imbl::OrdMap;

use super::{Codec, Journal, Packed, Store, ValueError};

/// Reads like its map. Every way to write notes the key.
#[derive(Clone, Debug)]
pub(crate) struct Table<K: Ord, V, C = Packed> {
    rows: OrdMap<K, V>,
    journal: Journal<K>,
    codec: PhantomData<C>,
}

impl<K: Ord, V, C> Default for Table<K, V, C> {
    fn default() -> Self {
        Self {
            rows: OrdMap::new(),
            journal: Journal::default(),
            codec: PhantomData,
        }
    }
}

impl<K: Ord, V, C> Deref for Table<K, V, C> {
    type Target = OrdMap<K, V>;

    fn deref(&self) -> &OrdMap<K, V> {
        &self.rows
    }
}

impl<K: Clone + Ord, V: Clone, C> Table<K, V, C> {
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        self.journal.note(key.clone());
        self.rows.insert(key, value)
    }

    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let (key, value) = self.rows.remove_with_key(key)?;
        self.journal.note(key);
        Some(value)
    }

    /// Stores or removes the value if that is a change, and returns whether it was.
    pub fn set(&mut self, key: K, value: Option<V>) -> bool
    where
        V: PartialEq,
    {
        if self.rows.get(&key) == value.as_ref() {
            return false;
        }
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(&key),
        };
        true
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let value = self.rows.get_mut(key)?;
        self.journal.note(key.clone());
        Some(value)
    }

    pub fn get_or_insert_with(&mut self, key: K, create: impl FnOnce() -> V) -> &mut V {
        self.journal.note(key.clone());
        self.rows.entry(key).or_insert_with(create)
    }

    pub fn remove_where(&mut self, is_selected: impl Fn(&K, &V) -> bool) {
        for (key, value) in &self.rows.clone() {
            if is_selected(key, value) {
                self.remove(key);
            }
        }
    }

    pub fn clear(&mut self) {
        self.remove_where(|_, _| true);
    }

    /// Makes changes that wake no watcher.
    pub fn quietly<T>(&mut self, change: impl FnOnce(&mut Self) -> T) -> T {
        let wakes = self.journal.wakes;
        let result = change(self);
        self.journal.wakes = wakes;
        result
    }

    /// Adds a value without noting a change, because it is stored as it is.
    pub fn load(&mut self, key: K, value: V) -> Option<V> {
        self.rows.insert(key, value)
    }
}

impl<K, V, C> Store for Table<K, V, C>
where
    K: Clone + Ord + Send + Sync,
    V: Clone + Send + Sync,
    C: Codec<V>,
{
    type Key = K;

    fn stored_keys(&self) -> impl Iterator<Item = K> + Send {
        self.rows.keys().cloned()
    }

    fn encode_value(&self, key: &K, level: u32) -> Option<Vec<u8>> {
        C::encode(self.rows.get(key)?, level)
    }

    fn load_value(&mut self, key: K, value: &Bytes) -> Result<(), ValueError> {
        self.load(key, C::decode(value)?);
        Ok(())
    }

    fn share_value(&mut self, other: &Self, key: K) -> Option<()> {
        let value = other.get(&key)?.clone();
        self.load(key, value);
        Some(())
    }

    fn take_changes(&mut self, note: impl FnMut(K)) -> bool {
        self.journal.take(note)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(table: &mut Table<u8, u8>) -> (Vec<u8>, bool) {
        let mut keys = Vec::new();
        let wakes = table.take_changes(|key| keys.push(key));
        (keys, wakes)
    }

    #[test]
    fn a_write_is_noted_once_and_an_attempt_without_effect_is_not() {
        let mut table = Table::default();
        table.load(1, 10);
        table.remove(&2);
        table.get_mut(&2);
        table.set(1, Some(10));
        assert_eq!(changes(&mut table), (vec![], false));
        table.set(2, Some(20));
        table.remove_where(|_, value| *value == 10);
        assert_eq!(changes(&mut table), (vec![2, 1], true));
        table.quietly(|table| table.insert(3, 30));
        assert_eq!(changes(&mut table), (vec![3], false));
    }
}
