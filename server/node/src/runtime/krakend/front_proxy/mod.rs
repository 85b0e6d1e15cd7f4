//! The front proxy, which forwards requests from the node's public port to KrakenD.
//!
//! It terminates client connections, TLS and HTTP/2, and speaks HTTP/1.1 to KrakenD, streaming bodies in both directions. The
//! target process is chosen once, when a request arrives, so a switch never interrupts a request.

mod forward;
pub(super) mod headers;
mod request_tracker;
pub(super) mod tls_termination;

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Response};
use krakend_gateway::{AccessStore, Admission, GatewayStatistics, IncomingBody};

use super::proxy_state::FrontProxyState;
pub(crate) use request_tracker::FrontProxyBody;

/// Handles the requests on the public port by forwarding them to KrakenD.
#[derive(Clone)]
pub(crate) struct FrontProxy(pub(super) Arc<FrontProxyState>);

impl FrontProxy {
    pub(crate) fn new(
        statistics: Arc<GatewayStatistics>,
        access: Arc<AccessStore>,
        admission: Arc<Admission>,
    ) -> Self {
        Self(Arc::new(FrontProxyState::new(
            statistics, access, admission,
        )))
    }

    pub(crate) async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<FrontProxyBody> {
        forward::handle(&self.0, peer, request).await
    }

    pub(crate) fn is_health_path(&self, path: &str) -> bool {
        self.0.is_health_path(path)
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.0.set_draining(draining);
    }
}
