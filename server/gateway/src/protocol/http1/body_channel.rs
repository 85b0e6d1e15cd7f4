//! A channel that carries a client's request body from the connection to its reader, which may be on another thread.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;

use crate::protocol::client_wait::{ClientWait, SharedClientWait};

/// The reader's end of the body channel.
#[derive(Debug)]
pub struct BodyReceiver(Arc<BodyChannel>);

/// The connection's end of the body channel. Dropping it before the body is complete ends the body with an error.
#[derive(Debug)]
pub struct BodySender(Arc<BodyChannel>);

#[derive(Debug)]
struct BodyChannel {
    /// The body's length, if the client declared one.
    length: Option<u64>,
    has_arrived: bool,
    is_receiver_dropped: AtomicBool,
    state: Mutex<BodyChannelState>,
}

#[derive(Debug, Default)]
struct BodyChannelState {
    chunk: Option<Bytes>,
    end: Option<io::Result<()>>,
    bytes_read: u64,
    wants_data: bool,
    /// `None` unless the waits are timed.
    wait: Option<ClientWait>,
    reader_waker: Option<Waker>,
    connection_waker: Option<Waker>,
}

/// Creates both ends of a channel for one body. `length` is the body's length, if it is known, and `buffered_bytes` have been read
/// from the connection after the head.
pub fn body_channel(length: Option<u64>, buffered_bytes: usize) -> (BodySender, BodyReceiver) {
    let channel = Arc::new(BodyChannel {
        length,
        has_arrived: length.is_some_and(|it| it <= buffered_bytes as u64),
        is_receiver_dropped: AtomicBool::new(false),
        state: Mutex::default(),
    });
    (BodySender(channel.clone()), BodyReceiver(channel))
}

impl SharedClientWait for BodyChannel {
    fn snapshot(&self) -> ClientWait {
        self.state.lock().wait.unwrap_or_default()
    }
}

impl BodyChannelState {
    fn end_wait(&mut self) {
        if let Some(wait) = &mut self.wait {
            wait.end();
        }
    }
}

impl BodySender {
    /// Whether the reader is waiting for more data. If not, the task is woken once it is.
    pub fn wants_data(&self, cx: &Context<'_>) -> bool {
        let mut state = self.0.state.lock();
        if !state.wants_data {
            let connection_waker = &mut state.connection_waker;
            if !connection_waker
                .as_ref()
                .is_some_and(|it| it.will_wake(cx.waker()))
            {
                *connection_waker = Some(cx.waker().clone());
            }
        }
        state.wants_data
    }

    /// Whether the reader has dropped its end of the channel.
    pub fn is_receiver_dropped(&self) -> bool {
        self.0.is_receiver_dropped.load(Ordering::Acquire)
    }

    /// Passes the next chunk to the waiting reader.
    pub fn send(&self, chunk: Bytes) {
        self.update_and_wake(|state| state.chunk = Some(chunk));
    }

    pub fn end(&self, end: io::Result<()>) {
        self.update_and_wake(|state| state.end = Some(end));
    }

    fn update_and_wake(&self, update: impl FnOnce(&mut BodyChannelState)) {
        let mut state = self.0.state.lock();
        update(&mut state);
        state.wants_data = false;
        if let Some(reader_waker) = state.reader_waker.take() {
            drop(state);
            reader_waker.wake();
        }
    }
}

impl Drop for BodySender {
    fn drop(&mut self) {
        let has_ended = self.0.state.lock().end.is_some();
        if !has_ended {
            let error = io::Error::new(io::ErrorKind::ConnectionAborted, "the client disconnected");
            self.end(Err(error));
        }
    }
}

impl BodyReceiver {
    /// Whether the whole body arrived together with the head.
    pub fn has_arrived(&self) -> bool {
        self.0.has_arrived
    }

    /// Times the reader's waits from now on.
    pub(crate) fn time_waits(&self) -> Arc<dyn SharedClientWait> {
        self.0.state.lock().wait = Some(ClientWait::default());
        self.0.clone()
    }
}

impl Drop for BodyReceiver {
    fn drop(&mut self) {
        self.0.is_receiver_dropped.store(true, Ordering::Release);
        let mut state = self.0.state.lock();
        state.end_wait();
        let connection_waker = state.connection_waker.take();
        drop(state);
        connection_waker.into_iter().for_each(Waker::wake);
    }
}

impl Body for BodyReceiver {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut state = self.0.state.lock();
        if let Some(chunk) = state.chunk.take() {
            state.end_wait();
            state.bytes_read += chunk.len() as u64;
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        match &mut state.end {
            Some(end) => {
                let end = std::mem::replace(end, Ok(()));
                state.end_wait();
                return Poll::Ready(end.err().map(Err));
            }
            None => state.wants_data = true,
        }
        if let Some(wait) = &mut state.wait {
            wait.begin();
        }
        state.reader_waker = Some(cx.waker().clone());
        if let Some(connection_waker) = state.connection_waker.take() {
            drop(state);
            connection_waker.wake();
        }
        Poll::Pending
    }

    fn is_end_stream(&self) -> bool {
        let state = self.0.state.lock();
        state.chunk.is_none() && matches!(state.end, Some(Ok(())))
    }

    fn size_hint(&self) -> SizeHint {
        let remaining = self
            .0
            .length
            .map(|length| length - self.0.state.lock().bytes_read);
        remaining.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn a_body_comes_through_and_ends_with_an_error_when_its_client_goes_away() {
        for disconnects in [false, true] {
            let (sender, receiver) = body_channel(Some(4), 0);
            let reading = tokio::spawn(receiver.collect());
            for chunk in ["ab", "cd"] {
                std::future::poll_fn(|cx| {
                    if sender.wants_data(cx) {
                        Poll::Ready(())
                    } else {
                        Poll::Pending
                    }
                })
                .await;
                sender.send(chunk.into());
            }
            if !disconnects {
                sender.end(Ok(()));
            }
            drop(sender);
            let result = reading.await.expect("it ran");
            if disconnects {
                drop(result.expect_err("it is not whole"))
            } else {
                assert_eq!(result.expect("a body").to_bytes(), "abcd")
            }
        }
    }
}
