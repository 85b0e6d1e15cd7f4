//! Generates the samples of a busy fleet. The endpoints' popularity follows Zipf's law, and latency is log-normal.

use std::time::Duration;

use krakend_domain::{BackendSample, EndpointSample, LatencySketch, StatisticsSample};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng, rngs::StdRng};

/// The number of nodes in the reference fleet.
pub const FLEET_NODES: usize = 10;
/// Ten nodes that choose among this many samples give each window a different content.
const POOL_SIZE: usize = 48;

/// The requests that one node serves. Each endpoint has one backend.
#[derive(Clone, Copy, Debug)]
pub struct NodeTraffic {
    pub endpoints: u32,
    pub requests_per_second: f64,
    /// The number in the first endpoint's name. Raising it renames endpoints.
    pub first_name: u32,
}

impl NodeTraffic {
    /// A node of the reference fleet, which serves 300 requests a second on 300 endpoints.
    pub const REFERENCE: Self = Self {
        endpoints: 300,
        requests_per_second: 300.0 / FLEET_NODES as f64,
        first_name: 0,
    };

    /// Generates a sample with the requests of `duration`. The caller sets its sequence number and times.
    pub fn sample(&self, duration: Duration, rng: &mut StdRng) -> StatisticsSample {
        let total_weight: f64 = (1..=self.endpoints).map(|rank| 1.0 / f64::from(rank)).sum();
        let total_requests = self.requests_per_second * duration.as_secs_f64();
        let requests_of = |rank: u32| {
            let expected = total_requests / total_weight / f64::from(rank);
            (rank, (expected + rng.random::<f64>()) as u64)
        };
        let requests: Vec<_> = (1..=self.endpoints).map(requests_of).collect();
        self.sample_with(&requests, rng)
    }

    /// Like [`Self::sample`], but all requests go to `busy` endpoints, which are chosen by their popularity.
    pub fn sample_of_busy(
        &self,
        busy: usize,
        duration: Duration,
        rng: &mut StdRng,
    ) -> StatisticsSample {
        let ranks: Vec<u32> = (1..=self.endpoints).collect();
        let chosen = ranks.sample_weighted(rng, busy, |rank| 1.0 / f64::from(*rank));
        let mut chosen: Vec<u32> = chosen.expect("the weights are positive").copied().collect();
        chosen.sort_unstable();
        let total_weight: f64 = chosen.iter().map(|rank| 1.0 / f64::from(*rank)).sum();
        let requests_per_weight = self.requests_per_second * duration.as_secs_f64() / total_weight;
        let requests_of = |rank: &u32| {
            (
                *rank,
                (requests_per_weight / f64::from(*rank)).ceil() as u64,
            )
        };
        self.sample_with(&Vec::from_iter(chosen.iter().map(requests_of)), rng)
    }

    /// Returns the paths of the endpoints that the samples name.
    pub fn paths(&self) -> impl Iterator<Item = String> {
        (1..=self.endpoints).map(|rank| path(self.first_name + rank))
    }

    /// Returns a configuration with the endpoints that the samples name.
    pub fn document(&self, name: &str) -> serde_json::Value {
        let endpoint = |rank| {
            let name = self.first_name + rank;
            let backend =
                serde_json::json!({"host": [host(name)], "url_pattern": url_pattern(name)});
            serde_json::json!({"endpoint": path(name), "backend": [backend]})
        };
        let endpoints: Vec<_> = (1..=self.endpoints).map(endpoint).collect();
        serde_json::json!({"version": 3, "name": name, "endpoints": endpoints})
    }

    /// `requests_by_rank` has each endpoint's rank and number of requests.
    fn sample_with(&self, requests_by_rank: &[(u32, u64)], rng: &mut StdRng) -> StatisticsSample {
        let mut endpoints = Vec::new();
        let mut backends = Vec::new();
        for &(rank, requests) in requests_by_rank {
            if requests == 0 {
                continue;
            }
            let failures = (requests as f64 / 100.0 + rng.random::<f64>()) as u64;
            // Samples are sent repeatedly, which would turn a rare endpoint's one failure into an outage.
            let failures = failures.min(requests / 50);
            let mut status = vec![(200, requests - failures), (500, failures)];
            status.retain(|(_, count)| *count > 0);
            let name = self.first_name + rank;
            let median_ms = 5.0 + f64::from(rank % 100);
            endpoints.push(EndpointSample {
                endpoint: path(name),
                method: "GET".into(),
                status,
                latency: latency(median_ms, requests, rng),
            });
            backends.push(BackendSample {
                host: host(name),
                url_pattern: url_pattern(name),
                calls: requests,
                errors: failures,
                timeouts: 0,
                latency: latency(median_ms - 1.0, requests, rng),
            });
        }
        StatisticsSample {
            seq: 0,
            start_ms: 0,
            end_ms: 0,
            endpoints,
            backends,
            connections: 40,
            memory_bytes: 90 << 20,
            cpu_ms: 900,
            restarts: 0,
        }
    }
}

fn path(name: u32) -> String {
    format!("/v1/resource-{name:04}/{{id}}/items")
}

fn host(name: u32) -> String {
    format!("http://service-{}.example.org:8000", name % 20)
}

fn url_pattern(name: u32) -> String {
    format!("/resource-{name:04}/{{id}}")
}

/// Samples that are generated once, because generating one takes longer than applying it.
#[derive(Debug)]
pub struct SamplePool(Vec<StatisticsSample>);

impl SamplePool {
    pub fn new(traffic: NodeTraffic, duration: Duration) -> Self {
        let mut rng = StdRng::seed_from_u64(duration.as_secs());
        let samples = (0..POOL_SIZE).map(|_| traffic.sample(duration, &mut rng));
        Self(samples.collect())
    }

    /// Like [`Self::new`], with [`NodeTraffic::sample_of_busy`].
    pub fn of_busy(traffic: NodeTraffic, busy: usize, duration: Duration) -> Self {
        let mut rng = StdRng::seed_from_u64(duration.as_secs());
        // More samples than the nodes of a fleet send in a minute, so that all endpoints occur.
        let samples = (0..4 * POOL_SIZE).map(|_| traffic.sample_of_busy(busy, duration, &mut rng));
        Self(samples.collect())
    }

    pub fn choose(&self, rng: &mut impl RngExt) -> StatisticsSample {
        self.0.choose(rng).expect("the pool is never empty").clone()
    }
}

/// Generates log-normal latencies around `median_ms`.
pub fn latency(median_ms: f64, requests: u64, rng: &mut StdRng) -> LatencySketch {
    let mut sketch = LatencySketch::default();
    for _ in 0..requests {
        // The sum of twelve uniform numbers approximates a normal distribution well enough.
        let normal = (0..12).map(|_| rng.random::<f64>()).sum::<f64>() - 6.0;
        sketch.add(median_ms * (0.5 * normal).exp());
    }
    sketch
}
