//! Failpoints, at which a test can abort the process to simulate a crash. Compiled out of release builds.

/// The names of all failpoints. A test crashes the process at each of them.
pub const NAMES: [&str; 17] = [
    "log-append",
    "log-appended",
    "log-synced",
    "log-purge",
    "log-purged",
    "watermark-written",
    "vote-file-written",
    "apply",
    "applied",
    "state-write",
    "state-written",
    "snapshot-begun",
    "snapshot-complete",
    "snapshot-renamed",
    "install-adopted",
    "installed",
    "install-part",
];

#[cfg(debug_assertions)]
mod armed {
    use std::sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    };

    static ARMED: OnceLock<(String, AtomicU64)> = OnceLock::new();

    /// Makes the process abort when it reaches the failpoint `name` for the `nth` time, counted from 1. May be called only once
    /// per process.
    pub fn arm(name: &str, nth: u64) {
        assert!(super::NAMES.contains(&name), "{name} is no failpoint");
        let was_unarmed = ARMED.set((name.into(), AtomicU64::new(nth))).is_ok();
        assert!(was_unarmed, "a failpoint is armed already");
    }

    /// Marks a failpoint. Aborts the process if this failpoint is armed and its count is reached.
    pub fn reach(name: &'static str) {
        debug_assert!(super::NAMES.contains(&name), "{name} is not listed");
        if let Some((armed, remaining)) = ARMED.get()
            && armed == name
            && remaining.fetch_sub(1, Ordering::SeqCst) == 1
        {
            std::process::abort();
        }
    }
}

#[cfg(debug_assertions)]
pub use armed::{arm, reach};

/// Marks a failpoint. Does nothing in release builds.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn reach(_: &'static str) {}
