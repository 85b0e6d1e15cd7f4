//! The body of a response to a client.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, StatusCode};
use hyper::body::{Frame, SizeHint};
use tokio::time::Sleep;

use super::gzip::GzipBody;
use crate::access::RevocationWatch;
use crate::base::memory_budget;
use crate::monitoring::statistics::RequestRecorder;
use crate::protocol::upgrade::UpgradedConnection;
use crate::upstream::admission::AdmittedRequest;
use crate::upstream::client::{BackendBody, BodyError};

/// The body of the engine's responses. It is boxed, because every layer moves it.
#[derive(Debug)]
pub struct GatewayBody(Box<BodyState>);

#[derive(Debug)]
struct BodyState {
    source: BodySource,
    recorder: Option<RequestRecorder>,
    is_counted: bool,
    revocation: Option<Box<RevocationWatch>>,
    admitted: Option<AdmittedRequest>,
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
            admitted: None,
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

    /// Counts the request for its endpoint until this body is dropped.
    pub(crate) fn set_admitted(&mut self, admitted: AdmittedRequest) {
        self.0.admitted = Some(admitted);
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
            Some(Ok(frame)) => recorder.add_data(frame.data_ref().map_or(&[], |data| data)),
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
