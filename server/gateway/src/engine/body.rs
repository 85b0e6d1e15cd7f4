//! The bodies that go to clients and to backends.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use hyper::body::{Frame, SizeHint};
use tokio::time::Sleep;

use super::client::{BackendBody, BackendCallError};
use super::failover::LazyBody;
use super::gzip::GzipBody;
use super::payload_limit;
use crate::body_buffer::{ReadBodyError, read_body};
use crate::memory_budget;
use crate::server::{IncomingBody, UpgradedConnection};
use crate::statistics::RequestRecorder;

/// Why an answer ended before its end.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The backend broke off; what the client has is incomplete.
    #[error("the backend's response was cut short: {0}")]
    Backend(#[source] std::io::Error),
    /// It says that it is packed, and cannot be unpacked.
    #[error("the backend's response is not valid gzip: {0}")]
    Decompression(#[source] std::io::Error),
    /// The encoder for the client failed.
    #[error("the response cannot be compressed: {0}")]
    Compression(#[source] std::io::Error),
    /// The endpoint's timeout covers the whole answer, as with KrakenD.
    #[error(
        "the answer was cut off because the endpoint's timeout passed; raise the endpoint's timeout"
    )]
    Timeout,
}

/// The body of the engine's responses. It is boxed, because every layer moves it.
#[derive(Debug)]
pub struct GatewayBody(Box<BodyState>);

#[derive(Debug)]
struct BodyState {
    source: BodySource,
    recorder: Option<RequestRecorder>,
    is_counted: bool,
}

#[derive(Debug)]
enum BodySource {
    Full(Option<Bytes>),
    Stream {
        inner: BackendBody,
        deadline: tokio::time::Instant,
        /// Set once there is something to wait for.
        timer: Option<Pin<Box<Sleep>>>,
    },
    Gzip(Box<GzipBody>),
}

impl GatewayBody {
    fn new(source: BodySource) -> Self {
        GatewayBody(Box::new(BodyState {
            source,
            recorder: None,
            is_counted: false,
        }))
    }

    /// A body that is there already; may be empty.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        let bytes = memory_budget::count(bytes.into());
        Self::new(BodySource::Full(
            Some(bytes).filter(|bytes| !bytes.is_empty()),
        ))
    }

    /// A backend's body, passed on as it comes.
    pub(crate) fn stream(inner: BackendBody, deadline: tokio::time::Instant) -> Self {
        Self::new(BodySource::Stream {
            inner,
            deadline,
            timer: None,
        })
    }

    /// The end of the endpoint's timeout, if the body still occupies a backend.
    pub fn deadline(&self) -> Option<tokio::time::Instant> {
        match &self.0.source {
            BodySource::Full(_) => None,
            BodySource::Stream { deadline, .. } => Some(*deadline),
            BodySource::Gzip(body) => body.inner.deadline(),
        }
    }

    /// Puts an encoder around the data. The request stays counted here, with the bytes that the client gets.
    pub(super) fn compressed(mut self, encoder: impl FnOnce(Self) -> GzipBody) -> Self {
        let inner = Self::new(self.0.source);
        self.0.source = BodySource::Gzip(Box::new(encoder(inner)));
        self
    }

    /// Whether it comes from a backend that has declared no length.
    pub(super) fn has_unknown_length(&self) -> bool {
        matches!(&self.0.source, BodySource::Stream { inner, .. } if hyper::body::Body::size_hint(inner).exact().is_none())
    }

    /// The connection of a backend that has switched protocols.
    pub(super) fn into_upgraded(self) -> Option<UpgradedConnection> {
        match self.0.source {
            BodySource::Stream { inner, .. } => inner.into_upgraded(),
            BodySource::Full(_) | BodySource::Gzip(_) => None,
        }
    }

    /// Counts the request when this body has been sent.
    pub(crate) fn with_recorder(mut self, recorder: RequestRecorder) -> Self {
        self.0.recorder = Some(recorder);
        self.0.is_counted = true;
        self
    }

    /// Tells the recorder when the server will cut the response off, and whether it is an event stream.
    pub(super) fn begin_sending(
        &mut self,
        method: &Method,
        is_event_stream: bool,
        write_timeout: Option<Duration>,
    ) {
        let deadline = self.deadline();
        let Some(recorder) = &mut self.0.recorder else {
            return;
        };
        let endpoint_timeout = deadline.map(|it| it.into_std().duration_since(recorder.started()));
        let write_timeout = write_timeout.filter(|it| !it.is_zero());
        let timeout = endpoint_timeout.into_iter().chain(write_timeout).min();
        recorder.set_timeout(timeout);
        if is_event_stream {
            recorder.open_event_stream(method, timeout);
        }
    }

    fn record_frame(&mut self, frame: Option<&Result<Frame<Bytes>, BodyError>>) {
        let is_complete = frame.is_none() || hyper::body::Body::is_end_stream(self);
        let Some(recorder) = &mut self.0.recorder else {
            return;
        };
        match frame {
            // The recorder makes it 504 if the time is over.
            Some(Err(_)) => return recorder.set_status(StatusCode::BAD_GATEWAY),
            Some(Ok(frame)) => recorder.add_bytes(frame.data_ref().map_or(0, Bytes::len)),
            None => {}
        }
        // The server may not poll again after the last frame: count now, before the client can see the end.
        if is_complete {
            self.0.recorder = None;
        }
    }

    /// One of an answer that is in no statistics.
    pub(crate) fn uncounted(mut self) -> Self {
        self.0.is_counted = true;
        self
    }

    /// Whether it is settled where the request counts.
    pub(crate) fn is_counted(&self) -> bool {
        self.0.is_counted
    }
}

impl hyper::body::Body for GatewayBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = &mut *self;
        let polled = match &mut this.0.source {
            BodySource::Full(bytes) => {
                Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))))
            }
            BodySource::Gzip(body) => body.poll_frame(cx),
            BodySource::Stream {
                inner,
                deadline,
                timer,
            } => {
                let polled = Pin::new(&mut *inner).poll_frame(cx);
                let is_timed_out = match &polled {
                    Poll::Pending => timer
                        .get_or_insert_with(|| Box::pin(tokio::time::sleep_until(*deadline)))
                        .as_mut()
                        .poll(cx)
                        .is_ready(),
                    // A backend that is faster than the client is never waited for.
                    Poll::Ready(Some(Ok(_))) if !inner.is_end_stream() => {
                        tokio::time::Instant::now() >= *deadline
                    }
                    Poll::Ready(_) => false,
                };
                if is_timed_out {
                    Poll::Ready(Some(Err(BodyError::Timeout)))
                } else {
                    polled
                }
            }
        };
        if let Poll::Ready(frame) = &polled {
            this.record_frame(frame.as_ref());
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        match &self.0.source {
            BodySource::Full(bytes) => bytes.is_none(),
            BodySource::Stream { inner, .. } => inner.is_end_stream(),
            BodySource::Gzip(body) => body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0.source {
            BodySource::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            BodySource::Stream { inner, .. } => inner.size_hint(),
            BodySource::Gzip(_) => SizeHint::default(),
        }
    }
}

/// The body of a client's request, on its way to the backends.
#[derive(Debug)]
pub enum ClientBody {
    Empty,
    Full(Option<Bytes>),
    /// The client's body as it comes.
    Stream(IncomingBody),
    /// A streamed body that another host may still get.
    Retryable(Box<LazyBody>),
}

impl From<IncomingBody> for ClientBody {
    fn from(body: IncomingBody) -> Self {
        match hyper::body::Body::is_end_stream(&body) {
            true => ClientBody::Empty,
            false => ClientBody::Stream(body),
        }
    }
}

impl ClientBody {
    /// A buffered body; an empty one is none.
    pub fn full(bytes: Bytes) -> Self {
        if bytes.is_empty() {
            ClientBody::Empty
        } else {
            ClientBody::Full(Some(bytes))
        }
    }

    pub fn is_none(&self) -> bool {
        matches!(self, ClientBody::Empty)
    }

    /// Reads it, so that it can be looked at and copied.
    pub async fn read(
        &mut self,
        deadline: tokio::time::Instant,
    ) -> Result<Bytes, BackendCallError> {
        let bytes = match std::mem::replace(self, ClientBody::Empty) {
            ClientBody::Empty => Bytes::new(),
            ClientBody::Full(bytes) => bytes.unwrap_or_default(),
            ClientBody::Stream(body) => read_until(body, deadline).await?,
            ClientBody::Retryable(body) => {
                let shared = body.shared();
                let bytes = read_until(IncomingBody::Wrapped(body), deadline).await?;
                shared.store(bytes.clone());
                bytes
            }
        };
        *self = ClientBody::full(bytes.clone());
        Ok(bytes)
    }

    /// The same body once more; none where it was not read yet.
    pub fn copy(&self) -> Self {
        match self {
            ClientBody::Full(bytes) => ClientBody::Full(bytes.clone()),
            ClientBody::Empty | ClientBody::Stream(_) | ClientBody::Retryable(_) => {
                ClientBody::Empty
            }
        }
    }
}

async fn read_until(
    body: IncomingBody,
    deadline: tokio::time::Instant,
) -> Result<Bytes, BackendCallError> {
    let result = tokio::time::timeout_at(deadline, read_body(body)).await;
    result
        .map_err(|_| BackendCallError::Timeout)?
        .map_err(|error| match error {
            ReadBodyError::Budget(error) => BackendCallError::from_request_budget(error),
            ReadBodyError::Read(error) => {
                payload_limit::attribute_to_client(BackendCallError::Body(error))
            }
        })
}

impl hyper::body::Body for ClientBody {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self {
            ClientBody::Empty => Poll::Ready(None),
            ClientBody::Full(bytes) => {
                Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes))))
            }
            ClientBody::Stream(inner) => Pin::new(inner).poll_frame(cx),
            ClientBody::Retryable(inner) => Pin::new(inner).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            ClientBody::Empty => true,
            ClientBody::Full(bytes) => bytes.is_none(),
            ClientBody::Stream(inner) => inner.is_end_stream(),
            ClientBody::Retryable(inner) => inner.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            ClientBody::Empty => SizeHint::with_exact(0),
            ClientBody::Full(bytes) => {
                SizeHint::with_exact(bytes.as_ref().map_or(0, Bytes::len) as u64)
            }
            ClientBody::Stream(inner) => inner.size_hint(),
            ClientBody::Retryable(inner) => inner.size_hint(),
        }
    }
}
