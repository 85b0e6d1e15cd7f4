//! Rows that stay where they are while somebody reads them.

use std::collections::BTreeSet;

/// Rows by their keys, in an order that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StableRowOrder<K, A, S> {
    pub rows: Vec<K>,
    criteria: A,
    states: S,
}

impl<K: Clone + Ord, A: PartialEq, S: PartialEq> StableRowOrder<K, A, S> {
    /// The rows after `before`. What the reader `asked` for, a filter or an order, holds at once. States that change sort the rows
    /// again as soon as nobody is `busy` with them; figures never do. Until then rows stay, and new ones come last.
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
