//! Generates the samples that nodes report, and the counts of causes that they retain.

use std::collections::BTreeMap;

use krakend_domain::{
    BackendSample, EndpointSample, GatewayKind, LatencySketch, MINUTE_MS, Millis, NO_ROUTE,
    StatisticsSample,
};
use krakend_judge_bench::SeededRng;

use crate::episode::{BackendFault, Episode, EpisodeKind, RejectionReason, UnwantedStatus};
use crate::fleet::{EndpointModel, FleetModel};
use crate::responses::{CallFailure, RecordedCause, Responses, TIMEOUT_MS};

pub const SAMPLE_MS: u64 = 10_000;
const SAMPLE_S: f64 = 10.0;
const PATIENCE_MS: f64 = 2_000.0;
/// A row's sketch gets at most this many latencies, whatever its number of requests.
const MAX_LATENCIES: u64 = 6;
/// The share of its traffic that a closed loop retains while its requests hang.
const HANGING_LOOP_SHARE: f64 = 0.2;

/// The counts of each endpoint and cause in one minute.
pub type CauseCounts = BTreeMap<(usize, RecordedCause), u64>;

pub struct TrafficGenerator<'f> {
    fleet: &'f FleetModel,
    random: SeededRng,
    /// For each endpoint, a standard normal process with a correlation time of about a minute.
    variations: Vec<f64>,
    /// The episodes that overlap the current sample, each with the share of it that they cover.
    active: Vec<(EpisodeKind, f64)>,
    start_ms: Millis,
    pub causes: BTreeMap<Millis, CauseCounts>,
}

/// The position of a node among those in traffic.
#[derive(Clone, Copy)]
pub struct NodeSlot {
    pub index: usize,
    pub count: usize,
}

impl<'f> TrafficGenerator<'f> {
    pub fn new(fleet: &'f FleetModel) -> Self {
        Self {
            fleet,
            random: SeededRng::new(fleet.seed, 4),
            variations: vec![0.0; fleet.endpoints.len()],
            active: Vec::new(),
            start_ms: 0,
            causes: BTreeMap::new(),
        }
    }

    /// Advances the state that all nodes share to the sample that begins at `start_ms`.
    pub fn advance(&mut self, start_ms: Millis, episodes: &[Episode]) {
        const AUTOCORRELATION: f64 = 0.85;
        for variation in &mut self.variations {
            let step = (1.0 - AUTOCORRELATION * AUTOCORRELATION).sqrt() * self.random.normal();
            *variation = AUTOCORRELATION * *variation + step;
        }
        self.start_ms = start_ms;
        self.active.clear();
        for episode in episodes {
            let end_ms = episode.period.end.min(start_ms + SAMPLE_MS);
            let overlap_ms = end_ms.saturating_sub(episode.period.start.max(start_ms));
            if overlap_ms > 0 {
                self.active
                    .push((episode.kind, overlap_ms as f64 / SAMPLE_MS as f64));
            }
        }
        self.causes
            .retain(|minute, _| minute + 5 * MINUTE_MS > start_ms);
    }

    pub fn sample(&mut self, node: NodeSlot) -> StatisticsSample {
        let mut sample = StatisticsSample {
            seq: self.start_ms / SAMPLE_MS,
            start_ms: self.start_ms,
            end_ms: self.start_ms + SAMPLE_MS,
            endpoints: Vec::new(),
            backends: Vec::new(),
            connections: 1,
            memory_bytes: 1,
            cpu_ms: 1,
            restarts: 0,
        };
        let mut failed_handshakes = 0.0;
        for (index, endpoint) in self.fleet.endpoints.iter().enumerate() {
            let offered = self.offered_requests(index) / node.count as f64;
            let locked_out = offered * self.lockout_share();
            failed_handshakes += locked_out;
            let mut responses = Responses::new(self.fleet);
            self.add_unwanted(&mut responses, Some(index), node);
            let admitted = self.reject(&mut responses, index, offered - locked_out);
            self.call_backends(&mut responses, endpoint, node, admitted);
            self.append(&mut sample, index, responses);
        }
        let mut unrouted = Responses::new(self.fleet);
        self.add_unwanted(&mut unrouted, None, node);
        sample
            .endpoints
            .extend(self.build_row(NO_ROUTE, "GET", &unrouted));
        let mut handshakes = Responses::new(self.fleet);
        handshakes.add(400, self.random.poisson(failed_handshakes), 1.0);
        sample
            .endpoints
            .extend(self.build_row(NO_ROUTE, "(other)", &handshakes));
        sample
    }

    fn offered_requests(&self, index: usize) -> f64 {
        let model = &self.fleet.endpoints[index];
        let mut factor = (self.fleet.burstiness * self.variations[index]).exp();
        for (kind, coverage) in &self.active {
            match *kind {
                EpisodeKind::Batch {
                    endpoint,
                    factor: extra,
                } if endpoint == index => {
                    factor += extra * coverage;
                }
                EpisodeKind::BackendFault {
                    service,
                    fault: BackendFault::Hanging,
                    ..
                } if model.is_closed_loop && model.services.contains(&service) => {
                    factor *= 1.0 - (1.0 - HANGING_LOOP_SHARE) * coverage;
                }
                _ => {}
            }
        }
        self.fleet.rate(index, self.start_ms) * SAMPLE_S * factor
    }

    fn lockout_share(&self) -> f64 {
        let shares = self.active.iter().map(|(kind, coverage)| match kind {
            EpisodeKind::ExpiredCertificate { share } => share * coverage,
            _ => 0.0,
        });
        shares.sum()
    }

    fn add_unwanted(
        &mut self,
        responses: &mut Responses<'_>,
        index: Option<usize>,
        node: NodeSlot,
    ) {
        for position in 0..self.active.len() {
            let (
                EpisodeKind::Unwanted {
                    endpoint,
                    status,
                    rate,
                    is_sticky,
                },
                coverage,
            ) = self.active[position]
            else {
                continue;
            };
            if endpoint != index || (is_sticky && node.index > 0) {
                continue;
            }
            let nodes = if is_sticky { 1.0 } else { node.count as f64 };
            let count = self.random.poisson(rate * SAMPLE_S * coverage / nodes);
            match (status, index) {
                (UnwantedStatus::WrongToken, _) => {
                    responses.add_rejections(401, "token-signature", count)
                }
                (UnwantedStatus::ClientLimit, _) => {
                    responses.add_rejections(429, "client-rate-limit", count)
                }
                (UnwantedStatus::EndpointLimit, _) => {
                    responses.add_rejections(503, "rate-limit", count)
                }
                (UnwantedStatus::UnknownId, Some(index)) => {
                    self.add_unknown_ids(responses, &self.fleet.endpoints[index], count);
                }
                _ => responses.add(404, count, 1.0),
            }
        }
    }

    /// Returns the expected number of requests that reach the backends.
    fn reject(&mut self, responses: &mut Responses<'_>, index: usize, offered: f64) -> f64 {
        let model = &self.fleet.endpoints[index];
        let expired = offered * model.expired_token_share;
        let count = self.random.poisson(expired);
        responses.add_rejections(401, "token-expired", count);
        let mut admitted = offered - expired;
        for position in 0..self.active.len() {
            let (
                EpisodeKind::Rejection {
                    endpoint,
                    share,
                    reason,
                },
                coverage,
            ) = self.active[position]
            else {
                continue;
            };
            if endpoint != index {
                continue;
            }
            let count = self.random.poisson(admitted * share * coverage);
            admitted *= 1.0 - share * coverage;
            match reason {
                RejectionReason::KeyServer => responses.add_rejections(401, "token-key", count),
                RejectionReason::Revoked => responses.add_rejections(401, "token-revoked", count),
                RejectionReason::WrongAudience => {
                    responses.add_rejections(401, "token-audience", count)
                }
                RejectionReason::Limit => responses.add_rejections(503, "rate-limit", count),
                RejectionReason::ClientLimit => {
                    responses.add_rejections(429, "client-rate-limit", count)
                }
                RejectionReason::Script => responses.add_rejections(500, "extra-config", count),
                RejectionReason::WrongPattern => self.add_unknown_ids(responses, model, count),
            }
        }
        admitted
    }

    fn add_unknown_ids(
        &mut self,
        responses: &mut Responses<'_>,
        endpoint: &EndpointModel,
        count: u64,
    ) {
        let failure = CallFailure::Status(404);
        responses.add_failed(endpoint, failure, count);
        for service in &endpoint.services {
            for (replica, count) in self.spread(*service, count).into_iter().enumerate() {
                responses.add_failed_calls(endpoint, (*service, replica), failure, count);
            }
        }
    }

    /// Divides calls among a service's replicas in turn.
    fn spread(&mut self, service: usize, count: u64) -> Vec<u64> {
        let replicas = self.fleet.services[service].hosts.len();
        let first = self.random.between(0, replicas - 1);
        let turns = (0..replicas).map(|replica| ((first + replica) % replicas) as u64);
        turns.map(|turn| (count + turn) / replicas as u64).collect()
    }

    fn call_backends(
        &mut self,
        responses: &mut Responses<'_>,
        endpoint: &EndpointModel,
        node: NodeSlot,
        admitted: f64,
    ) {
        let mut healthy = admitted;
        let mut latency_ms = endpoint.median_ms;
        for position in 0..self.active.len() {
            let (kind, coverage) = self.active[position];
            match kind {
                EpisodeKind::BackendFault {
                    service,
                    replicas,
                    fault,
                } if endpoint.services.contains(&service) => {
                    let each = healthy * coverage / self.fleet.services[service].hosts.len() as f64;
                    healthy -= each * replicas as f64;
                    for replica in 0..replicas {
                        self.add_fault(responses, endpoint, (service, replica), fault, each);
                    }
                }
                EpisodeKind::BadNode if node.index == 0 => {
                    let count = self.random.poisson(healthy * coverage);
                    healthy *= 1.0 - coverage;
                    responses.add(500, count, 1.0);
                    for service in &endpoint.services {
                        for (replica, count) in self.spread(*service, count).into_iter().enumerate()
                        {
                            let host = (*service, replica);
                            responses.add_failed_calls(endpoint, host, CallFailure::Refused, count);
                        }
                    }
                }
                EpisodeKind::SlowBackend { service, factor }
                    if endpoint.services.contains(&service) =>
                {
                    latency_ms *= 1.0 + (factor - 1.0) * coverage;
                }
                _ => {}
            }
        }
        let healthy = healthy.max(0.0);
        let cancelled = self.random.poisson(healthy * endpoint.cancelled_share);
        responses.add(499, cancelled, latency_ms / 2.0);
        let completed = healthy * (1.0 - endpoint.cancelled_share);
        let unknown = self.random.poisson(completed * endpoint.unknown_id_share);
        self.add_unknown_ids(responses, endpoint, unknown);
        let known = completed * (1.0 - endpoint.unknown_id_share);
        let errors = self.random.poisson(known * endpoint.error_share);
        let service = endpoint.services[0];
        responses.add_failed(endpoint, CallFailure::Status(500), errors);
        for (replica, count) in self.spread(service, errors).into_iter().enumerate() {
            responses.add_failed_calls(
                endpoint,
                (service, replica),
                CallFailure::Status(500),
                count,
            );
        }
        let successes = self.random.poisson(known * (1.0 - endpoint.error_share));
        responses.add(200, successes, latency_ms);
        for service in &endpoint.services {
            for (replica, count) in self
                .spread(*service, successes + cancelled)
                .into_iter()
                .enumerate()
            {
                responses
                    .calls
                    .entry((*service, replica))
                    .or_default()
                    .calls += count;
            }
        }
    }

    fn add_fault(
        &mut self,
        responses: &mut Responses<'_>,
        endpoint: &EndpointModel,
        host: (usize, usize),
        fault: BackendFault,
        expected: f64,
    ) {
        let mut count = self.random.poisson(expected);
        let failure = match fault {
            BackendFault::Hanging if endpoint.has_impatient_clients => {
                let counts = responses.calls.entry(host).or_default();
                counts.calls += count;
                counts.hanging += count;
                return responses.add(499, count, PATIENCE_MS);
            }
            BackendFault::Hanging => CallFailure::Timeout,
            BackendFault::Refused => CallFailure::Refused,
            BackendFault::NoRoutes => CallFailure::Status(404),
            BackendFault::Errors => CallFailure::Status(500),
        };
        if endpoint.services.len() > 1 {
            responses.add(200, count, failure.latency_ms());
            responses.add_pseudo_status(EndpointSample::INCOMPLETE, count);
        } else {
            if failure == CallFailure::Refused {
                count += count * self.fleet.retries as u64;
            }
            responses.add_failed(endpoint, failure, count);
        }
        responses.add_failed_calls(endpoint, host, failure, count);
    }

    fn build_row(
        &mut self,
        path: &str,
        method: &str,
        responses: &Responses<'_>,
    ) -> Option<EndpointSample> {
        let weights: Vec<_> = responses
            .latencies
            .iter()
            .map(|(_, count)| *count as f64)
            .collect();
        let requests = weights.iter().sum::<f64>() as u64;
        if requests == 0 {
            return None;
        }
        let mut latency = LatencySketch::default();
        for _ in 0..requests.min(MAX_LATENCIES) {
            let (typical_ms, _) = responses.latencies[self.random.weighted(&weights)];
            latency.add((typical_ms * self.random.factor(0.4)).min(TIMEOUT_MS));
        }
        Some(EndpointSample {
            endpoint: path.into(),
            method: method.into(),
            status: responses.statuses.clone().into_iter().collect(),
            latency,
        })
    }

    fn append(&mut self, sample: &mut StatisticsSample, index: usize, responses: Responses<'_>) {
        let path = &self.fleet.endpoints[index].path;
        sample
            .endpoints
            .extend(self.build_row(path, "GET", &responses));
        for ((service, replica), counts) in responses.calls {
            let hosts = &self.fleet.services[service].hosts;
            let is_unnamed = self.fleet.gateway == GatewayKind::Krakend && hosts.len() > 1;
            if counts.calls > 0 {
                sample.backends.push(BackendSample {
                    host: if is_unnamed {
                        "(several)".into()
                    } else {
                        hosts[replica].clone()
                    },
                    url_pattern: url_pattern(path, service),
                    calls: counts.calls,
                    errors: counts.errors,
                    timeouts: counts.timeouts,
                    latency: counts.latencies(),
                });
            }
        }
        let minute = self.start_ms - self.start_ms % MINUTE_MS;
        let causes = self.causes.entry(minute).or_default();
        for (cause, count) in responses.causes {
            if count > 0 {
                *causes.entry((index, cause)).or_default() += count;
            }
        }
    }
}

pub fn url_pattern(path: &str, service: usize) -> String {
    format!("{path}/part-{service}")
}
