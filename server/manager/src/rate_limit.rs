//! Limits the request rate and concurrency of each token, and the token guesses from each address.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_domain::{TokenId, TokenScope};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of tokens whose usage is tracked. Idle ones are evicted first.
const MAX_TOKENS: usize = 10_000;
/// Maximum number of client addresses that are tracked.
const MAX_ADDRESSES: usize = 4_096;
/// Number of invalid tokens that an address may present in a burst.
const GUESS_BURST: f64 = 20.0;
/// An address is allowed one more guess after each such interval.
const GUESS_REFILL_INTERVAL: Duration = Duration::from_secs(3);
/// Number of valid tokens remembered per address, so that guesses from the same address do not lock them out.
const MAX_KNOWN_TOKENS: usize = 32;

/// The caller exceeded a limit and must retry later.
#[derive(Debug)]
pub struct RateLimitError {
    /// The problem type that the API reports.
    pub kind: &'static str,
    pub detail: String,
    pub retry_after_s: u64,
}

/// Enforces the limits on callers. The counts are local to this manager.
#[derive(Debug, Default)]
pub struct RateLimiter {
    tokens: Mutex<HashMap<TokenId, TokenUsage>>,
    addresses: Mutex<HashMap<IpAddr, AddressHistory>>,
}

#[derive(Debug)]
struct TokenUsage {
    bucket: TokenBucket,
    permits: Arc<Semaphore>,
    limit: u32,
}

#[derive(Debug)]
struct AddressHistory {
    guesses: TokenBucket,
    known_tokens: Vec<TokenId>,
}

/// A token bucket that refills at a constant rate up to its capacity. Each use takes one unit.
#[derive(Debug)]
struct TokenBucket {
    level: f64,
    refilled_at: Instant,
}

impl TokenBucket {
    fn full(capacity: f64, now: Instant) -> Self {
        Self {
            level: capacity,
            refilled_at: now,
        }
    }

    fn refill(&mut self, now: Instant, capacity: f64, per_s: f64) {
        let elapsed_s = now
            .saturating_duration_since(self.refilled_at)
            .as_secs_f64();
        self.level = (self.level + elapsed_s * per_s).min(capacity);
        self.refilled_at = now;
    }

    /// Takes one unit, or returns the time until one is available.
    fn take(&mut self, now: Instant, capacity: f64, per_s: f64) -> Result<(), Duration> {
        self.refill(now, capacity, per_s);
        if self.level >= 1.0 {
            self.level -= 1.0;
            return Ok(());
        }
        Err(Duration::from_secs_f64((1.0 - self.level) / per_s))
    }
}

impl RateLimiter {
    /// Admits a request made with this token. The caller holds the permit until the request ends.
    ///
    /// # Errors
    /// A limit is exceeded. The error has the time to wait.
    pub fn acquire(
        &self,
        id: TokenId,
        scope: &TokenScope,
        now: Instant,
    ) -> Result<Option<Arc<OwnedSemaphorePermit>>, RateLimitError> {
        if scope.requests_per_s.is_none() && scope.concurrent.is_none() {
            return Ok(None);
        }
        let mut tokens = self.tokens.lock();
        if tokens.len() >= MAX_TOKENS && !tokens.contains_key(&id) {
            tokens.retain(|_, it| it.permits.available_permits() < it.limit as usize);
        }
        let rate = f64::from(scope.requests_per_s.unwrap_or(0).max(1));
        let limit = scope.concurrent.unwrap_or(u32::MAX >> 4);
        let token = tokens.entry(id).or_insert_with(|| TokenUsage {
            bucket: TokenBucket::full(rate, now),
            permits: Arc::new(Semaphore::new(limit as usize)),
            limit,
        });
        let permit = token.permits.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            let detail = format!(
                "this token has reached its limit of {limit} concurrent requests per manager: wait for one to finish"
            );
            limit_error("token-concurrency", detail, Duration::from_secs(1))
        })?;
        if scope.requests_per_s.is_some() {
            token.bucket.take(now, rate, rate).map_err(|wait| {
                let detail =
                    format!("this token is limited to {rate} requests a second per manager");
                limit_error("token-rate", detail, wait)
            })?;
        }
        Ok(Some(Arc::new(permit)))
    }

    /// Checks whether this address may attempt to authenticate. An address with too many wrong guesses must wait, unless it
    /// presents a token that it has used successfully before.
    ///
    /// # Errors
    /// The address is throttled. The error has the time to wait, and does not reveal whether the token is valid.
    pub fn check_guess(
        &self,
        address: Option<IpAddr>,
        valid_token: Option<TokenId>,
        now: Instant,
    ) -> Result<(), RateLimitError> {
        let Some(address) = address.map(address_key) else {
            return Ok(());
        };
        let per_s = 1.0 / GUESS_REFILL_INTERVAL.as_secs_f64();
        let mut addresses = self.addresses.lock();
        match valid_token {
            Some(id) => {
                let known = addresses.get(&address);
                if known.is_some_and(|it| it.known_tokens.contains(&id)) {
                    return Ok(());
                }
                let entry = entry(&mut addresses, address, now);
                entry.guesses.refill(now, GUESS_BURST, per_s);
                if entry.guesses.level < 1.0 {
                    return Err(too_many_guesses((1.0 - entry.guesses.level) / per_s));
                }
                entry.remember_token(id);
                Ok(())
            }
            None => entry(&mut addresses, address, now)
                .guesses
                .take(now, GUESS_BURST, per_s)
                .map_err(|wait| too_many_guesses(wait.as_secs_f64())),
        }
    }

    /// Refunds a guess, because the group turned out to know the token or could not be queried.
    pub fn refund_guess(&self, address: Option<IpAddr>, id: Option<TokenId>, now: Instant) {
        let Some(address) = address.map(address_key) else {
            return;
        };
        let mut addresses = self.addresses.lock();
        let entry = entry(&mut addresses, address, now);
        entry.guesses.level = (entry.guesses.level + 1.0).min(GUESS_BURST);
        if let Some(id) = id {
            entry.remember_token(id);
        }
    }
}

impl AddressHistory {
    fn remember_token(&mut self, id: TokenId) {
        if self.known_tokens.contains(&id) {
            return;
        }
        if self.known_tokens.len() >= MAX_KNOWN_TOKENS {
            self.known_tokens.remove(0);
        }
        self.known_tokens.push(id);
    }
}

fn entry(
    addresses: &mut HashMap<IpAddr, AddressHistory>,
    address: IpAddr,
    now: Instant,
) -> &mut AddressHistory {
    if addresses.len() >= MAX_ADDRESSES && !addresses.contains_key(&address) {
        // Evict the address that has been idle longest. Its refilled bucket allows the same as a new one.
        let oldest = addresses
            .iter()
            .min_by_key(|(_, it)| it.guesses.refilled_at);
        if let Some(oldest) = oldest.map(|(address, _)| *address) {
            addresses.remove(&oldest);
        }
    }
    addresses.entry(address).or_insert_with(|| AddressHistory {
        guesses: TokenBucket::full(GUESS_BURST, now),
        known_tokens: Vec::new(),
    })
}

/// Groups IPv6 addresses by /64, because a subscriber has at least that many.
fn address_key(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(v6) => {
            let network = u128::from(v6) >> 64 << 64;
            IpAddr::V6(Ipv6Addr::from(network))
        }
        v4 => v4,
    }
}

fn too_many_guesses(wait_s: f64) -> RateLimitError {
    limit_error(
        "too-many-guesses",
        "too many wrong tokens came from this address: try again later".into(),
        Duration::from_secs_f64(wait_s),
    )
}

fn limit_error(kind: &'static str, detail: String, wait: Duration) -> RateLimitError {
    RateLimitError {
        kind,
        detail,
        retry_after_s: wait.as_secs() + 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn scope(requests_per_s: Option<u32>, concurrent: Option<u32>) -> TokenScope {
        TokenScope {
            fleets: Vec::new(),
            requests_per_s,
            concurrent,
        }
    }

    #[test]
    fn a_rate_is_enforced_and_the_reported_wait_is_enough() {
        let (limiter, start) = (RateLimiter::default(), Instant::now());
        let (id, scope) = (Uuid::from_u128(1), scope(Some(5), None));
        for _ in 0..5 {
            limiter.acquire(id, &scope, start).expect("within the rate");
        }
        let error = limiter.acquire(id, &scope, start).expect_err("beyond it");
        assert_eq!(error.kind, "token-rate");
        let wait = Duration::from_secs(error.retry_after_s);
        assert!(limiter.acquire(id, &scope, start + wait).is_ok());
        let other = Uuid::from_u128(2);
        assert!(
            limiter.acquire(other, &scope, start).is_ok(),
            "another token"
        );
    }

    #[test]
    fn the_concurrency_limit_admits_another_request_when_one_ends() {
        let (limiter, now) = (RateLimiter::default(), Instant::now());
        let (id, scope) = (Uuid::from_u128(1), scope(None, Some(2)));
        let first = limiter.acquire(id, &scope, now).expect("a place");
        let _second = limiter.acquire(id, &scope, now).expect("a place");
        let error = limiter.acquire(id, &scope, now).expect_err("full");
        assert_eq!(error.kind, "token-concurrency");
        drop(first);
        assert!(limiter.acquire(id, &scope, now).is_ok());
    }

    #[test]
    fn a_guessing_address_is_throttled_but_its_known_tokens_still_work() {
        let (limiter, start) = (RateLimiter::default(), Instant::now());
        let address = Some(IpAddr::from([192, 0, 2, 1]));
        let known = Uuid::from_u128(1);
        limiter
            .check_guess(address, Some(known), start)
            .expect("right");
        let mut guesses = 0;
        while limiter.check_guess(address, None, start).is_ok() {
            guesses += 1;
        }
        assert_eq!(guesses, 20);
        assert!(limiter.check_guess(address, Some(known), start).is_ok());
        let new = Some(Uuid::from_u128(2));
        let error = limiter
            .check_guess(address, new, start)
            .expect_err("not looked at");
        assert_eq!(error.kind, "too-many-guesses");
        let wait = Duration::from_secs(error.retry_after_s);
        assert!(limiter.check_guess(address, new, start + wait).is_ok());
        let other = Some(IpAddr::from([192, 0, 2, 2]));
        assert!(
            limiter.check_guess(other, None, start).is_ok(),
            "another address"
        );
    }

    #[test]
    fn a_token_that_the_group_knew_was_no_guess() {
        let (limiter, now) = (RateLimiter::default(), Instant::now());
        let address = IpAddr::from([192, 0, 2, 1]);
        for number in 0..1_000 {
            let id = Uuid::from_u128(number);
            limiter
                .check_guess(Some(address), None, now)
                .expect("looked at");
            limiter.refund_guess(Some(address), Some(id), now);
            assert!(limiter.check_guess(Some(address), Some(id), now).is_ok());
        }
        assert!(limiter.addresses.lock()[&address].known_tokens.len() <= MAX_KNOWN_TOKENS);
    }

    #[test]
    fn addresses_are_bounded_and_one_network_of_ipv6_is_one_address() {
        let (limiter, start) = (RateLimiter::default(), Instant::now());
        for host in 0..GUESS_BURST as u128 {
            let address = IpAddr::V6(Ipv6Addr::from((0x2001_0db8_u128 << 96) + host));
            limiter
                .check_guess(Some(address), None, start)
                .expect("a guess");
        }
        let next = IpAddr::V6(Ipv6Addr::from((0x2001_0db8_u128 << 96) + 999_999));
        assert!(limiter.check_guess(Some(next), None, start).is_err());
        for number in 0..10_000_u32 {
            let address = IpAddr::from(number.to_be_bytes());
            limiter
                .check_guess(Some(address), None, start)
                .expect("a guess");
        }
        assert!(limiter.addresses.lock().len() <= MAX_ADDRESSES);
    }
}
