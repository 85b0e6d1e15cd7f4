//! The memory of this process: its limit, its use, and making mimalloc return what is free. The latter is the only unsafe code in
//! the workspace.

mod limit;

pub use limit::{memory_limit_bytes, resident_bytes};

/// Frees the calling thread's empty pages, and returns to the kernel all pages that have been free for a second.
///
/// mimalloc has no background thread and does this only during allocations, so a process that becomes idle after a burst would
/// retain tens of megabytes.
#[expect(unsafe_code, reason = "calls a C function")]
pub fn release_unused_memory() {
    // SAFETY: `mi_collect` takes no pointers, touches no live allocation, and may be called on any thread.
    unsafe { libmimalloc_sys::mi_collect(false) }
}
