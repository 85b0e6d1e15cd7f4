//! Counts a request through the front door once, with the outcome that its client sees.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::{Body, Frame, SizeHint};
use krakend_gateway::{
    GatewayStatistics, NO_ROUTE, RequestRecorder, ResponseBody, is_event_stream,
};

use crate::runtime::krakend::compare::ResponseCapture;
use crate::runtime::krakend::instance::{InFlightGuard, KrakendInstance, UpstreamBody};

/// The answer's body: from the gateway, or the front door's own words.
pub(crate) type FrontProxyBody = Either<Box<TrackedBody>, Full<Bytes>>;

/// Counts one request when it is dropped, or when [`Exchange::finish`] is called.
pub(super) struct RequestTracker {
    /// `None` for a health check, and once the request is counted.
    recorder: Option<RequestRecorder>,
    method: Method,
    /// KrakenD cuts a `no-op` response off after this time.
    stream_timeout: Option<Duration>,
}

impl RequestTracker {
    /// Begins a request; `live` knows its endpoint. The health check is not counted.
    pub(super) fn begin(
        statistics: &GatewayStatistics,
        instance: Option<&KrakendInstance>,
        method: &Method,
        path: &str,
    ) -> Self {
        let health_path = instance.map_or(Some("/__health"), |it| it.health_path.as_deref());
        let routes = instance.and_then(|it| it.routes.as_ref());
        let name = method.as_str();
        let begin = || match routes.map(|it| it.counted_endpoint(name, path)) {
            Some(Some(endpoint)) => statistics.begin_request(endpoint, name),
            Some(None) => statistics.begin_request(&statistics.unrouted_label(name, path), name),
            None => statistics.begin_request(NO_ROUTE, name),
        };
        Self {
            recorder: (health_path != Some(path)).then(begin),
            method: method.clone(),
            stream_timeout: routes.and_then(|it| it.stream_timeout(name, path)),
        }
    }

    pub(super) fn set_status(&mut self, status: StatusCode) {
        if let Some(recorder) = &mut self.recorder {
            recorder.set_status(status);
        }
    }

    /// Adds bytes of the response's body.
    pub(super) fn add_bytes(&mut self, bytes: usize) {
        if let Some(recorder) = &mut self.recorder {
            recorder.add_bytes(bytes);
        }
    }

    /// Notes the head of KrakenD's response.
    pub(super) fn record_head(&mut self, response: &Response<impl Body>) {
        self.set_status(response.status());
        // KrakenD holds a short response back with its head, and then declares the length of the part that it has.
        if response.status().is_success() {
            self.check_timeout();
        }
        if let Some(recorder) = &mut self.recorder
            && response.body().size_hint().exact().is_none()
            && is_event_stream(response.headers())
        {
            recorder.open_event_stream(&self.method, self.stream_timeout);
        }
    }

    /// Counts the response as cut off if its time is over.
    fn check_timeout(&mut self) {
        if let (Some(recorder), Some(timeout)) = (&mut self.recorder, self.stream_timeout)
            && recorder.started().elapsed() >= timeout
        {
            recorder.set_status(StatusCode::GATEWAY_TIMEOUT);
        }
    }

    fn finish(&mut self) {
        self.recorder = None;
    }
}

/// The gateway's body on its way to the client. The gateway counts as busy
/// until it is through.
pub(crate) struct TrackedBody {
    inner: ResponseBody<UpstreamBody>,
    tracker: RequestTracker,
    capture: Option<ResponseCapture>,
    /// Whether the last poll had to wait for KrakenD.
    was_pending: bool,
    is_chunked: bool,
    _in_flight: InFlightGuard,
}

impl TrackedBody {
    /// With somebody who wants a copy of it, if there is one.
    pub(super) fn new(
        inner: ResponseBody<UpstreamBody>,
        mut tracker: RequestTracker,
        in_flight: InFlightGuard,
        mut capture: Option<ResponseCapture>,
    ) -> Self {
        if inner.is_end_stream() {
            tracker.finish();
            capture.take().into_iter().for_each(ResponseCapture::finish);
        }
        Self {
            is_chunked: inner.size_hint().exact().is_none(),
            inner,
            tracker,
            capture,
            was_pending: false,
            _in_flight: in_flight,
        }
    }
}

impl Body for TrackedBody {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.inner).poll_frame(cx);
        let has_waited = std::mem::replace(&mut self.was_pending, polled.is_pending());
        if matches!(polled, Poll::Ready(Some(Err(_)))) {
            self.tracker.set_status(StatusCode::BAD_GATEWAY);
            self.tracker.check_timeout();
        } else if has_waited && self.is_chunked {
            // KrakenD ends a chunked response at its timeout as if it were whole. One that only a slow client delays may well be.
            self.tracker.check_timeout();
        }
        if let Poll::Ready(Some(Ok(frame))) = &polled {
            let bytes = frame.data_ref().map_or(0, Bytes::len);
            self.tracker.add_bytes(bytes);
            self.capture = (self.capture.take())
                .and_then(|it| it.append(frame.data_ref().map_or(&[][..], |data| data)));
        }
        // Counted before the last byte leaves, so whoever has read an answer
        // finds it in the statistics.
        let is_finished =
            matches!(polled, Poll::Ready(None | Some(Err(_)))) || self.inner.is_end_stream();
        if is_finished {
            self.tracker.finish();
            if !matches!(polled, Poll::Ready(Some(Err(_)))) {
                self.capture
                    .take()
                    .into_iter()
                    .for_each(ResponseCapture::finish);
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}
