//! A client's connection as h2 sees it: reads pass through the [`HeadTranscoder`], and writes are unchanged.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::JoinHandle;

use super::transcoder::{HeadTranscoder, TranscodeStep};
use crate::base::memory_budget::MemoryReservation;
use crate::protocol::http1::release_if_large;
use crate::server::large_heads::{LargeHeadQueue, MAX_ORDINARY_HEAD_BYTES};

pub(super) struct TranscodedStream<S, F> {
    inner: S,
    transcoder: HeadTranscoder,
    input: BytesMut,
    output: BytesMut,
    output_memory: MemoryReservation,
    /// After a large head, reading resumes when this task has had its turn. It is a task of its own, because h2 stops polling for
    /// reads while the client reads nothing, and a waiter that is not polled would block the core's queue.
    turn: Option<JoinHandle<()>>,
    on_new_stream: F,
}

impl<S, F: FnMut()> TranscodedStream<S, F> {
    pub fn new(inner: S, max_head_bytes: usize, on_new_stream: F) -> Self {
        Self {
            inner,
            transcoder: HeadTranscoder::new(max_head_bytes),
            input: BytesMut::new(),
            output: BytesMut::new(),
            output_memory: MemoryReservation::default(),
            turn: None,
            on_new_stream,
        }
    }

    /// Runs one step of the transcoder. A few bytes can decode to a large head, so each block counts as a unit of the task's work.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<TranscodeStep> {
        if let Some(turn) = &mut self.turn {
            let _ = ready!(Pin::new(turn).poll(cx));
            self.turn = None;
        }
        let task_budget = ready!(tokio::task::coop::poll_proceed(cx));
        let step = self.transcoder.step(&mut self.input, &mut self.output);
        if let TranscodeStep::Block {
            opens_stream,
            processed_bytes,
        } = step
        {
            task_budget.made_progress();
            if opens_stream {
                (self.on_new_stream)();
            }
            if processed_bytes > MAX_ORDINARY_HEAD_BYTES {
                self.output_memory = MemoryReservation::for_existing(self.output.len());
                let turn = async { LargeHeadQueue::default().wait_for_turn().await };
                self.turn = Some(tokio::spawn(turn));
            }
        }
        Poll::Ready(step)
    }
}

impl<S: AsyncRead + Unpin, F: FnMut() + Unpin> AsyncRead for TranscodedStream<S, F> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while this.output.is_empty() {
            if ready!(this.poll_step(cx)) != TranscodeStep::NeedsInput {
                continue;
            }
            // Borrow the caller's buffer for the read, so that an idle connection needs no large one of its own.
            let start = buffer.filled().len();
            let read = Pin::new(&mut this.inner).poll_read(cx, buffer)?;
            if read.is_pending() {
                release_if_large(&mut this.input);
                release_if_large(&mut this.output);
                return Poll::Pending;
            }
            if buffer.filled().len() == start {
                return Poll::Ready(Ok(()));
            }
            this.input.extend_from_slice(&buffer.filled()[start..]);
            buffer.set_filled(start);
        }
        let length = this.output.len().min(buffer.remaining());
        buffer.put_slice(&this.output[..length]);
        this.output.advance(length);
        if this.output.is_empty() && this.turn.is_some() {
            this.output = BytesMut::new();
            this.output_memory = MemoryReservation::default();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin, F: Unpin> AsyncWrite for TranscodedStream<S, F> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, data)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
