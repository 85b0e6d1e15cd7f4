use std::{
    io,
    net::SocketAddr,
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, mpsc},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;

use super::{CancellableStream, CertificateVerdict, ReloadableTls};
use crate::connection_limit::{ConnectionLimiter, ConnectionSlot};

/// A caller that has not proved itself by then is let go.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Handshakes at a time; further callers wait for their turn.
const MAX_CONCURRENT_HANDSHAKES: usize = 512;
/// Whoever has no certificate that counts comes to ask for one, which takes a moment.
const UNAUTHENTICATED_LIFETIME: Duration = Duration::from_secs(60);
/// Connections that the server has not taken yet.
const ACCEPT_QUEUE_CAPACITY: usize = 64;
/// When no connection can be accepted at all (too many files), the next attempt waits.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Refusals are said at most this often, so that nobody fills the log from outside.
const REJECTION_LOG_INTERVAL: Duration = Duration::from_secs(1);

/// Connections to `listener` whose handshakes are done, each by itself. `port` names it in the log, where refusals
/// stand. All break with `stop`.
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

/// Breaks the connection of a caller whose certificate proves nothing after a while, or when another one needs its place.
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
        // Who says nothing takes no place from who does.
        let mut first_byte = [0];
        let peek = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.peek(&mut first_byte));
        peek.await.ok()?.ok()?;
        let _permit = self.handshake_permits.acquire().await.ok()?;
        // The server's own setting does not reach connections that are handed to it.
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

    /// Whoever only hangs up (a port scan, a balancer's check) is not worth a line.
    fn log_rejection(&self, peer: SocketAddr, error: &io::Error) {
        let is_tls_error = error.get_ref().is_some_and(|it| it.is::<rustls::Error>());
        let mut last_logged = self
            .last_logged
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if is_tls_error && last_logged.is_none_or(|at| at.elapsed() >= REJECTION_LOG_INTERVAL) {
            *last_logged = Some(Instant::now());
            drop(last_logged);
            tracing::warn!("refused a connection from {peer} to {}: {error}", self.port);
        }
    }
}
