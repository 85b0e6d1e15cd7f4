//! Serves a client's HTTP/1 connection, one request after the other.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf, BytesMut};
use http::Request;
use hyper::body::Body;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::watch;
use tokio::time::{Instant, Sleep};

use super::RequestHandler;
use super::activity::ConnectionActivity;
use super::body_reader::RequestBodyReader;
use super::client_stream::ClientStream;
use super::connection::{ClientConnection, is_endless_stream};
use super::half_close::HalfCloseProbe;
use super::large_heads::MAX_ORDINARY_HEAD_BYTES;
use super::settings::PortSettings;
use crate::base::event_loop;
use crate::base::memory_budget::MemoryReservation;
use crate::base::yield_budget::YieldBudget;
use crate::protocol::http1::{
    self, BodyFraming, BodyWriter, RequestHead, RequestParseError, WriteBuffer,
};
use crate::protocol::incoming::{BodyDeadlines, NewConnection};
use crate::protocol::upgrade::{OnUpgrade, UpgradeTask};

/// After this many requests that were already waiting to be read, a connection lets the others of its core run.
const MAX_PIPELINED_REQUESTS: usize = 8;
/// The timeout for a request head if the configuration sets none. It starts at the head's first byte, so it does not limit an
/// idle connection.
const DEFAULT_HEAD_TIMEOUT: Duration = Duration::from_secs(75);
const CLOSE_LINGER_TIMEOUT: Duration = Duration::from_millis(500);

/// The timeouts of a client's request. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ClientTimeouts {
    /// The timeout for reading a request head. If it is set, it starts for the first request when the connection opens, as in Go.
    pub(super) head: Option<Duration>,
    /// The timeout for reading a whole request, including its body.
    pub(super) request: Option<Duration>,
    /// The timeout from the end of the request head to the end of the response.
    pub(super) response: Option<Duration>,
}

/// Sets a request's write deadline, unless it is set already. Call this after polling the handler: the handler's own clock must
/// start first, or it could take a response that is cut off at the deadline for one that has ended in time.
pub(super) fn start_write_timeout(deadline: &mut Option<Instant>, timeout: Option<Duration>) {
    if deadline.is_none() {
        *deadline = timeout.map(|it| Instant::now() + it);
    }
}

pub(super) struct Http1Session<S> {
    pub(super) stream: S,
    /// Bytes that have been received but not yet parsed.
    pub(super) read_buffer: BytesMut,
    /// The offset in `read_buffer` at which the search for the end of the head resumes.
    scanned: usize,
    pub(super) write_buffer: WriteBuffer,
    timeouts: ClientTimeouts,
    max_head_bytes: usize,
    settings_changes: watch::Receiver<Arc<PortSettings>>,
    /// Whether the port's settings have changed since the connection was accepted.
    is_outdated: bool,
    activity: Arc<ConnectionActivity>,
    /// When the request that is being read began. For the first request, this can be the time at which the connection opened.
    request_started: Option<Instant>,
    /// The timer for the next deadline.
    timer: Option<Pin<Box<Sleep>>>,
    /// Whether the client may still be sending a request to which the gateway has already responded.
    has_unread_request: bool,
    /// Set while a response is being sent that ends by closing the connection. Only a reset can show an HTTP/1.0 client that such
    /// a response is incomplete.
    resets_on_close: bool,
    /// Whether the client has closed its sending side. It may still be reading.
    pub(super) is_read_closed: bool,
    /// The memory reserved for the head of the current request, if that is large.
    head_memory: MemoryReservation,
    /// The size of the latest complete head.
    head_bytes: usize,
    /// Takes the connection over once [`Http1Session::run`] has returned.
    pub(super) upgrade: Option<UpgradeTask>,
}

struct SendDeadlines {
    /// The time at which `write_timeout` expires.
    write_deadline: Option<Instant>,
    send_timeout: Duration,
    /// The total bytes written when the client last stopped reading, and the deadline by which it must resume.
    stalled: Option<(usize, Instant)>,
}

impl SendDeadlines {
    fn stall_deadline(&mut self, total_written: usize) -> Instant {
        self.stalled.take_if(|it| it.0 != total_written);
        let new_stall = || (total_written, Instant::now() + self.send_timeout);
        self.stalled.get_or_insert_with(new_stall).1
    }
}

impl<S> Http1Session<S> {
    /// Whether `deadline` has passed. If not, the task is woken when it does.
    pub(super) fn has_expired(&mut self, deadline: Option<Instant>, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = deadline else {
            self.timer = None;
            return false;
        };
        let timer = &mut self.timer;
        let timer = timer.get_or_insert_with(|| Box::pin(tokio::time::sleep_until(deadline)));
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        timer.as_mut().poll(cx).is_ready()
    }
}

impl<S: ClientStream> Http1Session<S> {
    pub(super) fn new<H>(stream: S, client: &ClientConnection<H>) -> Self {
        let settings = &client.initial_settings;
        Self {
            stream,
            read_buffer: BytesMut::new(),
            scanned: 0,
            write_buffer: WriteBuffer::default(),
            timeouts: settings.timeouts,
            max_head_bytes: settings.max_head_bytes,
            settings_changes: client.settings.clone(),
            is_outdated: false,
            activity: client.activity.clone(),
            request_started: settings.timeouts.head.map(|_| Instant::now()),
            timer: None,
            has_unread_request: false,
            resets_on_close: false,
            is_read_closed: false,
            head_memory: MemoryReservation::default(),
            head_bytes: 0,
            upgrade: None,
        }
    }

    /// Serves requests until the client disconnects or the connection must close.
    pub(super) async fn run<H: RequestHandler>(
        &mut self,
        client: &ClientConnection<H>,
    ) -> io::Result<()> {
        let mut is_first = true;
        let mut pipelined = YieldBudget::<MAX_PIPELINED_REQUESTS>::default();
        loop {
            let head = poll_fn(|cx| {
                ready!(pipelined.poll_proceed(cx));
                let polled = self.poll_head(client, cx);
                match polled {
                    Poll::Ready(_) => pipelined.consume(1),
                    Poll::Pending => pipelined = YieldBudget::default(),
                }
                polled
            });
            let head = head.await?;
            let mut head = match head {
                None => return Ok(()),
                Some(Ok(head)) => head,
                Some(Err(error)) => {
                    client.record_rejected_head(error, &self.read_buffer);
                    let rejecting = tokio::time::timeout(client.send_timeout, self.reject(error));
                    return rejecting.await?;
                }
            };
            if std::mem::take(&mut is_first) {
                head.parts.extensions.insert(NewConnection);
            }
            let _busy = self.activity.begin_request();
            if self.head_bytes > MAX_ORDINARY_HEAD_BYTES {
                Box::pin(client.large_heads.wait_for_turn()).await;
            }
            if !self.serve_request(client, head).await? {
                return Ok(());
            }
            self.head_memory = MemoryReservation::default();
            http1::release_if_large(&mut self.read_buffer);
        }
    }

    /// Reads the next request head. Returns `None` if there will be no further request.
    fn poll_head<H: RequestHandler>(
        &mut self,
        client: &ClientConnection<H>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Result<RequestHead, RequestParseError>>>> {
        self.update_limits(&client.initial_settings);
        loop {
            // Line breaks between requests are ignored.
            while let Some(b'\r' | b'\n') = self.read_buffer.first() {
                self.read_buffer.advance(1);
                self.scanned = 0;
            }
            // Reject binary data such as a TLS handshake at once, because the end of the line may never arrive.
            if self
                .read_buffer
                .first()
                .is_some_and(|byte| !byte.is_ascii_graphic())
            {
                return Poll::Ready(Ok(Some(Err(RequestParseError::Malformed))));
            }
            let end = http1::end_of_head(&self.read_buffer, &mut self.scanned);
            if end.unwrap_or(self.read_buffer.len()) > self.max_head_bytes {
                return Poll::Ready(Ok(Some(Err(RequestParseError::TooLarge))));
            }
            if let Some(end) = end {
                let head = self.read_buffer.split_to(end).freeze();
                (self.scanned, self.head_bytes) = (0, end);
                let request = http1::parse_request(&head);
                if request.is_err() {
                    client.record_unexpected_proxy_header(&head);
                }
                return Poll::Ready(Ok(Some(request)));
            }
            if self.head_memory.grow_to(self.read_buffer.len()).is_err() {
                return Poll::Ready(Ok(Some(Err(RequestParseError::Overloaded))));
            }
            if self.read_buffer.is_empty() && client.is_closing() {
                return Poll::Ready(Ok(None));
            }
            match http1::poll_fill(
                &mut self.stream,
                &mut self.read_buffer,
                http1::HEAD_BUFFER_BYTES,
                cx,
            ) {
                Poll::Ready(Ok(0)) if self.read_buffer.is_empty() => return Poll::Ready(Ok(None)),
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(ErrorKind::UnexpectedEof.into())),
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(error)) => return Poll::Ready(Err(error)),
                Poll::Pending => return self.poll_head_timeout(cx),
            }
        }
    }

    /// Gives the next request the limits of the configuration that serves it.
    fn update_limits(&mut self, initial_settings: &PortSettings) {
        if self.settings_changes.has_changed().unwrap_or(false) {
            let settings = self.settings_changes.borrow_and_update();
            (self.timeouts, self.max_head_bytes) = (settings.timeouts, settings.max_head_bytes);
            self.is_outdated = !settings.is_equivalent_to(initial_settings);
        }
    }

    /// Stays pending until the timeout for the request head expires, and then fails.
    fn poll_head_timeout<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        if !self.read_buffer.is_empty() {
            self.activity.touch();
            self.request_started.get_or_insert_with(Instant::now);
        }
        let timeout = self.timeouts.head.unwrap_or(DEFAULT_HEAD_TIMEOUT);
        let deadline = self
            .request_started
            .map(|request_started| request_started + timeout);
        if self.has_expired(deadline, cx) {
            Poll::Ready(Err(timeout_error(
                "the client took too long to send a request",
            )))
        } else {
            Poll::Pending
        }
    }

    /// Handles one request and sends its response. Returns whether the connection may carry another request.
    async fn serve_request<H: RequestHandler>(
        &mut self,
        client: &ClientConnection<H>,
        head: RequestHead,
    ) -> io::Result<bool> {
        let mut write_deadline = None;
        let request_started = self.request_started.take();
        let read_deadline = self.timeouts.request;
        let read_deadline =
            read_deadline.map(|timeout| request_started.unwrap_or_else(Instant::now) + timeout);
        let body_deadlines = BodyDeadlines::new(read_deadline, client.send_timeout);
        let (mut body_reader, body) =
            poll_fn(|cx| Poll::Ready(RequestBodyReader::new(&head, self, body_deadlines, cx)))
                .await;
        let (method, version) = (head.parts.method.clone(), head.parts.version);
        let mut handling = pin!(client.handle(Request::from_parts(head.parts, body))?);
        let mut probe = HalfCloseProbe::default();
        let response = poll_fn(|cx| {
            loop {
                let polled = handling.as_mut().poll(cx);
                start_write_timeout(&mut write_deadline, self.timeouts.response);
                if let Poll::Ready(response) = polled {
                    return Poll::Ready(io::Result::Ok(response));
                }
                // Keep reading the request body, because the handler may be waiting for it.
                match body_reader.poll(self, cx) {
                    Poll::Pending if self.is_read_closed => ready!(probe.poll(self, cx))?,
                    received => ready!(received)?,
                }
            }
        });
        let response = response.await?;
        event_loop::wait_for_write_batch().await;
        let can_discard_rest = body_reader.can_discard_rest(&mut self.read_buffer);
        self.has_unread_request = !can_discard_rest;
        let mut keep_alive = head.keep_alive
            && can_discard_rest
            && !self.is_outdated
            && !client.closes_after_response();
        let (mut parts, body) = response.into_parts();
        let (size, out) = (body.size_hint().exact(), self.write_buffer.inline_mut());
        let upgrade = parts.extensions.remove::<OnUpgrade>();
        keep_alive &= upgrade.is_none();
        let is_endless = is_endless_stream(&method, &parts.headers, size);
        let start = out.len();
        let framing =
            http1::write_response_head(&parts, size, &method, version, &mut keep_alive, out);
        if probe.sent_bytes > 0 {
            out.drain(start..start + probe.sent_bytes);
        }
        if write_deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            return Err(timeout_error(WRITE_TIMEOUT_MESSAGE));
        }
        self.set_reset_on_close(framing == Some(BodyFraming::UntilClose))?;
        let mut body_writer = BodyWriter::new(body, framing);
        let mut deadlines = SendDeadlines {
            write_deadline,
            send_timeout: client.send_timeout,
            stalled: None,
        };
        let mut closing = is_endless.then(|| Box::pin(client.closing.cancelled()));
        let sent = poll_fn(|cx| {
            if closing
                .take_if(|it| it.as_mut().poll(cx).is_ready())
                .is_some()
            {
                body_writer.end_early();
            }
            self.poll_send::<H>(&mut body_writer, &mut body_reader, &mut deadlines, cx)
        });
        sent.await?;
        self.set_reset_on_close(false)?;
        self.upgrade = upgrade.and_then(OnUpgrade::into_task);
        if keep_alive {
            poll_fn(|cx| body_reader.poll_discard(self, cx)).await?;
        }
        Ok(keep_alive)
    }

    fn set_reset_on_close(&mut self, resets: bool) -> io::Result<()> {
        if std::mem::replace(&mut self.resets_on_close, resets) != resets {
            self.stream.set_reset_on_close(resets)?;
        }
        Ok(())
    }

    /// Sends a response, and meanwhile receives the rest of its request.
    fn poll_send<H: RequestHandler>(
        &mut self,
        body_writer: &mut BodyWriter<H::Body>,
        body_reader: &mut RequestBodyReader,
        deadlines: &mut SendDeadlines,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while body_writer
            .poll(&mut self.write_buffer, &mut self.stream, cx)?
            .is_pending()
        {
            let was_open = !self.is_read_closed;
            if body_reader.poll(self, cx)?.is_ready() {
                // Treat this as a disconnect, because a half-close would have come right after the request. The client has left a
                // stream, and the next write, which would reveal that, may be a long time away.
                if was_open && self.is_read_closed && !body_writer.is_blocked() {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                continue;
            }
            let mut next = [deadlines.write_deadline, None, None];
            if body_writer.is_blocked() {
                next[1] = Some(deadlines.stall_deadline(self.write_buffer.total_written()));
                next[2] = body_writer.body().and_then(H::deadline);
            }
            if self.has_expired(next.into_iter().flatten().min(), cx) {
                return Poll::Ready(Err(timeout_error("a response was not sent in time")));
            }
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the error response for an invalid request head, as Go's server does. The connection closes afterwards.
    async fn reject(&mut self, error: RequestParseError) -> io::Result<()> {
        let text = match error {
            RequestParseError::UnsupportedEncoding => "Unsupported transfer encoding".to_owned(),
            error => error.to_string(),
        };
        let response = match error {
            RequestParseError::UnsupportedExpectation => {
                format!("HTTP/1.1 {error}\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            }
            _ => format!(
                "HTTP/1.1 {error}\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close\r\n\r\n{text}"
            ),
        };
        self.has_unread_request = true;
        self.stream.write_all(response.as_bytes()).await
    }

    /// Closes the connection. A client that is still sending would lose the last response to a reset, so its data is discarded
    /// for a short time first. Go's server also waits.
    pub(super) async fn close(mut self) {
        if self.resets_on_close {
            return;
        }
        let closing = async {
            // The shutdown needs the timeout too: over TLS it sends `close_notify`, which blocks if the client is not reading.
            if self.stream.shutdown().await.is_ok() && self.has_unread_request {
                let mut sink = tokio::io::sink();
                let _ = tokio::io::copy(&mut self.stream, &mut sink).await;
            }
        };
        let _ = tokio::time::timeout(CLOSE_LINGER_TIMEOUT, closing).await;
    }
}

const WRITE_TIMEOUT_MESSAGE: &str = "an answer took longer than write_timeout";

fn timeout_error(message: &str) -> io::Error {
    io::Error::new(ErrorKind::TimedOut, message)
}
