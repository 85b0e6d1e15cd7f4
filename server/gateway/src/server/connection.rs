//! Serves one client connection, from its first byte until it closes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::{HeaderMap, Method, Request, Response, StatusCode};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use super::activity::ConnectionActivity;
use super::client_stream::ClientStream;
use super::large_heads::LargeHeadQueue;
use super::proxy_protocol::begins_with_header;
use super::session::Http1Session;
use super::{PortSettings, RequestHandler, ServerPhase, http2};
use crate::base::open_files::SocketGuard;
use crate::monitoring::statistics::NO_ROUTE;
use crate::protocol::header_values::is_event_stream;
use crate::protocol::http1::RequestParseError;
use crate::protocol::incoming::IncomingBody;
use crate::protocol::send_buffer;
use crate::protocol::upgrade::UpgradedConnection;
use crate::upstream::admission::Admission;

/// With the kernel's nine probes, a client that has vanished is noticed after 150 seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The connection is closed if the client does not finish its TLS handshake within this time.
const TLS_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(75);
/// Above 90 % of the connection limit, connections that have been idle for this long are closed to make room.
const IDLE_TIMEOUT_AT_LIMIT: Duration = Duration::from_secs(10);
/// How long an HTTP/2 client that has been idle for `IDLE_TIMEOUT_AT_LIMIT` gets to acknowledge the `GOAWAY`.
const IDLE_GOAWAY_TIMEOUT: Duration = Duration::from_secs(2);
/// The first byte that a TLS client sends.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;
/// The response to a plain HTTP request on a TLS port. Go's server sends the same.
const TLS_REQUIRED_RESPONSE: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// The notifications that a connection receives from its server.
#[derive(Clone)]
pub(super) struct ServerSignals {
    pub(super) phase: watch::Receiver<ServerPhase>,
    pub(super) settings: watch::Receiver<Arc<PortSettings>>,
    /// Signals that the connection limit is near, so that idle connections should close.
    pub(super) close_idle: watch::Receiver<()>,
    pub(super) send_timeout: Duration,
}

pub(super) struct ClientConnection<H> {
    handler: H,
    peer: SocketAddr,
    pub(super) activity: Arc<ConnectionActivity>,
    pub(super) send_timeout: Duration,
    /// The port's current settings. `initial_settings` are those under which this connection was accepted.
    pub(super) settings: watch::Receiver<Arc<PortSettings>>,
    pub(super) initial_settings: Arc<PortSettings>,
    /// Whether the connection closes after its next response.
    closes_after_response: AtomicBool,
    /// Whether the connection is closing, and must not wait for another request.
    is_closing: AtomicBool,
    /// Cancelled when the connection is closing or its client may no longer be trusted, to end streams that would never end by themselves.
    pub(super) closing: CancellationToken,
    /// Requests a graceful close. HTTP/2 needs this, because its responses cannot carry `Connection: close`.
    pub(super) close_requested: Notify,
    pub(super) large_heads: LargeHeadQueue,
}

impl<H: RequestHandler> ClientConnection<H> {
    pub(super) fn handle(
        &self,
        request: Request<IncomingBody>,
    ) -> io::Result<impl Future<Output = Response<H::Body>>> {
        if !self.meets_tls_requirements() {
            return Err(io::Error::other(
                "its connection is from before the port's TLS changed",
            ));
        }
        Ok(self.handler.handle(request, self.peer))
    }

    /// Rollouts must see the rejections that a configuration can cause: by `max_header_bytes`, or by turning `tls` or `use_h2c` off.
    /// Of other malformed requests, only a PROXY protocol header is counted.
    pub(super) fn record_rejected_head(&self, error: RequestParseError, unread: &[u8]) {
        if error == RequestParseError::TooLarge {
            let method = unread.split(|byte| *byte == b' ').next();
            let method = str::from_utf8(method.unwrap_or_default()).unwrap_or_default();
            self.record_rejection(method, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        } else if error == RequestParseError::UnsupportedVersion
            || unread.first() == Some(&TLS_HANDSHAKE_RECORD)
        {
            self.record_rejection("", StatusCode::BAD_REQUEST);
        } else {
            self.record_unexpected_proxy_header(unread);
        }
    }

    /// A balancer that sends the PROXY protocol unasked locks out all its clients, so its requests are counted too.
    #[cold]
    pub(super) fn record_unexpected_proxy_header(&self, malformed: &[u8]) {
        if begins_with_header(malformed) {
            self.record_rejection("", StatusCode::BAD_REQUEST);
        }
    }

    pub(super) fn record_rejection(&self, method: &str, status: StatusCode) {
        let statistics = self.handler.statistics();
        statistics.record_request(NO_ROUTE, method, status.as_u16(), Duration::ZERO, 0);
    }

    /// Whether the connection still meets the port's TLS requirements. A client that connected without a certificate is no longer
    /// served once the port requires one.
    fn meets_tls_requirements(&self) -> bool {
        let current = self.settings.borrow();
        Arc::ptr_eq(&current, &self.initial_settings)
            || current.admits_clients_of(&self.initial_settings)
    }

    /// Whether the connection closes after its next response.
    pub(super) fn closes_after_response(&self) -> bool {
        self.is_closing()
            || self.closes_after_response.load(Ordering::Relaxed)
            || self.handler.is_draining()
    }

    pub(super) fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Relaxed)
    }
}

/// Serves one connection until it closes or the server is dropped.
pub(super) async fn serve<H: RequestHandler>(
    stream: TcpStream,
    peer: SocketAddr,
    handler: H,
    mut signals: ServerSignals,
) {
    let _open = handler.statistics().record_connection();
    let _client = handler.admission().map(Admission::count_client);
    let _socket = SocketGuard::new();
    if let Err(error) = configure_socket(&stream) {
        tracing::debug!(%error, %peer, "the options of a client connection cannot be set");
    }
    let settings = signals.settings.borrow_and_update().clone();
    let client = Arc::new(ClientConnection {
        handler,
        peer,
        activity: ConnectionActivity::new(),
        send_timeout: signals.send_timeout,
        settings: signals.settings.clone(),
        initial_settings: settings.clone(),
        closes_after_response: AtomicBool::new(false),
        is_closing: AtomicBool::new(false),
        closing: CancellationToken::new(),
        close_requested: Notify::new(),
        large_heads: LargeHeadQueue::default(),
    });
    // Each protocol's future is boxed, so that a connection has the memory of its own protocol only.
    if let Some(tls) = &settings.tls {
        return Box::pin(serve_tls(stream, &tls.config, client, &settings, signals)).await;
    }
    let is_http2 = if settings.h2c {
        Box::pin(detect_http2(&stream, &client, &settings, &mut signals)).await
    } else {
        Some(false)
    };
    match is_http2 {
        Some(true) => Box::pin(http2::serve(stream, client, &settings, signals)).await,
        Some(false) => Box::pin(serve_http1(stream, client, &settings, signals)).await,
        None => {}
    }
}

async fn serve_tls<H: RequestHandler>(
    stream: TcpStream,
    config: &Arc<rustls::ServerConfig>,
    client: Arc<ClientConnection<H>>,
    settings: &PortSettings,
    mut signals: ServerSignals,
) {
    let peer = client.peer;
    let handshake = tokio::time::timeout(TLS_HANDSHAKE_TIMEOUT, handshake(stream, config));
    let stream = tokio::select! {
        stream = handshake => stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
        _ = wait_for_close_signal(&client, settings, &mut signals) => return,
    };
    match stream {
        Ok(stream) if stream.get_ref().1.alpn_protocol() == Some(b"h2") => {
            http2::serve(stream, client, settings, signals).await;
        }
        Ok(stream) => serve_http1(stream, client, settings, signals).await,
        Err(error) => {
            tracing::debug!(%error, %peer, "a TLS handshake failed");
            // Count the failure, because rollouts must notice a version that locks clients out. A probe that only connects and
            // closes is not counted.
            if error.kind() == io::ErrorKind::InvalidData {
                client.record_rejection("", StatusCode::BAD_REQUEST);
            }
        }
    }
}

async fn handshake(
    mut stream: TcpStream,
    config: &Arc<rustls::ServerConfig>,
) -> io::Result<tokio_rustls::server::TlsStream<TcpStream>> {
    let mut first = [0];
    stream.peek(&mut first).await?;
    if first[0].is_ascii_uppercase() {
        stream.write_all(TLS_REQUIRED_RESPONSE).await?;
        stream.shutdown().await?;
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it speaks plain HTTP",
        ));
    }
    TlsAcceptor::from(config.clone()).accept(stream).await
}

/// Whether a client speaks HTTP/2 with prior knowledge; `None` if it sends nothing in time. Clients write the preface
/// (`PRI * HTTP/2.0`) in one piece, so a shorter beginning is left to HTTP/1 and its deadlines.
async fn detect_http2<H: RequestHandler>(
    stream: &TcpStream,
    client: &ClientConnection<H>,
    settings: &PortSettings,
    signals: &mut ServerSignals,
) -> Option<bool> {
    let mut first = [0; 3];
    let head_timeout = settings.timeouts.head.unwrap_or(Duration::MAX);
    let length = tokio::select! {
        biased;
        peeked = tokio::time::timeout(head_timeout, stream.peek(&mut first)) => peeked.ok()?.ok()?,
        _ = wait_for_close_signal(client, settings, signals) => return None,
    };
    Some(first[..length] == *b"PRI")
}

fn configure_socket(stream: &TcpStream) -> io::Result<()> {
    // Disable Nagle's algorithm, so that a small response does not wait for the acknowledgement of the previous one.
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_INTERVAL)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    send_buffer::limit_unsent(stream)
}

async fn serve_http1<H, S>(
    stream: S,
    client: Arc<ClientConnection<H>>,
    settings: &PortSettings,
    mut signals: ServerSignals,
) where
    H: RequestHandler,
    S: ClientStream,
{
    let mut session = Http1Session::new(stream, &client);
    let begin_close = || client.is_closing.store(true, Ordering::Relaxed);
    let has_ended = {
        let serving = std::pin::pin!(session.run(&client));
        drive(serving, |_| begin_close(), &client, settings, &mut signals).await
    };
    // If the server has been dropped, drop the connection at once instead of closing it gracefully.
    if !has_ended {
        return;
    }
    let Some(task) = session.upgrade.take() else {
        return session.close().await;
    };
    let upgraded = UpgradedConnection {
        stream: Box::new(session.stream),
        buffer: session.read_buffer,
        socket: None,
    };
    let _busy = client.activity.begin_request();
    let mut serving = task(upgraded, client.closing.clone()).map(io::Result::Ok);
    Box::pin(drive(
        Pin::new(&mut serving),
        |_| begin_close(),
        &client,
        settings,
        &mut signals,
    ))
    .await;
}

/// Whether a response is an event stream that continues until its connection must close. A stream for a method other than GET,
/// such as a language model's reply, does not count: it ends by itself, and its client cannot resume it.
pub(super) fn is_endless_stream(method: &Method, headers: &HeaderMap, length: Option<u64>) -> bool {
    length.is_none() && method == Method::GET && is_event_stream(headers)
}

/// Drives the connection until it ends, and starts a graceful close when one is due. Returns false if the connection was
/// abandoned first, because the server was dropped or the close timed out.
pub(super) async fn drive<H, C, E>(
    mut connection: Pin<&mut C>,
    begin_close: impl FnOnce(Pin<&mut C>),
    client: &ClientConnection<H>,
    settings: &PortSettings,
    signals: &mut ServerSignals,
) -> bool
where
    H: RequestHandler,
    C: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let log_result = |result: Result<(), E>| {
        if let Err(error) = result {
            tracing::debug!(%error, peer = %client.peer, "a client connection ended early");
        }
        true
    };
    // `FuturesUnordered` polls this future only when it has been woken itself, so it adds no cost to requests.
    let mut close_signal: FuturesUnordered<_> =
        [wait_for_close_signal(client, settings, signals).boxed()]
            .into_iter()
            .collect();
    let is_graceful = tokio::select! {
        biased;
        result = connection.as_mut() => return log_result(result),
        signal = close_signal.next() => signal == Some(true),
    };
    drop(close_signal);
    if !is_graceful {
        return false;
    }
    // A client that was active recently may still be reading the end of a response. Others may have vanished.
    let is_long_idle = client.activity.idle_time() >= IDLE_TIMEOUT_AT_LIMIT;
    begin_close(connection.as_mut());
    client.closing.cancel();
    let server_dropped = async { while signals.phase.changed().await.is_ok() {} };
    tokio::select! {
        result = connection => log_result(result),
        () = server_dropped => false,
        // HTTP/2 waits for the client to acknowledge the shutdown, so this wait needs a timeout.
        () = async {
            if is_long_idle {
                tokio::time::sleep(IDLE_GOAWAY_TIMEOUT).await;
                if client.activity.idle_time() >= IDLE_TIMEOUT_AT_LIMIT {
                    return;
                }
            }
            client.activity.touch();
            client.activity.wait_until_idle_for(Some(client.send_timeout)).await;
        } => false,
    }
}

/// Waits until the connection must close. Returns true for a graceful close, and false for an immediate one because the server
/// has been dropped.
async fn wait_for_close_signal<H: RequestHandler>(
    client: &ClientConnection<H>,
    settings: &PortSettings,
    signals: &mut ServerSignals,
) -> bool {
    let idle = client.activity.wait_until_idle_for(settings.idle_timeout);
    tokio::pin!(idle);
    // Also handle a phase change that happened before this connection began to watch.
    signals.phase.mark_changed();
    loop {
        let must_close = tokio::select! {
            changed = signals.phase.changed() => {
                if changed.is_err() {
                    return false;
                }
                let phase = *signals.phase.borrow_and_update();
                if phase != ServerPhase::Serving {
                    client.closes_after_response.store(true, Ordering::Relaxed);
                }
                phase == ServerPhase::Closing
            }
            Ok(()) = signals.settings.changed() => {
                let current = signals.settings.borrow_and_update();
                // The connection closes after its next response, which a WebSocket or an event stream would delay for ever.
                if !current.has_all_cas_of(settings) {
                    client.closing.cancel();
                }
                !current.admits_clients_of(settings)
            }
            Ok(()) = signals.close_idle.changed() => client.activity.idle_time() >= IDLE_TIMEOUT_AT_LIMIT,
            () = idle.as_mut() => true,
            () = client.close_requested.notified() => true,
        };
        if must_close {
            return true;
        }
    }
}
