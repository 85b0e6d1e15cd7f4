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

/// How long after a lookup's start requests wait for it, if they could do without its result.
const MAX_OPTIONAL_WAIT: Duration = Duration::from_millis(500);
/// Bounds the lookups that failing requests cause.
const MIN_LOOKUP_INTERVAL: Duration = Duration::from_millis(100);
/// The records of a name that no longer exists are dropped after this time, because its addresses
/// may be given to other servers. A name server that is starting can deny a name for a moment.
const MISSING_NAME_GRACE: Duration = Duration::from_secs(30);

pub type Lookup<T> =
    Box<dyn Fn(String) -> BoxFuture<'static, Result<Vec<T>, DnsLookupError>> + Send + Sync>;

/// A name could not be resolved.
#[derive(Clone, Debug)]
pub enum DnsLookupError {
    NoSuchName,
    Unavailable(Arc<io::Error>),
}

pub struct CachedName<T> {
    name: String,
    lookup: Lookup<T>,
    state: Mutex<NameState<T>>,
}

struct NameState<T> {
    records: Arc<[T]>,
    /// When the last lookup ended, with any result.
    checked: Option<Instant>,
    /// The error of the last lookup.
    error: Option<DnsLookupError>,
    missing_since: Option<Instant>,
    latest_lookup: Option<LookupHandle>,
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
            state: Mutex::new(NameState {
                records: Arc::default(),
                checked: None,
                error: None,
                missing_since: None,
                latest_lookup: None,
            }),
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// The records of the last lookup that found any, however old they are.
    pub fn known(&self) -> Arc<[T]> {
        self.state.lock().records.clone()
    }

    /// Starts a lookup if the last one is older than `max_age`. Returns it if the caller should wait
    /// briefly, because after a pause in traffic the known records may be far out of date.
    pub fn refresh_if_due(self: &Arc<Self>, max_age: Duration) -> Option<LookupHandle> {
        let mut state = self.state.lock();
        let age = state.checked.map_or(Duration::MAX, |time| time.elapsed());
        if age < max_age {
            return None;
        }
        let lookup = self.join_or_start_lookup(&mut state);
        if age < max_age.saturating_mul(2) {
            return None;
        }
        Some(lookup)
    }

    /// Starts a lookup because the records seem to be wrong. `None` if one has only just ended.
    pub fn refresh(self: &Arc<Self>) -> Option<LookupHandle> {
        let mut state = self.state.lock();
        let is_recent = |time: Instant| time.elapsed() < MIN_LOOKUP_INTERVAL;
        if state.checked.is_some_and(is_recent) {
            return None;
        }
        Some(self.join_or_start_lookup(&mut state))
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
        let state = self.state.lock();
        if state.records.is_empty() {
            return Err(state.error.clone().unwrap_or(DnsLookupError::NoSuchName));
        }
        Ok(state.records.clone())
    }

    fn join_or_start_lookup(self: &Arc<Self>, state: &mut NameState<T>) -> LookupHandle {
        if let Some(running) = &state.latest_lookup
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
        state.latest_lookup.insert(handle).clone()
    }

    fn store(&self, result: Result<Vec<T>, DnsLookupError>) {
        let now = Instant::now();
        let name = &self.name;
        let mut state = self.state.lock();
        state.checked = Some(now);
        match result {
            Ok(records) => {
                if state.error.take().is_some() {
                    tracing::info!("DNS resolves {name} again");
                }
                state.records = records.into();
                state.missing_since = None;
            }
            Err(error) => {
                if state.error.is_none() {
                    let known = state.records.len();
                    let cause = error.cause();
                    tracing::warn!(known, "DNS does not resolve {name}: {cause}");
                }
                if matches!(error, DnsLookupError::NoSuchName)
                    && now >= *state.missing_since.get_or_insert(now) + MISSING_NAME_GRACE
                {
                    state.records = Arc::default();
                }
                state.error = Some(error);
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

    const MAX_AGE: Duration = Duration::from_secs(600);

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
            let state = &mut *self.name.state.lock();
            for instant in [&mut state.checked, &mut state.missing_since]
                .into_iter()
                .flatten()
            {
                *instant -= time;
            }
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
    async fn a_deleted_name_loses_its_records_after_a_grace_period_and_can_return() {
        let fixture = Fixture::with_record_1();
        fixture.resolve().await;
        for expected in [Some(1), None] {
            fixture.advance(MAX_AGE * 2, Some(Err(DnsLookupError::NoSuchName)));
            assert_eq!(fixture.resolve().await, expected);
        }
        fixture.advance(MIN_LOOKUP_INTERVAL, Some(Ok(vec![3])));
        assert_eq!(fixture.resolve().await, Some(3));
    }
}
