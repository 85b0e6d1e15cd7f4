//! Reads the body of the current HTTP/1 request from the connection, and passes it to the handler.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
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
    pub(super) fn new(
        head: &RequestHead,
        buffered_bytes: usize,
        deadlines: BodyDeadlines,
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
        let (sender, receiver) = http1::body_channel(head.body_decoder.remaining(), buffered_bytes);
        reader.sender = Some(sender);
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
    ) -> Poll<io::Result<Option<bytes::Bytes>>> {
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
