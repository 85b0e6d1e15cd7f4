//! Signals that the process has run out of open files, so that idle backend connections make room for clients and health checks.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::io::Errno;

static SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// Whether a socket could not be opened because of the limit on open files.
pub(crate) fn is_shortage(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE)
    )
}

pub(crate) fn record_error(error: &io::Error) {
    if is_shortage(error) {
        SHORTAGES.fetch_add(1, Ordering::Relaxed);
    }
}

/// The number of shortages since the process started.
pub(crate) fn shortage_count() -> u64 {
    SHORTAGES.load(Ordering::Relaxed)
}
