//! The body of the request that is being answered, on its way from the client to whoever reads it.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};

use super::incoming::{BodyDeadlines, IncomingBody, RequestBodyError};
use super::session::Http1Session;
use crate::http1::{self, BodyDecoder, BodySender, RequestHead};

const CONTINUE_RESPONSE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// What a client may send before its turn. More waits in its socket.
const MAX_READ_AHEAD_BYTES: usize = 64 * 1024;
/// What is read of a body that nobody wants, so that the connection can go on. As in Go.
const MAX_DISCARDED_BYTES: u64 = 256 * 1024;

pub(super) struct RequestBodyReader {
    decoder: BodyDecoder,
    /// `None` when the reader has everything, or an error.
    sender: Option<BodySender>,
    expects_continue: bool,
    deadlines: BodyDeadlines,
}

impl RequestBodyReader {
    pub(super) fn new(head: &RequestHead, deadlines: BodyDeadlines) -> (Self, IncomingBody) {
        let mut reader = Self {
            decoder: head.body_decoder,
            sender: None,
            expects_continue: head.expects_continue,
            deadlines,
        };
        if reader.decoder.is_done() {
            return (reader, IncomingBody::Empty);
        }
        let (sender, receiver) = http1::body_channel(head.body_decoder.remaining());
        reader.sender = Some(sender);
        (reader, IncomingBody::Http1(receiver))
    }

    /// Ready when the reader got something, or the client has closed its side.
    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match &self.sender {
            Some(sender) if sender.wants_data(cx) && !sender.is_receiver_dropped() => {}
            _ => return poll_read_ahead(session, cx),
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

    /// The next piece; `None` at the end.
    fn poll_chunk<S: AsyncRead + Unpin>(
        &mut self,
        session: &mut Http1Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<bytes::Bytes>>> {
        loop {
            let chunk = self.decoder.decode(&mut session.read_buffer);
            let chunk = chunk.map_err(|_| RequestBodyError::Malformed)?;
            if chunk.is_some() || self.decoder.is_done() {
                return Poll::Ready(Ok(chunk));
            }
            let (stream, buffer) = (&mut session.stream, &mut session.read_buffer);
            let filled = ready!(http1::poll_fill(
                stream,
                buffer,
                self.decoder.read_size(),
                cx
            ));
            // A reset ends the request as a close does.
            if !matches!(filled, Ok(1..)) {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Whether little enough is left, or comes, for the next request to follow.
    pub(super) fn can_discard_rest(&mut self, buffer: &mut BytesMut) -> bool {
        let is_being_read = self
            .sender
            .as_ref()
            .is_some_and(|sender| !sender.is_receiver_dropped());
        // The answer comes: nothing may stand in the midst of it.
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

/// Reads ahead, to notice the end of the client's stream. Ready only then, and once.
fn poll_read_ahead<S: AsyncRead + Unpin>(
    session: &mut Http1Session<S>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !session.is_read_closed && session.read_buffer.len() < MAX_READ_AHEAD_BYTES {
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
