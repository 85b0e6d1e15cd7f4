//! The turns of a core's event loop. In each, the runtime asks the kernel which sockets are ready,
//! and then runs their tasks.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;
use std::time::Instant;

/// After a turn with fewer writes than this, a core does not batch them.
const MIN_WRITES_TO_BATCH: usize = 4;

thread_local! {
    static TURN_STARTED: Cell<Option<Instant>> = const { Cell::new(None) };
    static WRITES_IN_TURN: Cell<usize> = const { Cell::new(0) };
    static IS_BUSY: Cell<bool> = const { Cell::new(false) };
}

pub fn begin_turn() {
    TURN_STARTED.set(Some(Instant::now()));
    IS_BUSY.set(WRITES_IN_TURN.take() >= MIN_WRITES_TO_BATCH);
}

/// The runtime knows the state that its sockets had at this time. `None` on a thread that is no core.
pub fn turn_started() -> Option<Instant> {
    TURN_STARTED.get()
}

/// On a busy core, lets the turn's other tasks prepare their messages before this one is written.
///
/// The gateway's code and the kernel's then each run many times in a row, and the peers that the
/// writes wake preempt the gateway less often.
pub fn wait_for_write_batch() -> impl Future<Output = ()> {
    WRITES_IN_TURN.set(WRITES_IN_TURN.get().saturating_add(1));
    let mut must_yield = IS_BUSY.get();
    poll_fn(move |cx| {
        if !std::mem::take(&mut must_yield) {
            return Poll::Ready(());
        }
        // Unlike `yield_now`, this runs the task again within the same turn.
        cx.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn only_a_turn_after_a_busy_one_batches_its_writes() {
        for is_batched in [false, true] {
            for _ in 0..MIN_WRITES_TO_BATCH {
                assert_eq!(wait_for_write_batch().now_or_never().is_none(), is_batched);
            }
            begin_turn();
        }
        begin_turn();
        assert!(wait_for_write_batch().now_or_never().is_some());
    }
}
