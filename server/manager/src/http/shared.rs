//! State that all handlers share: concurrency limits, caches and counters.

use std::collections::BTreeMap;
use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use krakend_domain::FleetName;
use tokio::sync::{Mutex, OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};

use super::auth::{request_log::RequestLog, signed_out::SignedOutSessions};
use super::handlers::endpoints::CatalogCache;
use super::handlers::statistics::EndpointBackendCache;
use crate::{plain_callers::PlainCallerThrottle, rate_limit::RateLimiter, sign_in::IssuerCache};

/// Maximum number of writes that wait for their result at the same time.
const MAX_PENDING_WRITES: usize = 4_096;
/// Maximum number of concurrent blocking reads.
const MAX_BLOCKING_READS: usize = 1_000;
/// Maximum number of open event streams.
const MAX_EVENT_STREAMS: usize = 1_000;
/// Maximum number of uploads that are being discarded at the same time.
const MAX_DISCARDS: usize = 64;

/// Maximum number of requests that wait for a linearizable read to verify their token.
const MAX_TOKEN_LOOKUPS: usize = 1_000;
/// Maximum number of sign-ins that may wait for a provider or the leader.
const MAX_SIGN_INS: usize = 500;

/// The limits, caches and counters that all requests share.
#[derive(Debug)]
pub struct SharedHttpState {
    /// One page of metrics is rendered at a time, which bounds their memory and their share of the processor.
    pub scrapes: std::sync::Arc<tokio::sync::Mutex<()>>,
    pub writes: ConcurrencyLimit,
    pub blocking_reads: ConcurrencyLimit,
    pub streams: ConcurrencyLimit,
    pub discards: ConcurrencyLimit,
    pub token_lookups: ConcurrencyLimit,
    pub sign_ins: ConcurrencyLimit,
    pub undos: FleetLocks,
    pub issuers: IssuerCache,
    pub catalog: CatalogCache,
    pub endpoint_backends: Arc<EndpointBackendCache>,
    pub request_log: RequestLog,
    pub plain_callers: PlainCallerThrottle,
    pub rate_limiter: RateLimiter,
    pub signed_out: SignedOutSessions,
    pub counters: RequestCounters,
}

/// Limits the number of concurrent operations of one kind.
#[derive(Debug)]
pub struct ConcurrencyLimit {
    permits: Arc<Semaphore>,
    limit: usize,
}

/// Lets one request at a time work on a fleet, in the order of their arrival.
#[derive(Debug, Default)]
pub struct FleetLocks(parking_lot::Mutex<BTreeMap<FleetName, Weak<Mutex<()>>>>);

impl FleetLocks {
    pub async fn lock(&self, fleet: &FleetName) -> OwnedMutexGuard<()> {
        self.lock_of(fleet).lock_owned().await
    }

    fn lock_of(&self, fleet: &FleetName) -> Arc<Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let stored = locks.get(fleet).and_then(Weak::upgrade);
        let lock = stored.unwrap_or_default();
        locks.insert(fleet.clone(), Arc::downgrade(&lock));
        lock
    }
}

/// Request counts by outcome, since the process started.
#[derive(Debug, Default)]
pub struct RequestCounters {
    pub reads_linearizable: AtomicU64,
    pub reads_stale: AtomicU64,
    pub reads_failed: AtomicU64,
    pub reads_forwarded: AtomicU64,
    pub writes_done: AtomicU64,
    pub writes_replayed: AtomicU64,
    pub writes_rejected: AtomicU64,
    pub writes_indeterminate: AtomicU64,
    pub writes_failed: AtomicU64,
    pub writes_forwarded: AtomicU64,
    pub readers_dropped: Arc<AtomicU64>,
    pub streams_gone: AtomicU64,
}

impl Default for SharedHttpState {
    fn default() -> Self {
        Self {
            writes: ConcurrencyLimit::new(MAX_PENDING_WRITES),
            blocking_reads: ConcurrencyLimit::new(MAX_BLOCKING_READS),
            streams: ConcurrencyLimit::new(MAX_EVENT_STREAMS),
            discards: ConcurrencyLimit::new(MAX_DISCARDS),
            token_lookups: ConcurrencyLimit::new(MAX_TOKEN_LOOKUPS),
            sign_ins: ConcurrencyLimit::new(MAX_SIGN_INS),
            undos: FleetLocks::default(),
            scrapes: Arc::default(),
            issuers: IssuerCache::default(),
            catalog: CatalogCache::default(),
            endpoint_backends: Arc::default(),
            plain_callers: PlainCallerThrottle::default(),
            request_log: RequestLog::default(),
            rate_limiter: RateLimiter::default(),
            signed_out: SignedOutSessions::default(),
            counters: RequestCounters::default(),
        }
    }
}

impl ConcurrencyLimit {
    pub fn new(limit: usize) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(limit)),
            limit,
        }
    }

    /// Acquires a permit, which is released on drop. Returns `None` if the limit is reached.
    pub fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.permits.clone().try_acquire_owned().ok()
    }

    pub fn limit(&self) -> usize {
        self.limit
    }

    pub fn in_use(&self) -> usize {
        self.limit - self.permits.available_permits()
    }
}

/// Increments a counter by one.
pub fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_and_released_on_drop() {
        let limit = ConcurrencyLimit::new(2);
        let first = limit.try_acquire().expect("a place");
        let _second = limit.try_acquire().expect("a place");
        assert!(limit.try_acquire().is_none());
        drop(first);
        assert_eq!(limit.in_use(), 1);
        assert!(limit.try_acquire().is_some());
    }
}
