//! Places at which a test can have the process die, as a crash would. Compiled out of release builds.

/// Every place. A test goes through all of them.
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

    /// The process dies when it comes to `place` for the `nth` time, counted from 1. Once in a process.
    pub fn arm(name: &str, nth: u64) {
        assert!(super::NAMES.contains(&name), "{name} is no failpoint");
        let was_unarmed = ARMED.set((name.into(), AtomicU64::new(nth))).is_ok();
        assert!(was_unarmed, "a failpoint is armed already");
    }

    /// Where a failpoint may be armed.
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

/// Where a failpoint may be armed, in other builds.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub fn reach(_: &'static str) {}
