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
    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    const MAX_AGE: Duration = Duration::from_secs(5);

    struct NameServer {
        result: Result<Vec<u8>, DnsLookupError>,
        delay: Duration,
        lookups: usize,
    }

    fn name_with_record_1() -> (Arc<CachedName<u8>>, Arc<Mutex<NameServer>>) {
        let server = Arc::new(Mutex::new(NameServer {
            result: Ok(vec![1]),
            delay: Duration::from_millis(10),
            lookups: 0,
        }));
        let shared = server.clone();
        let lookup = move |_| {
            let mut server = shared.lock();
            server.lookups += 1;
            let result = server.result.clone();
            sleep(server.delay).map(move |()| result).boxed()
        };
        (CachedName::new("orders", Box::new(lookup)), server)
    }

    fn begin_outage(server: &Mutex<NameServer>) {
        let mut server = server.lock();
        server.result = Err(DnsLookupError::unavailable(io::ErrorKind::TimedOut.into()));
        server.delay = Duration::from_secs(10);
    }

    async fn resolve(name: &Arc<CachedName<u8>>) -> Option<u8> {
        name.resolve(MAX_AGE).await.ok().map(|records| records[0])
    }

    #[tokio::test(start_paused = true)]
    async fn requests_share_one_lookup_also_while_dns_is_slow() {
        let (name, server) = name_with_record_1();
        begin_outage(&server);
        let requests = (0..200).map(async |index| {
            sleep(Duration::from_millis(40) * index).await;
            resolve(&name).await
        });
        assert_eq!(join_all(requests).await, [None; 200]);
        assert_eq!(server.lock().lookups, 1);
    }

    #[tokio::test(start_paused = true)]
    async fn under_traffic_no_request_waits_for_a_change_or_an_outage() {
        let (name, server) = name_with_record_1();
        resolve(&name).await;
        server.lock().result = Ok(vec![2]);
        for second in 1..3_600 {
            sleep(Duration::from_secs(1)).await;
            if second == 8 {
                begin_outage(&server);
            }
            let started = Instant::now();
            let expected = if second <= 5 { 1 } else { 2 };
            assert_eq!(resolve(&name).await, Some(expected), "second {second}");
            assert_eq!(started.elapsed(), Duration::ZERO, "second {second}");
        }
        assert!(server.lock().lookups <= 3_600 / 10);
    }

    #[tokio::test(start_paused = true)]
    async fn after_a_pause_a_request_waits_briefly_for_new_records() {
        let (name, server) = name_with_record_1();
        resolve(&name).await;
        server.lock().result = Ok(vec![2]);
        sleep(Duration::from_secs(3_600)).await;
        assert_eq!(resolve(&name).await, Some(2));

        begin_outage(&server);
        sleep(Duration::from_secs(3_600)).await;
        let started = Instant::now();
        assert_eq!(resolve(&name).await, Some(2));
        assert_eq!(started.elapsed(), MAX_OPTIONAL_WAIT);
    }

    #[tokio::test(start_paused = true)]
    async fn a_deleted_name_loses_its_records_after_a_grace_period_and_can_return() {
        let (name, server) = name_with_record_1();
        resolve(&name).await;
        server.lock().result = Err(DnsLookupError::NoSuchName);
        sleep(MAX_AGE * 2).await;
        assert_eq!(resolve(&name).await, Some(1));
        sleep(MISSING_NAME_GRACE).await;
        assert_eq!(resolve(&name).await, None);

        server.lock().result = Ok(vec![3]);
        sleep(MIN_LOOKUP_INTERVAL).await;
        assert_eq!(resolve(&name).await, Some(3));
    }
}
