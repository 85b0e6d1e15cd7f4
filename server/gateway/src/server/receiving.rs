//! The body of the request that is being answered, on its way from the client to whoever reads it.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite};

use super::incoming::{BodyDeadlines, Incoming, RequestBodyError};
use super::session::Session;
use crate::http1::{self, Feed, Length, RequestHead};

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";
/// What a client may send before its turn. More waits in its socket.
const MOST_AHEAD: usize = 64 * 1024;
/// What is read of a body that nobody wants, so that the connection can go on. As in Go.
const MOST_SKIPPED: u64 = 256 * 1024;

pub(super) struct Receiving {
    length: Length,
    /// `None` when the reader has everything, or an error.
    feed: Option<Feed>,
    awaits_continue: bool,
    deadlines: BodyDeadlines,
}

impl Receiving {
    pub(super) fn new(head: &RequestHead, deadlines: BodyDeadlines) -> (Self, Incoming) {
        let mut receiving = Self {
            length: head.length,
            feed: None,
            awaits_continue: head.awaits_continue,
            deadlines,
        };
        if receiving.length.is_over() {
            return (receiving, Incoming::Nothing);
        }
        let (feed, upload) = http1::upload(head.length.left());
        receiving.feed = Some(feed);
        (receiving, Incoming::Http1(upload))
    }

    /// Ready when the reader got something, or the client has closed its side.
    pub(super) fn poll<S: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        session: &mut Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        match &self.feed {
            Some(feed) if feed.is_wanted(cx) && !feed.is_abandoned() => {}
            _ => return watch(session, cx),
        }
        if std::mem::take(&mut self.awaits_continue) && !session.is_read_closed {
            session.out.small().extend_from_slice(CONTINUE);
        }
        ready!(session.out.poll_write(&mut session.stream, cx))?;
        ready!(Pin::new(&mut session.stream).poll_flush(cx))?;
        let piece = match self.poll_piece(session, cx) {
            Poll::Ready(piece) => piece,
            Poll::Pending if session.is_late(Some(self.deadlines.next()), cx) => {
                Err(RequestBodyError::Timeout.into())
            }
            Poll::Pending => return Poll::Pending,
        };
        self.deadlines.record_progress();
        let Some(feed) = &self.feed else {
            return Poll::Pending;
        };
        match piece {
            Ok(Some(piece)) => {
                feed.give(piece);
                if self.length.is_over() {
                    feed.end(Ok(()));
                    self.feed = None;
                }
            }
            Ok(None) => {
                feed.end(Ok(()));
                self.feed = None;
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                return Poll::Ready(Err(error));
            }
            Err(error) => {
                feed.end(Err(error));
                self.feed = None;
            }
        }
        Poll::Ready(Ok(()))
    }

    /// The next piece; `None` at the end.
    fn poll_piece<S: AsyncRead + Unpin>(
        &mut self,
        session: &mut Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<Option<bytes::Bytes>>> {
        loop {
            let piece = self.length.take(&mut session.read);
            let piece = piece.map_err(|_| RequestBodyError::Malformed)?;
            if piece.is_some() || self.length.is_over() {
                return Poll::Ready(Ok(piece));
            }
            let (stream, buffer) = (&mut session.stream, &mut session.read);
            let filled = ready!(http1::fill(stream, buffer, self.length.room(), cx));
            // A reset ends the request as a close does.
            if !matches!(filled, Ok(1..)) {
                return Poll::Ready(Err(ErrorKind::UnexpectedEof.into()));
            }
        }
    }

    /// Whether little enough is left, or comes, for the next request to follow.
    pub(super) fn has_little_left(&mut self, read: &mut BytesMut) -> bool {
        let is_read = self.feed.as_ref().is_some_and(|feed| !feed.is_abandoned());
        // The answer comes: nothing may stand in the midst of it.
        let awaits_continue = std::mem::take(&mut self.awaits_continue);
        if is_read || awaits_continue {
            return false;
        }
        while let Ok(Some(_)) = self.length.take(read) {}
        self.length.left().is_some_and(|left| left <= MOST_SKIPPED)
    }

    /// Discards the rest of the body. Progress does not extend the deadline for that.
    pub(super) fn poll_skip<S: AsyncRead + Unpin>(
        &mut self,
        session: &mut Session<S>,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        while !self.length.is_over() {
            match self.poll_piece(session, cx) {
                Poll::Ready(piece) => drop(piece?),
                Poll::Pending if session.is_late(Some(self.deadlines.next()), cx) => {
                    return Poll::Ready(Err(RequestBodyError::Timeout.into()));
                }
                Poll::Pending => return Poll::Pending,
            }
        }
        Poll::Ready(Ok(()))
    }
}

/// Reads ahead, to notice the end of the client's stream. Ready only then, and once.
fn watch<S: AsyncRead + Unpin>(
    session: &mut Session<S>,
    cx: &mut Context<'_>,
) -> Poll<io::Result<()>> {
    while !session.is_read_closed && session.read.len() < MOST_AHEAD {
        let (stream, buffer) = (&mut session.stream, &mut session.read);
        if ready!(http1::fill(stream, buffer, http1::HEAD_ROOM, cx))? == 0 {
            session.is_read_closed = true;
            return Poll::Ready(Ok(()));
        }
    }
    Poll::Pending
}
