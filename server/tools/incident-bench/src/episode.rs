//! The events of a fleet's life, and a schedule of the ordinary ones.

use std::ops::Range;

use krakend_domain::{HOUR_MS, MINUTE_MS, Millis};
use krakend_judge_bench::SeededRng;

use crate::fleet::{DAY_MS, FleetModel};

#[derive(Clone, Debug)]
pub struct Episode {
    pub period: Range<Millis>,
    pub kind: EpisodeKind,
}

/// Services, endpoints and nodes are given by their index, and rates in requests a second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum EpisodeKind {
    /// Extra requests that get `status`. Without an endpoint they match no route.
    Unwanted {
        endpoint: Option<usize>,
        status: UnwantedStatus,
        rate: f64,
        /// Whether a balancer sends all of them to one node.
        is_sticky: bool,
    },
    /// A client adds successful requests, and stops at once.
    Batch {
        endpoint: usize,
        factor: f64,
    },
    /// The first `replicas` of a service fail.
    BackendFault {
        service: usize,
        replicas: usize,
        fault: BackendFault,
    },
    SlowBackend {
        service: usize,
        factor: f64,
    },
    /// The gateway responds with `status` to a share of an endpoint's requests.
    Rejection {
        endpoint: usize,
        share: f64,
        reason: RejectionReason,
    },
    /// The first node reaches no backend.
    BadNode,
    /// A share of the clients fails in the handshake.
    ExpiredCertificate {
        share: f64,
    },
    /// A publication at the start of the period.
    Version(VersionChange),
    Revocation,
    /// A silence for a service's hosts.
    Silence {
        service: usize,
    },
    /// An objective for one endpoint, from the start of the period on.
    Objective {
        endpoint: usize,
        target_ppm: u32,
    },
    /// The fleet has this many more nodes.
    ScaleUp {
        nodes: usize,
    },
    Failover,
    /// The managers are lost at the start of the period, and restored from a backup at its end.
    Restore,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum UnwantedStatus {
    NoRoute,
    WrongToken,
    UnknownId,
    ClientLimit,
    EndpointLimit,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum BackendFault {
    Refused,
    Hanging,
    NoRoutes,
    Errors,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RejectionReason {
    KeyServer,
    Revoked,
    Limit,
    WrongAudience,
    /// The backend responds with 404, because its URL pattern is wrong.
    WrongPattern,
    Script,
    /// A client has spent its limit.
    ClientLimit,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VersionChange {
    /// `None` for a change of the root, which concerns all endpoints.
    pub endpoint: Option<usize>,
    pub changes_backends: bool,
}

/// Draws the harmless events of a period.
pub fn ordinary_life(fleet: &FleetModel, period: Range<Millis>) -> Vec<Episode> {
    let mut schedule = Schedule {
        fleet,
        random: SeededRng::new(fleet.seed, 2),
        period,
        episodes: Vec::new(),
    };
    schedule.add_unwanted_traffic();
    schedule.add_backend_events();
    schedule.add_operations();
    schedule.add_spent_limits();
    schedule.episodes
}

/// Draws an objective for half of the fleets, and maintenance under silences.
pub fn planned_operations(fleet: &FleetModel, period: Range<Millis>) -> Vec<Episode> {
    let mut schedule = Schedule {
        fleet,
        random: SeededRng::new(fleet.seed, 5),
        period,
        episodes: Vec::new(),
    };
    if schedule.random.chance(0.5) {
        let objective = EpisodeKind::Objective {
            endpoint: schedule.any_endpoint(),
            target_ppm: 970_000,
        };
        schedule.add(schedule.period.start, 1..2, objective);
    }
    for start_ms in schedule.start_times(0.3) {
        let service = schedule.random.between(0, fleet.services.len() - 1);
        let length_ms = schedule.random.between(2, 30) as u64 * MINUTE_MS;
        let period = start_ms..start_ms + length_ms;
        schedule
            .episodes
            .extend(maintenance(fleet, service, period));
    }
    schedule.episodes
}

/// A service is down for the whole of its silence.
pub fn maintenance(fleet: &FleetModel, service: usize, period: Range<Millis>) -> [Episode; 2] {
    let outage = EpisodeKind::BackendFault {
        service,
        replicas: fleet.services[service].hosts.len(),
        fault: BackendFault::Errors,
    };
    [EpisodeKind::Silence { service }, outage].map(|kind| Episode {
        period: period.clone(),
        kind,
    })
}

struct Schedule<'f> {
    fleet: &'f FleetModel,
    random: SeededRng,
    period: Range<Millis>,
    episodes: Vec<Episode>,
}

impl Schedule<'_> {
    fn start_times(&mut self, per_day: f64) -> Vec<Millis> {
        let length_ms = (self.period.end - self.period.start) as f64;
        let count = self.random.poisson(per_day * length_ms / DAY_MS as f64);
        let offsets = (0..count).map(|_| self.random.uniform(0.0, length_ms) as u64);
        offsets.map(|offset| self.period.start + offset).collect()
    }

    fn add(&mut self, start_ms: Millis, lengths_ms: Range<u64>, kind: EpisodeKind) {
        let length_ms = self
            .random
            .log_uniform(lengths_ms.start as f64, lengths_ms.end as f64);
        let period = start_ms..start_ms + length_ms as u64;
        self.episodes.push(Episode { period, kind });
    }

    fn any_endpoint(&mut self) -> usize {
        self.random.between(0, self.fleet.endpoints.len() - 1)
    }

    fn add_unwanted_traffic(&mut self) {
        for (status, per_day) in [
            (UnwantedStatus::NoRoute, 4.0),
            (UnwantedStatus::WrongToken, 2.0),
            (UnwantedStatus::UnknownId, 2.0),
            (UnwantedStatus::ClientLimit, 2.0),
            (UnwantedStatus::EndpointLimit, 2.0),
        ] {
            for start_ms in self.start_times(per_day) {
                let endpoint = self.any_endpoint();
                let multiple =
                    self.fleet.rate(endpoint, start_ms) * self.random.log_uniform(0.2, 10.0);
                let kind = EpisodeKind::Unwanted {
                    endpoint: (status != UnwantedStatus::NoRoute).then_some(endpoint),
                    status,
                    rate: multiple.max(self.random.log_uniform(0.2, 20.0)),
                    is_sticky: self.random.chance(0.5),
                };
                self.add(start_ms, MINUTE_MS..HOUR_MS, kind);
            }
        }
        for start_ms in self.start_times(2.0) {
            let kind = EpisodeKind::Batch {
                endpoint: self.any_endpoint(),
                factor: self.random.log_uniform(0.5, 10.0),
            };
            self.add(start_ms, 2 * MINUTE_MS..HOUR_MS, kind);
        }
    }

    fn add_backend_events(&mut self) {
        for (service, model) in self.fleet.services.iter().enumerate() {
            for start_ms in self.start_times(3.0) {
                let redeploy = EpisodeKind::BackendFault {
                    service,
                    replicas: model.hosts.len(),
                    fault: BackendFault::Refused,
                };
                self.add(start_ms, 10_000..10_001, redeploy);
            }
            for start_ms in self.start_times(1.0) {
                let factor = self.random.uniform(2.0, 6.0);
                let kind = EpisodeKind::SlowBackend { service, factor };
                self.add(start_ms, 10_000..5 * MINUTE_MS, kind);
            }
        }
    }

    fn add_spent_limits(&mut self) {
        for start_ms in self.start_times(0.3) {
            let kind = EpisodeKind::Rejection {
                endpoint: self.any_endpoint(),
                share: self.random.uniform(0.3, 1.0),
                reason: RejectionReason::ClientLimit,
            };
            self.add(start_ms, 10 * MINUTE_MS..2 * HOUR_MS, kind);
        }
    }

    fn add_operations(&mut self) {
        for start_ms in self.start_times(8.0) {
            let is_root = self.random.chance(0.2);
            let change = VersionChange {
                endpoint: (!is_root).then_some(self.any_endpoint()),
                changes_backends: !is_root && self.random.chance(0.5),
            };
            self.add(start_ms, 1..2, EpisodeKind::Version(change));
        }
        for start_ms in self.start_times(0.3) {
            self.add(start_ms, 1..2, EpisodeKind::Revocation);
            let kind = EpisodeKind::Rejection {
                endpoint: self.any_endpoint(),
                share: self.random.uniform(0.02, 1.0),
                reason: RejectionReason::Revoked,
            };
            self.add(start_ms, 10 * MINUTE_MS..6 * HOUR_MS, kind);
        }
        for start_ms in self.start_times(4.0) {
            let nodes = self.random.between(1, 3);
            self.add(
                start_ms,
                5 * MINUTE_MS..2 * HOUR_MS,
                EpisodeKind::ScaleUp { nodes },
            );
        }
        for start_ms in self.start_times(1.0) {
            self.add(start_ms, 1..2, EpisodeKind::Failover);
        }
        for start_ms in self.start_times(0.3) {
            self.add(
                start_ms,
                2 * MINUTE_MS..30 * MINUTE_MS,
                EpisodeKind::Restore,
            );
        }
    }
}
