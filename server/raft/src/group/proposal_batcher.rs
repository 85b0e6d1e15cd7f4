//! Groups waiting proposals into batches, and limits how many batches are in flight.

use parking_lot::Mutex;

/// Batches waiting proposals, with at most `limit` batches in flight. Each batch takes everything that is waiting, so under load
/// it carries the proposals that arrived during the previous batches.
#[derive(Debug)]
pub(super) struct ProposalBatcher<T> {
    state: Mutex<BatcherState<T>>,
    /// Maximum number of batches in flight.
    limit: usize,
}

#[derive(Debug)]
struct BatcherState<T> {
    waiting: Vec<T>,
    /// Number of batches that have started but not finished.
    in_flight: usize,
    /// Whether a started batch has yet to take its items. If so, new items join it instead of starting another.
    has_open_batch: bool,
}

impl<T> ProposalBatcher<T> {
    pub(super) fn new(limit: usize) -> Self {
        Self {
            state: Mutex::new(BatcherState {
                waiting: Vec::new(),
                in_flight: 0,
                has_open_batch: false,
            }),
            limit,
        }
    }

    /// Queues an item. Returns `true` if the caller must run a new batch.
    pub(super) fn push(&self, item: T) -> bool {
        let mut state = self.state.lock();
        state.waiting.push(item);
        let starts_batch = !state.has_open_batch && state.in_flight < self.limit;
        if starts_batch {
            state.has_open_batch = true;
            state.in_flight += 1;
        }
        starts_batch
    }

    /// Takes all waiting items, in arrival order, for the batch that has started.
    pub(super) fn take_batch(&self) -> Vec<T> {
        let mut state = self.state.lock();
        state.has_open_batch = false;
        std::mem::take(&mut state.waiting)
    }

    /// Finishes a batch. Returns `true` if waiting items need a new batch, which the caller must then run in the same slot.
    pub(super) fn finish_batch(&self) -> bool {
        let mut state = self.state.lock();
        let starts_next = !state.has_open_batch && !state.waiting.is_empty();
        if starts_next {
            state.has_open_batch = true;
        } else {
            state.in_flight -= 1;
        }
        starts_next
    }

    /// Ends a failed batch and drops all waiting items.
    pub(super) fn abort_batch(&self) {
        let mut state = self.state.lock();
        state.in_flight -= 1;
        state.has_open_batch = false;
        state.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_includes_all_items_pushed_before_it_is_taken() {
        let batcher = ProposalBatcher::new(2);
        assert!(batcher.push("a"));
        assert!(!batcher.push("b"));
        assert_eq!(batcher.take_batch(), ["a", "b"]);
        assert!(batcher.push("c"), "a second turn may be under way");
        assert_eq!(batcher.take_batch(), ["c"]);
    }

    #[test]
    fn items_pushed_at_the_limit_wait_for_the_first_batch_to_finish() {
        let batcher = ProposalBatcher::new(2);
        for item in ["a", "b"] {
            assert!(batcher.push(item));
            assert_eq!(batcher.take_batch(), [item]);
        }
        assert!(!batcher.push("c") && !batcher.push("d"));
        assert!(
            batcher.finish_batch(),
            "the one that ended has the next turn"
        );
        assert!(!batcher.push("e"), "it has not taken anybody yet");
        assert_eq!(batcher.take_batch(), ["c", "d", "e"]);
        assert!(!batcher.finish_batch() && !batcher.finish_batch());
        assert!(batcher.push("f"), "none is under way any more");
    }

    #[test]
    fn an_aborted_batch_frees_its_slot() {
        let batcher = ProposalBatcher::new(1);
        assert!(batcher.push("a"));
        batcher.abort_batch();
        assert!(batcher.push("b"));
        assert_eq!(batcher.take_batch(), ["b"]);
    }

    #[test]
    fn finishing_a_batch_starts_no_new_one_while_another_is_open() {
        let batcher = ProposalBatcher::new(2);
        assert!(batcher.push("a"));
        assert_eq!(batcher.take_batch(), ["a"]);
        assert!(batcher.push("b"));
        assert!(!batcher.finish_batch(), "b's own turn takes it");
        assert_eq!(batcher.take_batch(), ["b"]);
        assert!(!batcher.finish_batch());
    }
}
