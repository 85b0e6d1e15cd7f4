//! Connections that nobody keeps for nothing. Who has not proved who he is, is a guest: there are so many at most, and whoever has asked for
//! nothing for the longest time gives way to the next. So silent connections keep nobody out, however many come.

mod limited_stream;
mod open_file_limit;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

pub use limited_stream::LimitedStream;
pub use open_file_limit::raise_open_file_limit;

/// After so long without a request a connection ends. A request's head has to come within it, too.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The guests of one port.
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
    /// By when they came or asked for something last.
    connections: BTreeMap<u64, CancellationToken>,
}

impl ConnectionLimiter {
    /// At most so many, which may rest for so long.
    fn new(max_connections: usize, idle_timeout: Duration) -> Self {
        Self(Arc::new(LimiterState {
            max_connections,
            idle_timeout,
            queue: Mutex::default(),
        }))
    }

    /// An eighth of the files that this process may open, so that the guests of all ports leave room for everybody else.
    pub fn from_open_file_limit() -> Self {
        Self::new(
            (open_file_limit::max_open_files() / 8).clamp(16, 4_096),
            IDLE_TIMEOUT,
        )
    }

    /// Takes a connection in. Where there is no place, another one is cut off for it.
    pub fn admit(&self) -> Arc<ConnectionSlot> {
        let eviction = CancellationToken::new();
        let mut queue = lock(&self.0.queue);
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

/// A connection, a guest's until it is known.
#[derive(Debug)]
pub struct ConnectionSlot {
    limiter: Arc<LimiterState>,
    eviction: CancellationToken,
    activity: Mutex<ConnectionActivity>,
}

#[derive(Debug)]
struct ConnectionActivity {
    /// `None` for who is known.
    sequence: Option<u64>,
    /// Being answered.
    requests_in_flight: usize,
    /// The end of the last one, or the beginning.
    idle_since: Instant,
}

impl ConnectionSlot {
    /// A request has begun; it ends when the answer is dropped.
    pub fn begin_request(self: &Arc<Self>) -> ActiveRequestGuard {
        let mut activity = lock(&self.activity);
        activity.requests_in_flight += 1;
        if let Some(sequence) = activity.sequence {
            let mut queue = lock(&self.limiter.queue);
            // Cut off already where it is not there.
            if let Some(eviction) = queue.connections.remove(&sequence) {
                activity.sequence = Some(queue.push(eviction));
            }
        }
        drop(activity);
        ActiveRequestGuard(self.clone())
    }

    /// It has proved who it is, and keeps its place.
    pub fn exempt_from_limit(&self) {
        let sequence = lock(&self.activity).sequence.take();
        if let Some(sequence) = sequence {
            lock(&self.limiter.queue).connections.remove(&sequence);
        }
    }

    /// Resolves when another connection needs the place.
    pub fn evicted(&self) -> WaitForCancellationFutureOwned {
        self.eviction.clone().cancelled_owned()
    }

    /// When the connection has rested for too long, unless something is asked until then.
    fn idle_deadline(&self) -> Instant {
        let activity = lock(&self.activity);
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

/// A request that is being answered.
#[derive(Debug)]
pub struct ActiveRequestGuard(Arc<ConnectionSlot>);

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        let mut activity = lock(&self.0.activity);
        activity.requests_in_flight -= 1;
        activity.idle_since = Instant::now();
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
