//! Backend health and retries: a failing host gets no requests for a while, and a request that is safe to repeat goes to another.
//!
//! Backends with the same hosts and options share one [`HostPool`], which outlives a configuration.

mod health_check;
mod pool_state;
mod response_time;
mod retry;
mod targets;

use std::sync::{Arc, Once};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use response_time::PeakResponseTime;
pub use retry::RetryState;
pub use targets::{HostAddresses, Target, TargetList};

use super::hosts::BackendHosts;
use crate::base::backend_labels::host_label;
use crate::config::BackendConfig;
use crate::features::BuildContext;
use crate::features::failover::FailoverOptions;
use crate::upstream::client::HttpClient;
use crate::upstream::client::attempt::HostFailure;
use pool_state::PoolState;

/// A backend host that gets no requests because it fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EjectedHost {
    /// The host's address as it appears in the statistics, such as `http://10.0.0.1:8000`. For one of
    /// several addresses of a name it is like `http://orders:8000 (10.0.0.1)`.
    pub host: String,
    /// A description of the failure that caused the ejection.
    pub reason: String,
    /// When the host was first ejected. Further ejections without a recovery in between do not change this.
    pub since: SystemTime,
}

/// The health of one list of hosts.
pub struct HostPool {
    pub options: FailoverOptions,
    /// The hosts that the health checks probe.
    hosts: BackendHosts,
    pub client: HttpClient,
    state: Mutex<PoolState>,
    checks_started: Once,
}

impl HostPool {
    /// Returns the shared pool for the backend's hosts, or `None` if the backend has no failover.
    pub fn for_backend(backend: &BackendConfig, context: &BuildContext<'_>) -> Option<Arc<Self>> {
        let options = FailoverOptions::for_backend(context.service, backend)?;
        let settings = (
            &backend.hosts,
            &backend.discovery,
            &options,
            &context.service.transport,
            // The health checks must use renewed certificates too.
            context.client.tls_files(),
        );
        Some(context.states.share(settings, || {
            let mut client = context.client.clone();
            client.follows_redirects = false;
            Self {
                hosts: BackendHosts::new(backend, context.statistics),
                client,
                state: Mutex::new(PoolState::new(options.clone())),
                options: options.clone(),
                checks_started: Once::new(),
            }
        }))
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

    /// Chooses the next host by round robin, excluding those in `tried`. An ejected host is chosen only if no other is left, or
    /// if all hosts are failing: one that was ejected earlier may have recovered, and the last host could not handle all requests
    /// alone.
    pub fn choose<'l>(
        &self,
        targets: &'l TargetList,
        tried: &[Target<'_>],
        cursor: usize,
    ) -> Option<Target<'l>> {
        let state = self.state.lock();
        let now = Instant::now();
        let is_untried = |target: &Target<'_>| tried.iter().all(|other| other.key != target.key);
        let do_all_fail = targets
            .iter()
            .all(|target| state.is_failing(target.key, now));
        let is_available = |target: &Target<'_>| {
            is_untried(target) && (do_all_fail || !state.is_ejected(target.key, now))
        };
        targets
            .round_robin(cursor, |target| !target.is_standby && is_available(target))
            .or_else(|| targets.round_robin(cursor, is_available))
            .or_else(|| targets.round_robin(cursor, is_untried))
    }

    /// Adds one request's share to the retry budget, and returns whether that allows a retry.
    fn deposit(&self) -> bool {
        self.state.lock().deposit()
    }

    /// Charges a retry after this failure to the retry budget, and returns whether the budget allowed it.
    fn withdraw(&self, target: Target<'_>, failure: HostFailure) -> bool {
        self.state
            .lock()
            .withdraw(target.key, failure, Instant::now())
    }

    fn record_success(&self, target: Target<'_>, sent_at: Instant) {
        if self.state.lock().record_success(target.key, sent_at) {
            log_recovery(target);
        }
    }

    fn record_failure(&self, target: Target<'_>, failure: HostFailure, targets: &TargetList) {
        let keys = targets.keys();
        if self
            .state
            .lock()
            .record_failure(target.key, failure, &keys, Instant::now())
        {
            tracing::warn!(
                "the backend host {} is ejected: {failure}",
                host_label(target.key)
            );
        }
    }

    /// The ejected targets that DNS still lists, and the addresses that accept no connection.
    pub fn ejected_hosts(&self) -> Vec<EjectedHost> {
        let hosts = self.hosts.known();
        let targets = TargetList::known(&hosts, &self.client);
        let keys = targets.keys();
        let mut ejected = Vec::new();
        for (key, ejection) in self.state.lock().ejections(Instant::now()) {
            if keys.contains(key) {
                ejected.push(EjectedHost {
                    host: host_label(key),
                    reason: ejection.cause.to_string(),
                    since: ejection.since,
                });
            }
        }
        for host in hosts.iter() {
            let Some(destination) = host.destination(&self.client) else {
                continue;
            };
            ejected.extend(
                destination
                    .unreachable()
                    .iter()
                    .map(|unreachable| EjectedHost {
                        host: host.address_label(unreachable.address),
                        reason: HostFailure::Unreachable.to_string(),
                        since: unreachable.since,
                    }),
            );
        }
        ejected
    }
}

fn log_recovery(target: Target<'_>) {
    tracing::info!("the backend host {} has recovered", host_label(target.key));
}
