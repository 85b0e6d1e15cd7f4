//! The hosts of a backend, from its configuration or from DNS.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use http::{Uri, uri::InvalidUri};
use tokio::time::{Instant, timeout_at};

use super::client::HttpClient;
use super::discovery::DiscoveredHosts;
use super::dns::Destination;
use crate::base::backend_labels::{host_label, url_pattern_label};
use crate::config;
use crate::monitoring::samples::{BackendCall, FailureKind, RequestTrace};
use crate::monitoring::statistics::{BackendSeries, GatewayStatistics};
use crate::upstream::client::BackendCallError;
use crate::upstream::dns;

/// One host with its statistics.
pub struct BackendHost {
    /// The part of the URL before the path. It comes from the configuration, and need not be a valid URL.
    pub address: String,
    pub series: Arc<BackendSeries>,
    destination: OnceLock<Option<Arc<Destination>>>,
    /// The cached request URL, for a backend whose URL is the same for every request.
    url: OnceLock<Uri>,
}

impl BackendHost {
    pub fn new(address: String, series: Arc<BackendSeries>) -> Arc<Self> {
        Arc::new(BackendHost {
            destination: OnceLock::new(),
            address,
            series,
            url: OnceLock::new(),
        })
    }

    /// `None` if the gateway resolves no name for this host.
    pub(super) fn destination(&self, client: &HttpClient) -> Option<&Arc<Destination>> {
        let find = || client.destination(&self.address.parse().ok()?);
        self.destination.get_or_init(find).as_ref()
    }

    pub(super) fn address_label(&self, ip: IpAddr) -> String {
        format!("{} ({ip})", host_label(&self.address))
    }

    /// Returns the cached URL, and calls `build` to create it the first time.
    pub fn url(&self, build: impl FnOnce() -> Result<Uri, InvalidUri>) -> Result<Uri, InvalidUri> {
        match self.url.get() {
            Some(url) => Ok(url.clone()),
            None => {
                let url = build()?;
                Ok(self.url.get_or_init(|| url).clone())
            }
        }
    }
}

impl std::fmt::Debug for BackendHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&host_label(&self.address))
    }
}

/// All hosts of a backend.
pub struct BackendHosts {
    source: HostSource,
    /// The backend's URL pattern, without secrets.
    url_pattern: String,
}

enum HostSource {
    Static(Arc<[Arc<BackendHost>]>),
    Discovered(DiscoveredHosts),
}

impl BackendHosts {
    pub fn new(backend: &config::BackendConfig, statistics: &Arc<GatewayStatistics>) -> Self {
        let pattern = url_pattern_label(&backend.url_pattern);
        let source = match &backend.discovery {
            Some(discovery) => {
                let statistics = statistics.clone();
                HostSource::Discovered(DiscoveredHosts::new(
                    discovery.clone(),
                    pattern.clone(),
                    statistics,
                    dns::service(&discovery.name),
                ))
            }
            None => {
                let hosts = backend.hosts.iter().map(|address| {
                    let series = statistics.backend(&host_label(address), &pattern);
                    BackendHost::new(address.clone(), series)
                });
                HostSource::Static(hosts.collect())
            }
        };
        BackendHosts {
            source,
            url_pattern: pattern,
        }
    }

    /// The hosts, if the configuration lists them.
    pub fn listed(&self) -> Option<&Arc<[Arc<BackendHost>]>> {
        match &self.source {
            HostSource::Static(hosts) => Some(hosts),
            HostSource::Discovered(_) => None,
        }
    }

    /// Returns all hosts. Those from DNS are repeated in proportion to their weight.
    pub async fn all(
        &self,
        deadline: Instant,
    ) -> Result<Arc<[Arc<BackendHost>]>, BackendCallError> {
        match &self.source {
            HostSource::Static(hosts) => Ok(hosts.clone()),
            HostSource::Discovered(discovered) => timeout_at(deadline, discovered.hosts())
                .await
                .map_err(|_| BackendCallError::Timeout),
        }
    }

    /// Like [`Self::all`], without a lookup.
    pub fn known(&self) -> Arc<[Arc<BackendHost>]> {
        match &self.source {
            HostSource::Static(hosts) => hosts.clone(),
            HostSource::Discovered(discovered) => discovered.known_hosts(),
        }
    }

    /// Adds to the request's trace that service discovery has found no host.
    pub fn trace_missing_hosts(&self, trace: Option<&RequestTrace>) {
        if let Some(trace) = trace {
            trace.add_call(BackendCall {
                url_pattern: self.url_pattern.clone(),
                failure: Some(FailureKind::Dns),
                error: "DNS has returned no SRV record for the service".to_owned(),
                ..BackendCall::default()
            });
        }
    }
}
