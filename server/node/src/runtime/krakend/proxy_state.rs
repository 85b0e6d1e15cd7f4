//! What the front door and the supervisor share: which gateway serves now.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use krakend_gateway::GatewayStatistics;

use super::compare::ShadowComparison;
use super::instance::{InFlightGuard, KrakendInstance};

/// The serving gateway, switched as a whole.
pub(crate) struct FrontProxyState {
    current: RwLock<Option<Arc<KrakendInstance>>>,
    pub(crate) statistics: Arc<GatewayStatistics>,
    configured: AtomicBool,
    draining: AtomicBool,
    /// Almost always false: then nobody looks further.
    is_comparing: AtomicBool,
    comparison: Mutex<Option<Arc<ShadowComparison>>>,
}

impl FrontProxyState {
    pub(crate) fn new(statistics: Arc<GatewayStatistics>) -> Self {
        Self {
            current: RwLock::new(None),
            statistics,
            configured: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            is_comparing: AtomicBool::new(false),
            comparison: Mutex::new(None),
        }
    }

    /// From now on until nobody wants to know any more, or another configuration serves.
    pub(crate) fn set_comparison(&self, comparison: Option<ShadowComparison>) {
        self.is_comparing
            .store(comparison.is_some(), Ordering::SeqCst);
        let mut current = self
            .comparison
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        *current = comparison.map(Arc::new);
    }

    pub(crate) fn comparison(&self) -> Option<Arc<ShadowComparison>> {
        if !self.is_comparing.load(Ordering::Relaxed) {
            return None;
        }
        let current = self.comparison.lock();
        let current = current.unwrap_or_else(PoisonError::into_inner).clone();
        if current.as_ref().is_some_and(|it| it.is_closed()) {
            self.set_comparison(None);
            return None;
        }
        current
    }

    pub(crate) fn current(&self) -> Option<Arc<KrakendInstance>> {
        self.current
            .read()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Begins a request on the serving gateway. The count grows under the
    /// lock that a switch takes, so after a switch the old gateway's count
    /// only falls.
    pub(crate) fn begin_request(&self) -> Option<InFlightGuard> {
        let current = self.current.read().unwrap_or_else(PoisonError::into_inner);
        current
            .as_ref()
            .map(|instance| Arc::clone(instance).begin_request())
    }

    /// New requests go to `next` from now on; returns what served before.
    pub(crate) fn switch(&self, next: Arc<KrakendInstance>) -> Option<Arc<KrakendInstance>> {
        self.configured.store(true, Ordering::SeqCst);
        self.set_comparison(None);
        let previous = self.current();
        let previous = previous.as_ref().and_then(|old| old.routes.as_ref());
        if let (Some(old), Some(new)) = (previous, next.routes.as_ref()) {
            self.statistics.replace_routes(old, new);
        }
        self.current
            .write()
            .unwrap_or_else(PoisonError::into_inner)
            .replace(next)
    }

    /// Takes `dead` out if it is the one that serves.
    pub(crate) fn remove(&self, dead: &Arc<KrakendInstance>) -> bool {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        let is_current = current
            .as_ref()
            .is_some_and(|instance| Arc::ptr_eq(instance, dead));
        if is_current {
            *current = None;
        }
        is_current
    }

    pub(crate) fn set_draining(&self, draining: bool) {
        self.draining.store(draining, Ordering::SeqCst);
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.draining.load(Ordering::SeqCst)
    }

    /// Whether a request asks for the gateway's health.
    pub(crate) fn is_health_path(&self, path: &str) -> bool {
        let current = self.current();
        let configured = current
            .as_ref()
            .and_then(|instance| instance.health_path.as_deref());
        path == configured.unwrap_or("/__health")
    }

    pub(crate) fn is_configured(&self) -> bool {
        self.configured.load(Ordering::SeqCst)
    }
}
