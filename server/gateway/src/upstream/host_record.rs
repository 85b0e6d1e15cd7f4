//! One record for each address of a backend service. All endpoints share it, and it outlives a configuration.

use std::net::IpAddr;
use std::sync::Arc;

use http::StatusCode;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::call_limit::{CallLimit, CallLimiter, CallSlots};
use super::client::attempt::HostFailure;
use super::host_health::{HostHealth, HostLoad, HostOutage};
use crate::base::weak_registry::WeakRegistry;

pub type HostRecords = WeakRegistry<HostKey, HostRecord>;

#[derive(Debug, PartialEq, Eq, Hash)]
pub struct HostKey {
    /// The scheme, name and port.
    pub address: String,
    pub ip: Option<IpAddr>,
    /// Describes `client_tls` and its files, because a host that fails with one setting may work with another.
    pub tls: Arc<str>,
}

#[derive(Debug, Default)]
pub struct HostRecord {
    pub(super) health: Mutex<HostHealth>,
    /// By `max_calls`.
    call_slots: WeakRegistry<usize, CallSlots>,
}

impl HostRecord {
    pub(super) fn load(&self, now: Instant) -> HostLoad {
        self.health.lock().load(now)
    }

    pub(super) fn reported_outage(&self, now: Instant) -> Option<HostOutage> {
        self.health.lock().reported_outage(now)
    }

    pub(super) fn take_probe(&self, now: Instant) -> bool {
        self.health.lock().take_probe(now)
    }

    /// Backends with the same `max_calls` share the slots, so that other queue options cannot multiply a limit.
    pub(super) fn limiter(&self, limit: CallLimit) -> CallLimiter {
        let max_calls = limit.max_calls;
        let slots = self
            .call_slots
            .get_or_insert(max_calls, || CallSlots::new(max_calls));
        CallLimiter { slots, limit }
    }

    pub fn begin_call(&self) -> HostCall<'_> {
        let mut call = HostCall {
            record: self,
            waiting_since: None,
        };
        call.set_waiting(true);
        call
    }
}

/// A call in flight. One that is dropped while it waits has timed out, or its client has given up.
pub struct HostCall<'r> {
    record: &'r HostRecord,
    /// `None` while the call waits for its client's body, and once it has ended.
    waiting_since: Option<Instant>,
}

impl HostCall<'_> {
    /// Sets whether it is the host that the call waits for.
    pub fn set_waiting(&mut self, is_waiting: bool) {
        if is_waiting && self.waiting_since.is_none() {
            let now = *self.waiting_since.insert(Instant::now());
            self.record.health.lock().begin_wait(now);
        } else if !is_waiting && self.waiting_since.take().is_some() {
            self.record.health.lock().cancel_wait();
        }
    }

    pub fn record_response(mut self, status: StatusCode) {
        self.set_waiting(true);
        if let Some(since) = self.waiting_since.take() {
            let waited = since.elapsed();
            self.record.health.lock().record_response(status, waited);
        }
    }

    pub fn record_failure(&mut self, cause: HostFailure) {
        if let Some(since) = self.waiting_since.take() {
            self.record.health.lock().record_failure(cause, since);
        }
    }
}

impl Drop for HostCall<'_> {
    fn drop(&mut self) {
        self.record_failure(HostFailure::Timeout);
    }
}
