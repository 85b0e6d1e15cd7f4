//! A gateway on a port: clients are taken in, served, and let go without losing a request.

mod activity;
mod bind;
mod body_reader;
mod client_stream;
mod connection;
mod connection_limit;
mod half_close;
mod http2;
mod http2_body;
mod incoming;
mod proxy_protocol;
mod rejecting_handler;
mod session;
mod settings;
mod tls;
mod upgrade;

pub use bind::{BindError, dual_stack, listen};
pub use connection_limit::ConnectionLimits;
pub use incoming::{IncomingBody, RequestBodyError};
pub use proxy_protocol::TrustedNetwork;
pub use settings::PortSettings;
pub use tls::TlsSettings;
pub(crate) use upgrade::{OnUpgrade, UpgradedConnection, UpgradedStream};

use crate::cores;
use crate::tls::TlsError;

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

use crate::engine::{Engine, GatewayBody};
use crate::statistics::GatewayStatistics;
use connection::ServerSignals;
use connection_limit::ConnectionLimiter;

/// How long a stopping server still answers on kept connections, so that their clients learn of it from an answer.
const LINGER_PERIOD: Duration = Duration::from_secs(1);
/// Pause after a failed accept (mostly: out of file descriptors).
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);
/// How often certificates are looked at.
const CERTIFICATE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// What answers on a port.
pub trait RequestHandler: Clone + Send + Sync + 'static {
    /// Of the answers.
    type Body: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>
        + Unpin
        + Send
        + 'static;

    /// Answers one request.
    fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// Where connections are counted.
    fn statistics(&self) -> &Arc<GatewayStatistics>;

    /// Whether clients are to go elsewhere after their next answer.
    fn is_draining(&self) -> bool;

    /// Whether requests to this path are handled even beyond the connection limit.
    fn is_health_path(&self, path: &str) -> bool;

    /// When the server must give up sending this body. The body cannot enforce that while a stalled client keeps it from being polled.
    fn deadline(body: &Self::Body) -> Option<tokio::time::Instant>;
}

impl RequestHandler for Engine {
    type Body = GatewayBody;

    async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<GatewayBody> {
        Engine::handle(self, request, peer).await
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        Engine::statistics(self)
    }

    fn is_draining(&self) -> bool {
        Engine::is_draining(self)
    }

    fn is_health_path(&self, path: &str) -> bool {
        Engine::is_health_path(self, path)
    }

    fn deadline(body: &GatewayBody) -> Option<tokio::time::Instant> {
        body.deadline()
    }
}

/// How a graceful stop ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownOutcome {
    /// Requests that were cut off because the grace was over.
    pub unfinished: usize,
}

/// The states of a server, in their only order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServerPhase {
    Serving,
    /// No new connections; answers carry `Connection: close`.
    Lingering,
    /// Idle connections are closed, busy ones after their answer.
    Closing,
}

/// A listening server. Dropping it cuts everything off; [`Server::shutdown`] ends well.
#[derive(Debug)]
pub struct Server {
    local_addr: SocketAddr,
    /// Every connection and the accept loop hold a receiver: when all are gone, the server is drained.
    phase: watch::Sender<ServerPhase>,
    settings: Arc<watch::Sender<Arc<PortSettings>>>,
    /// The accept loop has it.
    listener: Weak<TcpListener>,
    tasks: [JoinHandle<()>; 2],
}

impl Server {
    /// Listens on an address and serves it with the engine. Must be called inside a Tokio runtime.
    pub fn bind(address: SocketAddr, engine: Engine) -> Result<Server, BindError> {
        let listener = listen(address)?;
        let started = Self::start(
            listener,
            engine,
            PortSettings::default(),
            ConnectionLimits::DEFAULT,
        );
        started.map_err(|source| BindError::new(address, source))
    }

    /// Serves a listener that is bound already. Must be called inside a Tokio runtime.
    pub fn from_listener(listener: std::net::TcpListener, engine: Engine) -> io::Result<Server> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        Self::start(
            listener,
            engine,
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

    /// The address with its real port.
    pub fn local_addr(&self) -> SocketAddr {
        self.local_addr
    }

    /// Listens on another address, which may differ from this server's in the IP alone. Both have their clients until this one
    /// is shut down.
    pub fn listen_also(&self, address: SocketAddr) -> Result<TcpListener, BindError> {
        match self.listener.upgrade() {
            Some(current) if address.port() == self.local_addr.port() => {
                bind::listen_overlapping(address, &current)
            }
            _ => listen(address),
        }
    }

    /// Serves new connections so. Open ones with other settings close after their next response, so that a canary's traffic tests the
    /// new settings, and a rollback ends bad ones. If the port demands more of their clients, they get no further response.
    pub fn set_port_settings(&self, settings: PortSettings) {
        self.settings.send_replace(Arc::new(settings));
    }

    /// Reads the certificates anew. On an error those before are shown on.
    pub fn reload_certificates(&self) -> impl Future<Output = Result<(), TlsError>> + Send + use<> {
        let settings = self.settings.clone();
        async move { reload_certificates(&settings).await }
    }

    /// Stops well: no new connections, requests in flight finish, kept connections are told to close and then closed.
    /// What is not done after `grace` is cut off and counted.
    pub async fn shutdown(self, grace: Duration) -> ShutdownOutcome {
        let deadline = tokio::time::Instant::now() + grace;
        self.phase.send_replace(ServerPhase::Lingering);
        let linger = LINGER_PERIOD.min(grace / 2);
        if tokio::time::timeout(linger, self.phase.closed())
            .await
            .is_err()
        {
            self.phase.send_replace(ServerPhase::Closing);
            // Connections that were idle are gone as soon as their tasks have run.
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

/// Looks at the certificates now and then: whoever renews them need not tell.
async fn watch_certificates(settings: Arc<watch::Sender<Arc<PortSettings>>>) {
    let mut ticks = tokio::time::interval(CERTIFICATE_POLL_INTERVAL);
    let mut previous_error = None;
    loop {
        ticks.tick().await;
        let Some(tls) = settings.borrow().tls.clone() else {
            continue;
        };
        let has_changed = tokio::task::spawn_blocking(move || tls.have_files_changed()).await;
        let error = match has_changed.unwrap_or(false) {
            true => reload_certificates(&settings).await.err(),
            false => None,
        };
        // Certificate and key change one after the other: what is still wrong at the next look is.
        if let (Some(error), true) = (&error, error == previous_error) {
            tracing::error!(
                "the renewed certificates cannot be used, those before are shown on: {error}"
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
        // Another configuration may have come meanwhile.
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
                let serving = cores::serve(stream, move |stream| {
                    admission.serve(stream, peer, handler, signals)
                });
                if let Err(error) = serving {
                    tracing::warn!(%error, "a client connection could not be served");
                }
            }
            Err(error) => {
                tracing::warn!(%error, "a client connection could not be accepted");
                tokio::time::sleep(ACCEPT_BACKOFF).await;
            }
        }
    }
    // Clients in the queue believe that they are connected: closing the listener would reset them.
    while let Some(Ok((stream, peer))) = listener.accept().now_or_never() {
        let (handler, signals) = (handler.clone(), signals.clone());
        let admission = limiter.admit();
        let _ = cores::serve(stream, move |stream| {
            admission.serve(stream, peer, handler, signals)
        });
    }
}
