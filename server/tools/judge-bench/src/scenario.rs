//! Draws a fleet, its traffic, its disturbances and one new version from a seed. Nothing here knows how the judge works.

use krakend_domain::{BatchSizes, CanarySelector, GatewayKind, NodeCountOrPercent, RolloutPolicy};

use crate::random::SeededRng;

pub const SHADOWED_SHARE: f64 = 0.4;

/// The fleet, traffic and disturbances of one simulated rollout.
#[derive(Clone, Debug)]
pub struct RolloutScenario {
    pub seed: u64,
    pub gateway: GatewayKind,
    pub nodes: Vec<NodePlan>,
    pub zones: Vec<ZoneModel>,
    pub has_zone_labels: bool,
    pub endpoints: Vec<EndpointModel>,
    pub noise: BackendNoise,
    /// Requests per second from one client with an expired token on a single connection, or 0 if there is no such client.
    pub sticky_client_rate: f64,
    pub maintenance: NodeMaintenance,
    pub history_s: u64,
    pub policy: RolloutPolicy,
    pub fault: Option<VersionFault>,
}

#[derive(Clone, Copy, Debug)]
pub struct NodePlan {
    pub zone: usize,
    /// Requests per second, or 0 on a standby node.
    pub rate: f64,
}

#[derive(Clone, Copy, Debug)]
pub struct ZoneModel {
    pub extra_latency_ms: f64,
    pub error_factor: f64,
}

/// The behaviour of a simulated endpoint. Status shares are fractions of its requests.
#[derive(Clone, Debug)]
pub struct EndpointModel {
    pub path: String,
    pub traffic_share: f64,
    pub error_share: f64,
    pub not_found_share: f64,
    pub unauthorized_share: f64,
    /// The share of requests from clients that have used up their quota. A KrakenD resets quotas when it restarts.
    pub limited_share: f64,
    pub median_ms: f64,
    pub latency_sigma: f64,
    /// The Pareto shape parameter, if the latency has a heavy tail.
    pub tail_shape: Option<f64>,
    pub cache: Option<CacheModel>,
    pub is_changed: bool,
    pub route_change: RouteChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteChange {
    None,
    /// Only the switched nodes get its requests.
    Added,
    /// The switched nodes respond with 404.
    Removed,
    /// A narrower route takes over [`SHADOWED_SHARE`] of its requests, and has its changes and its fault.
    Shadowed,
}

#[derive(Clone, Copy, Debug)]
pub struct CacheModel {
    pub miss_share: f64,
    /// The time constant with which an empty cache fills.
    pub fill_s: f64,
}

/// How backends vary, regardless of the version. All fields are zero for steady backends.
#[derive(Clone, Copy, Debug, Default)]
pub struct BackendNoise {
    /// The log-normal sigma of the error rate over time, common to all nodes.
    pub shared_sigma: f64,
    /// The log-normal sigma of one node's error rate in one sample.
    pub local_sigma: f64,
    /// The rate of incidents, which last 10 to 120 seconds and affect all nodes.
    pub incidents_per_hour: f64,
    /// The rate of blips on each node, which last 10 to 20 seconds and affect only that node.
    pub blips_per_hour: f64,
}

/// Operations on the nodes during the rollout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeMaintenance {
    None,
    /// Each node is restarted cleanly, beginning `after_s` seconds after the publication.
    Restarts {
        after_s: u64,
    },
    /// Pods are replaced until the whole fleet is new. Some pods on the old version are killed instead of stopped.
    PodChurn {
        interval_s: u64,
    },
}

/// The defect of a bad version.
#[derive(Clone, Copy, Debug)]
pub struct VersionFault {
    pub kind: FaultKind,
    /// The index of the affected endpoint, or `None` for all endpoints.
    pub endpoint: Option<usize>,
    /// The affected share of the requests that would otherwise succeed.
    pub share: f64,
    /// The time from a node's switch to the onset of the fault.
    pub delay_s: u64,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum FaultKind {
    ServerErrors,
    ClientErrors,
    /// Responses are delayed by this multiple of the endpoint's p99, plus 100 ms.
    Slow(f64),
    LostValidator,
    /// One of two backends fails, and the response is a partial 200.
    PartialResponses,
}

impl FaultKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::ServerErrors => "5xx",
            Self::ClientErrors => "4xx",
            Self::Slow(_) => "slow",
            Self::LostValidator => "lost validator",
            Self::PartialResponses => "partial responses",
        }
    }
}

impl VersionFault {
    pub fn affects(&self, endpoint: usize) -> bool {
        self.endpoint.is_none_or(|affected| affected == endpoint)
    }
}

impl EndpointModel {
    pub fn narrower_path(&self) -> String {
        self.path.replace("{id}", "new")
    }
}

impl RolloutScenario {
    pub fn draw(seed: u64, is_bad: bool) -> Self {
        let random = &mut SeededRng::new(seed, u8::from(is_bad));
        let zones = draw_zones(random);
        let nodes = draw_nodes(random, zones.len());
        let mut endpoints = draw_endpoints(random);
        let mut fault = is_bad.then(|| draw_fault(random, &mut endpoints));
        // A root setting, such as the timeout, is inherited by all endpoints.
        let changes_root = random.chance(0.25) || fault.is_some_and(|it| it.endpoint.is_none());
        for endpoint in &mut endpoints {
            endpoint.is_changed |= changes_root;
        }
        for _ in 0..random.between(0, 3) {
            let index = random.between(0, endpoints.len() - 1);
            endpoints[index].is_changed = true;
        }
        draw_route_change(&mut SeededRng::new(seed, 5), &mut endpoints, &mut fault);
        Self {
            seed,
            gateway: if random.chance(0.4) {
                GatewayKind::Krakend
            } else {
                GatewayKind::Embedded
            },
            has_zone_labels: random.chance(0.7),
            noise: draw_noise(random),
            sticky_client_rate: random.log_uniform_or_zero(0.3, 0.2, 3.0),
            maintenance: match random.weighted(&[0.6, 0.2, 0.2]) {
                0 => NodeMaintenance::None,
                1 => NodeMaintenance::Restarts {
                    after_s: random.between(0, 600) as u64,
                },
                _ => NodeMaintenance::PodChurn {
                    interval_s: random.between(30, 180) as u64,
                },
            },
            history_s: if random.chance(0.15) {
                random.between(10, 40) as u64
            } else {
                random.between(120, 720) as u64
            },
            policy: draw_policy(random, nodes.len()),
            nodes,
            zones,
            endpoints,
            fault,
        }
    }
}

fn draw_zones(random: &mut SeededRng) -> Vec<ZoneModel> {
    let count = random.between(1, 3);
    let zone = |_| ZoneModel {
        extra_latency_ms: random.log_uniform_or_zero(0.25, 20.0, 150.0),
        error_factor: random.log_uniform_or_zero(0.15, 2.0, 10.0).max(1.0),
    };
    (0..count).map(zone).collect()
}

fn draw_nodes(random: &mut SeededRng, zones: usize) -> Vec<NodePlan> {
    const SIZES: [(usize, usize); 6] = [(1, 1), (2, 2), (3, 6), (7, 20), (21, 60), (61, 200)];
    let (low, high) = SIZES[random.weighted(&[0.12, 0.15, 0.38, 0.22, 0.09, 0.04])];
    let count = random.between(low, high);
    let rate = random.log_uniform(2.0, 200.0);
    let imbalance = random.log_uniform_or_zero(0.45, 0.3, 1.0);
    let active = (count <= 3 && random.chance(0.2)).then(|| random.between(0, count - 1));
    let node = |index| NodePlan {
        zone: index % zones,
        rate: match active {
            Some(active) if active != index => 0.0,
            _ => rate * random.factor(imbalance),
        },
    };
    (0..count).map(node).collect()
}

fn draw_endpoints(random: &mut SeededRng) -> Vec<EndpointModel> {
    let count = random.log_uniform(1.0, 30.0) as usize;
    let skew = random.uniform(0.7, 2.0);
    let weights: Vec<_> = (1..=count).map(|rank| (rank as f64).powf(-skew)).collect();
    let total: f64 = weights.iter().sum();
    let endpoint = |(index, weight): (usize, &f64)| EndpointModel {
        path: format!("/endpoint-{index}/{{id}}"),
        traffic_share: weight / total,
        error_share: random.log_uniform_or_zero(0.6, 0.000_2, 0.03),
        not_found_share: random.log_uniform_or_zero(0.3, 0.005, 0.2),
        unauthorized_share: random.log_uniform_or_zero(0.4, 0.005, 0.1),
        limited_share: random.log_uniform_or_zero(0.08, 0.05, 0.4),
        median_ms: random.log_uniform(3.0, 200.0),
        latency_sigma: random.uniform(0.2, 0.8),
        tail_shape: random.chance(0.25).then(|| random.uniform(1.1, 2.0)),
        cache: random.chance(0.1).then(|| CacheModel {
            miss_share: random.log_uniform(0.002, 0.2),
            fill_s: random.log_uniform(10.0, 300.0),
        }),
        is_changed: false,
        route_change: RouteChange::None,
    };
    let mut endpoints: Vec<_> = weights.iter().enumerate().map(endpoint).collect();
    if count > 1 && random.chance(0.12) {
        let broken = random.between(1, count - 1);
        endpoints[broken].error_share = random.uniform(0.3, 1.5).min(1.0);
    }
    endpoints
}

fn draw_noise(random: &mut SeededRng) -> BackendNoise {
    if !random.chance(0.4) {
        return BackendNoise::default();
    }
    BackendNoise {
        shared_sigma: random.uniform(0.2, 0.8),
        local_sigma: random.uniform(0.1, 0.6),
        incidents_per_hour: random.log_uniform(0.3, 3.0),
        blips_per_hour: random.log_uniform(0.1, 1.0),
    }
}

fn draw_policy(random: &mut SeededRng, nodes: usize) -> RolloutPolicy {
    if random.chance(0.15) {
        return RolloutPolicy {
            recommended: true,
            ..RolloutPolicy::default()
        };
    }
    let canary = if nodes > 20 {
        NodeCountOrPercent::Percent(5)
    } else {
        NodeCountOrPercent::Nodes(1)
    };
    RolloutPolicy {
        canary: Some(CanarySelector::Size(canary)),
        batches: (random.chance(0.3))
            .then(|| BatchSizes::UpTo(vec![NodeCountOrPercent::Percent(50)])),
        verify_s: Some([30, 60, 120, 300][random.between(0, 3)]),
        ..RolloutPolicy::default()
    }
}

/// Rare endpoints are as likely to break as busy ones.
fn draw_fault(random: &mut SeededRng, endpoints: &mut [EndpointModel]) -> VersionFault {
    let kind = match random.weighted(&[0.6, 0.12, 0.13, 0.08, 0.07]) {
        0 => FaultKind::ServerErrors,
        1 => FaultKind::ClientErrors,
        2 => FaultKind::Slow(random.log_uniform(1.0, 5.0)),
        3 => FaultKind::LostValidator,
        _ => FaultKind::PartialResponses,
    };
    let is_lost_validator = kind == FaultKind::LostValidator;
    let index = random.between(0, endpoints.len() - 1);
    endpoints[index].is_changed = true;
    if is_lost_validator {
        endpoints[index].unauthorized_share = random.log_uniform(0.005, 0.3);
    }
    let lowest_share = match kind {
        FaultKind::ServerErrors | FaultKind::PartialResponses => 0.002,
        _ => 0.02,
    };
    VersionFault {
        kind,
        endpoint: (is_lost_validator || random.chance(0.8)).then_some(index),
        share: if is_lost_validator || random.chance(0.35) {
            1.0
        } else {
            random.log_uniform(lowest_share, 1.0)
        },
        delay_s: random.log_uniform_or_zero(if is_lost_validator { 0.0 } else { 0.1 }, 5.0, 60.0)
            as u64,
    }
}

/// A third of the versions also add, remove or shadow a route. In a bad one, that may be where the fault is.
fn draw_route_change(
    random: &mut SeededRng,
    endpoints: &mut Vec<EndpointModel>,
    fault: &mut Option<VersionFault>,
) {
    if !random.chance(1.0 / 3.0) {
        return;
    }
    let faulty = fault.and_then(|fault| fault.endpoint);
    let index = faulty.unwrap_or(random.between(0, endpoints.len() - 1));
    let total_failure = |kind| VersionFault {
        kind,
        endpoint: Some(index),
        share: 1.0,
        delay_s: 0,
    };
    // An added endpoint that mostly fails is no harmless version.
    let can_be_new = index > 0 && endpoints[index].error_share < 0.3;
    match random.between(0, 2) {
        0 => endpoints[index].route_change = RouteChange::Shadowed,
        1 if can_be_new => {
            endpoints[index].route_change = RouteChange::Added;
            if faulty.is_some() {
                *fault = Some(total_failure(FaultKind::ServerErrors));
            }
        }
        _ if faulty.is_some() => {
            endpoints[index].route_change = RouteChange::Removed;
            *fault = Some(total_failure(FaultKind::ClientErrors));
        }
        _ => endpoints.push(EndpointModel {
            path: "/unused/{id}".into(),
            traffic_share: 0.0,
            route_change: RouteChange::Removed,
            ..endpoints[index].clone()
        }),
    }
}
