//! Records a call in the health of its address, and in that of its route at this address.

use http::StatusCode;
use tokio::time::Instant;

use super::client::attempt::HostFailure;
use super::host_health::HostHealth;
use super::targets::Target;

/// A call in flight. One that is dropped while it waits has timed out, or its client has given up.
pub struct HostCall<'t> {
    target: &'t Target,
    overdue_at: Instant,
    /// `None` while the call waits for its client's body, and once it has ended.
    waiting_since: Option<Instant>,
}

impl<'t> HostCall<'t> {
    pub fn begin(target: &'t Target, overdue_at: Instant) -> Self {
        let mut call = Self {
            target,
            overdue_at,
            waiting_since: None,
        };
        call.set_waiting(true);
        call
    }

    fn update_both(&self, update: impl Fn(&mut HostHealth)) {
        update(&mut self.target.record.health.lock());
        update(&mut self.target.route_health.lock());
    }

    /// Sets whether it is the host that the call waits for.
    pub fn set_waiting(&mut self, is_waiting: bool) {
        if is_waiting && self.waiting_since.is_none() {
            let now = *self.waiting_since.insert(Instant::now());
            self.update_both(|health| health.begin_wait(now));
        } else if !is_waiting && self.waiting_since.take().is_some() {
            self.update_both(HostHealth::cancel_wait);
        }
    }

    pub fn record_response(mut self, status: StatusCode) {
        self.set_waiting(true);
        if let Some(since) = self.waiting_since.take() {
            let waited = since.elapsed();
            self.update_both(|health| health.record_response(status, waited));
        }
    }

    pub fn record_failure(&mut self, cause: HostFailure) {
        let Some(since) = self.waiting_since.take() else {
            return;
        };
        self.target
            .record
            .health
            .lock()
            .record_failure(cause, since);
        let mut route = self.target.route_health.lock();
        match cause {
            // That is no fault of one route, and any route's next connection ends it.
            HostFailure::Unreachable => route.cancel_wait(),
            _ => route.record_failure(cause, since),
        }
    }
}

impl Drop for HostCall<'_> {
    fn drop(&mut self) {
        if self.waiting_since.is_some() && Instant::now() >= self.overdue_at {
            self.record_failure(HostFailure::Timeout);
        }
        self.set_waiting(false);
    }
}
