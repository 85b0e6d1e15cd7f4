//! Limits the number of client connections. Beyond the limit, health checks are still served and other requests get 503.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use krakend_forwarded::is_in_networks;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{Instant, timeout};

use super::RequestHandler;
use super::connection::{ServerSignals, serve};
use super::proxy_protocol::read_client_address;
use super::rejecting_handler::{ConnectionRejection, RejectingHandler};
use crate::monitoring::samples::RejectionReason;

/// How long a new connection waits for a permit while idle connections are being closed.
const PERMIT_TIMEOUT: Duration = Duration::from_millis(100);
/// The maximum lifetime of a connection that exceeds the limit.
const EXCESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The minimum time between two signals to close idle connections, because each signal wakes every connection.
const CLOSE_IDLE_INTERVAL: Duration = Duration::from_secs(1);
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
const OVERLOADED: ConnectionRejection = ConnectionRejection {
    status: StatusCode::SERVICE_UNAVAILABLE,
    reason: RejectionReason::MaxConnections,
    message: "the gateway has reached its max_connections; retry later",
};
const NO_PROXY_HEADER: ConnectionRejection = ConnectionRejection {
    status: StatusCode::BAD_REQUEST,
    reason: RejectionReason::ProxyProtocol,
    message: "the gateway expects the PROXY protocol from this address (proxy_protocol_from)",
};

/// The limits of a server that are not part of the KrakenD configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The maximum number of client connections that are served at once.
    pub max_connections: usize,
    /// How long a client may stall, by reading none of its response or by sending none of a body that the gateway is waiting for.
    pub send_timeout: Duration,
}

impl ConnectionLimits {
    /// The limits that apply unless the caller provides others.
    pub const DEFAULT: Self = Self {
        max_connections: 10_000,
        send_timeout: Duration::from_secs(60),
    };

    /// The maximum number of connections beyond the limit that stay open to receive their rejection.
    pub fn max_excess_connections(&self) -> usize {
        (self.max_connections / 8).clamp(16, 1_024)
    }
}

pub(super) struct ConnectionLimiter {
    limits: ConnectionLimits,
    permits: Arc<Semaphore>,
    close_idle: watch::Sender<()>,
    /// The connections beyond the limit; dropping a sender closes its connection. When the queue is full, the oldest is evicted,
    /// so that silent clients cannot lock health checks out.
    excess: VecDeque<oneshot::Sender<()>>,
    next_close_idle: Instant,
    next_warning: Instant,
}

/// The limiter's decision about one connection.
pub(super) enum ConnectionAdmission {
    Admitted(OwnedSemaphorePermit),
    Excess {
        permits: Arc<Semaphore>,
        evicted: oneshot::Receiver<()>,
    },
}

impl ConnectionLimiter {
    pub fn new(limits: ConnectionLimits, close_idle: watch::Sender<()>) -> Self {
        let permits = limits.max_connections.min(Semaphore::MAX_PERMITS);
        Self {
            limits,
            permits: Arc::new(Semaphore::new(permits)),
            close_idle,
            excess: VecDeque::new(),
            next_close_idle: Instant::now(),
            next_warning: Instant::now(),
        }
    }

    pub fn admit(&mut self) -> ConnectionAdmission {
        let now = Instant::now();
        // Idle connections make room before admission sheds any request.
        let is_nearly_full = self.permits.available_permits() <= self.limits.max_connections / 10;
        if is_nearly_full && now >= self.next_close_idle {
            self.next_close_idle = now + CLOSE_IDLE_INTERVAL;
            self.close_idle.send_replace(());
        }
        if let Ok(permit) = self.permits.clone().try_acquire_owned() {
            return ConnectionAdmission::Admitted(permit);
        }
        if now >= self.next_warning {
            self.next_warning = now + WARNING_INTERVAL;
            tracing::warn!(
                "max_connections ({}) is reached: idle connections are closed, and further clients get 503",
                self.limits.max_connections
            );
        }
        if self.excess.len() >= self.limits.max_excess_connections() {
            self.excess.pop_front();
        }
        let (eviction, evicted) = oneshot::channel();
        self.excess.push_back(eviction);
        ConnectionAdmission::Excess {
            permits: self.permits.clone(),
            evicted,
        }
    }
}

impl ConnectionAdmission {
    pub async fn serve<H: RequestHandler>(
        self,
        stream: TcpStream,
        peer: SocketAddr,
        handler: H,
        signals: ServerSignals,
    ) {
        let _permit = match self {
            Self::Admitted(permit) => permit,
            Self::Excess {
                permits,
                mut evicted,
            } => {
                let (permit, is_evicted) = tokio::select! {
                    permit = timeout(PERMIT_TIMEOUT, permits.acquire_owned()) => (permit.ok(), false),
                    _ = &mut evicted => (None, true),
                };
                let Some(Ok(permit)) = permit else {
                    let rejecting = Box::pin(reject(stream, peer, handler, signals));
                    // Poll the rejection first, so that a request that has already arrived gets its response even after an
                    // eviction. That needs no waiting.
                    return tokio::select! {
                        biased;
                        _ = timeout(EXCESS_TIMEOUT, rejecting) => {}
                        () = wait_for_eviction(evicted, is_evicted) => {}
                    };
                };
                permit
            }
        };
        let mut stream = stream;
        match client_address(&mut stream, peer, &signals).await {
            Ok(Some(client)) => serve(stream, client, handler, signals).await,
            Ok(None) => {
                let handler = RejectingHandler::new(handler, NO_PROXY_HEADER);
                let _ = timeout(
                    EXCESS_TIMEOUT,
                    Box::pin(serve(stream, peer, handler, signals)),
                )
                .await;
            }
            Err(error) => {
                tracing::debug!(%error, %peer, "a connection sent no valid PROXY protocol header")
            }
        }
    }
}

/// Returns the client's address. `None` if the peer is a load balancer that must send a PROXY protocol header, but did not.
async fn client_address(
    stream: &mut TcpStream,
    peer: SocketAddr,
    signals: &ServerSignals,
) -> io::Result<Option<SocketAddr>> {
    let is_balancer = is_in_networks(peer.ip(), &signals.settings.borrow().proxy_protocol_from);
    if is_balancer {
        Box::pin(read_client_address(stream, peer)).await
    } else {
        Ok(Some(peer))
    }
}

/// Serves one health check without a permit, and closes its connection.
pub(super) async fn serve_health_check<H: RequestHandler>(
    stream: TcpStream,
    peer: SocketAddr,
    handler: H,
    signals: ServerSignals,
) {
    let _ = timeout(EXCESS_TIMEOUT, reject(stream, peer, handler, signals)).await;
}

async fn reject<H: RequestHandler>(
    mut stream: TcpStream,
    peer: SocketAddr,
    handler: H,
    signals: ServerSignals,
) {
    if let Ok(client) = client_address(&mut stream, peer, &signals).await {
        let handler = RejectingHandler::new(handler, OVERLOADED);
        serve(stream, client.unwrap_or(peer), handler, signals).await;
    }
}

async fn wait_for_eviction(evicted: oneshot::Receiver<()>, is_evicted: bool) {
    if !is_evicted {
        let _ = evicted.await;
    }
    // Yield once before closing, because Tokio learns only between tasks that a new socket is readable.
    tokio::task::yield_now().await;
}
