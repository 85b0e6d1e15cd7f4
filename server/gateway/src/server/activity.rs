//! Tracks the activity of a connection, to detect when it has been idle for too long.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// The number of a connection's requests in flight, and the time of its last activity.
#[derive(Debug)]
pub(super) struct ConnectionActivity {
    opened_at: Instant,
    active_requests: AtomicUsize,
    /// The time of the last activity, in milliseconds since the connection was opened.
    last_active_ms: AtomicU64,
}

impl ConnectionActivity {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            opened_at: Instant::now(),
            active_requests: AtomicUsize::new(0),
            last_active_ms: AtomicU64::new(0),
        })
    }

    /// Records activity, such as received data, which resets the idle time.
    pub(super) fn touch(&self) {
        let now_ms = self.opened_at.elapsed().as_millis() as u64;
        self.last_active_ms.store(now_ms, Ordering::Relaxed);
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(super) fn begin_request(self: &Arc<Self>) -> ActiveRequestGuard {
        self.active_requests.fetch_add(1, Ordering::Relaxed);
        ActiveRequestGuard(Arc::clone(self))
    }

    /// Whether a request is in flight.
    pub(super) fn is_busy(&self) -> bool {
        self.active_requests.load(Ordering::Relaxed) > 0
    }

    /// How long the connection has been idle. Zero while a request is in flight.
    pub(super) fn idle_time(&self) -> Duration {
        if self.is_busy() {
            return Duration::ZERO;
        }
        let last = Duration::from_millis(self.last_active_ms.load(Ordering::Relaxed));
        self.opened_at.elapsed().saturating_sub(last)
    }

    /// Returns once the connection has been idle for `limit`. Never returns if `limit` is `None`.
    pub(super) async fn wait_until_idle_for(&self, limit: Option<Duration>) {
        let Some(limit) = limit else {
            return std::future::pending().await;
        };
        loop {
            let idle = self.idle_time();
            if idle >= limit {
                return;
            }
            tokio::time::sleep(limit - idle).await;
        }
    }
}

/// Marks its connection as busy with a request until it is dropped.
#[derive(Debug)]
pub(super) struct ActiveRequestGuard(Arc<ConnectionActivity>);

impl Drop for ActiveRequestGuard {
    fn drop(&mut self) {
        self.0.touch();
        self.0.active_requests.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_with_a_long_request_is_never_idle() {
        let activity = ConnectionActivity::new();
        let busy = activity.begin_request();
        let limit = Duration::from_millis(20);
        let idle = activity.wait_until_idle_for(Some(limit));
        assert!(tokio::time::timeout(limit * 5, idle).await.is_err());
        drop(busy);
        activity.wait_until_idle_for(Some(limit)).await;
        assert!(activity.idle_time() >= limit);
    }
}
