//! Fair admission, for both gateways. While connections, files or buffers are scarce, the new requests of
//! whoever holds most are shed, so that a backend that hangs leaves room for the others.

mod policy;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use http::header::{CONNECTION, RETRY_AFTER};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Version};

use crate::base::backend_labels::{host_label, url_pattern_label};
use crate::base::holder::{Holder, Holdings};
use crate::base::open_files::SocketGuard;
use crate::base::weak_registry::WeakRegistry;
use crate::base::{memory_budget, open_files};
use crate::config::{BackendConfig, EndpointConfig};
use crate::monitoring::samples::{BackendCall, FailureKind};
use crate::monitoring::statistics::RequestRecorder;
use crate::protocol::incoming::NewConnection;
use policy::{HeldAmounts, ResourceUse};

/// The hosts of all backends of an endpoint.
type ServiceKey = BTreeSet<String>;

/// The holders of one node. They outlive its configurations, as their requests do.
#[derive(Debug)]
pub struct Admission {
    /// The open connections of clients.
    clients: AtomicUsize,
    max_clients: AtomicUsize,
    total: Arc<Holdings>,
    services: WeakRegistry<ServiceKey, Holdings>,
    endpoints: WeakRegistry<EndpointKey, Holder>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct EndpointKey {
    method: String,
    path: String,
    service: ServiceKey,
}

/// The admission of one endpoint's requests.
#[derive(Debug)]
pub struct EndpointAdmission {
    admission: Arc<Admission>,
    holder: Arc<Holder>,
    /// The sockets of one request: its client's, and one for each simultaneous call.
    sockets_per_request: usize,
    /// Those of them that another process opens, so that nothing else counts them.
    foreign_sockets: usize,
    /// A shed request names one of these, in turn, so that the counts of causes have all.
    hosts: Vec<ConfiguredHost>,
    shed_requests: AtomicUsize,
}

#[derive(Debug)]
struct ConfiguredHost {
    address: String,
    url_pattern: String,
}

/// Counts a client's connection until it is dropped.
#[derive(Debug)]
pub struct ClientGuard(Arc<Admission>);

/// Counts an admitted request until it is dropped.
#[derive(Debug)]
pub struct AdmittedRequest {
    holder: Arc<Holder>,
    _foreign_sockets: Vec<SocketGuard>,
}

/// A request is shed, because its backend holds too much of this resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShedError {
    #[error("requests to this backend hold most of the gateway's connections; retry later")]
    Connections,
    #[error("requests to this backend hold most of the gateway's open files; retry later")]
    Files,
    #[error("requests to this backend hold most of the gateway's buffers; retry later")]
    Buffers,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            clients: AtomicUsize::new(0),
            max_clients: AtomicUsize::new(usize::MAX),
            total: Arc::default(),
            services: WeakRegistry::default(),
            endpoints: WeakRegistry::default(),
        }
    }
}

impl Admission {
    pub(crate) fn set_max_connections(&self, count: usize) {
        self.max_clients.store(count, Relaxed);
    }

    pub(crate) fn count_client(self: &Arc<Self>) -> ClientGuard {
        self.clients.fetch_add(1, Relaxed);
        ClientGuard(self.clone())
    }

    pub fn for_endpoint(
        self: &Arc<Self>,
        endpoint: &EndpointConfig,
        is_sequential: bool,
    ) -> EndpointAdmission {
        let parallel_backends = if is_sequential {
            1
        } else {
            endpoint.backends.len()
        };
        let hosts = Vec::from_iter(endpoint.backends.iter().flat_map(configured_hosts));
        let service = ServiceKey::from_iter(hosts.iter().map(|host| host.address.clone()));
        let holdings = self
            .services
            .get_or_insert(service.clone(), Holdings::default);
        let key = EndpointKey {
            method: endpoint.method.clone(),
            path: endpoint.endpoint.clone(),
            service,
        };
        EndpointAdmission {
            admission: self.clone(),
            holder: self.endpoints.get_or_insert(key, || Holder {
                endpoint: Holdings::default(),
                service: holdings,
                node: self.total.clone(),
            }),
            sockets_per_request: 1 + parallel_backends * endpoint.concurrent_calls.max(1),
            foreign_sockets: 0,
            hosts,
            shed_requests: AtomicUsize::new(0),
        }
    }
}

fn configured_hosts(backend: &BackendConfig) -> impl Iterator<Item = ConfiguredHost> {
    let addresses = match &backend.discovery {
        Some(discovery) => std::slice::from_ref(&discovery.name),
        None => &backend.hosts[..],
    };
    addresses.iter().map(|address| ConfiguredHost {
        address: address.clone(),
        url_pattern: backend.url_pattern.clone(),
    })
}

impl EndpointAdmission {
    /// A real KrakenD has the same limit on files as its node, and the node opens only two sockets for a request.
    pub(crate) fn in_front_of_krakend(mut self) -> Self {
        self.foreign_sockets = self.sockets_per_request.saturating_sub(2);
        self
    }

    /// Admits a request, or adds the cause to its sample.
    #[inline]
    pub fn admit(
        &self,
        head: &Parts,
        recorder: &mut RequestRecorder,
    ) -> Result<AdmittedRequest, ShedError> {
        if let Some(error) = self.excess(head) {
            self.record_cause(error, recorder);
            return Err(error);
        }
        for holdings in self.holder.levels() {
            holdings.requests.fetch_add(1, Relaxed);
        }
        Ok(AdmittedRequest {
            holder: self.holder.clone(),
            _foreign_sockets: (0..self.foreign_sockets)
                .map(|_| SocketGuard::new())
                .collect(),
        })
    }

    #[inline]
    fn excess(&self, head: &Parts) -> Option<ShedError> {
        // Idle connections take nothing from a request that has its connection already.
        let mut used = self.admission.total.requests.load(Relaxed);
        if head.extensions.get::<NewConnection>().is_some() {
            used = used.max(self.admission.clients.load(Relaxed));
        }
        let connections = ResourceUse {
            used,
            capacity: self.admission.max_clients.load(Relaxed),
        };
        let files = ResourceUse {
            used: open_files::open_sockets(),
            capacity: open_files::max_sockets(),
        };
        let buffers = ResourceUse {
            used: memory_budget::buffered_bytes(),
            capacity: memory_budget::max_buffer_bytes(),
        };
        if !connections.is_scarce() && !files.is_scarce() && !buffers.is_scarce() {
            return None;
        }
        let requests = |holdings: &Holdings| holdings.requests.load(Relaxed);
        if connections.must_shed(self.held(requests)) {
            return Some(ShedError::Connections);
        }
        if files.must_shed(self.held(|holdings| requests(holdings) * self.sockets_per_request)) {
            return Some(ShedError::Files);
        }
        if buffers.must_shed(self.held(|holdings| holdings.buffered_bytes.load(Relaxed))) {
            return Some(ShedError::Buffers);
        }
        None
    }

    fn held(&self, amount: impl Fn(&Holdings) -> usize) -> HeldAmounts {
        HeldAmounts {
            endpoint: amount(&self.holder.endpoint),
            service: amount(&self.holder.service),
        }
    }

    #[cold]
    fn record_cause(&self, error: ShedError, recorder: &mut RequestRecorder) {
        let turn = self.shed_requests.fetch_add(1, Relaxed);
        let host = self.hosts.get(turn % self.hosts.len().max(1));
        recorder.add_call(BackendCall {
            host: host
                .map(|host| host_label(&host.address))
                .unwrap_or_default(),
            url_pattern: host
                .map(|host| url_pattern_label(&host.url_pattern))
                .unwrap_or_default(),
            failure: Some(FailureKind::Shed),
            error: error.to_string(),
            ..BackendCall::default()
        });
    }
}

impl ShedError {
    /// Adds the headers of the 503. An HTTP/1 connection closes, which frees its place.
    pub fn add_headers(self, headers: &mut HeaderMap, version: Version) {
        headers.insert(RETRY_AFTER, HeaderValue::from_static("1"));
        if version < Version::HTTP_2 {
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

impl AdmittedRequest {
    /// Charges the buffers that `request` reserves to its endpoint.
    pub fn scope<F: Future>(&self, request: F) -> impl Future<Output = F::Output> + use<F> {
        self.holder.clone().scope(request)
    }
}

impl Drop for AdmittedRequest {
    fn drop(&mut self) {
        for holdings in self.holder.levels() {
            holdings.requests.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for ClientGuard {
    fn drop(&mut self) {
        self.0.clients.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{CheckStrictness, parse};

    #[test]
    fn only_simultaneous_calls_count_towards_the_sockets_of_a_request() {
        let backends = vec![json!({"host": ["http://a:80"], "url_pattern": "/"}); 4];
        let endpoint = json!({"endpoint": "/a", "concurrent_calls": 2, "backend": backends});
        let document = json!({"version": 3, "endpoints": [endpoint]}).to_string();
        let (config, _) = parse(document.as_bytes(), CheckStrictness::Strict).expect("valid");
        for (is_sequential, own, foreign) in [(false, 9, 7), (true, 3, 1)] {
            let admission = Arc::<Admission>::default()
                .for_endpoint(&config.endpoints[0], is_sequential)
                .in_front_of_krakend();
            assert_eq!(admission.sockets_per_request, own);
            assert_eq!(admission.foreign_sockets, foreign);
        }
    }
}
