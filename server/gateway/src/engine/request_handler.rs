//! Lets a server pass its requests to an engine.

use std::net::SocketAddr;
use std::sync::Arc;

use http::{Request, Response};

use super::Engine;
use crate::exchange::GatewayBody;
use crate::monitoring::statistics::GatewayStatistics;
use crate::protocol::incoming::IncomingBody;
use crate::server::RequestHandler;
use crate::upstream::admission::Admission;

impl RequestHandler for Engine {
    type Body = GatewayBody;

    async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<GatewayBody> {
        Engine::handle(self, request, peer).await
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        Engine::statistics(self)
    }

    fn admission(&self) -> Option<&Arc<Admission>> {
        Some(Engine::admission(self))
    }

    fn is_draining(&self) -> bool {
        Engine::is_draining(self)
    }

    fn is_health_path(&self, path: &str) -> bool {
        Engine::is_health_path(self, path)
    }

    fn deadline(body: &GatewayBody) -> Option<tokio::time::Instant> {
        body.deadline()
    }
}
