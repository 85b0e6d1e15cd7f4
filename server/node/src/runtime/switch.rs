//! Dispatches requests on the public port to the active engine. The port and its connections survive an engine change.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response};
use http_body_util::Either;
use krakend_gateway::{
    Admission, Engine, GatewayBody, GatewayStatistics, IncomingBody, RequestHandler,
};
use parking_lot::RwLock;

use super::EngineKind;
use super::krakend::{FrontProxy, FrontProxyBody};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The request handler that delegates to the active engine. Clones share all state.
#[derive(Clone)]
pub(super) struct EngineSwitch {
    pub(super) engine: Engine,
    pub(super) front_proxy: FrontProxy,
    /// The active engine. Each request holds a clone of the inner `Arc` until that engine has accepted it.
    active: Arc<RwLock<Arc<EngineKind>>>,
}

impl EngineSwitch {
    /// Creates both engines, which record into the same statistics.
    pub(super) fn new(active: EngineKind) -> Self {
        let statistics = GatewayStatistics::new();
        let engine = Engine::new(statistics.clone());
        Self {
            front_proxy: FrontProxy::new(
                statistics,
                engine.access().clone(),
                engine.admission().clone(),
            ),
            engine,
            active: Arc::new(RwLock::new(Arc::new(active))),
        }
    }

    pub(super) fn active(&self) -> EngineKind {
        *self.dispatch_guard()
    }

    /// Sends new requests to `engine`. Returns once no request is still being dispatched to the previous engine, which may then
    /// unload its configuration.
    pub(super) async fn switch_to(&self, engine: EngineKind) {
        let previous = {
            let mut active = self.active.write();
            std::mem::replace(&mut *active, Arc::new(engine))
        };
        while Arc::strong_count(&previous) > 1 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn set_draining(&self, draining: bool) {
        self.engine.set_draining(draining);
        self.front_proxy.set_draining(draining);
    }

    fn dispatch_guard(&self) -> Arc<EngineKind> {
        self.active.read().clone()
    }
}

impl RequestHandler for EngineSwitch {
    type Body = Either<GatewayBody, FrontProxyBody>;

    async fn handle(
        &self,
        request: Request<IncomingBody>,
        peer: SocketAddr,
    ) -> Response<Self::Body> {
        let dispatch_guard = self.dispatch_guard();
        match *dispatch_guard {
            EngineKind::Embedded => {
                let response = pin!(self.engine.handle(request, peer));
                hold_until_polled(response, dispatch_guard)
                    .await
                    .map(Either::Left)
            }
            EngineKind::Krakend => {
                // The future is boxed, or its size would add to every connection of the embedded engine too.
                let response = Box::pin(self.front_proxy.handle(request, peer));
                hold_until_polled(response, dispatch_guard)
                    .await
                    .map(Either::Right)
            }
        }
    }

    fn statistics(&self) -> &Arc<GatewayStatistics> {
        self.engine.statistics()
    }

    fn admission(&self) -> Option<&Arc<Admission>> {
        Some(self.engine.admission())
    }

    fn is_draining(&self) -> bool {
        self.engine.is_draining()
    }

    fn is_health_path(&self, path: &str) -> bool {
        match self.active() {
            EngineKind::Embedded => self.engine.is_health_path(path),
            EngineKind::Krakend => self.front_proxy.is_health_path(path),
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

/// Holds the guard through the first poll of `response`. That is enough, because both engines pin their configuration for a
/// request before their first await.
fn hold_until_polled<F: Future + Unpin>(
    mut response: F,
    dispatch_guard: Arc<EngineKind>,
) -> impl Future<Output = F::Output> {
    let mut dispatch_guard = Some(dispatch_guard);
    poll_fn(move |cx| {
        let _guard = dispatch_guard.take();
        std::pin::Pin::new(&mut response).poll(cx)
    })
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_switch_waits_for_a_request_to_be_dispatched_but_not_for_its_response() {
        let switch = EngineSwitch::new(EngineKind::Embedded);
        let mut request = pin!(hold_until_polled(
            std::future::pending::<()>(),
            switch.dispatch_guard()
        ));
        let mut switching = pin!(switch.switch_to(EngineKind::Krakend));
        assert!(switching.as_mut().now_or_never().is_none());
        assert_eq!(switch.active(), EngineKind::Krakend);
        assert!(request.as_mut().now_or_never().is_none());
        let switched = tokio::time::timeout(Duration::from_secs(20), switching).await;
        switched.expect("the request is taken in");
    }
}
