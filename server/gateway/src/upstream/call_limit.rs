//! Limits the concurrent calls to one host, with a short queue.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout_at};

#[derive(Clone, Copy, Debug)]
pub struct CallLimit {
    pub max_calls: usize,
    pub max_queued: usize,
    pub queue_timeout: Duration,
}

/// The calls in flight at one host, and those that wait, of all backends with the same `max_calls`.
#[derive(Debug)]
pub struct CallSlots {
    calls: Arc<Semaphore>,
    queued: AtomicUsize,
}

/// One backend's use of a host's slots.
#[derive(Debug)]
pub struct CallLimiter {
    pub slots: Arc<CallSlots>,
    pub limit: CallLimit,
}

struct QueueGuard<'s>(&'s CallSlots);

impl CallSlots {
    pub fn new(max_calls: usize) -> Self {
        Self {
            calls: Arc::new(Semaphore::new(max_calls)),
            queued: AtomicUsize::new(0),
        }
    }
}

impl CallLimiter {
    pub fn has_room(&self) -> bool {
        self.slots.calls.available_permits() > 0
    }

    /// Waits for a slot, in the order of arrival. `None` if the queue is full, or its timeout or `latest` has passed.
    pub async fn acquire(&self, latest: Instant) -> Option<OwnedSemaphorePermit> {
        let calls = &self.slots.calls;
        if let Ok(permit) = calls.clone().try_acquire_owned() {
            return Some(permit);
        }
        let ahead = self.slots.queued.fetch_add(1, Relaxed);
        let _guard = QueueGuard(&self.slots);
        if ahead >= self.limit.max_queued {
            return None;
        }
        let deadline = latest.min(Instant::now() + self.limit.queue_timeout);
        timeout_at(deadline, calls.clone().acquire_owned())
            .await
            .ok()?
            .ok()
    }
}

impl Drop for QueueGuard<'_> {
    fn drop(&mut self) {
        self.0.queued.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_call_beyond_the_limit_waits_briefly_and_one_beyond_the_queue_not_at_all() {
        let queue_timeout = Duration::from_millis(200);
        let limiter = CallLimiter {
            slots: Arc::new(CallSlots::new(1)),
            limit: CallLimit {
                max_calls: 1,
                max_queued: 1,
                queue_timeout,
            },
        };
        let latest = Instant::now() + Duration::from_secs(60);
        let first = limiter.acquire(latest).await;
        let mut queued = Box::pin(limiter.acquire(latest));
        assert!(queued.as_mut().now_or_never().is_none());
        assert!(matches!(limiter.acquire(latest).now_or_never(), Some(None)));

        drop(first);
        let second = queued.await;
        assert!(second.is_some() && !limiter.has_room());
        assert!(limiter.acquire(latest).await.is_none());
        assert!(Instant::now() < latest);
    }
}
