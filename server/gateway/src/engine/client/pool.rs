//! The connections to backends that wait for their next request: each core has its own.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::{HeaderValue, Request, Response, Uri};
use hyper::body::Body;
use rustc_hash::FxHashMap;
use tokio::runtime::Handle;
use tower_service::Service as _;

use super::connect::BackendConnector;
use super::connection::{BackendConnection, BackendOrigin, ResponseBody, SendRequestError};
use crate::config::TransportConfig;
use crate::cores;
use crate::error_chain::find_cause;
use crate::server::RequestBodyError;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// How often waiting connections are looked at: the other end may have closed them.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// A connection that was idle for less is reused without a system call. A backend's close can be under way for as long anyway.
const MAX_UNCHECKED_IDLE_TIME: Duration = Duration::from_millis(1);

/// A body that can be sent.
pub trait RequestBody: Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static {}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static> RequestBody for B {}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum HttpExchangeError {
    /// Nothing was sent.
    #[error("no connection to {to}")]
    Connect {
        /// Name and port, without a login.
        to: String,
        #[source]
        cause: BoxError,
    },
    /// A kept connection ended without a word: perhaps it was closed before the request came.
    #[error("the connection was closed")]
    Stale(#[source] io::Error),
    /// Whether the other end has seen the request, nobody knows.
    #[error("the connection broke")]
    Broken(#[source] io::Error),
    /// It lacks a scheme or a host, or has one that leads nowhere.
    #[error("{0} is not a valid address")]
    NoAddress(Uri),
}

impl HttpExchangeError {
    /// Whether the other end has seen nothing of the request.
    pub fn is_unsent(&self) -> bool {
        !matches!(self, Self::Broken(_) | Self::Stale(_))
    }

    /// The cause, if it is the client's body.
    pub fn request_body_error(&self) -> Option<RequestBodyError> {
        find_cause(self).copied()
    }
}

/// Asks other servers over HTTP/1.1, on connections that are kept.
pub struct ConnectionPool<B: RequestBody> {
    connector: BackendConnector,
    /// One for each core, and one for all other threads.
    shards: Box<[Arc<PoolShard<B>>]>,
}

/// The connections that wait on one core.
pub struct PoolShard<B: RequestBody> {
    connections: Mutex<IdleConnections<B>>,
    /// For each address.
    max_idle_per_host: AtomicUsize,
    idle_timeout: Duration,
    has_reaper: AtomicBool,
}

/// By authority, first those without TLS, then those with it.
type IdleConnections<B> = [FxHashMap<String, Vec<IdleConnection<B>>>; 2];

struct IdleConnection<B: RequestBody> {
    connection: Box<BackendConnection<B>>,
    idle_since: Instant,
}

impl<B: RequestBody> ConnectionPool<B> {
    pub(super) fn new(transport: &TransportConfig, connector: BackendConnector) -> Self {
        let max_idle_per_host = match transport.disable_keep_alives {
            true => 0,
            false => transport.max_idle_per_host.div_ceil(cores::count()),
        };
        let shard = || PoolShard {
            connections: Mutex::default(),
            max_idle_per_host: AtomicUsize::new(max_idle_per_host),
            idle_timeout: transport.idle_timeout,
            has_reaper: AtomicBool::new(false),
        };
        ConnectionPool {
            connector,
            shards: (0..=cores::count()).map(|_| Arc::new(shard())).collect(),
        }
    }

    /// For servers on this machine, without TLS and proxies.
    pub fn local(connect_timeout: Duration, idle_timeout: Duration) -> Self {
        let transport = TransportConfig {
            dialer_timeout: Some(connect_timeout),
            idle_timeout,
            max_idle_per_host: usize::MAX,
            ..TransportConfig::default()
        };
        let connector = BackendConnector::new(&transport, Arc::default());
        Self::new(&transport, connector)
    }

    /// Asks, and waits for the head of the answer. A kept connection that turns out to be closed is exchanged for another one.
    pub async fn request(
        &self,
        request: Request<B>,
    ) -> Result<Response<ResponseBody<B>>, HttpExchangeError> {
        let (parts, mut body) = request.into_parts();
        let Some(origin) = BackendOrigin::from_uri(&parts.uri) else {
            return Err(HttpExchangeError::NoAddress(parts.uri));
        };
        let shard = &self.shards[cores::current().unwrap_or(self.shards.len() - 1)];
        loop {
            let pooled = shard.take(&origin);
            let is_reused = pooled.is_some();
            let connection = match pooled {
                Some(connection) => connection,
                None => Box::pin(self.connect(&parts.uri, origin.clone(), shard)).await?,
            };
            match connection.send(&parts, body).await {
                Ok(response) => return Ok(response),
                Err(SendRequestError::Unsent(unsent)) if is_reused => body = unsent,
                Err(SendRequestError::Unsent(_)) => {
                    let closed = io::ErrorKind::ConnectionReset.into();
                    return Err(HttpExchangeError::Broken(closed));
                }
                Err(SendRequestError::ClosedBeforeResponse(error)) if is_reused => {
                    return Err(HttpExchangeError::Stale(error));
                }
                Err(
                    SendRequestError::ClosedBeforeResponse(error) | SendRequestError::Broken(error),
                ) => {
                    return Err(HttpExchangeError::Broken(error));
                }
            }
        }
    }

    async fn connect(
        &self,
        uri: &Uri,
        origin: BackendOrigin,
        shard: &Arc<PoolShard<B>>,
    ) -> Result<Box<BackendConnection<B>>, HttpExchangeError> {
        let host = host(uri).ok_or_else(|| HttpExchangeError::NoAddress(uri.clone()))?;
        let connecting = self.connector.clone().call(uri.clone());
        let stream = connecting
            .await
            .map_err(|cause| HttpExchangeError::Connect {
                to: String::from_utf8_lossy(host.as_bytes()).into_owned(),
                cause,
            })?;
        let shard = Arc::downgrade(shard);
        Ok(Box::new(BackendConnection::new(
            origin, host, shard, stream,
        )))
    }

    pub(super) fn close_idle(&self) {
        self.shards.iter().for_each(|it| it.close_all());
    }

    /// From now on no connection outlives its request.
    pub fn disable_reuse(&self) {
        for shard in &self.shards {
            shard.max_idle_per_host.store(0, Ordering::Relaxed);
            shard.close_all();
        }
    }
}

impl<B: RequestBody> PoolShard<B> {
    fn lock(&self) -> MutexGuard<'_, IdleConnections<B>> {
        self.connections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn close_all(&self) {
        let connections = std::mem::take(&mut *self.lock());
        drop(connections);
    }

    fn is_expired(&self, idle: Duration) -> bool {
        idle >= self.idle_timeout
    }

    /// The connection that was used last, if it is still good.
    fn take(&self, origin: &BackendOrigin) -> Option<Box<BackendConnection<B>>> {
        loop {
            let by_authority = &mut self.lock()[usize::from(origin.is_tls)];
            let mut newest = by_authority.get_mut(origin.authority.as_str())?.pop()?;
            let idle = newest.idle_since.elapsed();
            if !self.is_expired(idle)
                && newest.connection.is_open()
                && (idle < MAX_UNCHECKED_IDLE_TIME || newest.connection.has_no_pending_input())
            {
                return Some(newest.connection);
            }
        }
    }

    /// Lets a connection wait, if there is room.
    pub fn put(self: Arc<Self>, connection: Box<BackendConnection<B>>) {
        let idle_since = Instant::now();
        let mut connections = self.lock();
        // Set to none before the rest is dropped: whoever comes later sees it.
        let max_idle_per_host = self.max_idle_per_host.load(Ordering::Relaxed);
        let BackendOrigin { is_tls, authority } = &connection.origin;
        let by_authority = &mut connections[usize::from(*is_tls)];
        match by_authority.get_mut(authority.as_str()) {
            Some(idle) if idle.len() < max_idle_per_host => idle.push(IdleConnection {
                connection,
                idle_since,
            }),
            None if max_idle_per_host > 0 => {
                let authority = authority.as_str().to_owned();
                by_authority.insert(
                    authority,
                    vec![IdleConnection {
                        connection,
                        idle_since,
                    }],
                );
            }
            _ => return drop(connections),
        }
        let has_reaper = self.has_reaper.swap(true, Ordering::Relaxed);
        drop(connections);
        if !has_reaper {
            let guard = IdleReaperGuard(Arc::downgrade(&self));
            // Without a runtime nobody sends anything, either.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(run_reaper(guard));
            }
        }
    }

    /// Closes what is too old, and what the other end has closed. False when nothing is left.
    fn reap_idle(&self) -> bool {
        let mut connections = self.lock();
        for by_authority in &mut *connections {
            by_authority.retain(|_, idle| {
                idle.retain_mut(|it| {
                    it.connection.release_large_buffer();
                    !self.is_expired(it.idle_since.elapsed()) && it.connection.is_open()
                });
                !idle.is_empty()
            });
        }
        let has_idle = connections
            .iter()
            .any(|by_authority| !by_authority.is_empty());
        self.has_reaper.store(has_idle, Ordering::Relaxed);
        has_idle
    }
}

/// Whoever looks after a shard, until it ends in whatever way.
struct IdleReaperGuard<B: RequestBody>(Weak<PoolShard<B>>);

impl<B: RequestBody> Drop for IdleReaperGuard<B> {
    fn drop(&mut self) {
        if let Some(shard) = self.0.upgrade() {
            shard.has_reaper.store(false, Ordering::Relaxed);
        }
    }
}

async fn run_reaper<B: RequestBody>(mut guard: IdleReaperGuard<B>) {
    loop {
        tokio::time::sleep(REAP_INTERVAL).await;
        if !guard.0.upgrade().is_some_and(|shard| shard.reap_idle()) {
            // Another one may have begun already.
            guard.0 = Weak::new();
            return;
        }
    }
}

/// What the `Host` header says of an address; `None` where no connection leads.
fn host(uri: &Uri) -> Option<HeaderValue> {
    let default_port = match uri.scheme_str()? {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let (host, authority) = (uri.host()?, uri.authority()?.as_str());
    let port = authority.rsplit('@').next()?.strip_prefix(host)?;
    let host = match uri.port_u16() {
        // Above 65535.
        None if port.len() > 1 => return None,
        Some(port) if port != default_port => HeaderValue::try_from(format!("{host}:{port}")),
        _ => HeaderValue::from_str(host),
    };
    host.ok()
}
