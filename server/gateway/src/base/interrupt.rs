//! Interrupts computations inside libraries that have no timeout of their own.
//!
//! The computation calls [`checkpoint`] from a callback. An interrupt unwinds from there to [`run`], as salsa cancels its queries.
//! No panic hook runs, and no partial result can be mistaken for a verdict.

use std::any::Any;
use std::cell::{Cell, RefCell};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Instant;

use tokio_util::sync::CancellationToken;

/// The trigger is checked only once in this many checkpoints, because reading the clock costs as much as several steps of the
/// computation.
const CHECKPOINTS_PER_CHECK: u32 = 64;

/// The event that interrupts a computation.
pub enum InterruptTrigger {
    Deadline(Instant),
    Cancellation(CancellationToken),
}

struct InterruptPayload;

thread_local! {
    static TRIGGER: RefCell<Option<InterruptTrigger>> = const { RefCell::new(None) };
    static CHECKPOINTS: Cell<u32> = const { Cell::new(0) };
}

/// Clears the thread's trigger, also after a panic.
struct TriggerGuard;

impl Drop for TriggerGuard {
    fn drop(&mut self) {
        TRIGGER.set(None);
    }
}

/// Returns `None` if `work` was interrupted. It must change no shared state, because it may end at any checkpoint.
pub fn run<T>(trigger: InterruptTrigger, work: impl FnOnce() -> T) -> Option<T> {
    TRIGGER.set(Some(trigger));
    let _guard = TriggerGuard;
    catch::<InterruptPayload, T>(work).ok()
}

/// Interrupts the current computation if its trigger has fired. Does nothing outside [`run`].
#[inline]
pub fn checkpoint() {
    let count = CHECKPOINTS.get().wrapping_add(1);
    CHECKPOINTS.set(count);
    if count.is_multiple_of(CHECKPOINTS_PER_CHECK) && is_triggered() {
        resume_unwind(Box::new(InterruptPayload));
    }
}

fn is_triggered() -> bool {
    TRIGGER.with_borrow(|trigger| match trigger {
        Some(InterruptTrigger::Deadline(deadline)) => Instant::now() >= *deadline,
        Some(InterruptTrigger::Cancellation(token)) => token.is_cancelled(),
        None => false,
    })
}

/// Returns the payload if `work` unwinds with one of type `P`. Any other unwinding goes on.
pub fn catch<P: Any, T>(work: impl FnOnce() -> T) -> Result<T, P> {
    catch_unwind(AssertUnwindSafe(work)).map_err(|payload| match payload.downcast() {
        Ok(payload) => *payload,
        Err(payload) => resume_unwind(payload),
    })
}
