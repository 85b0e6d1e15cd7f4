//! The records of one name. Requests share one lookup, and use the known records while DNS is down.
//!
//! Only a request starts a lookup, so a name without traffic costs DNS nothing.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

use super::name_state::NameState;

/// How long after a lookup's start requests wait for it, if they could do without its result.
const MAX_OPTIONAL_WAIT: Duration = Duration::from_millis(500);
/// A name that has not been looked up for this long is no longer in use.
const IDLE_TIME: Duration = Duration::from_mins(5);

pub type Lookup<T> =
    Box<dyn Fn(String) -> BoxFuture<'static, Result<Vec<T>, DnsLookupError>> + Send + Sync>;

/// A name could not be resolved.
#[derive(Clone, Debug)]
pub enum DnsLookupError {
    /// DNS denies the name, or has no record for it.
    NoSuchName,
    Unavailable(Arc<io::Error>),
}

pub struct CachedName<T> {
    name: String,
    lookup: Lookup<T>,
    state: Mutex<NameState<T>>,
    latest_lookup: Mutex<Option<LookupHandle>>,
}

/// A name whose last known records are in use, because the resolver is down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaleName {
    pub name: String,
    /// The time since its last successful lookup.
    pub age: Duration,
}

#[derive(Clone)]
pub struct LookupHandle {
    started: Instant,
    ended: CancellationToken,
}

impl LookupHandle {
    pub async fn wait_briefly(&self) {
        let _ = timeout_at(self.started + MAX_OPTIONAL_WAIT, self.ended.cancelled()).await;
    }
}

impl<T: Send + Sync + 'static> CachedName<T> {
    pub fn new(name: &str, lookup: Lookup<T>) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            lookup,
            state: Mutex::new(NameState::new(super::max_stale())),
            latest_lookup: Mutex::default(),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The records of the last lookup that found any, unless they have expired.
    pub fn known(&self) -> Arc<[T]> {
        self.state.lock().records(Instant::now).clone()
    }

    pub fn as_stale(&self) -> Option<StaleName> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let age = state.stale_age(now)?;
        if state.time_since_lookup(now) >= IDLE_TIME {
            return None;
        }
        let name = self.name.clone();
        Some(StaleName { name, age })
    }

    /// Starts a lookup if the last one is older than `max_age`. Returns it if the caller should wait
    /// briefly, because after a pause in traffic the known records may be far out of date.
    pub fn refresh_if_due(self: &Arc<Self>, max_age: Duration) -> Option<LookupHandle> {
        let now = Instant::now();
        let mut state = self.state.lock();
        let age = state.time_since_lookup(now);
        let interval = match state.error() {
            Some(_) => max_age.max(state.lookup_interval()),
            None => max_age,
        };
        if age < interval {
            return None;
        }
        let lookup = self.join_or_start_lookup();
        if age < interval.saturating_mul(2) {
            return None;
        }
        state.expire_after_pause(now);
        Some(lookup)
    }

    /// Starts a lookup because the records seem to be wrong. `None` if the last one is too recent.
    pub fn refresh(self: &Arc<Self>) -> Option<LookupHandle> {
        let state = self.state.lock();
        if state.time_since_lookup(Instant::now()) < state.lookup_interval() {
            return None;
        }
        Some(self.join_or_start_lookup())
    }

    /// Returns at least one record. Waits for a whole lookup only if none is known.
    pub async fn resolve(self: &Arc<Self>, max_age: Duration) -> Result<Arc<[T]>, DnsLookupError> {
        if let Some(lookup) = self.refresh_if_due(max_age) {
            Box::pin(lookup.wait_briefly()).await;
        }
        let records = self.known();
        if !records.is_empty() {
            return Ok(records);
        }
        if let Some(lookup) = self.refresh() {
            Box::pin(lookup.ended.cancelled()).await;
        }
        let mut state = self.state.lock();
        let records = state.records(Instant::now).clone();
        if records.is_empty() {
            return Err(state.error().cloned().unwrap_or(DnsLookupError::NoSuchName));
        }
        Ok(records)
    }

    fn join_or_start_lookup(self: &Arc<Self>) -> LookupHandle {
        let mut latest = self.latest_lookup.lock();
        if let Some(running) = &*latest
            && !running.ended.is_cancelled()
        {
            return running.clone();
        }
        let handle = LookupHandle {
            started: Instant::now(),
            ended: CancellationToken::new(),
        };
        let end_on_drop = handle.ended.clone().drop_guard();
        let this = self.clone();
        tokio::spawn(async move {
            let _end_on_drop = end_on_drop;
            let result = (this.lookup)(this.name.clone()).await;
            this.store(result);
        });
        latest.insert(handle).clone()
    }

    fn store(&self, result: Result<Vec<T>, DnsLookupError>) {
        let now = Instant::now();
        let name = &self.name;
        let mut state = self.state.lock();
        let was_failing = state.error().is_some();
        match result {
            Ok(records) => {
                if was_failing {
                    tracing::info!("DNS resolves {name} again");
                }
                state.record_success(records, now);
            }
            Err(error) => {
                let cause = error.cause();
                state.record_failure(error, now);
                if !was_failing {
                    let known = state.records(|| now).len();
                    tracing::warn!(known, "DNS does not resolve {name}: {cause}");
                }
            }
        }
    }
}

impl DnsLookupError {
    pub fn unavailable(cause: io::Error) -> Self {
        Self::Unavailable(Arc::new(cause))
    }

    fn cause(&self) -> String {
        match self {
            Self::NoSuchName => "there is no such name".to_owned(),
            Self::Unavailable(cause) => cause.to_string(),
        }
    }
}

impl fmt::Display for DnsLookupError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("cannot resolve the host name")?;
        match self {
            Self::NoSuchName => write!(f, ": {}", self.cause()),
            Self::Unavailable(_) => Ok(()),
        }
    }
}

/// Not derived, because the source must be the `io::Error` itself for callers to downcast it.
impl std::error::Error for DnsLookupError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::NoSuchName => None,
            Self::Unavailable(cause) => Some(cause.as_ref()),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use futures::future::pending;
    use tokio::task::yield_now;

    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(10);

    struct NameServer {
        /// `None` if lookups never end.
        result: Option<Result<Vec<u8>, DnsLookupError>>,
        lookups: usize,
    }

    struct Fixture {
        name: Arc<CachedName<u8>>,
        server: Arc<Mutex<NameServer>>,
    }

    impl Fixture {
        fn with_record_1() -> Self {
            let server = Arc::new(Mutex::new(NameServer {
                result: Some(Ok(vec![1])),
                lookups: 0,
            }));
            let shared = server.clone();
            let lookup = move |_| {
                let mut server = shared.lock();
                server.lookups += 1;
                match server.result.clone() {
                    Some(result) => async { result }.boxed(),
                    None => pending().boxed(),
                }
            };
            let name = CachedName::new("orders", Box::new(lookup));
            Self { name, server }
        }

        /// Lets this time pass, after which the name server has this result.
        fn advance(&self, time: Duration, result: Option<Result<Vec<u8>, DnsLookupError>>) {
            self.name.state.lock().age_by(time);
            self.server.lock().result = result;
        }

        async fn resolve(&self) -> Option<u8> {
            self.name
                .resolve(MAX_AGE)
                .await
                .ok()
                .map(|records| records[0])
        }
    }

    #[tokio::test]
    async fn requests_share_one_lookup_also_while_dns_hangs() {
        let fixture = Fixture::with_record_1();
        fixture.advance(Duration::ZERO, None);
        for _ in 0..200 {
            assert_eq!(fixture.resolve().now_or_never(), None);
            yield_now().await;
        }
        assert_eq!(fixture.server.lock().lookups, 1);
    }

    #[tokio::test]
    async fn under_traffic_no_request_waits_for_a_change_or_an_outage() {
        let fixture = Fixture::with_record_1();
        fixture.resolve().await;
        fixture.advance(MAX_AGE, Some(Ok(vec![2])));
        assert_eq!(fixture.resolve().now_or_never(), Some(Some(1)));
        let outage = DnsLookupError::unavailable(io::ErrorKind::TimedOut.into());
        for _ in 0..100 {
            yield_now().await;
            fixture.advance(MAX_AGE, Some(Err(outage.clone())));
            assert_eq!(fixture.resolve().now_or_never(), Some(Some(2)));
        }
    }

    #[tokio::test]
    async fn after_a_pause_a_request_waits_briefly_for_new_records() {
        let fixture = Fixture::with_record_1();
        fixture.resolve().await;
        fixture.advance(MAX_AGE * 2, Some(Ok(vec![2])));
        assert_eq!(fixture.resolve().await, Some(2));
        fixture.advance(MAX_AGE * 2, None);
        assert_eq!(fixture.resolve().await, Some(2));
    }

    #[tokio::test]
    async fn the_first_request_after_a_pause_gets_no_record_of_a_deleted_name() {
        let fixture = Fixture::with_record_1();
        fixture.resolve().await;
        fixture.advance(MAX_AGE * 4, Some(Err(DnsLookupError::NoSuchName)));
        assert_eq!(fixture.resolve().await, None);
        fixture.advance(Duration::from_secs(5), Some(Ok(vec![3])));
        assert_eq!(fixture.resolve().await, Some(3));
    }

    #[tokio::test]
    async fn requests_for_a_missing_name_cause_few_lookups() {
        let fixture = Fixture::with_record_1();
        for _ in 0..50 {
            fixture.advance(
                Duration::from_millis(100),
                Some(Err(DnsLookupError::NoSuchName)),
            );
            assert_eq!(fixture.resolve().await, None);
        }
        assert!(fixture.server.lock().lookups <= 8);
    }

    #[tokio::test]
    async fn a_name_is_stale_while_an_outage_lasts_and_requests_use_it() {
        let fixture = Fixture::with_record_1();
        fixture.resolve().await;
        assert_eq!(fixture.name.as_stale(), None);
        let outage = DnsLookupError::unavailable(io::ErrorKind::TimedOut.into());
        fixture.advance(MAX_AGE * 4, Some(Err(outage.clone())));
        assert_eq!(fixture.resolve().await, Some(1));
        assert!(fixture.name.as_stale().unwrap().age >= MAX_AGE * 4);
        fixture.advance(IDLE_TIME, Some(Err(outage)));
        assert_eq!(fixture.name.as_stale(), None);
    }
}
