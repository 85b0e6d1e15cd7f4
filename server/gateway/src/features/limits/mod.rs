//! Connects requests to the limiter that a fleet's nodes share. The node moves its packets, and without one it limits by itself.

mod limited_clients;

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use krakend_limiter::{
    Admission, BucketKey, Decision, LimiterConfig, LimiterEngine, MemberId, Micros, RateLimit,
    WaiterId,
};
use parking_lot::{Mutex, MutexGuard};
use siphasher::sip::SipHasher13;
use tokio::sync::{Notify, oneshot};

pub use limited_clients::{LimitedClient, LimitedClients};

/// One request waits at most this long for all of its limits together. With the timer's granularity, that stays below 50 ms.
const MAX_WAIT: Duration = Duration::from_millis(47);
const MAX_LOCAL_BUCKETS: usize = 200_000;

/// Which nodes count towards a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LimitScope {
    Fleet,
    Node,
}

/// The bucket that has decided about a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TokenOrigin {
    scope: LimitScope,
    key: BucketKey,
}

/// A node's token buckets, which outlive its configurations.
pub struct SharedLimiter {
    shared: Mutex<SharedEngine>,
    /// Holds the limits of this node alone, and decides for a request that has waited too long.
    local: Mutex<LimiterEngine>,
    seed: ArcSwap<[u8; 16]>,
    started: Instant,
    driver_wakeup: Notify,
    /// The number of the fleet's limits in the configurations that are loaded.
    pub(crate) fleet_limits: AtomicUsize,
    /// The clients that were rejected.
    pub limited: LimitedClients,
}

struct SharedEngine {
    engine: LimiterEngine,
    waiters: HashMap<WaiterId, oneshot::Sender<Decision>>,
    /// When the driver runs next. `None` while there is no driver.
    driver_deadline: Option<Micros>,
}

impl SharedEngine {
    fn new(id: MemberId) -> Self {
        Self {
            engine: LimiterEngine::new(id, LimiterConfig::default()),
            waiters: HashMap::new(),
            driver_deadline: None,
        }
    }

    fn deliver_decisions(&mut self) {
        for (waiter, decision) in self.engine.decisions() {
            if let Some(sender) = self.waiters.remove(&waiter) {
                // The client may have disconnected.
                let _ = sender.send(decision);
            }
        }
    }
}

impl Default for SharedLimiter {
    fn default() -> Self {
        let config = LimiterConfig {
            max_buckets: MAX_LOCAL_BUCKETS,
            ..LimiterConfig::default()
        };
        Self {
            shared: Mutex::new(SharedEngine::new(MemberId(rand::random()))),
            local: Mutex::new(LimiterEngine::new(MemberId(rand::random()), config)),
            seed: ArcSwap::from_pointee(rand::random()),
            started: Instant::now(),
            driver_wakeup: Notify::new(),
            fleet_limits: AtomicUsize::new(0),
            limited: LimitedClients::default(),
        }
    }
}

impl SharedLimiter {
    /// Makes this limiter a member of the fleet whose nodes have the secret `seed`. It forgets its buckets.
    pub fn join(&self, id: MemberId, seed: [u8; 16]) {
        self.seed.store(seed.into());
        *self.shared.lock() = SharedEngine::new(id);
    }

    /// Lets the driver pass packets and time to the engine, and take its packets. Returns how long the driver may sleep, unless
    /// [`Self::wait_for_work`] returns earlier.
    pub fn drive(&self, work: impl FnOnce(&mut LimiterEngine, Micros)) -> Duration {
        let mut shared = self.shared.lock();
        let now = self.now();
        work(&mut shared.engine, now);
        shared.deliver_decisions();
        let deadline = shared.engine.next_timeout();
        shared.driver_deadline = Some(deadline);
        Duration::from_micros(deadline.saturating_sub(now))
    }

    /// Returns when a request has left a packet to send, or an earlier timer.
    pub async fn wait_for_work(&self) {
        self.driver_wakeup.notified().await;
    }

    /// Reads the engine's counters or connectivity.
    pub fn inspect<T>(&self, read: impl FnOnce(&LimiterEngine) -> T) -> T {
        read(&self.shared.lock().engine)
    }

    /// Whether the configuration has a limit for the whole fleet.
    pub fn has_fleet_limits(&self) -> bool {
        self.fleet_limits.load(Ordering::Relaxed) > 0
    }

    /// The hash is part of the protocol, because all nodes must compute the same key.
    pub(crate) fn bucket_key(&self, limit: &str, client: &[u8]) -> BucketKey {
        let mut hasher = SipHasher13::new_with_key(&self.seed.load());
        hasher.write(&(limit.len() as u64).to_le_bytes());
        hasher.write(limit.as_bytes());
        hasher.write(client);
        BucketKey(hasher.finish())
    }

    /// Takes a token. `waited` is the time for which the request has waited for tokens so far.
    pub(crate) async fn take(
        &self,
        scope: LimitScope,
        key: BucketKey,
        limit: RateLimit,
        waited: &mut Duration,
    ) -> (Decision, TokenOrigin) {
        let origin = |scope| TokenOrigin { scope, key };
        if scope == LimitScope::Fleet {
            let pending = match self.admit(key, limit) {
                Ok(decision) => return (decision, origin(scope)),
                Err(pending) => pending,
            };
            let started = Instant::now();
            let decided = tokio::time::timeout(MAX_WAIT.saturating_sub(*waited), pending).await;
            *waited += started.elapsed();
            if let Ok(Ok(decision)) = decided {
                return (decision, origin(scope));
            }
        }
        let mut engine = self.local.lock();
        let now = self.now();
        run_due_timers(&mut engine, now);
        let decision = match engine.admit(now, key, limit) {
            Admission::Decided(decision) => decision,
            // An engine without peers has nobody to wait for.
            Admission::Pending(_) => Decision::Allow { remaining: 0 },
        };
        (decision, origin(LimitScope::Node))
    }

    /// Returns a token that [`Self::take`] has granted.
    pub(crate) fn refund(&self, token: TokenOrigin) {
        if token.scope == LimitScope::Node {
            return self.local.lock().refund(self.now(), token.key);
        }
        let mut shared = self.shared.lock();
        shared.engine.refund(self.now(), token.key);
        self.wake_driver_if_needed(shared);
    }

    fn admit(
        &self,
        key: BucketKey,
        limit: RateLimit,
    ) -> Result<Decision, oneshot::Receiver<Decision>> {
        let mut shared = self.shared.lock();
        let now = self.now();
        if shared.driver_deadline.is_none() {
            run_due_timers(&mut shared.engine, now);
        }
        let admission = match shared.engine.admit(now, key, limit) {
            Admission::Decided(decision) => Ok(decision),
            Admission::Pending(waiter) => {
                let (sender, receiver) = oneshot::channel();
                shared.waiters.insert(waiter, sender);
                Err(receiver)
            }
        };
        shared.deliver_decisions();
        self.wake_driver_if_needed(shared);
        admission
    }

    fn wake_driver_if_needed(&self, shared: MutexGuard<'_, SharedEngine>) {
        let is_earlier = Some(shared.engine.next_timeout()) < shared.driver_deadline;
        if is_earlier || shared.engine.has_transmits() {
            drop(shared);
            self.driver_wakeup.notify_one();
        }
    }

    fn now(&self) -> Micros {
        self.started.elapsed().as_micros() as u64
    }
}

fn run_due_timers(engine: &mut LimiterEngine, now: Micros) {
    if now >= engine.next_timeout() {
        engine.handle_timeout(now);
    }
}

impl std::fmt::Debug for SharedLimiter {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SharedLimiter").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use krakend_limiter::Member;

    use super::*;

    #[tokio::test]
    async fn a_request_stops_waiting_for_a_stalled_driver_and_is_still_limited() {
        let limiter = SharedLimiter::default();
        let owner = Member {
            id: MemberId(2),
            address: ([127, 0, 0, 1], 9).into(),
            is_alive: true,
        };
        limiter.drive(|engine, now| engine.set_members(now, [owner].into()));
        let (key, limit) = (BucketKey(1), RateLimit::new(0.01, 1).expect("a limit"));
        let mut allowed = Vec::new();
        for _ in 0..2 {
            let mut waited = Duration::ZERO;
            allowed.push(
                limiter
                    .take(LimitScope::Fleet, key, limit, &mut waited)
                    .await
                    .0
                    .is_allowed(),
            );
            assert!(waited >= MAX_WAIT);
        }
        assert_eq!(allowed, [true, false]);
    }
}
