//! Counts the memory that a computation allocates against `max_buffer_bytes` while it runs.
//!
//! JSON is expanded only where it is accessed, so an estimate in advance would reject responses that need little memory. Instead
//! the code that allocates calls [`charge`]. If the budget has no room, the computation unwinds to [`track`].

use std::cell::RefCell;
use std::panic::resume_unwind;

use crate::base::interrupt;
use crate::base::memory_budget::{MemoryBudgetError, MemoryReservation};

/// The reservation grows in steps, so that few allocations touch the budget's shared counter.
const STEP_BYTES: usize = 64 * 1024;
const MIN_OUTPUT_BYTES: usize = 512;

/// The sum of a computation's allocations. Freed memory is not subtracted: all of it is returned on drop.
#[derive(Debug, Default)]
pub struct WorkingMemory {
    bytes: usize,
    reservation: MemoryReservation,
}

impl WorkingMemory {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn add(&mut self, bytes: usize) -> Result<(), MemoryBudgetError> {
        let sum = self.bytes.saturating_add(bytes);
        self.reservation.grow_gradually_to(sum - sum % STEP_BYTES)?;
        self.bytes = sum;
        Ok(())
    }
}

thread_local!(static TRACKED: RefCell<Option<WorkingMemory>> = const { RefCell::new(None) });

/// Returns the thread's working memory to the budget, also after a panic.
struct TrackingGuard;

impl Drop for TrackingGuard {
    fn drop(&mut self) {
        TRACKED.set(None);
    }
}

/// Runs `work`, and stops it at the first [`charge`] that does not fit. It must therefore change no shared state.
pub fn track<T>(work: impl FnOnce() -> T) -> Result<T, MemoryBudgetError> {
    TRACKED.set(Some(WorkingMemory::default()));
    let _guard = TrackingGuard;
    interrupt::catch(work)
}

/// Records an allocation. Outside [`track`] this is only an [`interrupt::checkpoint`].
pub fn charge(bytes: usize) {
    interrupt::checkpoint();
    let result = TRACKED.with_borrow_mut(|it| it.as_mut().map_or(Ok(()), |it| it.add(bytes)));
    if let Err(error) = result {
        resume_unwind(Box::new(error));
    }
}

/// Makes room for `additional` bytes in an output whose size is not bounded by its input, and charges the growth.
pub fn reserve(out: &mut String, additional: usize) {
    if out.capacity() - out.len() >= additional {
        return interrupt::checkpoint();
    }
    let added = additional.max(out.capacity() / 2).max(MIN_OUTPUT_BYTES);
    charge(added);
    out.reserve_exact(out.capacity() - out.len() + added);
}
