//! Limits the threads that scripts occupy. A script that waits for the network gives its slot to another run, so that a slow server
//! or a stalled upload holds up only its own request.

use std::cell::RefCell;

use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::errors::limit_error;
use crate::base::cores::MAX_BLOCKING_THREADS;

/// The number of slots (concurrent runs) per script, so that a script that never ends leaves threads for the others.
pub const MAX_RUNNING: usize = 64;
/// While [`IO_WAIT_PERMITS`] is exhausted, this many runs of each script may wait for I/O without releasing their slots. A small
/// limit suffices, because calls to a healthy upstream finish quickly.
const MAX_WAITING_IN_SLOTS: usize = 8;
/// Limits the runs that wait for I/O across all scripts, to leave blocking threads for DNS lookups and large bodies.
static IO_WAIT_PERMITS: Semaphore = Semaphore::const_new(MAX_BLOCKING_THREADS / 2);

thread_local!(static SLOT: RefCell<Option<OwnedSemaphorePermit>> = const { RefCell::new(None) });

/// Holds one of a script's slots for the current thread.
pub struct ScriptSlotGuard(());

impl ScriptSlotGuard {
    pub fn new(slot: OwnedSemaphorePermit) -> Self {
        SLOT.set(Some(slot));
        Self(())
    }
}

impl Drop for ScriptSlotGuard {
    fn drop(&mut self) {
        SLOT.set(None);
    }
}

/// Blocks a script's thread on I/O. With too many waiting runs it fails the script with 503, without beginning the I/O.
pub fn block_on_io<T>(runtime: &Handle, io: impl Future<Output = T>) -> mlua::Result<T> {
    let Ok(_waiting) = IO_WAIT_PERMITS.try_acquire() else {
        let free = SLOT.with_borrow(|it| it.as_ref().map(|it| it.semaphore().available_permits()));
        if free.is_some_and(|it| MAX_RUNNING - it > MAX_WAITING_IN_SLOTS) {
            let message = "too many scripts are waiting for the network";
            return Err(limit_error(message, http::StatusCode::SERVICE_UNAVAILABLE));
        }
        return Ok(runtime.block_on(io));
    };
    let slots = SLOT.take().map(|it| it.semaphore().clone());
    let result = runtime.block_on(io);
    SLOT.set(slots.and_then(|it| runtime.block_on(it.acquire_owned()).ok()));
    Ok(result)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn with_too_many_waiting_runs_only_a_script_that_has_few_may_wait() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let _all = IO_WAIT_PERMITS.try_acquire_many(IO_WAIT_PERMITS.available_permits() as u32);
        for (others, may_wait) in [
            (MAX_WAITING_IN_SLOTS - 1, true),
            (MAX_WAITING_IN_SLOTS, false),
        ] {
            let slots = Arc::new(Semaphore::new(MAX_RUNNING - others));
            let _slot = ScriptSlotGuard::new(slots.try_acquire_owned().unwrap());
            assert_eq!(block_on_io(runtime.handle(), async {}).is_ok(), may_wait);
        }
    }
}
