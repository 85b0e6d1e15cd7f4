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

use super::connect::Stream;
use super::pool::{Sent, Shard};
use crate::http1::{self, Length, Out, ResponseHead, Sending, Sizing};
use crate::server::UpgradedConnection;

/// More than this is no head of an answer any more. Go takes ten times as much as of a request.
const MAX_HEAD_BYTES: usize = 10 * 1024 * 1024;

/// Where a connection leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address {
    pub is_secure: bool,
    pub authority: Authority,
}

impl Address {
    pub fn of(uri: &Uri) -> Option<Self> {
        Some(Address {
            is_secure: *uri.scheme()? == Scheme::HTTPS,
            authority: uri.authority()?.clone(),
        })
    }
}

/// Why a connection gave no answer.
#[derive(Debug)]
pub enum Failed<B> {
    /// The other end had closed it, and cannot have understood what little it got.
    Unsent(B),
    /// It ended before the answer began. The other end may have closed it before it saw the request.
    Silent(io::Error),
    Broken(io::Error),
}

/// A connection that takes one request at a time.
pub struct Line<B: Sent> {
    pub address: Address,
    /// What the header says of it.
    host: HeaderValue,
    /// To a proxy, which is told the whole address.
    is_proxied: bool,
    /// Where it waits between two requests.
    home: Weak<Shard<B>>,
    stream: TokioIo<Stream>,
    read: BytesMut,
    out: Out,
}

impl<B: Sent> Line<B> {
    pub fn new(address: Address, host: HeaderValue, home: Weak<Shard<B>>, stream: Stream) -> Self {
        Line {
            address,
            host,
            is_proxied: matches!(stream, Stream::Proxied(_)),
            home,
            stream: TokioIo::new(stream),
            read: BytesMut::new(),
            out: Out::default(),
        }
    }

    /// Sends a request, and waits for the head of its answer.
    pub async fn ask(
        mut self: Box<Self>,
        request: &request::Parts,
        body: B,
    ) -> Result<Response<Answering<B>>, Failed<B>> {
        let sizing = self.write_head(request, &body);
        let (mut unsent, sending) = match body.is_end_stream() {
            true => (Some(body), Sending::nothing(sizing)),
            false => (None, Sending::new(body, sizing)),
        };
        let (mut sending, mut broken, mut seen) = (Some(sending), None, 0);
        let line = &mut *self;
        let head = poll_fn(|cx| {
            if let Some(going) = &mut sending
                && let Poll::Ready(sent) = going.poll(&mut line.out, &mut line.stream, cx)
            {
                sending = None;
                match sent {
                    Ok(()) => unsent = None,
                    // It may have answered before all of the request was there.
                    Err(error) if is_closed(&error) => broken = Some(error),
                    Err(error) => return Poll::Ready(Err(error)),
                }
            }
            line.poll_head(&request.method, &mut seen, cx)
        });
        let head = match head.await {
            Ok(head) => head,
            Err(error) => {
                return Err(match (unsent, broken) {
                    (Some(body), Some(_)) => Failed::Unsent(body),
                    (_, broken) if seen == 0 && is_closed(&error) => {
                        Failed::Silent(broken.unwrap_or(error))
                    }
                    _ => Failed::Broken(error),
                });
            }
        };
        let is_kept = head.is_kept && broken.is_none();
        let mut answering = Answering::new(self, head.length, sending, is_kept);
        if head.parts.status != StatusCode::SWITCHING_PROTOCOLS {
            answering.let_go();
        }
        Ok(Response::from_parts(head.parts, answering))
    }

    fn write_head(&mut self, request: &request::Parts, body: &B) -> Option<Sizing> {
        let out = self.out.small();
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
        let told = headers.get(header::CONTENT_LENGTH);
        let told = told.and_then(|length| length.to_str().ok()?.parse().ok());
        let sizing = match (told, body.size_hint().exact()) {
            _ if headers.contains_key(header::TRANSFER_ENCODING) => Some(Sizing::Chunks),
            (Some(length), _) => Some(Sizing::Length(length)),
            (None, Some(0)) => None,
            (None, Some(length)) => {
                http1::write_length(length, out);
                Some(Sizing::Length(length))
            }
            (None, None) => {
                out.extend_from_slice(b"Transfer-Encoding: chunked\r\n");
                Some(Sizing::Chunks)
            }
        };
        out.extend_from_slice(b"\r\n");
        sizing
    }

    /// The head of the answer. `seen` stays 0 until something of it has come.
    fn poll_head(
        &mut self,
        asked: &Method,
        seen: &mut usize,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<ResponseHead>> {
        loop {
            if let Some(end) = http1::end_of_head(&self.read, seen) {
                let head = self.read.split_to(end).freeze();
                match http1::read_response(&head, asked)? {
                    Some(head) => return Poll::Ready(Ok(head)),
                    None => *seen = 0,
                }
            } else if self.read.len() > MAX_HEAD_BYTES {
                return Poll::Ready(Err(io::Error::other("its response headers never end")));
            } else if ready!(http1::fill(
                &mut self.stream,
                &mut self.read,
                http1::HEAD_ROOM,
                cx
            ))? == 0
            {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Whether it can take a request, as far as this side has heard.
    pub fn is_open(&mut self) -> bool {
        let mut nobody = Context::from_waker(Waker::noop());
        self.read.is_empty()
            && http1::fill(
                &mut self.stream,
                &mut self.read,
                http1::HEAD_ROOM,
                &mut nobody,
            )
            .is_pending()
    }

    /// As [`Stream::is_silent`].
    pub fn is_silent(&self) -> bool {
        self.stream.inner().is_silent()
    }

    pub fn release_large_buffer(&mut self) {
        http1::release_if_large(&mut self.read);
    }

    /// Waits at home for the next request.
    fn go_home(self: Box<Self>) {
        if let Some(home) = self.home.upgrade() {
            home.keep(self);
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
pub struct Answering<B: Sent> {
    length: Length,
    /// What came with the head.
    piece: Option<io::Result<Bytes>>,
    /// `None` once it is not needed any more.
    line: Option<Box<Line<B>>>,
    /// The rest of a request whose answer came before its end.
    sending: Option<Box<Sending<B>>>,
    is_kept: bool,
}

impl<B: Sent> Answering<B> {
    fn new(
        mut line: Box<Line<B>>,
        mut length: Length,
        sending: Option<Sending<B>>,
        is_kept: bool,
    ) -> Self {
        Answering {
            piece: length.take(&mut line.read).transpose(),
            length,
            line: Some(line),
            sending: sending.map(Box::new),
            is_kept,
        }
    }

    /// The connection, for a response with status 101.
    pub(super) fn into_upgraded(self) -> Option<UpgradedConnection> {
        let line = self.line?;
        Some(UpgradedConnection {
            stream: Box::new(line.stream),
            buffer: line.read,
        })
    }

    /// Gives the connection up once all has come.
    fn let_go(&mut self) {
        if self.length.is_over()
            && let Some(line) = self.line.take()
            // Whatever else has come belongs to no request.
            && self.is_kept
            && self.sending.is_none()
            && line.read.is_empty()
        {
            line.go_home();
        }
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let Some(line) = self.line.as_mut().filter(|_| !self.length.is_over()) else {
                return Poll::Ready(Ok(None));
            };
            if let Some(sending) = &mut self.sending
                && let Poll::Ready(sent) = sending.poll(&mut line.out, &mut line.stream, cx)
            {
                self.is_kept &= sent.is_ok();
                self.sending = None;
            }
            if let Some(piece) = self.length.take(&mut line.read)? {
                return Poll::Ready(Ok(Some(piece)));
            }
            if self.length.is_over() {
                continue;
            }
            let room = self.length.room();
            let is_closed = match ready!(http1::fill(&mut line.stream, &mut line.read, room, cx)) {
                Ok(read) => read == 0,
                // TLS without `close_notify`, which Go accepts as the end of a body without a length.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => true,
                Err(error) => return Poll::Ready(Err(error)),
            };
            if is_closed {
                if self.length != Length::ToEnd {
                    return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
                }
                (self.length, self.is_kept) = (Length::NONE, false);
            }
        }
    }
}

impl<B: Sent> Body for Answering<B> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let this = self.get_mut();
        let piece = match this.piece.take() {
            Some(piece) => Some(piece),
            None => ready!(this.poll_piece(cx)).transpose(),
        };
        match &piece {
            Some(Err(_)) => this.line = None,
            _ => this.let_go(),
        }
        Poll::Ready(piece.map(|piece| piece.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        self.piece.is_none() && self.length.is_over()
    }

    fn size_hint(&self) -> SizeHint {
        let piece = self.piece.iter().flatten().map(Bytes::len).sum::<usize>();
        let left = self.length.left().map(|left| left + piece as u64);
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl<B: Sent> std::fmt::Debug for Answering<B> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut answering = f.debug_struct("Answering");
        answering
            .field("length", &self.length)
            .finish_non_exhaustive()
    }
}
