//! Sorting with a small code size. The standard library's sort is monomorphised for each call site, so the browser would have to
//! download about thirty copies.

use std::cmp::Ordering;

/// Stable sorts that share one non-generic implementation.
pub trait SortExt<T> {
    /// Sorts like `slice::sort_by`.
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering);

    /// Sorts like `slice::sort_by_key`.
    fn order_by_key<K: Ord>(&mut self, key: impl Fn(&T) -> K) {
        self.order_by(|a, b| key(a).cmp(&key(b)));
    }
}

impl<T> SortExt<T> for [T] {
    fn order_by(&mut self, compare: impl Fn(&T, &T) -> Ordering) {
        for (a, b) in swaps(self.len(), &|a, b| compare(&self[a], &self[b])) {
            self.swap(a, b);
        }
    }
}

/// Returns the sequence of swaps that sorts a list of `len` elements.
#[inline(never)]
fn swaps(len: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<(usize, usize)> {
    let mut from: Vec<usize> = (0..len).collect();
    from.sort_by(|a, b| compare(*a, *b));
    let mut out = Vec::new();
    for first in 0..len {
        // Each cycle of the permutation is walked once.
        let mut index = first;
        while from[index] != first {
            let next = std::mem::replace(&mut from[index], index);
            out.push((index, next));
            index = next;
        }
        from[index] = index;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_short_list_is_ordered_as_the_standard_library_does() {
        for len in 0..=6 {
            for digits in 0..5_u32.pow(len) {
                let item = |index| (digits / 5_u32.pow(index) % 5, index);
                let mut ours: Vec<_> = (0..len).map(item).collect();
                let mut theirs = ours.clone();
                ours.order_by_key(|it| it.0);
                theirs.sort_by_key(|it| it.0);
                assert_eq!(ours, theirs);
            }
        }
    }
}
