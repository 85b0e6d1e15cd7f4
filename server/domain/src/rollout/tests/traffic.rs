//! Synthetic statistics of one node.

use super::SAMPLE_MS;
use crate::{BackendSample, EndpointSample, LatencySketch, Millis, StatisticsSample};

/// One node's sample of ten seconds: response counts by endpoint, status and latency.
#[derive(Clone, Debug)]
pub struct TestTraffic {
    pub responses: Vec<(&'static str, u16, u64, f64)>,
    /// The number of `OPTIONS` requests for `/users`.
    pub preflights: u64,
    pub backend: &'static str,
    /// The number of backend calls. `None` means one per request.
    pub backend_calls: Option<u64>,
    pub backend_errors: u64,
    /// The latency of every call to `backend`, if it is reported.
    pub backend_ms: Option<f64>,
    /// The URL pattern, calls and errors of each additional backend.
    pub other_backends: Vec<(&'static str, u64, u64)>,
    pub extra_host: Option<ExtraHost>,
    pub memory_mib: u64,
    pub restarts: u32,
}

/// A further host of a sample's backend.
#[derive(Clone, Copy, Debug)]
pub struct ExtraHost {
    pub name: &'static str,
    pub calls: u64,
    pub errors: u64,
}

impl TestTraffic {
    pub fn healthy() -> Self {
        Self::new(&[
            ("/orders", 200, 190),
            ("/orders", 401, 10),
            ("/users", 200, 100),
        ])
    }

    pub fn new(responses: &[(&'static str, u16, u64)]) -> Self {
        Self {
            responses: responses
                .iter()
                .map(|it| (it.0, it.1, it.2, 10.0))
                .collect(),
            preflights: 0,
            backend: "/stock",
            backend_calls: None,
            backend_errors: 0,
            backend_ms: None,
            other_backends: Vec::new(),
            extra_host: None,
            memory_mib: 60,
            restarts: 0,
        }
    }

    pub fn sample(&self, start_ms: Millis) -> StatisticsSample {
        let endpoints = self.responses.iter().map(|(path, status, count, ms)| {
            let mut latency = LatencySketch::default();
            (0..*count).for_each(|_| latency.add(*ms));
            EndpointSample {
                endpoint: (*path).into(),
                method: "GET".into(),
                status: vec![(*status, *count)],
                latency,
            }
        });
        let mut endpoints = Vec::from_iter(endpoints);
        if self.preflights > 0 {
            endpoints.push(EndpointSample {
                endpoint: "/users".into(),
                method: "OPTIONS".into(),
                status: vec![(204, self.preflights)],
                latency: LatencySketch::default(),
            });
        }
        let calls = (self.backend_calls).unwrap_or(self.responses.iter().map(|it| it.2).sum());
        let backend_latency = |calls| {
            let mut latency = LatencySketch::default();
            (0..calls)
                .filter_map(|_| self.backend_ms)
                .for_each(|ms| latency.add(ms));
            latency
        };
        let backends = [(self.backend, calls, self.backend_errors)];
        let backends = backends.iter().chain(&self.other_backends);
        let backends = backends.map(|&(pattern, calls, errors)| BackendSample {
            host: "http://stock".into(),
            url_pattern: pattern.into(),
            calls,
            errors,
            timeouts: 0,
            latency: backend_latency(calls),
        });
        let extra = self.extra_host.map(|host| BackendSample {
            host: host.name.into(),
            url_pattern: self.backend.into(),
            calls: host.calls,
            errors: host.errors,
            timeouts: 0,
            latency: backend_latency(host.calls),
        });
        StatisticsSample {
            seq: start_ms / SAMPLE_MS,
            start_ms,
            end_ms: start_ms + SAMPLE_MS,
            endpoints,
            backends: backends.chain(extra).collect(),
            connections: 1,
            memory_bytes: self.memory_mib << 20,
            cpu_ms: 1,
            restarts: self.restarts,
        }
    }
}
