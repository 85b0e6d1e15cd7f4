//! The state that the front proxy shares with the supervisor, mainly the current KrakenD instance.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use krakend_gateway::{AccessStore, Admission, GatewayStatistics};
use parking_lot::{Mutex, RwLock};

use super::compare::ShadowComparison;
use super::instance::{InFlightGuard, KrakendInstance};

/// Holds the serving KrakenD instance, which is swapped atomically.
pub(crate) struct FrontProxyState {
    current: RwLock<Option<Arc<KrakendInstance>>>,
    pub(crate) statistics: Arc<GatewayStatistics>,
    pub(crate) access: Arc<AccessStore>,
    pub(crate) admission: Arc<Admission>,
    configured: AtomicBool,
    draining: AtomicBool,
    /// Lets requests skip the `comparison` lock in the usual case that no comparison is running.
    is_comparing: AtomicBool,
    comparison: Mutex<Option<Arc<ShadowComparison>>>,
}

impl FrontProxyState {
    pub(crate) fn new(
        statistics: Arc<GatewayStatistics>,
        access: Arc<AccessStore>,
        admission: Arc<Admission>,
    ) -> Self {
        Self {
            current: RwLock::new(None),
            statistics,
            access,
            admission,
            configured: AtomicBool::new(false),
            draining: AtomicBool::new(false),
            is_comparing: AtomicBool::new(false),
            comparison: Mutex::new(None),
        }
    }

    /// Starts or stops a comparison. It runs until its receiver is dropped or another instance takes over.
    pub(crate) fn set_comparison(&self, comparison: Option<ShadowComparison>) {
        self.is_comparing
            .store(comparison.is_some(), Ordering::SeqCst);
        let mut current = self.comparison.lock();
        *current = comparison.map(Arc::new);
    }

    pub(crate) fn comparison(&self) -> Option<Arc<ShadowComparison>> {
        if !self.is_comparing.load(Ordering::Relaxed) {
            return None;
        }
        let current = self.comparison.lock().clone();
        if current.as_ref().is_some_and(|it| it.is_closed()) {
            self.set_comparison(None);
            return None;
        }
        current
    }

    pub(crate) fn current(&self) -> Option<Arc<KrakendInstance>> {
        self.current.read().clone()
    }

    /// Begins a request on the serving instance. The in-flight count is incremented under the lock that a switch takes, so after
    /// a switch the old instance's count can only fall.
    pub(crate) fn begin_request(&self) -> Option<InFlightGuard> {
        let current = self.current.read();
        current
            .as_ref()
            .map(|instance| Arc::clone(instance).begin_request())
    }

    /// Routes new requests to `next`, and returns the previous instance.
    pub(crate) fn switch(&self, next: Arc<KrakendInstance>) -> Option<Arc<KrakendInstance>> {
        self.configured.store(true, Ordering::SeqCst);
        self.set_comparison(None);
        let previous = self.current();
        let previous = previous.as_ref().and_then(|old| old.router());
        if let (Some(old), Some(new)) = (previous, next.router()) {
            self.statistics.replace_routes(old, new);
        }
        self.current.write().replace(next)
    }

    /// Removes `dead` if it is the serving instance, and returns whether it was.
    pub(crate) fn remove(&self, dead: &Arc<KrakendInstance>) -> bool {
        let mut current = self.current.write();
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

    /// Whether `path` is the gateway's health check path.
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
