//! Serves a client's HTTP/2 connection through hyper, with the deadlines that HTTP/1 has.

mod head;
mod hpack;
mod request_body;
mod transcoded_stream;
mod transcoder;

pub use transcoder::{HeadTranscoder, TranscodeStep};

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_LENGTH, COOKIE, HOST, HeaderValue, RETRY_AFTER};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{Either, Empty};
use hyper::body::{Body, Frame, SizeHint};
use hyper::rt::Executor;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep, sleep_until};
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::activity::ActiveRequestGuard;
use super::connection::{ClientConnection, ServerSignals, drive, is_endless_stream};
use super::large_heads::MAX_ORDINARY_HEAD_BYTES;
use super::session::start_write_timeout;
use super::{PortSettings, RequestHandler};
use crate::base::memory_budget::MemoryReservation;
use crate::protocol::incoming::{BodyDeadlines, IncomingBody};
use request_body::{ConnectionUploads, Http2RequestBody};
use transcoded_stream::TranscodedStream;

/// The maximum number of concurrent streams on a connection, as in Go.
const MAX_STREAMS: u32 = 250;
/// The resets that we send for a client's errors are limited, because they queue up for a client that does not read
/// (RUSTSEC-2024-0003). Late data of an abandoned upload counts as such an error, so this must be well above
/// [`request_body::MAX_ABANDONED_UPLOADS`] and [`MAX_UNACCEPTED_STREAMS`].
const MAX_ERROR_RESETS: usize = 4_096;
/// After this many streams that were malformed, refused or cancelled before they reached the handler, a connection is shut down
/// gracefully, so that it does not reach [`MAX_ERROR_RESETS`].
const MAX_UNACCEPTED_STREAMS: usize = 1_000;
/// Body frames are split at this size. hyper would queue a larger frame whole and end the stream's task, after which no deadline
/// could apply.
const MAX_FRAME_BYTES: usize = 64 * 1024;

tokio::task_local! {
    /// The deadline at which this task's stream is reset. The response body sets it, but cannot enforce it, because the body is
    /// not polled while the client's flow-control window is closed.
    static SEND_DEADLINE: Cell<Option<Instant>>;
}

pub(super) async fn serve<H, S>(
    stream: S,
    client: Arc<ClientConnection<H>>,
    settings: &PortSettings,
    mut signals: ServerSignals,
) where
    H: RequestHandler,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let uploads = Arc::new(ConnectionUploads::default());
    let unaccepted_streams = AtomicUsize::new(0);
    let stream = TranscodedStream::new(stream, settings.max_head_bytes, || {
        if unaccepted_streams.fetch_add(1, Ordering::Relaxed) >= MAX_UNACCEPTED_STREAMS {
            client.close_requested.notify_one();
        }
    });
    let service = service_fn(|request| {
        unaccepted_streams.fetch_sub(1, Ordering::Relaxed);
        respond(client.clone(), uploads.clone(), request)
    });
    let max_head_bytes = u32::try_from(settings.max_head_bytes).unwrap_or(u32::MAX);
    let executor = StreamExecutor {
        write_timeout: settings.timeouts.response,
    };
    let connection = http2::Builder::new(executor)
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        // A client may cancel all of its streams at once, as a browser does when it leaves a page.
        .max_pending_accept_reset_streams(MAX_STREAMS as usize)
        .max_local_error_reset_streams(MAX_ERROR_RESETS)
        .max_header_list_size(max_head_bytes)
        .max_frame_size(transcoder::MAX_PAYLOAD_BYTES as u32)
        .max_send_buf_size(MAX_FRAME_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let shut_down = |connection: Pin<&mut _>| http2::Connection::graceful_shutdown(connection);
    // Close the connection when the port's settings change: its limits cannot be updated, and a graceful GOAWAY loses no request.
    let end_when_outdated = async {
        let mut changes = client.settings.clone();
        if changes
            .wait_for(|it| !it.is_equivalent_to(settings))
            .await
            .is_ok()
        {
            client.close_requested.notify_one();
        }
        std::future::pending::<()>().await;
    };
    let connection = pin!(connection);
    tokio::select! {
        _ = drive(connection, shut_down, &client, settings, &mut signals) => {}
        () = end_when_outdated => {}
    }
}

/// Runs each stream in a task. Dropping a stream's future resets it.
#[derive(Clone, Copy)]
struct StreamExecutor {
    write_timeout: Option<Duration>,
}

impl<F: Future + Send + 'static> Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        let running = run_until_deadline(stream, self.write_timeout);
        tokio::spawn(SEND_DEADLINE.scope(Cell::new(None), running));
    }
}

async fn run_until_deadline(stream: impl Future, write_timeout: Option<Duration>) {
    let mut stream = pin!(stream);
    let mut write_deadline = None;
    let mut timer: Option<Pin<Box<Sleep>>> = None;
    poll_fn(|cx| {
        if stream.as_mut().poll(cx).is_ready() {
            return Poll::Ready(());
        }
        start_write_timeout(&mut write_deadline, write_timeout);
        let deadlines = [write_deadline, SEND_DEADLINE.with(Cell::get)];
        let Some(deadline) = deadlines.into_iter().flatten().min() else {
            return Poll::Pending;
        };
        let timer = timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer.as_mut().reset(deadline);
        timer.as_mut().poll(cx)
    })
    .await;
}

async fn respond<H: RequestHandler>(
    client: Arc<ClientConnection<H>>,
    uploads: Arc<ConnectionUploads>,
    request: Request<hyper::body::Incoming>,
) -> io::Result<Response<Either<Http2ResponseBody<H::Body>, Empty<Bytes>>>> {
    let busy = client.activity.begin_request();
    // One connection may have hundreds of large heads.
    let head_bytes: usize = request.headers().values().map(HeaderValue::len).sum();
    let head_memory = MemoryReservation::try_new(head_bytes);
    let overloaded = head_memory
        .is_err()
        .then_some(StatusCode::SERVICE_UNAVAILABLE);
    let rejection = head::rejection_status(request.headers()).or(overloaded);
    let target_bytes = request
        .uri()
        .path_and_query()
        .map_or(0, |it| it.as_str().len());
    if rejection.is_none() && head_bytes + target_bytes > MAX_ORDINARY_HEAD_BYTES {
        Box::pin(client.large_heads.wait_for_turn()).await;
    }
    let mut request = request.map(|body| {
        if body.is_end_stream() {
            return IncomingBody::Empty;
        }
        let read_deadline = client
            .initial_settings
            .timeouts
            .request
            .map(|it| Instant::now() + it);
        let deadlines = BodyDeadlines::new(read_deadline, client.send_timeout);
        let body = Http2RequestBody::new(body, deadlines, uploads.clone());
        IncomingBody::Wrapped(Box::new(body))
    });
    if let Some(status) = rejection {
        if status == StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE {
            client.record_rejection(request.method().as_str(), status);
        }
        request_close_if_due(&client, &uploads);
        let mut response = Response::new(Either::Right(Empty::new()));
        *response.status_mut() = status;
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        return Ok(response);
    }
    set_host_header(&mut request);
    join_cookies(&mut request);
    let method = request.method().clone();
    let mut response = client.handle(request)?.await;
    let has_body = !omit_body(&method, &mut response);
    let is_endless = is_endless_stream(
        &method,
        response.headers(),
        response.body().size_hint().exact(),
    );
    request_close_if_due(&client, &uploads);
    let response = response.map(|inner| Http2ResponseBody {
        deadline: H::deadline(&inner),
        inner,
        has_body,
        unsent: Bytes::new(),
        closing: is_endless.then(|| Box::pin(client.closing.clone().cancelled_owned())),
        send_timeout: client.send_timeout,
        _busy: busy,
    });
    response.body().reset_send_deadline();
    Ok(response.map(Either::Left))
}

fn request_close_if_due<H: RequestHandler>(
    client: &ClientConnection<H>,
    uploads: &ConnectionUploads,
) {
    if client.closes_after_response() || uploads.are_too_many_abandoned() {
        client.close_requested.notify_one();
    }
}

/// Returns whether a response must go without its body, which hyper would send. A response to HEAD keeps its length.
fn omit_body<B: Body>(method: &Method, response: &mut Response<B>) -> bool {
    let is_bodiless = matches!(response.status().as_u16(), 204 | 304);
    if response.status() == StatusCode::NO_CONTENT {
        response.headers_mut().remove(CONTENT_LENGTH);
    }
    if method == Method::HEAD
        && !is_bodiless
        && let Some(length @ 1..) = response.body().size_hint().exact()
    {
        let headers = response.headers_mut();
        headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    is_bodiless || method == Method::HEAD
}

/// A response body that marks its connection as busy until it has been sent or dropped.
struct Http2ResponseBody<B> {
    inner: B,
    has_body: bool,
    /// The rest of a large frame.
    unsent: Bytes,
    /// Resolves when the connection is closing, to end an event stream that would otherwise never end.
    closing: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
    deadline: Option<Instant>,
    send_timeout: Duration,
    _busy: ActiveRequestGuard,
}

impl<B> Http2ResponseBody<B> {
    fn reset_send_deadline(&self) {
        let stall_deadline = Instant::now() + self.send_timeout;
        set_send_deadline(Some(
            self.deadline
                .map_or(stall_deadline, |it| it.min(stall_deadline)),
        ));
    }
}

fn set_send_deadline(deadline: Option<Instant>) {
    let _ = SEND_DEADLINE.try_with(|it| it.set(deadline));
}

impl<B: Body<Data = Bytes> + Unpin> Body for Http2ResponseBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.unsent.is_empty() {
            set_send_deadline(None);
            if self
                .closing
                .as_mut()
                .is_some_and(|it| it.as_mut().poll(cx).is_ready())
            {
                return Poll::Ready(None);
            }
            let Some(frame) = ready!(Pin::new(&mut self.inner).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) => self.unsent = data,
                Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
            }
        }
        self.reset_send_deadline();
        let length = self.unsent.len().min(MAX_FRAME_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.unsent.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        !self.has_body || (self.unsent.is_empty() && self.inner.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.inner.size_hint().exact();
        let exact = exact.map(|it| it + self.unsent.len() as u64);
        exact.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

/// Sets `Host` from `:authority`, because an HTTP/2 request need not have a `Host` header.
fn set_host_header(request: &mut Request<IncomingBody>) {
    let host = request.uri().authority();
    let host = host.and_then(|host| HeaderValue::from_str(host.as_str()).ok());
    if let Some(host) = host {
        request.headers_mut().insert(HOST, host);
    }
}

/// Joins all `Cookie` headers into one, as HTTP/1 requires. HTTP/2 may send each cookie in a separate field (RFC 9113, 8.2.3).
fn join_cookies(request: &mut Request<IncomingBody>) {
    let lines = request.headers().get_all(COOKIE).iter();
    let lines: Vec<&[u8]> = lines.map(HeaderValue::as_bytes).collect();
    if lines.len() > 1
        && let Ok(joined) = HeaderValue::from_bytes(&lines.join(&b"; "[..]))
    {
        request.headers_mut().insert(COOKIE, joined);
    }
}
