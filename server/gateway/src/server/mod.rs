//! A gateway on a port: clients are taken in, served, and let go without losing a request.

mod activity;
mod bind;
mod client_stream;
mod connection;
mod connection_limit;
mod half_close;
mod http2;
mod http2_body;
mod incoming;
mod proxy_protocol;
mod receiving;
mod rejecting_handler;
mod session;
mod settings;
mod tls;
mod upgrade;

pub use bind::{BindError, dual_stack, listen};
pub use connection_limit::ConnectionLimits;
pub use incoming::{Incoming, RequestBodyError};
pub use proxy_protocol::TrustedNetwork;
pub use settings::Port;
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

use crate::engine::{Body, Engine};
use crate::statistics::Statistics;
use connection::Signals;
use connection_limit::ConnectionLimiter;

/// How long a stopping server still answers on kept connections, so that their clients learn of it from an answer.
const LINGER: Duration = Duration::from_secs(1);
/// Pause after a failed accept (mostly: out of file descriptors).
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often certificates are looked at.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// What answers on a port.
pub trait Handler: Clone + Send + Sync + 'static {
    /// Of the answers.
    type Body: hyper::body::Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>
        + Unpin
        + Send
        + 'static;

    /// Answers one request.
    fn handle(
        &self,
        request: Request<Incoming>,
        peer: SocketAddr,
    ) -> impl Future<Output = Response<Self::Body>> + Send;

    /// Where connections are counted.
    fn statistics(&self) -> &Arc<Statistics>;

    /// Whether clients are to go elsewhere after their next answer.
    fn is_draining(&self) -> bool;

    /// Whether requests to this path are handled even beyond the connection limit.
    fn is_health_path(&self, path: &str) -> bool;

    /// When the server must give up sending this body. The body cannot enforce that while a stalled client keeps it from being polled.
    fn deadline(body: &Self::Body) -> Option<tokio::time::Instant>;
}

impl Handler for Engine {
    type Body = Body;

    async fn handle(&self, request: Request<Incoming>, peer: SocketAddr) -> Response<Body> {
        Engine::handle(self, request, peer).await
    }

    fn statistics(&self) -> &Arc<Statistics> {
        Engine::statistics(self)
    }

    fn is_draining(&self) -> bool {
        Engine::is_draining(self)
    }

    fn is_health_path(&self, path: &str) -> bool {
        Engine::is_health_path(self, path)
    }

    fn deadline(body: &Body) -> Option<tokio::time::Instant> {
        body.deadline()
    }
}

/// How a graceful stop ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Drained {
    /// Requests that were cut off because the grace was over.
    pub unfinished: usize,
}

/// The states of a server, in their only order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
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
    stage: watch::Sender<Stage>,
    port: Arc<watch::Sender<Arc<Port>>>,
    /// The accept loop has it.
    listener: Weak<TcpListener>,
    tasks: [JoinHandle<()>; 2],
}

impl Server {
    /// Listens on an address and serves it with the engine. Must be called inside a Tokio runtime.
    pub fn bind(address: SocketAddr, engine: Engine) -> Result<Server, BindError> {
        let listener = listen(address)?;
        let started = Self::start(listener, engine, Port::default(), ConnectionLimits::DEFAULT);
        started.map_err(|source| BindError::new(address, source))
    }

    /// Serves a listener that is bound already. Must be called inside a Tokio runtime.
    pub fn from_listener(listener: std::net::TcpListener, engine: Engine) -> io::Result<Server> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        Self::start(listener, engine, Port::default(), ConnectionLimits::DEFAULT)
    }

    /// Serves a listener with any handler.
    pub fn start<H: Handler>(
        listener: TcpListener,
        handler: H,
        port: Port,
        limits: ConnectionLimits,
    ) -> io::Result<Server> {
        let local_addr = listener.local_addr()?;
        let (stage, stages) = watch::channel(Stage::Serving);
        let (port, ports) = watch::channel(Arc::new(port));
        let port = Arc::new(port);
        let crowd = watch::Sender::new(());
        let signals = Signals {
            stage: stages,
            port: ports,
            crowd: crowd.subscribe(),
            send_timeout: limits.send_timeout,
        };
        let limiter = ConnectionLimiter::new(limits, crowd);
        let listener = Arc::new(listener);
        let weak = Arc::downgrade(&listener);
        let accepting = tokio::spawn(accept(listener, handler, signals, limiter));
        let renewing = tokio::spawn(renew_regularly(port.clone()));
        Ok(Server {
            local_addr,
            stage,
            port,
            listener: weak,
            tasks: [accepting, renewing],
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
            Some(own) if address.port() == self.local_addr.port() => {
                bind::listen_beside(address, &own)
            }
            _ => listen(address),
        }
    }

    /// Serves new connections so. Open ones with other settings close after their next response, so that a canary's traffic tests the
    /// new settings, and a rollback ends bad ones. If the port demands more of their clients, they get no further response.
    pub fn set_port(&self, port: Port) {
        self.port.send_replace(Arc::new(port));
    }

    /// Reads the certificates anew. On an error those before are shown on.
    pub fn renew(&self) -> impl Future<Output = Result<(), TlsError>> + Send + use<> {
        let port = self.port.clone();
        async move { renew(&port).await }
    }

    /// Stops well: no new connections, requests in flight finish, kept connections are told to close and then closed.
    /// What is not done after `grace` is cut off and counted.
    pub async fn shutdown(self, grace: Duration) -> Drained {
        let deadline = tokio::time::Instant::now() + grace;
        self.stage.send_replace(Stage::Lingering);
        let linger = LINGER.min(grace / 2);
        if tokio::time::timeout(linger, self.stage.closed())
            .await
            .is_err()
        {
            self.stage.send_replace(Stage::Closing);
            // Connections that were idle are gone as soon as their tasks have run.
            let _ = tokio::time::timeout_at(deadline, self.stage.closed()).await;
        }
        Drained {
            unfinished: self.stage.receiver_count(),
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
async fn renew_regularly(port: Arc<watch::Sender<Arc<Port>>>) {
    let mut ticks = tokio::time::interval(LOOK_EVERY);
    let mut told = None;
    loop {
        ticks.tick().await;
        let Some(tls) = port.borrow().tls.clone() else {
            continue;
        };
        let is_old = tokio::task::spawn_blocking(move || tls.is_old()).await;
        let error = match is_old.unwrap_or(false) {
            true => renew(&port).await.err(),
            false => None,
        };
        // Certificate and key change one after the other: what is still wrong at the next look is.
        if let (Some(error), true) = (&error, error == told) {
            tracing::error!(
                "the renewed certificates cannot be used, those before are shown on: {error}"
            );
        }
        told = error;
    }
}

async fn renew(port: &watch::Sender<Arc<Port>>) -> Result<(), TlsError> {
    let before = port.borrow().clone();
    let Some(tls) = before.tls.clone() else {
        return Ok(());
    };
    let loading = tokio::task::spawn_blocking(move || tls::Tls::load(tls.settings().clone()));
    let failed = |error: tokio::task::JoinError| TlsError {
        at: "tls".into(),
        reason: error.to_string(),
    };
    let tls = loading.await.map_err(failed)??;
    port.send_if_modified(|now| {
        // Another configuration may have come meanwhile.
        let is_same = Arc::ptr_eq(now, &before);
        if is_same {
            *now = Arc::new(Port {
                tls: Some(tls),
                ..Port::clone(now)
            });
            tracing::info!("the certificates were read anew");
        }
        is_same
    });
    Ok(())
}

async fn accept<H: Handler>(
    listener: Arc<TcpListener>,
    handler: H,
    mut signals: Signals,
    mut limiter: ConnectionLimiter,
) {
    loop {
        let accepted = tokio::select! {
            biased;
            _ = signals.stage.changed() => break,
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
                tokio::time::sleep(ACCEPT_PAUSE).await;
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
