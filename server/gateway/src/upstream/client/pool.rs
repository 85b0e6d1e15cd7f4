//! The pool of idle backend connections. Each core has its own shard.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Response, Uri};
use hyper::body::Body;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use tokio::runtime::Handle;

use super::connect::BackendConnector;
use super::connection::{BackendConnection, BackendOrigin, ResponseBody, SendRequestError};
use super::request_head::RequestHead;
use crate::base::error_chain::find_cause;
use crate::base::{cores, event_loop, open_files};
use crate::config::TransportConfig;
use crate::protocol::incoming::RequestBodyError;
use crate::upstream::dns::Destination;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// How often idle connections are checked, because the backend may have closed them.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// A connection that was in use, or that the runtime has polled, within this time is reused without a
/// system call to check it. A backend's close can be in transit for that long anyway.
const MAX_UNCHECKED_TIME: Duration = Duration::from_millis(1);

/// A body that can be sent in a request through a [`ConnectionPool`].
pub trait RequestBody: Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static {}

impl<B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin + Send + 'static> RequestBody for B {}

/// The reason why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpExchangeError {
    /// No connection could be established, so nothing was sent.
    #[error("no connection to {to}")]
    Connect {
        /// The host and port, without credentials.
        to: String,
        #[source]
        cause: BoxError,
    },
    /// A reused connection closed without any response. The server may have closed it before the request arrived.
    #[error("the connection was closed")]
    Stale(#[source] io::Error),
    /// The connection failed, and it is unknown whether the server received the request.
    #[error("the connection broke")]
    Broken(#[source] io::Error),
    /// The URI lacks a scheme or a host, or has an unusable scheme or port.
    #[error("{0} is not a valid address")]
    NoAddress(Uri),
}

impl HttpExchangeError {
    /// Whether it is certain that the server received no part of the request.
    pub fn is_unsent(&self) -> bool {
        !matches!(self, Self::Broken(_) | Self::Stale(_))
    }

    /// Whether the gateway had no open file left for a connection, which says nothing about the server.
    pub fn is_local_shortage(&self) -> bool {
        find_cause(self).is_some_and(open_files::is_shortage)
    }

    /// Returns the error of the client's request body, if that caused the failure.
    pub fn request_body_error(&self) -> Option<RequestBodyError> {
        find_cause(self).copied()
    }
}

/// Whether a request may take a pooled connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionReuse {
    Pooled,
    /// For a replay. A new connection cannot be stale, so its failure is final.
    New,
}

/// Where a request's connection leads, and how long a new one may take.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ConnectOptions {
    /// Takes the request if it is one of the host's addresses.
    pub preferred_address: Option<IpAddr>,
    pub deadline: Option<tokio::time::Instant>,
}

/// Sends HTTP/1.1 requests to other servers, and reuses the connections.
pub struct ConnectionPool<B: RequestBody> {
    pub(super) connector: BackendConnector,
    /// One shard for each core, and one for all other threads.
    shards: Box<[Arc<PoolShard<B>>]>,
}

/// The idle connections of one core.
pub struct PoolShard<B: RequestBody> {
    connections: Mutex<IdleConnections<B>>,
    /// The maximum number of idle connections to each address of an origin in this shard.
    max_idle_per_host: AtomicUsize,
    idle_timeout: Duration,
    has_reaper: AtomicBool,
}

/// Idle connections by authority. Index 0 has those without TLS, index 1 those with TLS.
type IdleConnections<B> = [FxHashMap<String, OriginConnections<B>>; 2];

struct OriginConnections<B: RequestBody> {
    /// Spares requests parsing their URL, and the lookup in the process's cache of names.
    destination: Option<Arc<Destination>>,
    by_address: FxHashMap<Option<IpAddr>, Vec<IdleConnection<B>>>,
}

struct IdleConnection<B: RequestBody> {
    connection: Box<BackendConnection<B>>,
    idle_since: Instant,
}

impl<B: RequestBody> ConnectionPool<B> {
    pub(super) fn new(transport: &TransportConfig, connector: BackendConnector) -> Self {
        let max_idle_per_host = if transport.disable_keep_alives {
            0
        } else {
            transport.max_idle_per_host.div_ceil(cores::count())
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

    /// Creates a pool for servers on this machine, without TLS or proxies.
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

    /// Sends a request, and waits for the response head. If a pooled connection turns out to be closed before the request is
    /// sent, another one is used.
    pub async fn request(
        &self,
        parts: &http::request::Parts,
        body: B,
        reuse: ConnectionReuse,
    ) -> Result<Response<ResponseBody<B>>, HttpExchangeError> {
        let head = RequestHead {
            method: &parts.method,
            uri: &parts.uri,
            headers: &parts.headers,
            overrides: &[],
        };
        self.send(&head, body, ConnectOptions::default(), reuse)
            .await
    }

    /// Like [`Self::request`]. The addresses of a name take turns, unless one of them is preferred.
    pub(super) async fn send(
        &self,
        head: &RequestHead<'_>,
        mut body: B,
        options: ConnectOptions,
        reuse: ConnectionReuse,
    ) -> Result<Response<ResponseBody<B>>, HttpExchangeError> {
        let uri = head.uri;
        let (Some(scheme), Some(authority)) = (uri.scheme(), uri.authority()) else {
            return Err(HttpExchangeError::NoAddress(uri.clone()));
        };
        let is_tls = *scheme == Scheme::HTTPS;
        let shard = &self.shards[cores::current().unwrap_or(self.shards.len() - 1)];
        let destination =
            match shard.connections.lock()[usize::from(is_tls)].get(authority.as_str()) {
                Some(known) => known.destination.clone(),
                None => self.connector.destination(uri),
            };
        let mut address = None;
        if let Some(destination) = destination {
            let chosen = self
                .connector
                .choose_address(destination, options.preferred_address)
                .await;
            address = Some(chosen.map_err(|cause| connect_error(uri, cause.into()))?);
        }
        event_loop::wait_for_write_batch().await;
        let ip = address.as_ref().map(|address| address.ip);
        loop {
            let pooled = match reuse {
                ConnectionReuse::Pooled => shard.take(is_tls, authority, ip),
                ConnectionReuse::New => None,
            };
            let is_reused = pooled.is_some();
            let connection = match pooled {
                Some(connection) => connection,
                None => {
                    let origin = BackendOrigin {
                        is_tls,
                        authority: authority.clone(),
                        address: address.clone(),
                    };
                    Box::pin(self.connect(uri, origin, shard, options.deadline)).await?
                }
            };
            match connection.send(head, body).await {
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
        mut origin: BackendOrigin,
        shard: &Arc<PoolShard<B>>,
        deadline: Option<tokio::time::Instant>,
    ) -> Result<Box<BackendConnection<B>>, HttpExchangeError> {
        let host = host(uri).ok_or_else(|| HttpExchangeError::NoAddress(uri.clone()))?;
        let connector = self.connector.with_tcp_deadline(deadline);
        let stream = connector.connect(uri, origin.address.as_mut()).await;
        let stream = stream.map_err(|cause| connect_error(uri, cause))?;
        let shard = Arc::downgrade(shard);
        Ok(Box::new(BackendConnection::new(
            origin, host, shard, stream,
        )))
    }

    pub(super) fn close_idle(&self) {
        self.shards.iter().for_each(|it| it.close_all());
    }

    /// Closes all idle connections, and from now on closes every connection after its request.
    pub fn disable_reuse(&self) {
        for shard in &self.shards {
            shard.max_idle_per_host.store(0, Ordering::Relaxed);
            shard.close_all();
        }
    }
}

impl<B: RequestBody> PoolShard<B> {
    fn close_all(&self) {
        let connections = std::mem::take(&mut *self.connections.lock());
        drop(connections);
    }

    fn is_expired(&self, idle: Duration) -> bool {
        idle >= self.idle_timeout
    }

    /// Takes the most recently used connection to this origin that is still usable.
    fn take(
        &self,
        is_tls: bool,
        authority: &Authority,
        ip: Option<IpAddr>,
    ) -> Option<Box<BackendConnection<B>>> {
        let now = Instant::now();
        let by_authority = &mut self.connections.lock()[usize::from(is_tls)];
        let idle = by_authority
            .get_mut(authority.as_str())?
            .by_address
            .get_mut(&ip)?;
        loop {
            let IdleConnection {
                mut connection,
                idle_since,
            } = idle.pop()?;
            let observed =
                event_loop::turn_started().map_or(idle_since, |polled| polled.max(idle_since));
            if !self.is_expired(now - idle_since)
                && connection.is_open()
                && (now < observed + MAX_UNCHECKED_TIME || connection.has_no_pending_input())
            {
                return Some(connection);
            }
        }
    }

    /// Adds an idle connection to the shard, or closes it if the shard is full or sockets are scarce.
    pub fn put(self: Arc<Self>, connection: Box<BackendConnection<B>>) {
        let idle_since = Instant::now();
        let mut connections = self.connections.lock();
        // Read the limit under the lock. `disable_reuse` sets it to 0 before it empties the shard, so no connection can be added
        // afterwards.
        let max_idle_per_host = self.max_idle_per_host.load(Ordering::Relaxed);
        if max_idle_per_host == 0 || open_files::are_sockets_scarce() {
            return drop(connections);
        }
        let origin = &connection.origin;
        let by_authority = &mut connections[usize::from(origin.is_tls)];
        let known = match by_authority.get_mut(origin.authority.as_str()) {
            Some(known) => known,
            None => by_authority
                .entry(origin.authority.to_string())
                .or_insert(OriginConnections {
                    destination: origin
                        .address
                        .as_ref()
                        .map(|address| address.destination.clone()),
                    by_address: FxHashMap::default(),
                }),
        };
        let idle = known.by_address.entry(origin.ip()).or_default();
        if idle.len() >= max_idle_per_host {
            return drop(connections);
        }
        idle.push(IdleConnection {
            connection,
            idle_since,
        });
        let has_reaper = self.has_reaper.swap(true, Ordering::Relaxed);
        drop(connections);
        if !has_reaper {
            let guard = IdleReaperGuard(Arc::downgrade(&self));
            // Outside a runtime no requests are sent either, so no reaper is needed.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(run_reaper(guard));
            }
        }
    }

    fn is_reusable(&self, idle: &mut IdleConnection<B>) -> bool {
        let connection = &mut idle.connection;
        connection.release_large_buffer();
        !self.is_expired(idle.idle_since.elapsed())
            && !connection.origin.is_gone()
            && connection.is_open()
    }

    /// Drops the idle connections that have expired, that the backend has closed, or whose address is
    /// gone. Returns false if none are left.
    fn reap_idle(&self) -> bool {
        let mut connections = self.connections.lock();
        for by_authority in &mut *connections {
            by_authority.retain(|_, known| {
                known.by_address.retain(|_, idle| {
                    idle.retain_mut(|idle| self.is_reusable(idle));
                    !idle.is_empty()
                });
                !known.by_address.is_empty()
            });
        }
        let has_idle = connections
            .iter()
            .any(|by_authority| !by_authority.is_empty());
        self.has_reaper.store(has_idle, Ordering::Relaxed);
        has_idle
    }
}

/// Owned by the task that reaps a shard's idle connections. Clears `has_reaper` even if that task is cancelled.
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
        let shortages = open_files::shortage_count();
        tokio::time::sleep(REAP_INTERVAL).await;
        let shard = guard.0.upgrade();
        if open_files::shortage_count() != shortages || open_files::are_sockets_scarce() {
            shard.iter().for_each(|shard| shard.close_all());
        }
        if !shard.is_some_and(|shard| shard.reap_idle()) {
            // Disarm the guard, because another reaper may already have started.
            guard.0 = Weak::new();
            return;
        }
    }
}

fn connect_error(uri: &Uri, cause: BoxError) -> HttpExchangeError {
    if let Some(error) = find_cause(&*cause) {
        open_files::record_error(error);
    }
    match host(uri) {
        Some(host) => HttpExchangeError::Connect {
            to: String::from_utf8_lossy(host.as_bytes()).into_owned(),
            cause,
        },
        None => HttpExchangeError::NoAddress(uri.clone()),
    }
}

/// The `Host` header for a URI. `None` if its scheme, host or port is unusable.
fn host(uri: &Uri) -> Option<HeaderValue> {
    let default_port = match uri.scheme_str()? {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let (host, authority) = (uri.host()?, uri.authority()?.as_str());
    let port = authority.rsplit('@').next()?.strip_prefix(host)?;
    let host = match uri.port_u16() {
        // The URI has a port, but it is above 65535.
        None if port.len() > 1 => return None,
        Some(port) if port != default_port => HeaderValue::try_from(format!("{host}:{port}")),
        _ => HeaderValue::from_str(host),
    };
    host.ok()
}
