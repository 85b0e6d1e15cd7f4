//! Generates the statistics that nodes report, request by request.

use std::collections::BTreeMap;

use krakend_domain::{
    BackendSample, EndpointSample, GatewayKind, LatencySketch, Millis, StatisticsSample,
};

use crate::random::SeededRng;
use crate::scenario::{
    EndpointModel, FaultKind, NodePlan, RolloutScenario, RouteChange, SHADOWED_SHARE, VersionFault,
};

pub const SAMPLE_MS: u64 = 10_000;
const SAMPLE_S: f64 = 10.0;
const TIMEOUT_MS: f64 = 3_000.0;
/// The sticky client reconnects to another node about every 20 minutes.
const RECONNECT_CHANCE: f64 = SAMPLE_S / 1_200.0;

/// The part of a node's state that its traffic depends on.
#[derive(Clone, Debug)]
pub struct SimulatedGateway {
    pub plan: NodePlan,
    /// When the node switched to the new version, or `None` while it serves the old one.
    pub switched_ms: Option<Millis>,
    /// When the gateway's caches and quotas were last reset.
    pub reset_ms: Option<Millis>,
    pub sequence: u64,
    pub blip: Option<BackendIncident>,
}

/// A period of errors or slowness that is not caused by a version.
#[derive(Clone, Copy, Debug)]
pub struct BackendIncident {
    until_ms: Millis,
    /// The index of the affected endpoint, or `None` for all endpoints.
    endpoint: Option<usize>,
    error_share: f64,
    latency_factor: f64,
}

/// The expected number of requests that a fault affects, and of those that fail in the same way without the fault.
#[derive(Clone, Copy, Debug, Default)]
pub struct FaultDamage {
    pub affected: f64,
    pub usual: f64,
}

/// Simulates the clients and backends of one scenario.
pub struct TrafficGenerator<'s> {
    scenario: &'s RolloutScenario,
    random: SeededRng,
    /// For each endpoint, a standard normal process with a correlation time of about a minute.
    backend_variations: Vec<f64>,
    incident: Option<BackendIncident>,
    /// When an incident last made requests fail.
    pub last_outage_ms: Option<Millis>,
    sticky_node: usize,
}

/// The response probabilities of one endpoint on one node in one sample.
struct ResponseOdds {
    unauthorized: f64,
    limited: f64,
    miss: f64,
    error: f64,
    latency_factor: f64,
    extra_latency_ms: f64,
    fault: Option<VersionFault>,
}

impl<'s> TrafficGenerator<'s> {
    pub fn new(scenario: &'s RolloutScenario) -> Self {
        let mut random = SeededRng::new(scenario.seed, 2);
        // The first node is the usual canary.
        let last = if random.chance(0.5) {
            0
        } else {
            scenario.nodes.len() - 1
        };
        Self {
            scenario,
            backend_variations: scenario.endpoints.iter().map(|_| random.normal()).collect(),
            incident: None,
            last_outage_ms: None,
            sticky_node: random.between(0, last),
            random,
        }
    }

    /// Advances the state that all nodes share to the sample that begins at `start_ms`.
    pub fn advance(&mut self, start_ms: Millis) {
        const AUTOCORRELATION: f64 = 0.85;
        let (random, scenario) = (&mut self.random, self.scenario);
        for variation in &mut self.backend_variations {
            *variation = AUTOCORRELATION * *variation
                + (1.0 - AUTOCORRELATION * AUTOCORRELATION).sqrt() * random.normal();
        }
        self.incident.take_if(|it| it.until_ms <= start_ms);
        if random.chance(scenario.noise.incidents_per_hour * SAMPLE_S / 3_600.0) {
            self.incident = Some(draw_incident(random, scenario, start_ms, 12));
        }
        if self.incident.is_some_and(|it| it.error_share > 0.0) {
            self.last_outage_ms = Some(start_ms + SAMPLE_MS);
        }
        if random.chance(RECONNECT_CHANCE) {
            self.reconnect(self.sticky_node);
        }
    }

    /// Simulates `node` closing its connections. If the sticky client was connected to it, the client picks a random node.
    pub fn reconnect(&mut self, node: usize) {
        if node == self.sticky_node {
            self.sticky_node = self.random.between(0, self.scenario.nodes.len() - 1);
        }
    }

    pub fn sample(
        &mut self,
        index: usize,
        node: &mut SimulatedGateway,
        start_ms: Millis,
    ) -> (StatisticsSample, FaultDamage) {
        let scenario = self.scenario;
        node.blip.take_if(|it| it.until_ms <= start_ms);
        let blip_chance = scenario.noise.blips_per_hour * SAMPLE_S / 3_600.0;
        if self.random.chance(blip_chance) {
            node.blip = Some(draw_incident(&mut self.random, scenario, start_ms, 2));
        }
        node.sequence += 1;
        let mut sample = StatisticsSample {
            seq: node.sequence,
            start_ms,
            end_ms: start_ms + SAMPLE_MS,
            endpoints: Vec::new(),
            backends: Vec::new(),
            connections: 1,
            memory_bytes: (self.random.uniform(60.0, 80.0) as u64) << 20,
            cpu_ms: 1,
            restarts: 0,
        };
        let mut damage = FaultDamage::default();
        for (position, endpoint) in scenario.endpoints.iter().enumerate() {
            let mut odds = self.odds(position, node, start_ms);
            let mut expected = node.plan.rate * endpoint.traffic_share * SAMPLE_S;
            match (endpoint.route_change, node.switched_ms) {
                (RouteChange::Added, None) => continue,
                (RouteChange::Removed, Some(_)) => {
                    damage.add(endpoint, &odds, expected, 0.0);
                    let responses = EndpointResponses::not_found(self.random.poisson(expected));
                    responses.append_to(&mut sample, &endpoint.path);
                    continue;
                }
                (RouteChange::Shadowed, Some(_)) => {
                    let moved = expected * SHADOWED_SHARE;
                    damage.add(endpoint, &odds, moved, 0.0);
                    let mut responses = EndpointResponses::default();
                    for _ in 0..self.random.poisson(moved) {
                        responses.draw(&mut self.random, endpoint, &odds);
                    }
                    responses.append_to(&mut sample, &endpoint.narrower_path());
                    expected -= moved;
                    odds.fault.take_if(|fault| fault.endpoint.is_some());
                }
                _ => {}
            }
            let has_sticky_client = position == 0 && index == self.sticky_node;
            let sticky = if has_sticky_client && node.plan.rate > 0.0 {
                scenario.sticky_client_rate * SAMPLE_S
            } else {
                0.0
            };
            damage.add(endpoint, &odds, expected, sticky);
            let mut responses = EndpointResponses::default();
            for _ in 0..self.random.poisson(expected) {
                responses.draw(&mut self.random, endpoint, &odds);
            }
            let sticky_odds = ResponseOdds {
                unauthorized: 1.0,
                ..odds
            };
            for _ in 0..self.random.poisson(sticky) {
                responses.draw(&mut self.random, endpoint, &sticky_odds);
            }
            responses.append_to(&mut sample, &endpoint.path);
        }
        (sample, damage)
    }

    fn odds(&mut self, position: usize, node: &SimulatedGateway, start_ms: Millis) -> ResponseOdds {
        let scenario = self.scenario;
        let (endpoint, zone) = (
            &scenario.endpoints[position],
            scenario.zones[node.plan.zone],
        );
        let sigma = scenario.noise.shared_sigma;
        let variation = (sigma * self.backend_variations[position] - sigma * sigma / 2.0).exp();
        let noise = variation * self.random.factor(scenario.noise.local_sigma);
        let since_reset_s = (node.reset_ms).map(|it| start_ms.saturating_sub(it) as f64 / 1e3);
        let mut odds = ResponseOdds {
            unauthorized: endpoint.unauthorized_share,
            limited: match since_reset_s {
                Some(_) => 0.0,
                None => endpoint.limited_share,
            },
            miss: endpoint.cache.map_or(1.0, |cache| {
                let cold = since_reset_s.map_or(0.0, |it| (-it / cache.fill_s).exp());
                cache.miss_share.max(cold)
            }),
            error: if endpoint.error_share >= 0.3 {
                endpoint.error_share
            } else {
                (endpoint.error_share * zone.error_factor * noise).min(1.0)
            },
            latency_factor: variation.powf(0.2),
            extra_latency_ms: zone.extra_latency_ms,
            fault: scenario.fault.filter(|fault| {
                let has_begun = |switched| start_ms >= switched + fault.delay_s * 1_000;
                fault.affects(position) && node.switched_ms.is_some_and(has_begun)
            }),
        };
        for incident in [self.incident, node.blip].into_iter().flatten() {
            if incident.endpoint.is_none_or(|it| it == position) {
                odds.error += (1.0 - odds.error) * incident.error_share;
                odds.latency_factor *= incident.latency_factor;
            }
        }
        odds
    }
}

impl SimulatedGateway {
    pub fn new(plan: NodePlan) -> Self {
        Self {
            plan,
            switched_ms: None,
            reset_ms: None,
            sequence: 0,
            blip: None,
        }
    }

    /// Switches the version. A KrakenD starts a new process for each version, which resets its caches and quotas.
    pub fn switch(&mut self, kind: GatewayKind, is_new: bool, now: Millis) {
        self.switched_ms = is_new.then_some(now);
        if kind == GatewayKind::Krakend {
            self.reset_ms = Some(now);
        }
    }
}

fn draw_incident(
    random: &mut SeededRng,
    scenario: &RolloutScenario,
    start_ms: Millis,
    max_samples: usize,
) -> BackendIncident {
    let is_slow = random.chance(0.3);
    let last = scenario.endpoints.len() - 1;
    BackendIncident {
        until_ms: start_ms + SAMPLE_MS * random.between(1, max_samples) as u64,
        endpoint: random.chance(0.7).then(|| random.between(0, last)),
        error_share: random.log_uniform_or_zero(if is_slow { 0.0 } else { 1.0 }, 0.02, 0.6),
        latency_factor: if is_slow {
            random.uniform(2.0, 6.0)
        } else {
            1.0
        },
    }
}

impl FaultDamage {
    fn add(
        &mut self,
        endpoint: &EndpointModel,
        odds: &ResponseOdds,
        requests: f64,
        sticky_requests: f64,
    ) {
        let Some(fault) = odds.fault else { return };
        let rejected = requests * odds.unauthorized + sticky_requests;
        let authorized = requests * (1.0 - odds.unauthorized);
        let calls = authorized * (1.0 - odds.limited) * odds.miss;
        let successful = calls * (1.0 - odds.error);
        let faulty = successful * fault.share;
        let client_errors =
            rejected + authorized * odds.limited + successful * endpoint.not_found_share;
        let (affected, usual) = match fault.kind {
            FaultKind::LostValidator => (rejected, 0.0),
            FaultKind::ClientErrors => (faulty * (1.0 - endpoint.not_found_share), client_errors),
            // A hundredth of the requests take longer than the p99 anyway.
            FaultKind::Slow(_) => (faulty, requests / 100.0),
            FaultKind::ServerErrors | FaultKind::PartialResponses => (faulty, calls * odds.error),
        };
        self.affected += affected;
        self.usual += usual;
    }
}

/// One endpoint's responses in one sample.
#[derive(Default)]
struct EndpointResponses {
    statuses: BTreeMap<u16, u64>,
    latency: LatencySketch,
    calls: u64,
    failed_calls: u64,
}

impl EndpointResponses {
    fn not_found(count: u64) -> Self {
        let mut responses = Self::default();
        for _ in 0..count {
            *responses.statuses.entry(404).or_default() += 1;
            responses.latency.add(1.0);
        }
        responses
    }

    fn draw(&mut self, random: &mut SeededRng, endpoint: &EndpointModel, odds: &ResponseOdds) {
        let fault = odds.fault.filter(|it| random.chance(it.share));
        let fault = fault.map(|it| it.kind);
        let lacks_validator = fault == Some(FaultKind::LostValidator);
        let local_ms = random.uniform(0.3, 1.5);
        let (status, latency_ms) = if random.chance(odds.unauthorized) && !lacks_validator {
            (401, local_ms)
        } else if random.chance(odds.limited) {
            (429, local_ms)
        } else if random.chance(odds.miss) {
            self.call_backend(random, endpoint, odds, fault)
        } else {
            // Gateways count a cache hit as a call to its backend.
            self.calls += 1;
            (200, local_ms)
        };
        *self.statuses.entry(status).or_default() += 1;
        self.latency.add(latency_ms);
    }

    fn call_backend(
        &mut self,
        random: &mut SeededRng,
        endpoint: &EndpointModel,
        odds: &ResponseOdds,
        fault: Option<FaultKind>,
    ) -> (u16, f64) {
        let spread = match endpoint.tail_shape {
            Some(shape) => (2.0 * (1.0 - random.unit())).powf(-1.0 / shape),
            None => (endpoint.latency_sigma * random.normal()).exp(),
        };
        let backend_ms = (endpoint.median_ms * spread * odds.latency_factor).min(TIMEOUT_MS);
        let mut latency_ms = backend_ms + odds.extra_latency_ms;
        if let Some(FaultKind::Slow(times)) = fault {
            latency_ms += times * (endpoint.p99_ms() + odds.extra_latency_ms) + 100.0;
        }
        let status = match fault {
            _ if random.chance(odds.error) => 500,
            Some(FaultKind::ServerErrors) => 500,
            Some(FaultKind::ClientErrors) => 400,
            _ if random.chance(endpoint.not_found_share) => 404,
            _ => 200,
        };
        let is_partial = fault == Some(FaultKind::PartialResponses);
        if is_partial && status == 200 {
            *self.statuses.entry(EndpointSample::INCOMPLETE).or_default() += 1;
        }
        self.calls += 1;
        self.failed_calls += u64::from(status == 500 || is_partial);
        (status, latency_ms)
    }

    fn append_to(self, sample: &mut StatisticsSample, path: &str) {
        if self.calls > 0 {
            sample.backends.push(BackendSample {
                host: "http://backend".into(),
                url_pattern: path.into(),
                calls: self.calls,
                errors: self.failed_calls,
                timeouts: 0,
                latency: LatencySketch::default(),
            });
        }
        if !self.statuses.is_empty() {
            sample.endpoints.push(EndpointSample {
                endpoint: path.into(),
                method: "GET".into(),
                status: self.statuses.into_iter().collect(),
                latency: self.latency,
            });
        }
    }
}

impl EndpointModel {
    fn p99_ms(&self) -> f64 {
        let spread = match self.tail_shape {
            Some(shape) => 0.02_f64.powf(-1.0 / shape),
            None => (self.latency_sigma * 2.326).exp(),
        };
        (self.median_ms * spread).min(TIMEOUT_MS)
    }
}
