//! Counts the process's sockets, and signals that it is short of open files, so that idle backend connections make room.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use rustix::io::Errno;

static SHORTAGES: AtomicU64 = AtomicU64::new(0);
static OPEN_SOCKETS: AtomicUsize = AtomicUsize::new(0);
static UNCOUNTED_SOCKETS: AtomicUsize = AtomicUsize::new(0);
static MAX_SOCKETS: AtomicUsize = AtomicUsize::new(usize::MAX);

/// Counts the socket of a client or a backend until it is dropped.
#[derive(Debug)]
pub struct SocketGuard(());

impl SocketGuard {
    pub(crate) fn new() -> Self {
        OPEN_SOCKETS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }
}

impl Drop for SocketGuard {
    fn drop(&mut self) {
        OPEN_SOCKETS.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Sets how many of the process's open files its clients and backends may use.
pub fn set_max_sockets(count: usize) {
    MAX_SOCKETS.store(count, Ordering::Relaxed);
}

pub(crate) fn max_sockets() -> usize {
    MAX_SOCKETS.load(Ordering::Relaxed)
}

/// Records how many files a real KrakenD has open. It has the same limit as its node, and also keeps idle connections to its
/// backends, which no request accounts for.
pub fn set_krakend_open_files(count: usize) {
    let uncounted = count.saturating_sub(OPEN_SOCKETS.load(Ordering::Relaxed));
    UNCOUNTED_SOCKETS.store(uncounted, Ordering::Relaxed);
}

pub(crate) fn open_sockets() -> usize {
    OPEN_SOCKETS.load(Ordering::Relaxed) + UNCOUNTED_SOCKETS.load(Ordering::Relaxed)
}

/// Whether idle connections should close. They do so before admission sheds any request.
pub(crate) fn are_sockets_scarce() -> bool {
    open_sockets() > max_sockets() / 5 * 4
}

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
