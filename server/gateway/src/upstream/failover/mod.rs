//! Backend health and retries: a failing host gets no requests for a while, and a request that is safe to repeat goes to another.
//!
//! Backends with the same hosts and options share one [`HostPool`], which outlives a configuration.

mod health_check;
mod pool_state;

use std::collections::BTreeSet;
use std::sync::{Arc, Once};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::balancer::{Balancer, EjectedHost};
use super::client::attempt::HostFailure;
use super::targets::{Target, TargetList};
use crate::base::backend_labels::host_label;
use pool_state::PoolState;

#[derive(Clone, Debug)]
pub struct FailoverOptions {
    /// The number of consecutive failures that ejects a host; 0 disables ejection.
    pub max_failures: u64,
    /// The duration of a host's first ejection.
    pub ejection_time: Duration,
    pub retries: usize,
    pub retry_budget_percent: u64,
    /// The timeout for an attempt that can still be retried.
    pub attempt_timeout: Option<Duration>,
    pub failure_statuses: Vec<u16>,
    /// The path for active health checks; `None` disables them.
    pub health_path: Option<String>,
    pub health_interval: Duration,
    pub health_timeout: Duration,
}

/// The health of one list of hosts.
pub struct HostPool {
    pub options: FailoverOptions,
    /// The hosts that the health checks probe.
    balancer: Balancer,
    state: Mutex<PoolState>,
    checks_started: Once,
}

impl HostPool {
    pub fn new(options: FailoverOptions, balancer: Balancer) -> Self {
        Self {
            balancer,
            state: Mutex::new(PoolState::new(options.clone())),
            options,
            checks_started: Once::new(),
        }
    }

    /// The keys of the ejected targets. There are none if all hosts are failing: one that was ejected earlier may have recovered,
    /// and the last host could not handle all requests alone.
    pub fn ejected_keys<'l>(&self, targets: &'l TargetList, now: Instant) -> BTreeSet<&'l str> {
        let state = self.state.lock();
        let keys = targets.all().iter().map(|target| target.key.as_str());
        if !state.has_ejections() || keys.clone().all(|key| state.is_failing(key, now)) {
            return BTreeSet::new();
        }
        keys.filter(|key| state.is_ejected(key, now)).collect()
    }

    /// Starts the active health checks, if they are configured. Has no effect the second time, or outside a runtime.
    pub fn start_health_checks(self: &Arc<Self>) {
        if let (Some(_), Ok(runtime)) = (
            &self.options.health_path,
            tokio::runtime::Handle::try_current(),
        ) {
            let start = || drop(runtime.spawn(health_check::run(Arc::downgrade(self))));
            self.checks_started.call_once(start);
        }
    }

    /// Adds one request's share to the retry budget, and returns whether that allows a retry.
    pub(super) fn deposit(&self) -> bool {
        self.state.lock().deposit()
    }

    /// Charges a retry after this failure to the retry budget, and returns whether the budget allowed it.
    pub(super) fn withdraw(&self, target: &Target, failure: HostFailure) -> bool {
        self.state
            .lock()
            .withdraw(&target.key, failure, Instant::now())
    }

    pub(super) fn record_success(&self, target: &Target, sent_at: Instant) {
        if self.state.lock().record_success(&target.key, sent_at) {
            log_recovery(target);
        }
    }

    pub(super) fn record_failure(
        &self,
        target: &Target,
        failure: HostFailure,
        targets: &TargetList,
    ) {
        let keys = targets.keys();
        if self
            .state
            .lock()
            .record_failure(&target.key, failure, &keys, Instant::now())
        {
            tracing::warn!(
                "the backend host {} is ejected: {failure}",
                host_label(&target.key)
            );
        }
    }

    /// The ejected targets that DNS still lists.
    pub fn ejected_hosts(&self) -> Vec<EjectedHost> {
        let targets = self.balancer.targets(&self.balancer.hosts.known());
        let keys = targets.keys();
        let state = self.state.lock();
        let listed = state
            .ejections(Instant::now())
            .filter(|(key, _)| keys.contains(key));
        let hosts = listed.map(|(key, ejection)| EjectedHost {
            host: host_label(key),
            reason: ejection.cause.to_string(),
            since: ejection.since,
        });
        hosts.collect()
    }
}

fn log_recovery(target: &Target) {
    tracing::info!("the backend host {} has recovered", host_label(&target.key));
}
