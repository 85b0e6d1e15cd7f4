//! One client's connection, from its first byte to its end.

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

use super::activity::Activity;
use super::client_stream::ClientStream;
use super::session::Session;
use super::{Handler, Incoming, Port, Stage, UpgradedConnection, http2};
use crate::header_values::is_event_stream;
use crate::http1::Flaw;
use crate::send_buffer;
use crate::statistics::NO_ROUTE;

/// With the kernel's nine probes, a client that has vanished is noticed after 150 seconds.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// A client that does not finish its TLS handshake is given up.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(75);
/// How long a connection may have been idle where others wait for its place.
const IDLE_IN_A_CROWD: Duration = Duration::from_secs(10);
/// The first byte that a TLS client sends.
const TLS_HANDSHAKE_RECORD: u8 = 0x16;
/// As Go's server answers.
const NO_TLS: &[u8] =
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// What a connection hears from its server.
#[derive(Clone)]
pub(super) struct Signals {
    pub(super) stage: watch::Receiver<Stage>,
    pub(super) port: watch::Receiver<Arc<Port>>,
    /// Others wait for a place.
    pub(super) crowd: watch::Receiver<()>,
    pub(super) send_timeout: Duration,
}

pub(super) struct Client<H> {
    handler: H,
    peer: SocketAddr,
    pub(super) activity: Arc<Activity>,
    pub(super) send_timeout: Duration,
    /// How the port is served at the moment, and how this connection was let in.
    pub(super) port: watch::Receiver<Arc<Port>>,
    pub(super) let_in: Arc<Port>,
    /// The next answer is the last one.
    is_ending: AtomicBool,
    /// There is to be no other request.
    is_over: AtomicBool,
    /// The same, for streams that would never end by themselves.
    pub(super) closing: CancellationToken,
    /// An answer over HTTP/2 cannot say that it is the last one.
    pub(super) end: Notify,
}

impl<H: Handler> Client<H> {
    pub(super) async fn answer(&self, request: Request<Incoming>) -> io::Result<Response<H::Body>> {
        if !self.may_ask() {
            return Err(io::Error::other(
                "its connection is from before the port's TLS changed",
            ));
        }
        Ok(self.handler.handle(request, self.peer).await)
    }

    /// Rollouts must see the rejections that a configuration can cause: by `max_header_bytes`, or by turning `tls` or `use_h2c` off.
    /// Other malformed requests are not counted.
    pub(super) fn record_rejected_head(&self, error: Flaw, unread: &[u8]) {
        if error == Flaw::TooLarge {
            let method = unread.split(|byte| *byte == b' ').next();
            let method = str::from_utf8(method.unwrap_or_default()).unwrap_or_default();
            self.record_rejection(method, StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
        } else if error == Flaw::Version || unread.first() == Some(&TLS_HANDSHAKE_RECORD) {
            self.record_rejection("", StatusCode::BAD_REQUEST);
        }
    }

    fn record_rejection(&self, method: &str, status: StatusCode) {
        let statistics = self.handler.statistics();
        statistics.record_request(NO_ROUTE, method, status.as_u16(), Duration::ZERO, 0);
    }

    /// Whoever came in without a certificate gets nothing once the port asks for one.
    fn may_ask(&self) -> bool {
        let now = self.port.borrow();
        Arc::ptr_eq(&now, &self.let_in) || now.admits_clients_of(&self.let_in)
    }

    /// Whether the next answer is the last one.
    pub(super) fn is_ending(&self) -> bool {
        self.is_over() || self.is_ending.load(Ordering::Relaxed) || self.handler.is_draining()
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

/// Serves one connection until its end, or that of the server.
pub(super) async fn serve<H: Handler>(
    stream: TcpStream,
    peer: SocketAddr,
    handler: H,
    mut signals: Signals,
) {
    let _open = handler.statistics().record_connection();
    if let Err(error) = configure(&stream) {
        tracing::debug!(%error, %peer, "the options of a client connection cannot be set");
    }
    let port = signals.port.borrow_and_update().clone();
    let client = Arc::new(Client {
        handler,
        peer,
        activity: Activity::new(),
        send_timeout: signals.send_timeout,
        port: signals.port.clone(),
        let_in: port.clone(),
        is_ending: AtomicBool::new(false),
        is_over: AtomicBool::new(false),
        closing: CancellationToken::new(),
        end: Notify::new(),
    });
    let Some(tls) = &port.tls else {
        let is_http2 = if port.h2c {
            detect_http2(&stream, &client, &port, &mut signals).await
        } else {
            Some(false)
        };
        return match is_http2 {
            Some(true) => http2::serve(stream, client, &port, signals).await,
            Some(false) => over_http1(stream, client, &port, signals).await,
            None => {}
        };
    };
    let handshake = tokio::time::timeout(HANDSHAKE_WITHIN, handshake(stream, &tls.config));
    let stream = tokio::select! {
        stream = handshake => stream.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())),
        _ = is_over(&client, &port, &mut signals) => return,
    };
    match stream {
        Ok(stream) if stream.get_ref().1.alpn_protocol() == Some(b"h2") => {
            http2::serve(stream, client, &port, signals).await;
        }
        Ok(stream) => over_http1(stream, client, &port, signals).await,
        Err(error) => {
            tracing::debug!(%error, %peer, "a TLS handshake failed");
            // Rollouts must see a version that locks clients out. A probe that only connects and closes is no such client.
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
        stream.write_all(NO_TLS).await?;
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
async fn detect_http2<H: Handler>(
    stream: &TcpStream,
    client: &Client<H>,
    port: &Port,
    signals: &mut Signals,
) -> Option<bool> {
    let mut first = [0; 3];
    let head_timeout = port.limits.head.unwrap_or(Duration::MAX);
    let length = tokio::select! {
        biased;
        peeked = tokio::time::timeout(head_timeout, stream.peek(&mut first)) => peeked.ok()?.ok()?,
        _ = is_over(client, port, signals) => return None,
    };
    Some(first[..length] == *b"PRI")
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    // Small responses must not wait for the acknowledgement of the one before.
    stream.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_INTERVAL)
        .with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    send_buffer::limit_unsent(stream)
}

async fn over_http1<H, S>(stream: S, client: Arc<Client<H>>, port: &Port, mut signals: Signals)
where
    H: Handler,
    S: ClientStream,
{
    let mut session = Session::new(stream, &client);
    let ends_soon = || client.is_over.store(true, Ordering::Relaxed);
    let has_ended = {
        let serving = std::pin::pin!(session.run(&client));
        drive(serving, |_| ends_soon(), &client, port, &mut signals).await
    };
    // Nobody is kept from leaving once the server is gone.
    if !has_ended {
        return;
    }
    let Some(task) = session.upgrade.take() else {
        return session.close().await;
    };
    let upgraded = UpgradedConnection {
        stream: Box::new(session.stream),
        buffer: session.read,
    };
    let _busy = client.activity.begin();
    let mut serving = task(upgraded, client.closing.clone()).map(io::Result::Ok);
    Box::pin(drive(
        Pin::new(&mut serving),
        |_| ends_soon(),
        &client,
        port,
        &mut signals,
    ))
    .await;
}

/// Whether a response goes on until its connection must close. A stream for another method than GET, such as a model's reply,
/// ends by itself, and its client cannot resume it.
pub(super) fn is_endless(method: &Method, headers: &HeaderMap, length: Option<u64>) -> bool {
    length.is_none() && method == Method::GET && is_event_stream(headers)
}

/// Goes on until the connection ends, and has it end well when it is time. False when the server is gone before.
pub(super) async fn drive<H, C, E>(
    mut connection: Pin<&mut C>,
    end_soon: impl FnOnce(Pin<&mut C>),
    client: &Client<H>,
    port: &Port,
    signals: &mut Signals,
) -> bool
where
    H: Handler,
    C: Future<Output = Result<(), E>>,
    E: std::fmt::Display,
{
    let told = |ended: Result<(), E>| {
        if let Err(error) = ended {
            tracing::debug!(%error, peer = %client.peer, "a client connection ended early");
        }
        true
    };
    // Looked at when it has news only: requests do not pay for it.
    let mut news: FuturesUnordered<_> = [is_over(client, port, signals).boxed()]
        .into_iter()
        .collect();
    let is_served = tokio::select! {
        biased;
        ended = connection.as_mut() => return told(ended),
        over = news.next() => over == Some(true),
    };
    drop(news);
    if !is_served {
        return false;
    }
    end_soon(connection.as_mut());
    client.closing.cancel();
    let server_ends = async { while signals.stage.changed().await.is_ok() {} };
    tokio::select! {
        ended = connection => told(ended),
        () = server_ends => false,
        // HTTP/2 waits for the client to acknowledge the shutdown.
        () = async {
            client.activity.touch();
            client.activity.idle_for(Some(client.send_timeout)).await;
        } => false,
    }
}

/// Comes back when a connection is to end: well, or at once because the server is gone.
async fn is_over<H: Handler>(client: &Client<H>, port: &Port, signals: &mut Signals) -> bool {
    let idle = client.activity.idle_for(port.idle_within);
    tokio::pin!(idle);
    // What came before this connection listened.
    signals.stage.mark_changed();
    loop {
        let is_over = tokio::select! {
            changed = signals.stage.changed() => {
                if changed.is_err() {
                    return false;
                }
                let stage = *signals.stage.borrow_and_update();
                if stage != Stage::Serving {
                    client.is_ending.store(true, Ordering::Relaxed);
                }
                stage == Stage::Closing
            }
            Ok(()) = signals.port.changed() => !signals.port.borrow_and_update().admits_clients_of(port),
            Ok(()) = signals.crowd.changed() => client.activity.idle() >= IDLE_IN_A_CROWD,
            () = idle.as_mut() => true,
            () = client.end.notified() => true,
        };
        if is_over {
            return true;
        }
    }
}
