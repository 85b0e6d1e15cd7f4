//! Backend health and retries: a failing host gets no requests for a while, and a request that is safe to repeat goes to another.
//!
//! Backends with the same hosts and options share one [`HostPool`], which outlives a configuration.

mod health_check;
mod pool_state;
mod response_time;
mod retry;

use std::sync::{Arc, Once};
use std::time::SystemTime;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use response_time::PeakResponseTime;
pub use retry::RetryState;

use super::hosts::{BackendHost, BackendHosts};
use crate::backend_labels::host_label;
use crate::client::HttpClient;
use crate::config::BackendConfig;
use crate::exchange::attempt::HostFailure;
use crate::layers::BuildContext;
use crate::layers::failover::FailoverOptions;
use pool_state::PoolState;

/// A backend host that gets no requests because it fails.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EjectedHost {
    /// The host's address as it appears in the statistics, such as `http://10.0.0.1:8000`.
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
    client: HttpClient,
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
    pub fn choose(
        &self,
        hosts: &[Arc<BackendHost>],
        tried: &[Arc<BackendHost>],
        cursor: usize,
    ) -> Option<Arc<BackendHost>> {
        let (state, now) = (self.state.lock(), Instant::now());
        let untried = hosts
            .iter()
            .filter(|it| !tried.iter().any(|other| other.address == it.address));
        let do_all_fail = hosts.iter().all(|it| state.is_failing(&it.address, now));
        let available = untried
            .clone()
            .filter(|it| do_all_fail || !state.is_ejected(&it.address, now));
        round_robin(available, cursor)
            .or_else(|| round_robin(untried, cursor))
            .cloned()
    }

    /// Adds one request's share to the retry budget, and returns whether that allows a retry.
    fn deposit(&self) -> bool {
        self.state.lock().deposit()
    }

    /// Charges a retry after this failure to the retry budget, and returns whether the budget allowed it.
    fn withdraw(&self, host: &BackendHost, failure: HostFailure) -> bool {
        self.state
            .lock()
            .withdraw(&host.address, failure, Instant::now())
    }

    fn record_success(&self, host: &BackendHost, sent_at: Instant) {
        if self.state.lock().record_success(&host.address, sent_at) {
            log_recovery(host);
        }
    }

    fn record_failure(&self, host: &BackendHost, failure: HostFailure, hosts: &[Arc<BackendHost>]) {
        let addresses = hosts.iter().map(|it| it.address.as_str()).collect();
        if self
            .state
            .lock()
            .record_failure(&host.address, failure, &addresses, Instant::now())
        {
            tracing::warn!(
                "the backend host {} is ejected: {failure}",
                host_label(&host.address)
            );
        }
    }

    pub fn ejected_hosts(&self) -> Vec<EjectedHost> {
        let state = self.state.lock();
        let ejected = state
            .ejections(Instant::now())
            .map(|(address, ejection)| EjectedHost {
                host: host_label(address),
                reason: ejection.cause.to_string(),
                since: ejection.since,
            });
        ejected.collect()
    }
}

fn round_robin<T>(mut items: impl Iterator<Item = T> + Clone, cursor: usize) -> Option<T> {
    let count = items.clone().count();
    items.nth(cursor.checked_rem(count)?)
}

fn log_recovery(host: &BackendHost) {
    tracing::info!(
        "the backend host {} has recovered",
        host_label(&host.address)
    );
}
