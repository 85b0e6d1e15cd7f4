//! Handles the one request of a connection that is not admitted: a health check is served, and anything else is rejected.

use std::net::SocketAddr;
use std::sync::Arc;

use http::header::{HeaderValue, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use http_body_util::Either;
use tokio::time::Instant;

use super::RequestHandler;
use crate::exchange::GatewayBody;
use crate::exchange::encoding::render;
use crate::monitoring::samples::{BackendErrorSource, RejectionReason};
use crate::monitoring::statistics::{GatewayStatistics, NO_ROUTE};
use crate::protocol::incoming::IncomingBody;

/// Why a connection is not admitted.
#[derive(Clone, Copy)]
pub(super) struct ConnectionRejection {
    pub status: StatusCode,
    pub reason: RejectionReason,
    pub message: &'static str,
}

#[derive(Clone)]
pub(super) struct RejectingHandler<H> {
    inner: H,
    rejection: ConnectionRejection,
}

impl<H> RejectingHandler<H> {
    pub fn new(inner: H, rejection: ConnectionRejection) -> Self {
        Self { inner, rejection }
    }
}

impl<H: RequestHandler> RequestHandler for RejectingHandler<H> {
    type Body = Either<H::Body, GatewayBody>;

    async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<Self::Body> {
        if self.is_health_path(request.uri().path()) {
            return self.inner.handle(request, peer).await.map(Either::Left);
        }
        let ConnectionRejection {
            status,
            reason,
            message,
        } = self.rejection;
        let (head, statistics) = (request.into_parts().0, self.statistics());
        let trace =
            (statistics.sampler()).begin_trace(&head, peer.ip(), BackendErrorSource::Engine);
        let mut recorder = statistics.begin_request(NO_ROUTE, head.method.as_str(), trace);
        recorder.set_status(status);
        recorder.set_rejection(reason);
        let mut response = render::rejection(status, message);
        if status == StatusCode::SERVICE_UNAVAILABLE {
            response
                .headers_mut()
                .insert(RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response.map(Either::Right)
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        self.inner.statistics()
    }

    fn is_draining(&self) -> bool {
        true
    }

    fn is_health_path(&self, path: &str) -> bool {
        self.inner.is_health_path(path)
    }

    fn deadline(_: &Self::Body) -> Option<Instant> {
        None
    }
}
