//! Shares one value for each key among all who use it at the same time.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

/// A new configuration is built while the previous one serves, so it finds the values that both need.
#[derive(Debug)]
pub struct WeakRegistry<K, V>(Mutex<HashMap<K, Weak<V>>>);

impl<K, V> Default for WeakRegistry<K, V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash, V> WeakRegistry<K, V> {
    pub fn get_or_insert(&self, key: K, new: impl FnOnce() -> V) -> Arc<V> {
        let mut values = self.0.lock();
        if let Some(value) = values.get(&key).and_then(Weak::upgrade) {
            return value;
        }
        if values.len() == values.capacity() {
            values.retain(|_, value| value.strong_count() > 0);
            // Leave room, so that the next scan is as many insertions away as it has entries.
            let count = values.len();
            values.reserve(count);
        }
        let value = Arc::new(new());
        values.insert(key, Arc::downgrade(&value));
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_lives_while_it_is_used_and_then_leaves_nothing_behind() {
        let registry = WeakRegistry::default();
        let used = registry.get_or_insert(0, || "first");
        for key in 1..10_000 {
            registry.get_or_insert(key, || "unused");
        }
        assert!(Arc::ptr_eq(&used, &registry.get_or_insert(0, || "second")));
        assert!(registry.0.lock().len() < 100);
    }
}
