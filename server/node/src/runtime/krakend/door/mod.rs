//! The front door: the node's public port in front of KrakenD.
//!
//! Connections, TLS and HTTP/2 end here; KrakenD gets HTTP/1.1, bodies streamed
//! both ways. Which gateway a request goes to is looked up once, when it
//! arrives, so a switch never tears a request.

mod exchange;
mod forward;
pub(super) mod headers;
pub(super) mod secure;

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Response};
use krakend_gateway::{GatewayStatistics, IncomingBody};

use super::shared::Shared;
pub(crate) use exchange::DoorBody;

/// Answers what comes in at the public port.
#[derive(Clone)]
pub(crate) struct FrontDoor(pub(super) Arc<Shared>);

impl FrontDoor {
    pub(crate) fn new(statistics: Arc<GatewayStatistics>) -> Self {
        Self(Arc::new(Shared::new(statistics)))
    }

    pub(crate) async fn answer(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<DoorBody> {
        forward::handle(&self.0, peer, request).await
    }

    pub(crate) fn is_health_path(&self, path: &str) -> bool {
        self.0.is_health(path)
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.0.set_draining(draining);
    }
}
