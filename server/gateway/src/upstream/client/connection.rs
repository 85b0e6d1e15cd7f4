//! One connection to a backend. It has no task of its own: the task that awaits the response drives it, so nothing moves between
//! threads. This way a bare proxy serves 50% more requests than with a task for each connection.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http::uri::Authority;
use http::{HeaderValue, Method, Response, StatusCode};
use hyper::body::{Body, Frame, SizeHint};
use hyper_util::rt::TokioIo;
use krakend_connect::OutboundStream;

use super::pool::{PoolShard, RequestBody};
use super::request_head::{ConnectionTarget, RequestHead};
use super::tcp::ResolvedAddress;
use crate::base::memory_budget::MemoryReservation;
use crate::base::open_files::SocketGuard;
use crate::protocol::http1::{self, BodyDecoder, BodyWriter, ResponseHead, WriteBuffer};
use crate::protocol::upgrade::UpgradedConnection;

/// The maximum size of a response head. As in Go, it is ten times the limit for a request head.
const MAX_HEAD_BYTES: usize = 10 * 1024 * 1024;
/// An estimate of the buffers of an upload that waits for its backend to read.
const STALLED_UPLOAD_BYTES: usize = 64 * 1024;

/// The scheme, authority and address that a connection leads to.
#[derive(Clone)]
pub struct BackendOrigin {
    pub is_tls: bool,
    pub authority: Authority,
    /// `None` if the host is an address, or a proxy resolves it.
    pub address: Option<ResolvedAddress>,
}

impl BackendOrigin {
    pub fn ip(&self) -> Option<IpAddr> {
        self.address.as_ref().map(|address| address.ip)
    }

    /// Whether DNS no longer lists the address.
    pub fn is_gone(&self) -> bool {
        let address = self.address.as_ref();
        address.is_some_and(|address| !address.destination.has_address(address.ip))
    }
}

/// The reason why a request on a connection got no response.
#[derive(Debug)]
pub enum SendRequestError<B> {
    /// The backend had closed the connection, and cannot have received a complete request. The body is returned for a retry.
    Unsent(B),
    /// The connection closed before the first byte of the response. The backend may have closed it before it saw the request.
    ClosedBeforeResponse(io::Error),
    Broken(io::Error),
}

/// An HTTP/1.1 connection that carries one request at a time.
pub struct BackendConnection<B: RequestBody> {
    pub origin: BackendOrigin,
    /// The default value of the `Host` header.
    host: HeaderValue,
    /// Whether the connection leads to an HTTP proxy, which needs the absolute URL in each request.
    is_proxied: bool,
    /// The pool shard to which the connection returns between requests.
    shard: Weak<PoolShard<B>>,
    stream: TokioIo<OutboundStream>,
    read_buffer: BytesMut,
    write_buffer: WriteBuffer,
    socket: SocketGuard,
}

impl<B: RequestBody> BackendConnection<B> {
    pub fn new(
        origin: BackendOrigin,
        host: HeaderValue,
        shard: Weak<PoolShard<B>>,
        stream: OutboundStream,
    ) -> Self {
        BackendConnection {
            origin,
            host,
            is_proxied: matches!(stream, OutboundStream::Proxied(_)),
            shard,
            stream: TokioIo::new(stream),
            read_buffer: BytesMut::new(),
            write_buffer: WriteBuffer::default(),
            socket: SocketGuard::new(),
        }
    }

    /// Sends a request, and waits for the response head.
    pub async fn send(
        mut self: Box<Self>,
        request: &RequestHead<'_>,
        body: B,
    ) -> Result<Response<ResponseBody<B>>, SendRequestError<B>> {
        let target = ConnectionTarget {
            host: &self.host,
            is_proxied: self.is_proxied,
        };
        let framing = request.write(
            target,
            body.size_hint().exact(),
            self.write_buffer.inline_mut(),
        );
        let (mut unsent, body_writer) = if body.is_end_stream() {
            (Some(body), BodyWriter::empty(framing))
        } else {
            (None, BodyWriter::new(body, framing))
        };
        let (mut body_writer, mut write_error, mut scanned) = (Some(body_writer), None, 0);
        let mut stalled_upload = None;
        let connection = &mut *self;
        let head = poll_fn(|cx| {
            if let Some(writer) = &mut body_writer
                && let Poll::Ready(result) =
                    writer.poll(&mut connection.write_buffer, &mut connection.stream, cx)
            {
                body_writer = None;
                match result {
                    Ok(()) => unsent = None,
                    // Keep reading: the backend may have responded before it received the whole request.
                    Err(error) if is_closed(&error) => write_error = Some(error),
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
            if stalled_upload.is_none() && body_writer.as_ref().is_some_and(BodyWriter::is_stalled)
            {
                stalled_upload = Some(MemoryReservation::for_existing(STALLED_UPLOAD_BYTES));
            }
            connection.poll_head(request.method, &mut scanned, cx)
        });
        let head = match head.await {
            Ok(head) => head,
            Err(error) => {
                return Err(match (unsent, write_error) {
                    (Some(body), Some(_)) => SendRequestError::Unsent(body),
                    (_, write_error) if scanned == 0 && is_closed(&error) => {
                        SendRequestError::ClosedBeforeResponse(write_error.unwrap_or(error))
                    }
                    _ => SendRequestError::Broken(error),
                });
            }
        };
        let keep_alive = head.keep_alive && write_error.is_none();
        let mut response_body = ResponseBody::new(self, head.body_decoder, body_writer, keep_alive);
        if head.parts.status != StatusCode::SWITCHING_PROTOCOLS {
            response_body.release_if_complete();
        }
        Ok(Response::from_parts(head.parts, response_body))
    }

    /// Reads the response head. `scanned` stays 0 until a part of the head has arrived.
    fn poll_head(
        &mut self,
        method: &Method,
        scanned: &mut usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<ResponseHead>> {
        loop {
            if let Some(end) = http1::end_of_head(&self.read_buffer, scanned) {
                let head = self.read_buffer.split_to(end).freeze();
                match http1::parse_response(&head, method)? {
                    Some(head) => return Poll::Ready(Ok(head)),
                    None => *scanned = 0,
                }
            } else if self.read_buffer.len() > MAX_HEAD_BYTES {
                return Poll::Ready(Err(io::Error::other("its response headers never end")));
            } else if ready!(http1::poll_fill(
                &mut self.stream,
                &mut self.read_buffer,
                http1::HEAD_BUFFER_BYTES,
                cx
            ))? == 0
            {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Whether the connection can carry another request, as far as Tokio's readiness state shows.
    pub fn is_open(&mut self) -> bool {
        let mut noop_context = Context::from_waker(Waker::noop());
        self.read_buffer.is_empty()
            && http1::poll_fill(
                &mut self.stream,
                &mut self.read_buffer,
                http1::HEAD_BUFFER_BYTES,
                &mut noop_context,
            )
            .is_pending()
    }

    /// See [`OutboundStream::has_no_pending_input`].
    pub fn has_no_pending_input(&self) -> bool {
        self.stream.inner().has_no_pending_input()
    }

    pub fn release_large_buffer(&mut self) {
        http1::release_if_large(&mut self.read_buffer);
    }

    /// Returns the connection to its pool for the next request.
    fn release(self: Box<Self>) {
        if let Some(shard) = self.shard.upgrade() {
            shard.put(self);
        }
    }
}

/// Whether the error means that the peer has closed the connection.
fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

/// The body of a response. It owns the connection, and drives it when polled.
pub struct ResponseBody<B: RequestBody> {
    decoder: BodyDecoder,
    /// The body data that arrived together with the head.
    first_chunk: Option<io::Result<Bytes>>,
    /// `None` once the body has been read or has failed, and the connection is no longer needed.
    connection: Option<Box<BackendConnection<B>>>,
    /// Writes the rest of the request body, if the response began before that was sent completely.
    body_writer: Option<Box<BodyWriter<B>>>,
    keep_alive: bool,
}

impl<B: RequestBody> ResponseBody<B> {
    fn new(
        mut connection: Box<BackendConnection<B>>,
        mut decoder: BodyDecoder,
        body_writer: Option<BodyWriter<B>>,
        keep_alive: bool,
    ) -> Self {
        ResponseBody {
            first_chunk: decoder.decode(&mut connection.read_buffer).transpose(),
            decoder,
            connection: Some(connection),
            body_writer: body_writer.map(Box::new),
            keep_alive,
        }
    }

    /// The connection, for a response with status 101.
    pub(super) fn into_upgraded(self) -> Option<UpgradedConnection> {
        let connection = self.connection?;
        Some(UpgradedConnection {
            stream: Box::new(connection.stream),
            buffer: connection.read_buffer,
            socket: Some(connection.socket),
        })
    }

    /// Once the whole body has arrived, returns the connection to the pool, or closes it if it cannot be reused.
    fn release_if_complete(&mut self) {
        if self.decoder.is_done()
            && let Some(connection) = self.connection.take()
            // Bytes after the end of the body belong to no request, so such a connection is not reused.
            && self.keep_alive
            && self.body_writer.is_none()
            && connection.read_buffer.is_empty()
        {
            connection.release();
        }
    }

    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let Some(connection) = self.connection.as_mut().filter(|_| !self.decoder.is_done())
            else {
                return Poll::Ready(Ok(None));
            };
            if let Some(body_writer) = &mut self.body_writer
                && let Poll::Ready(result) =
                    body_writer.poll(&mut connection.write_buffer, &mut connection.stream, cx)
            {
                self.keep_alive &= result.is_ok();
                self.body_writer = None;
            }
            if let Some(chunk) = ready!(self.decoder.poll_decode(&mut connection.read_buffer, cx))?
            {
                return Poll::Ready(Ok(Some(chunk)));
            }
            if self.decoder.is_done() {
                continue;
            }
            let read_size = self.decoder.read_size();
            let is_closed = match ready!(http1::poll_fill(
                &mut connection.stream,
                &mut connection.read_buffer,
                read_size,
                cx
            )) {
                Ok(bytes_read) => bytes_read == 0,
                // The backend closed TLS without `close_notify`. Go accepts that as the end of a body that has no declared
                // length.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => true,
                Err(error) => return Poll::Ready(Err(error)),
            };
            if is_closed {
                if self.decoder != BodyDecoder::UntilClose {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                (self.decoder, self.keep_alive) = (BodyDecoder::EMPTY, false);
            }
        }
    }
}

impl<B: RequestBody> Body for ResponseBody<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let chunk = match this.first_chunk.take() {
            Some(chunk) => Some(chunk),
            None => ready!(this.poll_chunk(cx)).transpose(),
        };
        match &chunk {
            Some(Err(_)) => this.connection = None,
            _ => this.release_if_complete(),
        }
        Poll::Ready(chunk.map(|chunk| chunk.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.first_chunk.is_none() && self.decoder.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        let buffered = self
            .first_chunk
            .iter()
            .flatten()
            .map(Bytes::len)
            .sum::<usize>();
        let remaining = self
            .decoder
            .remaining()
            .map(|remaining| remaining + buffered as u64);
        remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl<B: RequestBody> std::fmt::Debug for ResponseBody<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut builder = f.debug_struct("ResponseBody");
        builder
            .field("length", &self.decoder)
            .finish_non_exhaustive()
    }
}
