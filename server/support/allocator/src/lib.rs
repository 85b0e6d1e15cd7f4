//! The memory of this process: its limit, its use, and making mimalloc return what is free. This is the only crate with unsafe
//! code, so it also configures the C library.

mod limit;
mod process;

use libmimalloc_sys::mi_option_purge_delay;

pub use limit::{memory_limit_bytes, resident_bytes};
pub use process::prepare_process;

const DEFAULT_PURGE_DELAY_MS: std::ffi::c_long = 1_000;

/// When freed pages are returned to the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PurgeMode {
    /// After a second, so that most are reused without a page fault.
    Delayed,
    /// At once, which lowers the peak of a burst and costs CPU time.
    Immediate,
}

#[expect(unsafe_code, reason = "calls a C function")]
pub fn set_purge_mode(mode: PurgeMode) {
    let delay_ms = match mode {
        PurgeMode::Delayed => DEFAULT_PURGE_DELAY_MS,
        PurgeMode::Immediate => 0,
    };
    // SAFETY: this stores one integer, and mimalloc works with either value at any time.
    unsafe { libmimalloc_sys::mi_option_set(mi_option_purge_delay, delay_ms) }
}

/// Frees the calling thread's empty pages, and returns to the kernel all pages that have been free for a second.
///
/// mimalloc has no background thread and does this only during allocations, so a process that becomes idle after a burst would
/// retain tens of megabytes.
#[expect(unsafe_code, reason = "calls a C function")]
pub fn release_unused_memory() {
    // SAFETY: `mi_collect` takes no pointers, touches no live allocation, and may be called on any thread.
    unsafe { libmimalloc_sys::mi_collect(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(unsafe_code, reason = "calls a C function")]
    fn the_purge_mode_sets_the_option_whose_default_is_a_second() {
        // SAFETY: this reads one integer.
        let delay_ms = || unsafe { libmimalloc_sys::mi_option_get(mi_option_purge_delay) };
        assert_eq!(delay_ms(), DEFAULT_PURGE_DELAY_MS);
        set_purge_mode(PurgeMode::Immediate);
        assert_eq!(delay_ms(), 0);
    }

    #[test]
    #[expect(unsafe_code, reason = "calls a C function")]
    fn mimalloc_uses_no_transparent_huge_pages() {
        // SAFETY: this reads one integer.
        let allowed =
            unsafe { libmimalloc_sys::mi_option_get(libmimalloc_sys::mi_option_allow_thp) };
        assert_eq!(allowed, 0);
        assert!(rustix::thread::transparent_huge_pages_are_disabled().expect("prctl"));
    }
}
