//! The endpoints of a document that a real KrakenD serves, for the proxy in front of it.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::{CACHE_CONTROL, HeaderMap, HeaderValue};
use krakend_routing::{RouteLookup, Router, has_dot_segment};

use crate::check::read_leniently;
use crate::config::client_ip::AddressHeader;
use crate::config::{EndpointConfig, OutputEncoding, ServiceConfig, route_table};
use crate::features::proxy::ProxyOptions;
use crate::features::qos::ratelimit::router::address_header;
use crate::monitoring::inputs::{CorsSampler, InputSampler};
use crate::monitoring::samples::RequestTrace;
use crate::monitoring::statistics::{EndpointSeries, GatewayStatistics, RequestRecorder};
use crate::upstream::admission::{Admission, EndpointAdmission};

#[derive(Debug)]
pub struct ProxiedRoutes {
    pub router: Router,
    /// The time after which the server cuts any response off.
    pub write_timeout: Option<Duration>,
    /// By the router's index.
    endpoints: Vec<ProxiedEndpoint>,
    statistics: Arc<GatewayStatistics>,
    cors_inputs: Option<CorsSampler>,
}

#[derive(Debug)]
pub struct ProxiedEndpoint {
    /// The configured path.
    pub pattern: String,
    pub timeout: Duration,
    /// The time after which the response is cut off. `None` unless the endpoint is `no-op`.
    pub stream_timeout: Option<Duration>,
    pub admission: EndpointAdmission,
    /// Whether every request gets 503, because a protection has no effect.
    pub is_closed: bool,
    /// The `Cache-Control` that takes the place of KrakenD's `public` one, behind an access check.
    private_cache_control: Option<HeaderValue>,
    /// The headers from which rate limits take the client's address.
    address_headers: Vec<AddressHeader>,
    /// `None` for the catch-all, which has a series for each method.
    series: Option<Arc<EndpointSeries>>,
    inputs: InputSampler,
}

impl ProxiedRoutes {
    /// Reads a document even if it has errors. `None` if it is not JSON, or has an unknown syntax version.
    pub fn for_document(
        document: &[u8],
        statistics: &Arc<GatewayStatistics>,
        admission: &Arc<Admission>,
    ) -> Option<Self> {
        let config = read_leniently(document)?;
        let max_timeout = config.write_timeout.unwrap_or(Duration::MAX);
        let endpoints = config.endpoints.iter().map(|endpoint| ProxiedEndpoint {
            pattern: endpoint.endpoint.clone(),
            timeout: endpoint.timeout,
            stream_timeout: (endpoint.output_encoding == OutputEncoding::NoOp)
                .then_some(endpoint.timeout.min(max_timeout)),
            admission: admission
                .for_endpoint(endpoint, ProxyOptions::for_endpoint(endpoint).is_sequential)
                .in_front_of_krakend(),
            is_closed: endpoint.is_closed,
            private_cache_control: endpoint.cache_control().filter(|_| endpoint.is_restricted),
            address_headers: address_headers(&config, endpoint),
            inputs: InputSampler::new(endpoint),
            series: (!endpoint.is_catch_all())
                .then(|| statistics.endpoint(&endpoint.endpoint, &endpoint.method)),
        });
        Some(Self {
            router: route_table(&config),
            write_timeout: config.write_timeout,
            endpoints: endpoints.collect(),
            statistics: statistics.clone(),
            cors_inputs: CorsSampler::new(&config),
        })
    }

    /// `path` is as the client sent it.
    pub fn endpoint(&self, method: &str, path: &str) -> Option<&ProxiedEndpoint> {
        self.endpoints.get(self.router.index_of(method, path)?)
    }

    /// Whether a backend would read one of the request's parameters as `.` or `..`.
    pub fn has_dot_parameter(&self, method: &str, path: &str) -> bool {
        if !has_dot_segment(path) && !path.contains("..") {
            return false;
        }
        let RouteLookup::Found(_, params) = self.router.lookup(method, path) else {
            return false;
        };
        params.iter().any(|(_, value)| has_dot_segment(value))
    }

    /// Begins to count a request, whose endpoint is the result of [`Self::endpoint`].
    pub fn begin_request(
        &self,
        endpoint: Option<&ProxiedEndpoint>,
        head: &http::request::Parts,
        client: IpAddr,
        trace: Option<Arc<RequestTrace>>,
    ) -> RequestRecorder {
        let series = match endpoint.and_then(|endpoint| endpoint.series.clone()) {
            Some(series) => series,
            None => super::request_router::unhandled_series(
                &self.router,
                &self.statistics,
                &head.method,
                head.uri.path(),
            ),
        };
        let mut recorder = RequestRecorder::new(series, Instant::now(), trace);
        recorder.set_timeout(self.write_timeout);
        if let Some(endpoint) = endpoint {
            let sampler = self.statistics.sampler();
            recorder.set_inputs(endpoint.inputs.sample(sampler, head, client));
        }
        if let Some(cors_inputs) = &self.cors_inputs {
            cors_inputs.sample(&self.statistics, head, client);
        }
        recorder
    }
}

impl ProxiedEndpoint {
    /// Leaves only the client's true address in the headers that KrakenD's limits read.
    pub fn pin_client_address(&self, headers: &mut HeaderMap, peer: SocketAddr) {
        for header in &self.address_headers {
            if let Some(address) = header.resolve(headers, peer)
                && let Ok(value) = HeaderValue::try_from(address.to_string())
            {
                headers.insert(&header.name, value);
            }
        }
    }

    /// Keeps a response behind an access check out of shared caches.
    pub fn restrict_caching(&self, headers: &mut HeaderMap) {
        if let Some(private) = &self.private_cache_control
            && let Some(lifetime) = private.as_bytes().strip_prefix(b"private")
            && let Some(first) = headers.get_mut(CACHE_CONTROL)
            && first.as_bytes().strip_prefix(b"public") == Some(lifetime)
        {
            *first = private.clone();
        }
    }
}

fn address_headers(config: &ServiceConfig, endpoint: &EndpointConfig) -> Vec<AddressHeader> {
    let limits = [
        config.extra.get("qos/ratelimit/service"),
        endpoint.extra.get("qos/ratelimit/router"),
    ];
    let header_of = |options| address_header(options, &config.router.client_ip);
    limits.into_iter().flatten().filter_map(header_of).collect()
}
