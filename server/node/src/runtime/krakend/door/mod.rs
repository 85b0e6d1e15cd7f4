//! The front door: the node's public port in front of KrakenD.
//!
//! Connections, TLS and HTTP/2 end here; KrakenD gets HTTP/1.1, bodies streamed
//! both ways. Which gateway a request goes to is looked up once, when it
//! arrives, so a switch never tears a request.

mod exchange;
mod forward;
mod headers;
pub(super) mod secure;

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Response};
use krakend_gateway::{Handler, Incoming, Statistics};

use super::shared::Shared;
use exchange::DoorBody;

/// Answers what comes in at the public port.
#[derive(Clone)]
pub(crate) struct FrontDoor(pub(crate) Arc<Shared>);

impl Handler for FrontDoor {
    type Body = DoorBody;

    async fn handle(&self, request: Request<Incoming>, peer: SocketAddr) -> Response<DoorBody> {
        forward::handle(&self.0, peer, request).await
    }

    fn statistics(&self) -> &Arc<Statistics> {
        &self.0.statistics
    }

    fn is_draining(&self) -> bool {
        self.0.is_draining()
    }
}
