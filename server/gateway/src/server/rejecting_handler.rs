//! Handles the one request of a connection that is not admitted: a health check is served, and anything else is rejected.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::header::{HeaderValue, RETRY_AFTER};
use http::{Request, Response, StatusCode};
use http_body_util::Either;
use tokio::time::Instant;

use super::{IncomingBody, RequestHandler};
use crate::encoding::render;
use crate::exchange::GatewayBody;
use crate::statistics::{GatewayStatistics, NO_ROUTE};

#[derive(Clone)]
pub(super) struct RejectingHandler<H> {
    inner: H,
    status: StatusCode,
    message: &'static str,
}

impl<H> RejectingHandler<H> {
    pub fn new(inner: H, status: StatusCode, message: &'static str) -> Self {
        Self {
            inner,
            status,
            message,
        }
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
        let (status, method) = (self.status, request.method().as_str());
        let statistics = self.statistics();
        statistics.record_request(NO_ROUTE, method, status.as_u16(), Duration::ZERO, 0);
        let mut response = render::rejection(status, self.message);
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
