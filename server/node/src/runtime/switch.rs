//! What answers on the public port: either engine. The port and its connections stay when the other one takes over.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use http::{Request, Response};
use http_body_util::Either;
use krakend_gateway::{Engine, GatewayBody, GatewayStatistics, IncomingBody, RequestHandler};

use super::EngineKind;
use super::krakend::{DoorBody, FrontDoor};

const LOOK_EVERY: Duration = Duration::from_millis(1);

/// See the module. Clones share everything.
#[derive(Clone)]
pub(super) struct Switch {
    pub(super) engine: Engine,
    pub(super) door: FrontDoor,
    /// A request holds the inner one until its engine has taken it in.
    position: Arc<RwLock<Arc<EngineKind>>>,
}

impl Switch {
    /// Both engines count into the same statistics.
    pub(super) fn new(position: EngineKind) -> Self {
        let statistics = GatewayStatistics::new();
        Self {
            engine: Engine::new(statistics.clone()),
            door: FrontDoor::new(statistics),
            position: Arc::new(RwLock::new(Arc::new(position))),
        }
    }

    pub(super) fn position(&self) -> EngineKind {
        *self.held()
    }

    /// Sends new requests to `engine`. Comes back once none is on its way to the other one, which may then give its
    /// configuration up.
    pub(super) async fn turn_to(&self, engine: EngineKind) {
        let before = {
            let position = self.position.write();
            let mut position = position.unwrap_or_else(PoisonError::into_inner);
            std::mem::replace(&mut *position, Arc::new(engine))
        };
        while Arc::strong_count(&before) > 1 {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    pub(super) fn set_draining(&self, draining: bool) {
        self.engine.set_draining(draining);
        self.door.set_draining(draining);
    }

    fn held(&self) -> Arc<EngineKind> {
        let position = self.position.read();
        position.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl RequestHandler for Switch {
    type Body = Either<GatewayBody, DoorBody>;

    async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<Self::Body> {
        let held = self.held();
        match *held {
            EngineKind::Embedded => {
                let answering = pin!(self.engine.handle(request, peer));
                enter(answering, held).await.map(Either::Left)
            }
            EngineKind::Krakend => {
                // Boxed, or each connection of the embedded engine would keep room for it.
                let answering = Box::pin(self.door.answer(request, peer));
                enter(answering, held).await.map(Either::Right)
            }
        }
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        self.engine.statistics()
    }

    fn is_draining(&self) -> bool {
        self.engine.is_draining()
    }

    fn is_health_path(&self, path: &str) -> bool {
        match self.position() {
            EngineKind::Embedded => self.engine.is_health_path(path),
            EngineKind::Krakend => self.door.is_health_path(path),
        }
    }

    /// KrakenD enforces its endpoints' timeouts itself.
    fn deadline(body: &Self::Body) -> Option<tokio::time::Instant> {
        match body {
            Either::Left(body) => body.deadline(),
            Either::Right(_) => None,
        }
    }
}

/// Both engines take a request in, and keep its configuration for it, before they first wait for anything.
fn enter<F: Future + Unpin>(
    mut answering: F,
    held: Arc<EngineKind>,
) -> impl Future<Output = F::Output> {
    let mut held = Some(held);
    poll_fn(move |cx| {
        let _entering = held.take();
        std::pin::Pin::new(&mut answering).poll(cx)
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_turn_waits_for_a_request_on_its_way_but_not_for_its_answer() {
        let switch = Switch::new(EngineKind::Embedded);
        let mut request = pin!(enter(std::future::pending::<()>(), switch.held()));
        let mut turning = pin!(switch.turn_to(EngineKind::Krakend));
        assert!(turning.as_mut().now_or_never().is_none());
        assert_eq!(switch.position(), EngineKind::Krakend);
        assert!(request.as_mut().now_or_never().is_none());
        let turned = tokio::time::timeout(Duration::from_secs(20), turning).await;
        turned.expect("the request is taken in");
    }
}
