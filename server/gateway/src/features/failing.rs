//! Placeholders for the parts of a configuration that fail every request.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Response, StatusCode};

use crate::config::node_members::CLOSED_MESSAGE;
use crate::exchange::encoding::render;
use crate::exchange::{ClientRequest, GatewayBody, Proxy, ProxyRequest, ProxyResponse, Responder};
use crate::monitoring::samples::RejectionReason;
use crate::upstream::client::{BackendCallError, RejectionError};

/// Rejects every request with one status.
pub struct RejectAllLayer {
    status: StatusCode,
    reason: &'static str,
}

impl RejectAllLayer {
    pub fn new(status: StatusCode, reason: &'static str) -> Arc<Self> {
        Arc::new(RejectAllLayer { status, reason })
    }
}

impl Proxy for RejectAllLayer {
    fn call(&self, _: Box<ProxyRequest>) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        let rejection = RejectionError::new(self.status, self.reason);
        ready(Err(BackendCallError::Rejected(Box::new(rejection)))).boxed()
    }
}

impl Responder for RejectAllLayer {
    fn respond(&self, _: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        ready(RejectionReason::ExtraConfig.mark(render::empty(self.status))).boxed()
    }
}

/// Stands in for an endpoint with a protection that has no effect.
pub struct ClosedEndpoint;

impl Responder for ClosedEndpoint {
    fn respond(&self, _: Box<ClientRequest>) -> BoxFuture<'_, Response<GatewayBody>> {
        let response = render::rejection(StatusCode::SERVICE_UNAVAILABLE, CLOSED_MESSAGE);
        ready(RejectionReason::ExtraConfig.mark(response)).boxed()
    }
}
