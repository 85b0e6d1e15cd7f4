//! One record for each address of a backend service. All endpoints share it, and it outlives a configuration.

use std::net::IpAddr;
use std::sync::Arc;

use parking_lot::Mutex;

use super::call_limit::{CallLimit, CallLimiter, CallSlots};
use super::host_health::HostHealth;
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
    /// Backends with the same `max_calls` share the slots, so that other queue options cannot multiply a limit.
    pub(super) fn limiter(&self, limit: CallLimit) -> CallLimiter {
        let max_calls = limit.max_calls;
        let slots = self
            .call_slots
            .get_or_insert(max_calls, || CallSlots::new(max_calls));
        CallLimiter { slots, limit }
    }
}
