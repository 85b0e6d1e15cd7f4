//! Keeps table rows from being reordered while the user reads them.

use std::collections::BTreeSet;

/// The keys of a table's rows, in an order that is stable across updates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StableRowOrder<K, A, S> {
    pub rows: Vec<K>,
    criteria: A,
    states: S,
}

impl<K: Clone + Ord, A: PartialEq, S: PartialEq> StableRowOrder<K, A, S> {
    /// Computes the order that follows `previous`. A change of the user's `criteria` (filter or sort order) applies immediately.
    /// A change of `states` re-sorts the rows once the user is no longer `busy` with them, and changed metrics alone never do.
    /// Until then, rows keep their positions and new ones are appended.
    #[must_use]
    pub fn next(previous: Option<&Self>, sorted: Vec<K>, criteria: A, states: S, busy: bool) -> Self
    where
        S: Clone,
    {
        let reusable =
            previous.filter(|it| it.criteria == criteria && (busy || it.states == states));
        let Some(previous) = reusable else {
            return Self {
                rows: sorted,
                criteria,
                states,
            };
        };
        let current: BTreeSet<&K> = sorted.iter().collect();
        let known: BTreeSet<&K> = previous.rows.iter().collect();
        let retained = previous.rows.iter().filter(|key| current.contains(key));
        let new = sorted.iter().filter(|key| !known.contains(key));
        Self {
            rows: retained.chain(new).cloned().collect(),
            criteria,
            states: previous.states.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type TestRowOrder = StableRowOrder<char, &'static str, u8>;

    fn rows(text: &str) -> Vec<char> {
        text.chars().collect()
    }

    #[test]
    fn changed_metrics_do_not_reorder_rows() {
        let first = TestRowOrder::next(None, rows("abc"), "by p99", 0, false);
        let next = TestRowOrder::next(Some(&first), rows("cab"), "by p99", 0, false);
        assert_eq!(next.rows, rows("abc"));
    }

    #[test]
    fn a_state_moves_rows_once_the_reader_has_left_them() {
        let first = TestRowOrder::next(None, rows("abc"), "", 0, false);
        let busy = TestRowOrder::next(Some(&first), rows("cdb"), "", 1, true);
        assert_eq!(
            busy.rows,
            rows("bcd"),
            "the gone one goes, the new one is last"
        );
        let later = TestRowOrder::next(Some(&busy), rows("cdb"), "", 1, false);
        assert_eq!(later.rows, rows("cdb"));
    }

    #[test]
    fn a_new_sort_order_applies_immediately() {
        let first = TestRowOrder::next(None, rows("abc"), "by name", 0, false);
        let sorted = TestRowOrder::next(Some(&first), rows("cba"), "by rate", 0, true);
        assert_eq!(sorted.rows, rows("cba"));
    }
}
