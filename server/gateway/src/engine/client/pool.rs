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

use super::connect::Connector;
use super::line::{Address, Answering, Failed, Line};
use crate::config::Transport;
use crate::cores;
use crate::error_chain::find_cause;
use crate::server::RequestBodyError;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// How often waiting connections are looked at: the other end may have closed them.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A connection that was idle for less is reused without a system call. A backend's close can be under way for as long anyway.
const RECENTLY_USED: Duration = Duration::from_millis(1);

/// A body that can be sent.
pub trait Sent: Body<Data = Bytes, Error: Into<Failure>> + Unpin + Send + 'static {}

impl<B: Body<Data = Bytes, Error: Into<Failure>> + Unpin + Send + 'static> Sent for B {}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ExchangeError {
    /// Nothing was sent.
    #[error("no connection to {to}")]
    Connect {
        /// Name and port, without a login.
        to: String,
        #[source]
        cause: Failure,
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

impl ExchangeError {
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
pub struct Pool<B: Sent> {
    connector: Connector,
    /// One for each core, and one for all other threads.
    shards: Box<[Arc<Shard<B>>]>,
}

/// The connections that wait on one core.
pub struct Shard<B: Sent> {
    lines: Mutex<Lines<B>>,
    /// For each address.
    most: AtomicUsize,
    longest: Duration,
    is_looked_after: AtomicBool,
}

/// By authority, first those without TLS, then those with it.
type Lines<B> = [FxHashMap<String, Vec<Waiting<B>>>; 2];

struct Waiting<B: Sent> {
    line: Box<Line<B>>,
    since: Instant,
}

impl<B: Sent> Pool<B> {
    pub(super) fn new(transport: &Transport, connector: Connector) -> Self {
        let most = match transport.disable_keep_alives {
            true => 0,
            false => transport.max_idle_per_host.div_ceil(cores::number()),
        };
        let shard = || Shard {
            lines: Mutex::default(),
            most: AtomicUsize::new(most),
            longest: transport.idle_timeout,
            is_looked_after: AtomicBool::new(false),
        };
        Pool {
            connector,
            shards: (0..=cores::number()).map(|_| Arc::new(shard())).collect(),
        }
    }

    /// For servers on this machine, without TLS and proxies.
    pub fn local(connect_within: Duration, idle_within: Duration) -> Self {
        let transport = Transport {
            dialer_timeout: Some(connect_within),
            idle_timeout: idle_within,
            max_idle_per_host: usize::MAX,
            ..Transport::default()
        };
        let connector = Connector::new(&transport, Arc::default());
        Self::new(&transport, connector)
    }

    /// Asks, and waits for the head of the answer. A kept connection that turns out to be closed is exchanged for another one.
    pub async fn request(
        &self,
        request: Request<B>,
    ) -> Result<Response<Answering<B>>, ExchangeError> {
        let (parts, mut body) = request.into_parts();
        let Some(address) = Address::of(&parts.uri) else {
            return Err(ExchangeError::NoAddress(parts.uri));
        };
        let home = &self.shards[cores::own().unwrap_or(self.shards.len() - 1)];
        loop {
            let kept = home.take(&address);
            let was_kept = kept.is_some();
            let line = match kept {
                Some(line) => line,
                None => Box::pin(self.connect(&parts.uri, address.clone(), home)).await?,
            };
            match line.ask(&parts, body).await {
                Ok(answer) => return Ok(answer),
                Err(Failed::Unsent(unsent)) if was_kept => body = unsent,
                Err(Failed::Unsent(_)) => {
                    let closed = io::ErrorKind::ConnectionReset.into();
                    return Err(ExchangeError::Broken(closed));
                }
                Err(Failed::Silent(error)) if was_kept => return Err(ExchangeError::Stale(error)),
                Err(Failed::Silent(error) | Failed::Broken(error)) => {
                    return Err(ExchangeError::Broken(error));
                }
            }
        }
    }

    async fn connect(
        &self,
        to: &Uri,
        address: Address,
        home: &Arc<Shard<B>>,
    ) -> Result<Box<Line<B>>, ExchangeError> {
        let host = host(to).ok_or_else(|| ExchangeError::NoAddress(to.clone()))?;
        let connecting = self.connector.clone().call(to.clone());
        let stream = connecting.await.map_err(|cause| ExchangeError::Connect {
            to: String::from_utf8_lossy(host.as_bytes()).into_owned(),
            cause,
        })?;
        let home = Arc::downgrade(home);
        Ok(Box::new(Line::new(address, host, home, stream)))
    }

    pub(super) fn close_idle(&self) {
        self.shards.iter().for_each(|it| it.close_all());
    }

    /// From now on no connection outlives its request.
    pub fn keep_none(&self) {
        for shard in &self.shards {
            shard.most.store(0, Ordering::Relaxed);
            shard.close_all();
        }
    }
}

impl<B: Sent> Shard<B> {
    fn lock(&self) -> MutexGuard<'_, Lines<B>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn close_all(&self) {
        let lines = std::mem::take(&mut *self.lock());
        drop(lines);
    }

    fn is_too_old(&self, idle: Duration) -> bool {
        idle >= self.longest
    }

    /// The connection that was used last, if it is still good.
    fn take(&self, address: &Address) -> Option<Box<Line<B>>> {
        loop {
            let same = &mut self.lock()[usize::from(address.is_secure)];
            let mut newest = same.get_mut(address.authority.as_str())?.pop()?;
            let idle = newest.since.elapsed();
            if !self.is_too_old(idle)
                && newest.line.is_open()
                && (idle < RECENTLY_USED || newest.line.is_silent())
            {
                return Some(newest.line);
            }
        }
    }

    /// Lets a connection wait, if there is room.
    pub fn keep(self: Arc<Self>, line: Box<Line<B>>) {
        let since = Instant::now();
        let mut lines = self.lock();
        // Set to none before the rest is dropped: whoever comes later sees it.
        let most = self.most.load(Ordering::Relaxed);
        let Address {
            is_secure,
            authority,
        } = &line.address;
        let kind = &mut lines[usize::from(*is_secure)];
        match kind.get_mut(authority.as_str()) {
            Some(same) if same.len() < most => same.push(Waiting { line, since }),
            None if most > 0 => {
                let authority = authority.as_str().to_owned();
                kind.insert(authority, vec![Waiting { line, since }]);
            }
            _ => return drop(lines),
        }
        let is_looked_after = self.is_looked_after.swap(true, Ordering::Relaxed);
        drop(lines);
        if !is_looked_after {
            let keeper = Keeper(Arc::downgrade(&self));
            // Without a runtime nobody sends anything, either.
            if let Ok(runtime) = Handle::try_current() {
                runtime.spawn(look_after(keeper));
            }
        }
    }

    /// Closes what is too old, and what the other end has closed. False when nothing is left.
    fn tidy(&self) -> bool {
        let mut lines = self.lock();
        for kind in &mut *lines {
            kind.retain(|_, same| {
                same.retain_mut(|it| {
                    it.line.release_large_buffer();
                    !self.is_too_old(it.since.elapsed()) && it.line.is_open()
                });
                !same.is_empty()
            });
        }
        let has_some = lines.iter().any(|kind| !kind.is_empty());
        self.is_looked_after.store(has_some, Ordering::Relaxed);
        has_some
    }
}

/// Whoever looks after a shard, until it ends in whatever way.
struct Keeper<B: Sent>(Weak<Shard<B>>);

impl<B: Sent> Drop for Keeper<B> {
    fn drop(&mut self) {
        if let Some(shard) = self.0.upgrade() {
            shard.is_looked_after.store(false, Ordering::Relaxed);
        }
    }
}

async fn look_after<B: Sent>(mut keeper: Keeper<B>) {
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        if !keeper.0.upgrade().is_some_and(|shard| shard.tidy()) {
            // Another one may have begun already.
            keeper.0 = Weak::new();
            return;
        }
    }
}

/// What the `Host` header says of an address; `None` where no connection leads.
fn host(uri: &Uri) -> Option<HeaderValue> {
    let usual = match uri.scheme_str()? {
        "http" => 80,
        "https" => 443,
        _ => return None,
    };
    let (host, authority) = (uri.host()?, uri.authority()?.as_str());
    let port = authority.rsplit('@').next()?.strip_prefix(host)?;
    let host = match uri.port_u16() {
        // Above 65535.
        None if port.len() > 1 => return None,
        Some(port) if port != usual => HeaderValue::try_from(format!("{host}:{port}")),
        _ => HeaderValue::from_str(host),
    };
    host.ok()
}
