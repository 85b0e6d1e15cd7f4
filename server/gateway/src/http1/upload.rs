//! A client's body on its way from its connection to whoever reads it, perhaps on another thread.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

/// The reader's end.
#[derive(Debug)]
pub struct Upload(Arc<Shared>);

/// The connection's end. Without it the body ends with an error, unless it is over.
#[derive(Debug)]
pub struct Feed(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// As the client said.
    length: Option<u64>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    piece: Option<Bytes>,
    end: Option<io::Result<()>>,
    taken: u64,
    is_wanted: bool,
    reader: Option<Waker>,
    connection: Option<Waker>,
}

/// Both ends for a body of this length, if it is known.
pub fn upload(length: Option<u64>) -> (Feed, Upload) {
    let shared = Arc::new(Shared {
        length,
        state: Mutex::default(),
    });
    (Feed(shared.clone()), Upload(shared))
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Feed {
    /// Whether more is wanted. If not, the task is woken once it is.
    pub fn is_wanted(&self, cx: &Context<'_>) -> bool {
        let mut state = self.0.lock();
        if !state.is_wanted {
            let connection = &mut state.connection;
            if !connection
                .as_ref()
                .is_some_and(|it| it.will_wake(cx.waker()))
            {
                *connection = Some(cx.waker().clone());
            }
        }
        state.is_wanted
    }

    /// Whether the reader has gone.
    pub fn is_abandoned(&self) -> bool {
        Arc::strong_count(&self.0) == 1
    }

    /// Hands over what was wanted.
    pub fn give(&self, piece: Bytes) {
        self.tell(|state| state.piece = Some(piece));
    }

    pub fn end(&self, end: io::Result<()>) {
        self.tell(|state| state.end = Some(end));
    }

    fn tell(&self, what: impl FnOnce(&mut State)) {
        let mut state = self.0.lock();
        what(&mut state);
        state.is_wanted = false;
        if let Some(reader) = state.reader.take() {
            drop(state);
            reader.wake();
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let is_over = self.0.lock().end.is_some();
        if !is_over {
            let gone = io::Error::new(io::ErrorKind::ConnectionAborted, "the client disconnected");
            self.end(Err(gone));
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let connection = self.0.lock().connection.take();
        connection.into_iter().for_each(Waker::wake);
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut state = self.0.lock();
        if let Some(piece) = state.piece.take() {
            state.taken += piece.len() as u64;
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        match &mut state.end {
            Some(end) => {
                let end = std::mem::replace(end, Ok(()));
                return Poll::Ready(end.err().map(Err));
            }
            None => state.is_wanted = true,
        }
        state.reader = Some(cx.waker().clone());
        if let Some(connection) = state.connection.take() {
            drop(state);
            connection.wake();
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.lock();
        state.piece.is_none() && matches!(state.end, Some(Ok(())))
    }

    fn size_hint(&self) -> SizeHint {
        let left = self.0.length.map(|length| length - self.0.lock().taken);
        left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn a_body_comes_through_and_ends_with_an_error_when_its_client_goes_away() {
        for goes_away in [false, true] {
            let (feed, upload) = upload(Some(4));
            let reading = tokio::spawn(upload.collect());
            for piece in ["ab", "cd"] {
                std::future::poll_fn(|cx| match feed.is_wanted(cx) {
                    true => Poll::Ready(()),
                    false => Poll::Pending,
                })
                .await;
                feed.give(piece.into());
            }
            if !goes_away {
                feed.end(Ok(()));
            }
            drop(feed);
            let read = reading.await.expect("it ran");
            match goes_away {
                false => assert_eq!(read.expect("a body").to_bytes(), "abcd"),
                true => drop(read.expect_err("it is not whole")),
            }
        }
    }
}
