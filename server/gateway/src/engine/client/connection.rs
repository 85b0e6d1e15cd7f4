//! One connection to a backend. Whoever waits for its answer drives it: it has no task of its own, and nothing is handed from one
//! thread to another. A bare proxy serves half as many requests again this way as with a task for each connection.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::sync::Weak;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Bytes, BytesMut};
use http::header::{self, HeaderValue};
use http::uri::{Authority, Scheme};
use http::{Method, Response, StatusCode, Uri, request};
use hyper::body::{Body, Frame, SizeHint};
use hyper_util::rt::TokioIo;

use super::connect::BackendStream;
use super::pool::{PoolShard, RequestBody};
use crate::http1::{self, BodyDecoder, BodyFraming, BodyWriter, ResponseHead, WriteBuffer};
use crate::server::UpgradedConnection;

/// More than this is no head of an answer any more. Go takes ten times as much as of a request.
const MAX_HEAD_BYTES: usize = 10 * 1024 * 1024;

/// Where a connection leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendOrigin {
    pub is_tls: bool,
    pub authority: Authority,
}

impl BackendOrigin {
    pub fn from_uri(uri: &Uri) -> Option<Self> {
        Some(BackendOrigin {
            is_tls: *uri.scheme()? == Scheme::HTTPS,
            authority: uri.authority()?.clone(),
        })
    }
}

/// Why a connection gave no answer.
#[derive(Debug)]
pub enum SendRequestError<B> {
    /// The other end had closed it, and cannot have understood what little it got.
    Unsent(B),
    /// It ended before the answer began. The other end may have closed it before it saw the request.
    ClosedBeforeResponse(io::Error),
    Broken(io::Error),
}

/// A connection that takes one request at a time.
pub struct BackendConnection<B: RequestBody> {
    pub origin: BackendOrigin,
    /// What the header says of it.
    host: HeaderValue,
    /// To a proxy, which is told the whole address.
    is_proxied: bool,
    /// Where it waits between two requests.
    shard: Weak<PoolShard<B>>,
    stream: TokioIo<BackendStream>,
    read_buffer: BytesMut,
    write_buffer: WriteBuffer,
}

impl<B: RequestBody> BackendConnection<B> {
    pub fn new(
        origin: BackendOrigin,
        host: HeaderValue,
        shard: Weak<PoolShard<B>>,
        stream: BackendStream,
    ) -> Self {
        BackendConnection {
            origin,
            host,
            is_proxied: matches!(stream, BackendStream::Proxied(_)),
            shard,
            stream: TokioIo::new(stream),
            read_buffer: BytesMut::new(),
            write_buffer: WriteBuffer::default(),
        }
    }

    /// Sends a request, and waits for the head of its answer.
    pub async fn send(
        mut self: Box<Self>,
        request: &request::Parts,
        body: B,
    ) -> Result<Response<ResponseBody<B>>, SendRequestError<B>> {
        let framing = self.write_head(request, &body);
        let (mut unsent, body_writer) = match body.is_end_stream() {
            true => (Some(body), BodyWriter::empty(framing)),
            false => (None, BodyWriter::new(body, framing)),
        };
        let (mut body_writer, mut write_error, mut scanned) = (Some(body_writer), None, 0);
        let connection = &mut *self;
        let head = poll_fn(|cx| {
            if let Some(writer) = &mut body_writer
                && let Poll::Ready(result) =
                    writer.poll(&mut connection.write_buffer, &mut connection.stream, cx)
            {
                body_writer = None;
                match result {
                    Ok(()) => unsent = None,
                    // It may have answered before all of the request was there.
                    Err(error) if is_closed(&error) => write_error = Some(error),
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
            connection.poll_head(&request.method, &mut scanned, cx)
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

    fn write_head(&mut self, request: &request::Parts, body: &B) -> Option<BodyFraming> {
        let out = self.write_buffer.inline_mut();
        out.extend_from_slice(request.method.as_str().as_bytes());
        out.push(b' ');
        if self.is_proxied {
            out.extend_from_slice(b"http://");
            out.extend_from_slice(self.host.as_bytes());
        }
        let target = request.uri.path_and_query().map_or("/", |it| it.as_str());
        out.extend_from_slice(target.as_bytes());
        out.extend_from_slice(b" HTTP/1.1\r\n");
        let headers = &request.headers;
        if !headers.contains_key(header::HOST) {
            out.extend_from_slice(b"Host: ");
            out.extend_from_slice(self.host.as_bytes());
            out.extend_from_slice(b"\r\n");
        }
        http1::write_headers(headers, out);
        let declared_length = headers.get(header::CONTENT_LENGTH);
        let declared_length = declared_length.and_then(|length| length.to_str().ok()?.parse().ok());
        let framing = match (declared_length, body.size_hint().exact()) {
            _ if headers.contains_key(header::TRANSFER_ENCODING) => Some(BodyFraming::Chunked),
            (Some(length), _) => Some(BodyFraming::Length(length)),
            (None, Some(0)) => None,
            (None, Some(length)) => {
                http1::write_content_length(length, out);
                Some(BodyFraming::Length(length))
            }
            (None, None) => {
                out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
                Some(BodyFraming::Chunked)
            }
        };
        out.extend_from_slice(b"\r\n");
        framing
    }

    /// The head of the answer. `seen` stays 0 until something of it has come.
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

    /// Whether it can take a request, as far as this side has heard.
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

    /// As [`Stream::is_silent`].
    pub fn has_no_pending_input(&self) -> bool {
        self.stream.inner().has_no_pending_input()
    }

    pub fn release_large_buffer(&mut self) {
        http1::release_if_large(&mut self.read_buffer);
    }

    /// Waits at home for the next request.
    fn release(self: Box<Self>) {
        if let Some(shard) = self.shard.upgrade() {
            shard.put(self);
        }
    }
}

/// Whether the other end has closed the connection.
fn is_closed(error: &io::Error) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    matches!(
        error.kind(),
        BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
    )
}

/// The body of an answer, which brings its connection on.
pub struct ResponseBody<B: RequestBody> {
    decoder: BodyDecoder,
    /// What came with the head.
    first_chunk: Option<io::Result<Bytes>>,
    /// `None` once it is not needed any more.
    connection: Option<Box<BackendConnection<B>>>,
    /// The rest of a request whose answer came before its end.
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
        })
    }

    /// Gives the connection up once all has come.
    fn release_if_complete(&mut self) {
        if self.decoder.is_done()
            && let Some(connection) = self.connection.take()
            // Whatever else has come belongs to no request.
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
            if let Some(chunk) = self.decoder.decode(&mut connection.read_buffer)? {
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
                // TLS without `close_notify`, which Go accepts as the end of a body without a length.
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
        let mut builder = f.debug_struct("Answering");
        builder
            .field("length", &self.decoder)
            .finish_non_exhaustive()
    }
}
