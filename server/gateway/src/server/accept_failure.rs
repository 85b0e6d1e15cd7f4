//! Remembers that this process cannot accept connections. Those clients send no request, so no statistics count them.

use std::io;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A failure is reported for this long, so that a process at its limit, where only some attempts fail, counts as failing.
const REPORT_DURATION: Duration = Duration::from_secs(10);

struct AcceptFailure {
    error: String,
    at: Instant,
}

static LAST_FAILURE: Mutex<Option<AcceptFailure>> = Mutex::new(None);

/// Records a failure, and logs the first of a run.
pub(super) fn record(error: &io::Error) {
    // A client that gives up before it is accepted is no fault of this process.
    if matches!(
        error.kind(),
        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
    ) {
        return;
    }
    if accept_error().is_none() {
        tracing::warn!(%error, "client connections cannot be accepted");
    }
    *LAST_FAILURE.lock() = Some(AcceptFailure {
        error: error.to_string(),
        at: Instant::now(),
    });
}

/// Why a connection has recently not been accepted.
pub fn accept_error() -> Option<String> {
    let last = LAST_FAILURE.lock();
    let recent = last
        .as_ref()
        .filter(|failure| failure.at.elapsed() < REPORT_DURATION)?;
    Some(recent.error.clone())
}
