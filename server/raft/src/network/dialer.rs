//! Opens gRPC channels to other managers, with or without TLS.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use hyper_util::rt::TokioIo;
use krakend_proto::{
    join::SERVER_NAME,
    tls::{self, ReloadableTls},
};
use parking_lot::Mutex;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tonic::transport::{Channel, Endpoint};

/// The transport that carries requests to another manager.
#[cfg(not(test))]
pub(crate) type Transport = Channel;
#[cfg(test)]
pub(crate) use crate::simulation::Transport;

#[cfg(not(test))]
fn transport(channel: Channel) -> Transport {
    channel
}
#[cfg(test)]
fn transport(channel: Channel) -> Transport {
    Transport::Real(channel)
}

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1000);
/// A connection is redialled if the peer does not respond to a ping within this time.
const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// Minimum time between warnings about a peer with a different group secret.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);
/// Bounds what is buffered for each of many streams.
const SMALL_STREAM_WINDOW_BYTES: u32 = 64 << 10;
/// The largest flow-control window of HTTP/2.
const MAX_WINDOW_BYTES: u32 = (1 << 31) - 1;

trait AsyncStream: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> AsyncStream for T {}

/// Makes connections to other managers.
#[derive(Clone, Debug)]
pub(crate) struct PeerDialer {
    tls: Option<ReloadableTls>,
    last_warning: Arc<Mutex<Option<Instant>>>,
    has_many_streams: bool,
}

impl PeerDialer {
    pub(crate) fn new(tls: Option<ReloadableTls>) -> Self {
        Self {
            tls,
            last_warning: Arc::default(),
            has_many_streams: false,
        }
    }

    /// Returns a dialer for connections on which a stream whose reader is slow must not block the others.
    pub(crate) fn for_many_streams(self) -> Self {
        Self {
            has_many_streams: true,
            ..self
        }
    }

    pub(crate) fn tls(&self) -> Option<ReloadableTls> {
        self.tls.clone()
    }

    /// Returns a channel that connects on first use and reconnects on demand. Each attempt calls `address` again and uses the
    /// current certificate and trust roots.
    pub(crate) fn connect_lazy(
        &self,
        address: impl Fn() -> String + Send + Sync + 'static,
    ) -> Result<Transport, tonic::transport::Error> {
        #[cfg(test)]
        if crate::simulation::is_running() {
            return Ok(Transport::simulated(address));
        }
        let mut endpoint = endpoint(&address())?;
        if self.has_many_streams {
            endpoint = endpoint
                .initial_stream_window_size(SMALL_STREAM_WINDOW_BYTES)
                .initial_connection_window_size(MAX_WINDOW_BYTES);
        }
        let dialer = self.clone();
        let connector = tower::service_fn(move |_: http::Uri| {
            let (dialer, address) = (dialer.clone(), address());
            async move { dialer.dial(&address).await }
        });
        Ok(transport(endpoint.connect_with_connector_lazy(connector)))
    }

    /// Connects immediately and returns the established channel.
    pub(crate) async fn connect(&self, address: &str) -> Result<Transport, tower::BoxError> {
        #[cfg(test)]
        if crate::simulation::is_running() {
            return Transport::connected(address.into()).await;
        }
        let (dialer, to) = (self.clone(), address.to_owned());
        let connector = tower::service_fn(move |_: http::Uri| {
            let (dialer, address) = (dialer.clone(), to.clone());
            async move { dialer.dial(&address).await }
        });
        let channel = endpoint(address)?.connect_with_connector(connector).await?;
        Ok(transport(channel))
    }

    async fn dial(&self, address: &str) -> io::Result<TokioIo<Pin<Box<dyn AsyncStream>>>> {
        let stream = self.open(address);
        let stream = tokio::time::timeout(CONNECT_TIMEOUT, stream)
            .await
            .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))?;
        Ok(TokioIo::new(stream))
    }

    async fn open(&self, address: &str) -> io::Result<Pin<Box<dyn AsyncStream>>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else {
            return Ok(Box::pin(stream));
        };
        match tls::connect(stream, tls.client(), SERVER_NAME).await {
            Ok(stream) => Ok(Box::pin(stream)),
            Err(error) if tls::is_untrusted(&error) => Err(self.untrusted_error(address, &error)),
            Err(error) => Err(error),
        }
    }

    fn untrusted_error(&self, address: &str, error: &io::Error) -> io::Error {
        let reason = format!(
            "the manager at {address} does not hold any group secret that this manager holds ({error}): it belongs to another group, or the group's secret was rotated while this manager was away; then put the group's present secret into this manager's secret file, `krakend-cluster-manager secret status` on another manager names it"
        );
        let mut last_warning = self.last_warning.lock();
        if last_warning.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *last_warning = Some(Instant::now());
            tracing::warn!("{reason}");
        }
        io::Error::new(io::ErrorKind::PermissionDenied, reason)
    }
}

/// The scheme is always `http`, because the connector handles TLS itself so that the TLS configuration can change.
fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE)
        .keep_alive_while_idle(true))
}
