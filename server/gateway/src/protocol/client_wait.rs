//! Sums the time for which the reader of a request body waits for the client.

use std::fmt::Debug;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The waits of one request body.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientWait {
    /// The sum of the waits that have ended.
    total: Duration,
    since: Option<Instant>,
    last_ended: Option<Instant>,
}

impl ClientWait {
    /// Begins a wait, unless one has begun already.
    pub(crate) fn begin(&mut self) {
        self.since.get_or_insert_with(Instant::now);
    }

    /// Ends the current wait, if there is one.
    pub(crate) fn end(&mut self) {
        if let Some(since) = self.since.take() {
            self.total += *self.last_ended.insert(Instant::now()) - since;
        }
    }

    /// The sum of all waits, including the current one.
    pub(crate) fn total(&self) -> Duration {
        self.total + self.since.map_or(Duration::ZERO, |it| it.elapsed())
    }

    /// The time since the last wait ended. Zero during a wait, and before the first.
    pub(crate) fn time_since_end(&self) -> Duration {
        let last_ended = self.last_ended.filter(|_| self.since.is_none());
        last_ended.map_or(Duration::ZERO, |it| it.elapsed())
    }
}

/// Shares a body's [`ClientWait`] with others than its reader.
pub(crate) trait SharedClientWait: Debug + Send + Sync {
    /// A copy of the waits so far.
    fn snapshot(&self) -> ClientWait;
}

impl SharedClientWait for Mutex<ClientWait> {
    fn snapshot(&self) -> ClientWait {
        *self.lock()
    }
}
