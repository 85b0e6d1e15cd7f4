//! Limits unauthenticated connections. At the limit, a new connection evicts the one that has gone longest without a request, so
//! no number of idle connections can lock clients out.

mod limited_stream;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub use limited_stream::LimitedStream;

/// A connection is closed after this long without a request. A request's headers must also arrive completely within this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// Limits the unauthenticated connections of one port.
#[derive(Clone, Debug)]
pub struct ConnectionLimiter(Arc<LimiterState>);

#[derive(Debug)]
struct LimiterState {
    max_connections: usize,
    idle_timeout: Duration,
    queue: Mutex<EvictionQueue>,
}

#[derive(Debug, Default)]
struct EvictionQueue {
    last_sequence: u64,
    /// The eviction tokens of the unauthenticated connections, ordered by when each was accepted or last began a request.
    connections: BTreeMap<u64, CancellationToken>,
}

impl ConnectionLimiter {
    /// Allows up to `max_connections` unauthenticated connections, each idle for at most `idle_timeout`.
    fn new(max_connections: usize, idle_timeout: Duration) -> Self {
        Self(Arc::new(LimiterState {
            max_connections,
            idle_timeout,
            queue: Mutex::default(),
        }))
    }

    /// Sets the limit to an eighth of the process's open file limit, so that the unauthenticated connections of all ports
    /// together leave file descriptors for everything else.
    pub fn from_open_file_limit() -> Self {
        Self::new(
            (crate::open_files::max_open_files() / 8).clamp(16, 4_096),
            IDLE_TIMEOUT,
        )
    }

    /// Admits a new connection. At the limit, evicts the connection that has gone longest without a request.
    pub fn admit(&self) -> Arc<ConnectionSlot> {
        let eviction = CancellationToken::new();
        let mut queue = self.0.queue.lock();
        if queue.connections.len() >= self.0.max_connections
            && let Some((_, oldest)) = queue.connections.pop_first()
        {
            oldest.cancel();
        }
        let sequence = queue.push(eviction.clone());
        drop(queue);
        Arc::new(ConnectionSlot {
            limiter: self.0.clone(),
            eviction,
            activity: Mutex::new(ConnectionActivity {
                sequence: Some(sequence),
                requests_in_flight: 0,
                idle_since: Instant::now(),
            }),
        })
    }
}

impl EvictionQueue {
    fn push(&mut self, eviction: CancellationToken) -> u64 {
        self.last_sequence += 1;
        self.connections.insert(self.last_sequence, eviction);
        self.last_sequence
    }
}

/// One connection's slot in a [`ConnectionLimiter`]. It counts against the limit until the client has authenticated.
#[derive(Debug)]
pub struct ConnectionSlot {
    limiter: Arc<LimiterState>,
    eviction: CancellationToken,
    activity: Mutex<ConnectionActivity>,
}

#[derive(Debug)]
struct ConnectionActivity {
    /// The connection's key in the eviction queue. `None` once the client has authenticated.
    sequence: Option<u64>,
    /// The number of requests that are being handled.
    requests_in_flight: usize,
    /// When the last request ended or, before that, when the connection was accepted.
    idle_since: Instant,
}

impl ConnectionSlot {
    /// Records the start of a request, which counts as in flight until the returned guard is dropped.
    pub fn begin_request(self: &Arc<Self>) -> ActiveRequestGuard {
        let mut activity = self.activity.lock();
        activity.requests_in_flight += 1;
        if let Some(sequence) = activity.sequence {
            let mut queue = self.limiter.queue.lock();
            // A connection that is missing from the queue has already been evicted.
            if let Some(eviction) = queue.connections.remove(&sequence) {
                activity.sequence = Some(queue.push(eviction));
            }
        }
        drop(activity);
        ActiveRequestGuard(self.clone())
    }

    /// Removes the connection from the eviction queue, so that it is never evicted. Call this once the client has authenticated.
    pub fn exempt_from_limit(&self) {
        let sequence = self.activity.lock().sequence.take();
        if let Some(sequence) = sequence {
            self.limiter.queue.lock().connections.remove(&sequence);
        }
    }

    /// Resolves when this connection is evicted to make room for a new one.
    pub fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.eviction.clone().cancelled_owned()
    }

    /// Returns when the idle timeout expires, unless a request begins before then.
    fn idle_deadline(&self) -> Instant {
        let activity = self.activity.lock();
        match activity.requests_in_flight {
            0 => activity.idle_since + self.limiter.idle_timeout,
            _ => Instant::now() + self.limiter.idle_timeout,
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.exempt_from_limit();
    }
}

/// Counts a request as in flight on its connection until dropped.
#[derive(Debug)]
pub struct ActiveRequestGuard(Arc<ConnectionSlot>);

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        let mut activity = self.0.activity.lock();
        activity.requests_in_flight -= 1;
        activity.idle_since = Instant::now();
    }
}

#[cfg(test)]
mod tests;
