//! Accepts TLS connections, with limits on handshakes and on unauthenticated clients.

use std::{
    io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use krakend_system::connection_limit::{ConnectionLimiter, ConnectionSlot};
use parking_lot::Mutex;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{CancellableStream, CertificateVerdict, ReloadableTls};

/// A client that has not completed the handshake within this time is disconnected.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of concurrent handshakes. Further clients wait.
const MAX_CONCURRENT_HANDSHAKES: usize = 512;
/// How long a client without a trusted certificate may stay connected. Such a client only connects to request a certificate,
/// which is quick.
const UNAUTHENTICATED_LIFETIME: Duration = Duration::from_secs(60);
/// The maximum number of established connections that wait for the server to pick them up.
const ACCEPT_QUEUE_CAPACITY: usize = 64;
/// The delay after `accept` fails, for example because there are too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Rejected handshakes are logged at most this often, so that remote clients cannot flood the log.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Returns a stream of the connections to `listener` that completed the TLS handshake. Each handshake runs in its own task.
/// `port` names the listener when a rejection is logged. Cancelling `stop` aborts all connections.
pub fn accept(
    listener: TcpListener,
    tls: ReloadableTls,
    port: &'static str,
    stop: CancellationToken,
) -> ReceiverStream<io::Result<TlsStream<CancellableStream>>> {
    let (sender, connections) = mpsc::channel(ACCEPT_QUEUE_CAPACITY);
    let handshaker = Arc::new(TlsHandshaker {
        tls,
        port,
        stop,
        handshake_permits: Semaphore::new(MAX_CONCURRENT_HANDSHAKES),
        last_logged: Mutex::default(),
    });
    let limiter = ConnectionLimiter::from_open_file_limit();
    tokio::spawn(async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                () = sender.closed() => return,
            };
            let Ok((stream, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            let (handshaker, sender, slot) = (handshaker.clone(), sender.clone(), limiter.admit());
            tokio::spawn(async move {
                let handshake = handshaker.handshake(stream, peer, &slot);
                let stream = tokio::select! {
                    stream = handshake => stream,
                    () = slot.evicted() => None,
                };
                if let Some(stream) = stream {
                    let _ = sender.send(Ok(stream)).await;
                }
            });
        }
    });
    ReceiverStream::new(connections)
}

/// Aborts the connection of a client without a trusted certificate after `UNAUTHENTICATED_LIFETIME`, or earlier if it is evicted.
async fn expire_unauthenticated(slot: Arc<ConnectionSlot>, connection: CancellationToken) {
    tokio::select! {
        () = tokio::time::sleep(UNAUTHENTICATED_LIFETIME) => {}
        () = slot.evicted() => {}
        () = connection.cancelled() => {}
    }
    connection.cancel();
}

struct TlsHandshaker {
    tls: ReloadableTls,
    port: &'static str,
    stop: CancellationToken,
    handshake_permits: Semaphore,
    last_logged: Mutex<Option<Instant>>,
}

impl TlsHandshaker {
    async fn handshake(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        slot: &Arc<ConnectionSlot>,
    ) -> Option<TlsStream<CancellableStream>> {
        // Wait for the first byte before taking a permit, so that silent clients cannot block the handshakes of others.
        let mut first_byte = [0];
        let peek = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first_byte));
        peek.await.ok()?.ok()?;
        let _permit = self.handshake_permits.acquire().await.ok()?;
        // The gRPC server's own `TCP_NODELAY` setting does not apply to connections that are accepted for it.
        stream.set_nodelay(true).ok()?;
        let cancel = self.stop.child_token();
        let stream = CancellableStream::new(stream, cancel.clone());
        let handshake = TlsAcceptor::from(self.tls.server()).accept(stream);
        match tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await {
            Ok(Ok(stream)) => {
                let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
                match self.tls.verify_client(chain) {
                    CertificateVerdict::Trusted { .. } => slot.exempt_from_limit(),
                    _ => drop(tokio::spawn(expire_unauthenticated(
                        slot.clone(),
                        cancel.clone(),
                    ))),
                }
                self.tls.track_connection(chain.to_vec(), cancel);
                Some(stream)
            }
            Ok(Err(error)) => {
                self.log_rejection(peer, &error);
                None
            }
            Err(_) => None,
        }
    }

    /// Logs a failed handshake, with a rate limit. Clients that merely disconnect (port scans, load balancer checks) are not
    /// logged.
    fn log_rejection(&self, peer: SocketAddr, error: &io::Error) {
        let is_tls_error = error.get_ref().is_some_and(|it| it.is::<rustls::Error>());
        let mut last_logged = self.last_logged.lock();
        if is_tls_error && last_logged.is_none_or(|at| at.elapsed() >= REJECTION_LOG_INTERVAL) {
            *last_logged = Some(Instant::now());
            drop(last_logged);
            tracing::warn!("refused a connection from {peer} to {}: {error}", self.port);
        }
    }
}
