//! Counts the requests and buffers of an endpoint or a backend service, so that admission knows who holds most.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

tokio::task_local! {
    static CURRENT_HOLDER: Arc<Holder>;
}

#[derive(Debug, Default)]
pub struct Holdings {
    pub requests: AtomicUsize,
    pub buffered_bytes: AtomicUsize,
}

/// An endpoint's holdings, those of all endpoints that call the same hosts, and those of all.
#[derive(Debug, Default)]
pub struct Holder {
    pub endpoint: Holdings,
    pub service: Arc<Holdings>,
    pub node: Arc<Holdings>,
}

impl Holder {
    /// The holder of the request that is being polled.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT_HOLDER.try_with(Arc::clone).ok()
    }

    /// Charges the buffers that `request` reserves to this holder.
    pub fn scope<F: Future>(self: Arc<Self>, request: F) -> impl Future<Output = F::Output> {
        CURRENT_HOLDER.scope(self, request)
    }

    /// Lets `work` charge the current holder from another thread.
    pub fn bind<T>(work: impl FnOnce() -> T) -> impl FnOnce() -> T {
        let holder = Self::current();
        move || match holder {
            Some(holder) => CURRENT_HOLDER.sync_scope(holder, work),
            None => work(),
        }
    }

    pub fn levels(&self) -> [&Holdings; 3] {
        [&self.endpoint, &self.service, &self.node]
    }
}
