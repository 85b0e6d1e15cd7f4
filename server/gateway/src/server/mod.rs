//! Serves a gateway on a port: accepts client connections, serves them, and shuts down without losing a request.

mod accept_failure;
mod activity;
mod bind;
mod body_reader;
mod client_stream;
mod connection;
mod connection_limit;
mod half_close;
mod http2;
mod large_heads;
mod probe_lane;
mod proxy_protocol;
mod rejecting_handler;
mod session;
mod settings;
mod tls;

pub use accept_failure::accept_error;
pub use bind::{BindError, dual_stack, listen};
pub use connection_limit::ConnectionLimits;
pub use http2::{HeadTranscoder, TranscodeStep};
pub use settings::PortSettings;
pub use tls::CertificateValidity;

use crate::base::{cores, open_files};
use crate::config::tls::TlsError;
use crate::monitoring::statistics::GatewayStatistics;
use crate::protocol::incoming::IncomingBody;
use crate::upstream::admission::Admission;

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use http::{Request, Response};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use connection::ServerSignals;
use connection_limit::ConnectionLimiter;

/// How long a stopping server still serves keep-alive connections, so that their clients learn of the shutdown from a response's
/// `Connection: close`.
const LINGER_PERIOD: Duration = Duration::from_secs(1);
/// Pause after a failed accept (mostly: out of file descriptors).
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How often the certificate files are checked for changes.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Handles the requests that a [`Server`] receives.
pub trait RequestHandler: Clone + Send + Sync + 'static {
    /// The body type of the responses.
    type Body: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>
        + Unpin
        + Send
        + 'static;

    /// Handles one request.
    fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// The statistics in which the server counts its connections.
    fn statistics(&self) -> &Arc<GatewayStatistics>;

    /// Counts the connections and streams for fair admission. `None` if the handler sheds no requests.
    fn admission(&self) -> Option<&Arc<Admission>> {
        None
    }

    /// Whether connections close after their next response, so that clients move to another gateway.
    fn is_draining(&self) -> bool;

    /// Whether requests to this path are handled even beyond the connection limit.
    fn is_health_path(&self, path: &str) -> bool;

    /// When the server must give up sending this body. The body cannot enforce that while a stalled client keeps it from being polled.
    fn deadline(body: &Self::Body) -> Option<tokio::time::Instant>;
}

/// The result of a graceful shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownOutcome {
    /// The number of requests that were cut off because the grace period expired.
    pub unfinished: usize,
}

/// The phases of a server's life. It passes through them only in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerPhase {
    Serving,
    /// No new connections are accepted, and responses carry `Connection: close`.
    Lingering,
    /// Idle connections are closed at once, and busy ones after their response.
    Closing,
}

/// A listening server. Dropping it aborts all connections; [`Server::shutdown`] stops it gracefully.
#[derive(Debug)]
pub struct Server {
    local_addr: SocketAddr,
    /// Every connection and the accept loop hold a receiver: when all are gone, the server is drained.
    phase: watch::Sender<ServerPhase>,
    settings: Arc<watch::Sender<Arc<PortSettings>>>,
    /// A weak reference, because the accept loop owns the listener.
    listener: Weak<TcpListener>,
    tasks: [JoinHandle<()>; 2],
}

impl Server {
    /// Listens on an address and serves it with default settings. Must be called inside a Tokio runtime.
    pub fn bind(address: SocketAddr, handler: impl RequestHandler) -> Result<Server, BindError> {
        let listener = listen(address)?;
        let started = Self::start(
            listener,
            handler,
            PortSettings::default(),
            ConnectionLimits::DEFAULT,
        );
        started.map_err(|source| BindError::new(address, source))
    }

    /// Serves a listener that is bound already. Must be called inside a Tokio runtime.
    pub fn from_listener(
        listener: std::net::TcpListener,
        handler: impl RequestHandler,
    ) -> io::Result<Server> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        Self::start(
            listener,
            handler,
            PortSettings::default(),
            ConnectionLimits::DEFAULT,
        )
    }

    /// Serves a listener with any handler.
    pub fn start<H: RequestHandler>(
        listener: TcpListener,
        handler: H,
        settings: PortSettings,
        limits: ConnectionLimits,
    ) -> io::Result<Server> {
        let local_addr = listener.local_addr()?;
        let (phase, phase_receiver) = watch::channel(ServerPhase::Serving);
        let (settings, settings_receiver) = watch::channel(Arc::new(settings));
        let settings = Arc::new(settings);
        let close_idle = watch::Sender::new(());
        let signals = ServerSignals {
            phase: phase_receiver,
            settings: settings_receiver,
            close_idle: close_idle.subscribe(),
            send_timeout: limits.send_timeout,
        };
        if let Some(admission) = handler.admission() {
            admission.set_max_connections(limits.max_connections);
        }
        let limiter = ConnectionLimiter::new(limits, close_idle);
        let listener = Arc::new(listener);
        let weak = Arc::downgrade(&listener);
        let accepting = tokio::spawn(accept_loop(listener, handler, signals, limiter));
        let watching = tokio::spawn(watch_certificates(settings.clone()));
        Ok(Server {
            local_addr,
            phase,
            settings,
            listener: weak,
            tasks: [accepting, watching],
        })
    }

    /// The address that the server listens on, with the assigned port if port 0 was requested.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Opens a listener on another address, which may have the same port as this server and differ only in the IP. Both listeners
    /// receive connections until this server is shut down.
    pub fn listen_also(&self, address: SocketAddr) -> Result<TcpListener, BindError> {
        match self.listener.upgrade() {
            Some(current) if address.port() == self.local_addr.port() => {
                bind::listen_overlapping(address, &current)
            }
            _ => listen(address),
        }
    }

    /// Applies these settings to new connections. Open connections with other settings close after their next response, so that a
    /// canary's traffic tests the new settings, and a rollback ends bad ones. If the new settings have stricter TLS requirements
    /// for clients, open connections get no further response.
    pub fn set_port_settings(&self, settings: PortSettings) {
        self.settings.send_replace(Arc::new(settings));
    }

    /// The validity of the served certificate that expires first. `None` without TLS.
    pub fn certificate_validity(&self) -> Option<CertificateValidity> {
        self.settings.borrow().tls.as_ref()?.validity
    }

    /// Reloads the certificates from their files. On an error, the previous ones stay in use.
    pub fn reload_certificates(&self) -> impl Future<Output = Result<(), TlsError>> + Send + use<> {
        let settings = self.settings.clone();
        async move { reload_certificates(&settings).await }
    }

    /// Shuts down gracefully: stops accepting, lets requests in flight finish, and sends `Connection: close` on keep-alive
    /// connections before closing them. Requests that have not finished after `grace` are cut off and counted.
    pub async fn shutdown(self, grace: Duration) -> ShutdownOutcome {
        let deadline = tokio::time::Instant::now() + grace;
        self.phase.send_replace(ServerPhase::Lingering);
        let linger = LINGER_PERIOD.min(grace / 2);
        if tokio::time::timeout(linger, self.phase.closed())
            .await
            .is_err()
        {
            self.phase.send_replace(ServerPhase::Closing);
            // Idle connections close as soon as their tasks have run.
            let _ = tokio::time::timeout_at(deadline, self.phase.closed()).await;
        }
        ShutdownOutcome {
            unfinished: self.phase.receiver_count(),
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Polls the certificate files and reloads them when they change, so that a renewal needs no notification.
async fn watch_certificates(settings: Arc<watch::Sender<Arc<PortSettings>>>) {
    let mut ticks = tokio::time::interval(CERTIFICATE_POLL_INTERVAL);
    let mut previous_error = None;
    loop {
        ticks.tick().await;
        let Some(tls) = settings.borrow().tls.clone() else {
            continue;
        };
        let has_changed = tokio::task::spawn_blocking(move || tls.have_files_changed()).await;
        let error = if has_changed.unwrap_or(false) {
            reload_certificates(&settings).await.err()
        } else {
            None
        };
        // The certificate and the key are replaced one after the other, so log an error only if it persists at the next poll.
        if let (Some(error), true) = (&error, error == previous_error) {
            tracing::error!(
                "the renewed certificates cannot be used, so the previous ones stay in use: {error}"
            );
        }
        previous_error = error;
    }
}

async fn reload_certificates(settings: &watch::Sender<Arc<PortSettings>>) -> Result<(), TlsError> {
    let previous = settings.borrow().clone();
    let Some(tls) = previous.tls.clone() else {
        return Ok(());
    };
    let loading =
        tokio::task::spawn_blocking(move || tls::LoadedServerTls::load(tls.settings().clone()));
    let to_error = |error: tokio::task::JoinError| TlsError {
        setting: "tls".into(),
        reason: error.to_string(),
    };
    let tls = loading.await.map_err(to_error)??;
    settings.send_if_modified(|current| {
        // Do not overwrite the settings if another configuration has been applied meanwhile.
        let is_same = Arc::ptr_eq(current, &previous);
        if is_same {
            *current = Arc::new(PortSettings {
                tls: Some(tls),
                ..PortSettings::clone(current)
            });
            tracing::info!("the certificates were read anew");
        }
        is_same
    });
    Ok(())
}

async fn accept_loop<H: RequestHandler>(
    listener: Arc<TcpListener>,
    handler: H,
    mut signals: ServerSignals,
    mut limiter: ConnectionLimiter,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            _ = signals.phase.changed() => break,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((stream, peer)) => {
                let admission = limiter.admit();
                let (handler, signals) = (handler.clone(), signals.clone());
                if cores::are_saturated() {
                    tokio::spawn(probe_lane::serve(stream, peer, admission, handler, signals));
                    continue;
                }
                let serving = cores::serve(stream, move |stream| {
                    admission.serve(stream, peer, handler, signals)
                });
                if let Err(error) = serving {
                    accept_failure::record(&error);
                }
            }
            Err(error) => {
                accept_failure::record(&error);
                open_files::record_error(&error);
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    // Serve the clients in the accept backlog: they are already connected, and closing the listener would reset them.
    while let Some(Ok((stream, peer))) = listener.accept().now_or_never() {
        let (handler, signals) = (handler.clone(), signals.clone());
        let admission = limiter.admit();
        let _ = cores::serve(stream, move |stream| {
            admission.serve(stream, peer, handler, signals)
        });
    }
}
