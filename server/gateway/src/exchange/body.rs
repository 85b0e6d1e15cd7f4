//! The body types for responses to clients and for requests to backends.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use hyper::body::{Frame, SizeHint};
use tokio::time::Sleep;

use super::attempt::LazyBody;
use super::gzip::GzipBody;
use super::payload_limit;
use crate::access::RevocationWatch;
use crate::body_buffer::{ReadBodyError, read_body};
use crate::client::{BackendBody, BackendCallError};
use crate::memory_budget;
use crate::server::{IncomingBody, UpgradedConnection};
use crate::statistics::RequestRecorder;

/// The reason why a response body ended prematurely.
#[derive(Debug, thiserror::Error)]
pub enum BodyError {
    /// The backend aborted its response, so the client has received only a part.
    #[error("the backend's response was cut short: {0}")]
    Backend(#[source] std::io::Error),
    /// The response is declared as gzip, but cannot be decompressed.
    #[error("the backend's response is not valid gzip: {0}")]
    Decompression(#[source] std::io::Error),
    /// Compressing the response for the client failed.
    #[error("the response cannot be compressed: {0}")]
    Compression(#[source] std::io::Error),
    /// The endpoint's timeout expired. As in KrakenD, it covers the whole response, including the body.
    #[error(
        "the answer was cut off because the endpoint's timeout passed; raise the endpoint's timeout"
    )]
    Timeout,
    /// The client's key or token is no longer valid.
    #[error("the response was cut off because its key or token was revoked")]
    Revoked,
}

/// The body of the engine's responses. It is boxed, because every layer moves it.
#[derive(Debug)]
pub struct GatewayBody(Box<BodyState>);

#[derive(Debug)]
struct BodyState {
    source: BodySource,
    recorder: Option<RequestRecorder>,
    is_counted: bool,
    revocation: Option<Box<RevocationWatch>>,
}

#[derive(Debug)]
enum BodySource {
    Full(Option<Bytes>),
    Stream {
        inner: BackendBody,
        deadline: tokio::time::Instant,
        /// The timer for `deadline`, created when the body first has to wait for the backend.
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
            revocation: None,
        }))
    }

    /// Creates a body from data that is already in memory. It may be empty.
    pub fn full(bytes: impl Into<Bytes>) -> Self {
        Self::already_counted(memory_budget::count(bytes.into()))
    }

    /// Like [`GatewayBody::full`], for data that counts against the buffer budget already.
    pub(crate) fn already_counted(bytes: Bytes) -> Self {
        Self::new(BodySource::Full(
            Some(bytes).filter(|bytes| !bytes.is_empty()),
        ))
    }

    /// Creates a body that streams a backend's response as it arrives.
    pub(crate) fn stream(inner: BackendBody, deadline: tokio::time::Instant) -> Self {
        Self::new(BodySource::Stream {
            inner,
            deadline,
            timer: None,
        })
    }

    /// The time at which the endpoint's timeout expires, if the body is streamed from a backend.
    pub fn deadline(&self) -> Option<tokio::time::Instant> {
        match &self.0.source {
            BodySource::Full(_) => None,
            BodySource::Stream { deadline, .. } => Some(*deadline),
            BodySource::Gzip(body) => body.inner.deadline(),
        }
    }

    /// Wraps the data in a gzip encoder. The recorder stays on the outer body, so it counts the compressed bytes that the client
    /// receives.
    pub(super) fn compressed(mut self, encoder: impl FnOnce(Self) -> GzipBody) -> Self {
        let inner = Self::new(self.0.source);
        self.0.source = BodySource::Gzip(Box::new(encoder(inner)));
        self
    }

    /// Whether the body is streamed from a backend that has declared no length.
    pub(crate) fn has_unknown_length(&self) -> bool {
        matches!(&self.0.source, BodySource::Stream { inner, .. } if hyper::body::Body::size_hint(inner).exact().is_none())
    }

    /// The connection of a backend that has switched protocols.
    pub(crate) fn into_upgraded(self) -> Option<UpgradedConnection> {
        match self.0.source {
            BodySource::Stream { inner, .. } => inner.into_upgraded(),
            BodySource::Full(_) | BodySource::Gzip(_) => None,
        }
    }

    /// Cuts the body off when the request's credentials are revoked.
    pub(crate) fn set_revocation(&mut self, watch: Option<Box<RevocationWatch>>) {
        self.0.revocation = watch;
    }

    /// Attaches a recorder, which counts the request once this body has been sent.
    pub(crate) fn with_recorder(mut self, recorder: RequestRecorder) -> Self {
        self.0.recorder = Some(recorder);
        self.0.is_counted = true;
        self
    }

    /// Passes to the recorder the timeout after which the server cuts the response off, and whether the response is an event
    /// stream.
    pub(crate) fn begin_sending(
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
        recorder.end_body_stall();
        match frame {
            // The recorder changes this status to 504 if the timeout has expired.
            Some(Err(_)) => return recorder.set_status(StatusCode::BAD_GATEWAY),
            Some(Ok(frame)) => recorder.add_bytes(frame.data_ref().map_or(0, Bytes::len)),
            None => {}
        }
        // The server may not poll again after the last frame: count now, before the client can see the end.
        if is_complete {
            self.0.recorder = None;
        }
    }

    fn record_stall(&mut self) {
        let has_length = hyper::body::Body::size_hint(self).exact().is_some();
        if let Some(recorder) = &mut self.0.recorder {
            recorder.begin_body_stall(has_length);
        }
    }

    /// Excludes this body's request from the statistics.
    pub(crate) fn uncounted(mut self) -> Self {
        self.0.is_counted = true;
        self
    }

    /// Whether the request already has a recorder, or has been excluded from the statistics.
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
        if this.0.revocation.as_mut().is_some_and(|it| it.is_revoked()) {
            return Poll::Ready(Some(Err(BodyError::Revoked)));
        }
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
                    // If the backend is faster than the client, the timer above is never polled, so check the deadline here too.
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
            return polled;
        }
        this.record_stall();
        if let Some(watch) = &mut this.0.revocation {
            return watch
                .poll_revoked(cx)
                .map(|()| Some(Err(BodyError::Revoked)));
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
    /// The client's body, streamed as it arrives.
    Stream(IncomingBody),
    /// A streamed body that can be retried on another host as long as it is unread.
    Retryable(Box<LazyBody>),
}

impl From<IncomingBody> for ClientBody {
    fn from(body: IncomingBody) -> Self {
        if hyper::body::Body::is_end_stream(&body) {
            ClientBody::Empty
        } else {
            ClientBody::Stream(body)
        }
    }
}

impl ClientBody {
    /// Creates a buffered body, or `Empty` if there are no bytes.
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

    /// Buffers the whole body, so that it can be inspected and copied.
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

    /// Returns a copy of a buffered body, or an empty body if this one has not been buffered yet.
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
