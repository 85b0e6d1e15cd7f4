use krakend_domain::RecordKey;

/// Below this many nobody looks for keys that are there twice.
const DEDUP_THRESHOLD: usize = 1 << 20;

/// Keys of records that changed. Whoever applies only appends: looking each of them up in a set costs it more than all
/// the rest of what it does for the disk. Those that are there twice are sorted out by whoever writes, and here only
/// when there are far more than a batch usually has; so they stay fewer than twice the records of the state, and these.
#[derive(Clone, Debug, Default)]
pub(crate) struct DirtyKeys {
    keys: Vec<RecordKey>,
    /// The records that every entry changes, once each.
    hot_keys: [Option<RecordKey>; 2],
    /// Of the last time at which they were sorted out.
    distinct: usize,
}

impl DirtyKeys {
    /// With room for as many as `before`.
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

    /// Each of them once, in their order.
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
