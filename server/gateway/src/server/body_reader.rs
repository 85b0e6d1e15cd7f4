//! Reads the body of the current HTTP/1 request from the connection, and passes it to the handler.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite};

use super::session::Http1Session;
use crate::protocol::http1::{self, BodyDecoder, BodySender, RequestHead};
use crate::protocol::incoming::{BodyDeadlines, IncomingBody, RequestBodyError};

const CONTINUE_RESPONSE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// The maximum number of bytes that are read ahead before they are needed. Further data waits in the socket.
const MAX_READ_AHEAD_BYTES: usize = 64 * 1024;
/// The maximum size of one read of a body. An upload holds this much while its backend does not read.
const MAX_CHUNK_BYTES: usize = 32 * 1024;
/// The maximum size of an unread body that is discarded so that the connection can be reused, as in Go.
const MAX_DISCARDED_BYTES: u64 = 256 * 1024;

pub(super) struct RequestBodyReader {
    decoder: BodyDecoder,
    /// `None` once the handler has been sent the whole body, or an error.
    sender: Option<BodySender>,
    expects_continue: bool,
    /// Whether the handler has been sent a part of the body.
    has_begun: bool,
    deadlines: BodyDeadlines,
}

impl RequestBodyReader {
    /// A small body that has arrived is passed on at once, so that a backend gets it with the head in one write.
    pub(super) fn new<S: AsyncRead + Unpin>(
        head: &RequestHead,
        session: &mut Http1Session<S>,
        deadlines: BodyDeadlines,
        cx: &mut Context<'_>,
    ) -> (Self, IncomingBody) {
        let mut reader = Self {
            decoder: head.body_decoder,
            sender: None,
            expects_continue: head.expects_continue,
            has_begun: false,
            deadlines,
        };
        if reader.decoder.is_done() {
            return (reader, IncomingBody::Empty);
        }
        let small_body = take_small_body(head, session, cx);
        let buffered = small_body.as_deref().unwrap_or(&session.read_buffer);
        let (sender, receiver) = http1::body_channel(head.body_decoder.remaining(), buffered.len());
        if let Some(body) = small_body {
            sender.send(body);
            sender.end(Ok(()));
            reader.decoder = BodyDecoder::EMPTY;
        } else {
            reader.sender = Some(sender);
        }
        (reader, IncomingBody::Http1(receiver))
    }

    /// Ready when data, the end of the body or an error has been passed to the handler, or when the client has closed its sending
    /// side.
    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match &self.sender {
            Some(sender) if sender.wants_data(cx) && !sender.is_receiver_dropped() => {}
            // The backend is slower than the client, so more data would only pile up.
            Some(_) if self.has_begun => {
                return poll_read_ahead(session, http1::HEAD_BUFFER_BYTES, cx);
            }
            _ => return poll_read_ahead(session, MAX_READ_AHEAD_BYTES, cx),
        }
        if std::mem::take(&mut self.expects_continue) && !session.is_read_closed {
            session
                .write_buffer
                .inline_mut()
                .extend_from_slice(CONTINUE_RESPONSE);
        }
        ready!(session.write_buffer.poll_write(&mut session.stream, cx))?;
        ready!(Pin::new(&mut session.stream).poll_flush(cx))?;
        let chunk = match self.poll_chunk(session, cx) {
            Poll::Ready(chunk) => chunk,
            Poll::Pending if session.has_expired(Some(self.deadlines.next()), cx) => {
                Err(RequestBodyError::Timeout.into())
            }
            Poll::Pending => return Poll::Pending,
        };
        self.deadlines.record_progress();
        let Some(sender) = &self.sender else {
            return Poll::Pending;
        };
        match chunk {
            Ok(Some(chunk)) => {
                sender.send(chunk);
                self.has_begun = true;
                if self.decoder.is_done() {
                    sender.end(Ok(()));
                    self.sender = None;
                }
            }
            Ok(None) => {
                sender.end(Ok(()));
                self.sender = None;
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Poll::Ready(Err(error));
            }
            Err(error) => {
                sender.end(Err(error));
                self.sender = None;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Reads the next chunk of the body. Returns `None` at the end.
    fn poll_chunk<S: AsyncRead + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<Bytes>>> {
        loop {
            let chunk = ready!(self.decoder.poll_decode(&mut session.read_buffer, cx));
            let chunk = chunk.map_err(|_| RequestBodyError::Malformed)?;
            if chunk.is_some() || self.decoder.is_done() {
                return Poll::Ready(Ok(chunk));
            }
            let (stream, buffer) = (&mut session.stream, &mut session.read_buffer);
            let filled = ready!(http1::poll_fill(
                stream,
                buffer,
                self.decoder.read_size().min(MAX_CHUNK_BYTES),
                cx
            ));
            // A connection reset is treated like a close: both end the request.
            if !matches!(filled, Ok(1..)) {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Whether the rest of the body is unused and small enough to discard, so that the connection can carry another request.
    pub(super) fn can_discard_rest(&mut self, buffer: &mut BytesMut) -> bool {
        let is_being_read = self
            .sender
            .as_ref()
            .is_some_and(|sender| !sender.is_receiver_dropped());
        // The response is about to be written, and no `100 Continue` may be sent in the middle of it.
        let expects_continue = std::mem::take(&mut self.expects_continue);
        if is_being_read || expects_continue {
            return false;
        }
        while let Ok(Some(_)) = self.decoder.decode(buffer) {}
        self.decoder
            .remaining()
            .is_some_and(|remaining| remaining <= MAX_DISCARDED_BYTES)
    }

    /// Discards the rest of the body. Progress does not extend the deadline for that.
    pub(super) fn poll_discard<S: AsyncRead + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.decoder.is_done() {
            match self.poll_chunk(session, cx) {
                Poll::Ready(chunk) => drop(chunk?),
                Poll::Pending if session.has_expired(Some(self.deadlines.next()), cx) => {
                    return Poll::Ready(Err(RequestBodyError::Timeout.into()));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Returns the whole body if it fits into one chunk and can be read without waiting.
fn take_small_body<S: AsyncRead + Unpin>(
    head: &RequestHead,
    session: &mut Http1Session<S>,
    cx: &mut Context<'_>,
) -> Option<Bytes> {
    let length = usize::try_from(head.body_decoder.remaining()?).ok()?;
    let buffer = &mut session.read_buffer;
    // If no byte came with the head, the client may be stalling, and gets no buffer yet.
    if length > MAX_CHUNK_BYTES || head.expects_continue || buffer.is_empty() {
        return None;
    }
    if buffer.len() < length {
        // The spare byte makes the read a short one, from which Tokio learns that the socket is empty.
        buffer.reserve(length - buffer.len() + 1);
        // A failed connection also fails the next read, which reports it.
        let _ = http1::poll_fill(&mut session.stream, buffer, 0, cx);
    }
    if buffer.len() < length {
        return None;
    }
    Some(buffer.split_to(length).freeze())
}

/// Reads ahead to detect that the client has closed its sending side. Becomes ready only when that happens, and only once.
fn poll_read_ahead<S: AsyncRead + Unpin>(
    session: &mut Http1Session<S>,
    max_bytes: usize,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !session.is_read_closed && session.read_buffer.len() < max_bytes {
        let (stream, buffer) = (&mut session.stream, &mut session.read_buffer);
        if ready!(http1::poll_fill(
            stream,
            buffer,
            http1::HEAD_BUFFER_BYTES,
            cx
        ))? == 0
        {
            session.is_read_closed = true;
            return Poll::Ready(Ok(()));
        }
    }
    Poll::Pending
}
