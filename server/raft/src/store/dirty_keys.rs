//! Collects the keys of the records that have changed since the last write to disk.

use krakend_domain::RecordKey;

/// Appending does not deduplicate the keys while there are fewer than this.
const DEDUP_THRESHOLD: usize = 1 << 20;

/// The keys of changed records. The state machine only appends, because a set lookup per key would cost it more than all its
/// other persistence work. The writer removes duplicates. Appending does so only when there are far more keys than in a normal
/// batch, which bounds the list by `DEDUP_THRESHOLD` or twice the state's record count.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyKeys {
    keys: Vec<RecordKey>,
    /// The two keys that every entry changes, stored once each.
    hot_keys: [Option<RecordKey>; 2],
    /// Number of keys after the last deduplication.
    distinct: usize,
}

impl DirtyKeys {
    /// Creates an empty list with capacity for as many keys as `previous` holds.
    pub(crate) fn with_capacity_of(previous: &Self) -> Self {
        Self {
            keys: Vec::with_capacity(previous.keys.len().min(DEDUP_THRESHOLD)),
            ..Self::default()
        }
    }

    pub(crate) fn extend(&mut self, keys: impl IntoIterator<Item = RecordKey>) {
        for key in keys {
            match key {
                RecordKey::Meta => self.hot_keys[0] = Some(key),
                RecordKey::Changes => self.hot_keys[1] = Some(key),
                key => self.keys.push(key),
            }
        }
        if self.keys.len() >= DEDUP_THRESHOLD.max(2 * self.distinct) {
            self.sort_and_dedup();
        }
    }

    /// Returns the keys, sorted and deduplicated.
    pub(crate) fn into_sorted(mut self) -> Vec<RecordKey> {
        self.keys
            .extend(self.hot_keys.iter_mut().filter_map(Option::take));
        self.sort_and_dedup();
        self.keys
    }

    fn sort_and_dedup(&mut self) {
        self.keys.sort_unstable();
        self.keys.dedup();
        self.distinct = self.keys.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_changes_often_is_written_once() {
        let mut keys = DirtyKeys::default();
        keys.extend([RecordKey::Event(2, 0), RecordKey::Meta]);
        keys.extend([RecordKey::Meta, RecordKey::Event(1, 0)]);
        let sorted = keys.into_sorted();
        assert_eq!(
            sorted,
            [
                RecordKey::Meta,
                RecordKey::Event(1, 0),
                RecordKey::Event(2, 0)
            ]
        );
    }

    #[test]
    fn keys_that_come_again_and_again_take_no_more_room() {
        let mut keys = DirtyKeys::default();
        for _ in 0..3 * DEDUP_THRESHOLD / 64 {
            keys.extend((0..64).map(|index| RecordKey::Event(index, 0)));
            assert!(keys.keys.len() < DEDUP_THRESHOLD);
        }
        assert_eq!(keys.into_sorted().len(), 64);
    }
}
