//! Rows that stay where they are while somebody reads them.

use std::collections::BTreeSet;

/// Rows by their keys, in an order that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held<K, A, S> {
    pub rows: Vec<K>,
    asked: A,
    states: S,
}

impl<K: Clone + Ord, A: PartialEq, S: PartialEq> Held<K, A, S> {
    /// The rows after `before`. What the reader `asked` for, a filter or an order, holds at once. States that change sort the rows
    /// again as soon as nobody is `busy` with them; figures never do. Until then rows stay, and new ones come last.
    #[must_use]
    pub fn next(before: Option<&Self>, sorted: Vec<K>, asked: A, states: S, busy: bool) -> Self
    where
        S: Clone,
    {
        let kept = before.filter(|it| it.asked == asked && (busy || it.states == states));
        let Some(before) = kept else {
            return Self {
                rows: sorted,
                asked,
                states,
            };
        };
        let there: BTreeSet<&K> = sorted.iter().collect();
        let known: BTreeSet<&K> = before.rows.iter().collect();
        let stay = before.rows.iter().filter(|key| there.contains(key));
        let new = sorted.iter().filter(|key| !known.contains(key));
        Self {
            rows: stay.chain(new).cloned().collect(),
            asked,
            states: before.states.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    type Rows = Held<char, &'static str, u8>;

    fn rows(text: &str) -> Vec<char> {
        text.chars().collect()
    }

    #[test]
    fn figures_move_no_row() {
        let first = Rows::next(None, rows("abc"), "by p99", 0, false);
        let next = Rows::next(Some(&first), rows("cab"), "by p99", 0, false);
        assert_eq!(next.rows, rows("abc"));
    }

    #[test]
    fn a_state_moves_rows_once_the_reader_has_left_them() {
        let first = Rows::next(None, rows("abc"), "", 0, false);
        let busy = Rows::next(Some(&first), rows("cdb"), "", 1, true);
        assert_eq!(
            busy.rows,
            rows("bcd"),
            "the gone one goes, the new one is last"
        );
        let later = Rows::next(Some(&busy), rows("cdb"), "", 1, false);
        assert_eq!(later.rows, rows("cdb"));
    }

    #[test]
    fn whoever_sorts_sees_it_at_once() {
        let first = Rows::next(None, rows("abc"), "by name", 0, false);
        let sorted = Rows::next(Some(&first), rows("cba"), "by rate", 0, true);
        assert_eq!(sorted.rows, rows("cba"));
    }
}
