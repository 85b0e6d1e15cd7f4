//! Sums the time for which the reader of a request body waits for the client.

use std::fmt::Debug;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// The waits of one request body.
#[derive(Debug, Default)]
pub(crate) struct ClientWait {
    /// The sum of the waits that have ended.
    total: Duration,
    since: Option<Instant>,
}

impl ClientWait {
    /// Begins a wait, unless one has begun already.
    pub(crate) fn begin(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    /// Ends the current wait, if there is one.
    pub(crate) fn end(&mut self) {
        if let Some(since) = self.since.take() {
            self.total += since.elapsed();
        }
    }

    /// The sum of all waits, including the current one.
    pub(crate) fn total(&self) -> Duration {
        self.total + self.since.map_or(Duration::ZERO, |it| it.elapsed())
    }
}

/// Shares a body's [`ClientWait`] with others than its reader.
pub(crate) trait SharedClientWait: Debug + Send + Sync {
    /// See [`ClientWait::total`].
    fn total(&self) -> Duration;
}

impl SharedClientWait for Mutex<ClientWait> {
    fn total(&self) -> Duration {
        self.lock().unwrap_or_else(PoisonError::into_inner).total()
    }
}
