//! Draws outages, each with the culprit that its page should name.

use std::ops::Range;

use krakend_domain::{MINUTE_MS, Millis};
use krakend_judge_bench::SeededRng;
use serde::Serialize;

use crate::cluster::START_MS;
use crate::episode::{
    BackendFault, Episode, EpisodeKind, RejectionReason, VersionChange, maintenance,
};
use crate::fleet::{DAY_MS, FleetModel, ServiceModel};

const OUTAGE_MS: u64 = 15 * MINUTE_MS;
/// An outage counts only if one of its endpoints has 50 requests in five minutes.
const MIN_RATE: f64 = 50.0 / 300.0;
/// The share of outages with a harmless version within two minutes of their start.
const COINCIDENCE_CHANCE: f64 = 0.1;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum OutageKind {
    DeadHost,
    HangingHost,
    FailingHost,
    MissingRoutes,
    BadNode,
    BadVersion,
    MistypedLimit,
    DeadKeyServer,
    ExpiredCertificate,
    TwoCauses,
    /// A backend crashes every two minutes.
    Flapping,
    /// Soon after maintenance, a fifth of the requests fail, which only an objective notices.
    AfterMaintenance,
    /// A minute after its backend has recovered, a version gives an endpoint a wrong URL pattern.
    VersionAfterOutage,
}

/// The share of an endpoint's requests that an outage affects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Extent {
    Half,
    All,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Culprit {
    Hosts(Vec<String>),
    FirstNode,
    /// The version that is published at this time.
    Version(Millis),
    /// The cause is no host, node or version.
    Other,
}

#[derive(Clone, Debug)]
pub struct OutageCause {
    pub culprit: Culprit,
    pub start_ms: Millis,
}

#[derive(Clone, Debug)]
pub struct Outage {
    pub kind: OutageKind,
    pub extent: Extent,
    pub fleet: FleetModel,
    pub period: Range<Millis>,
    pub episodes: Vec<Episode>,
    pub causes: Vec<OutageCause>,
}

impl OutageKind {
    pub const ALL: [Self; 13] = [
        Self::DeadHost,
        Self::HangingHost,
        Self::FailingHost,
        Self::MissingRoutes,
        Self::BadNode,
        Self::BadVersion,
        Self::MistypedLimit,
        Self::DeadKeyServer,
        Self::ExpiredCertificate,
        Self::TwoCauses,
        Self::Flapping,
        Self::AfterMaintenance,
        Self::VersionAfterOutage,
    ];

    pub fn extents(self) -> &'static [Extent] {
        match self {
            Self::BadNode | Self::AfterMaintenance => &[Extent::Half],
            _ => &[Extent::Half, Extent::All],
        }
    }
}

impl Outage {
    /// Returns `None` if the seed's endpoint has too few requests.
    pub fn draw(seed: u64, kind: OutageKind, extent: Extent) -> Option<Self> {
        let seed = seed * 32 + 2 * kind as u64 + extent as u64;
        let mut random = SeededRng::new(seed, 3);
        let start_ms = START_MS + DAY_MS + random.uniform(0.0, DAY_MS as f64) as u64;
        let mut outage = Self {
            kind,
            extent,
            fleet: FleetModel::draw(seed),
            period: start_ms..start_ms + OUTAGE_MS,
            episodes: Vec::new(),
            causes: Vec::new(),
        };
        let last_endpoint = outage.fleet.endpoints.len() - 1;
        let endpoint = random.between(0, last_endpoint);
        if kind == OutageKind::TwoCauses {
            let other = outage.unrelated_endpoint(endpoint)?;
            let second = [OutageKind::DeadHost, OutageKind::BadVersion][random.between(0, 1)];
            let delay_ms = random.log_uniform_or_zero(0.5, 10_000.0, 300_000.0) as u64;
            outage.add_cause(&mut random, OutageKind::DeadHost, endpoint, start_ms)?;
            outage.add_cause(&mut random, second, other, start_ms + delay_ms)?;
        } else {
            outage.add_cause(&mut random, kind, endpoint, start_ms)?;
        }
        if random.chance(COINCIDENCE_CHANCE) {
            let time_ms = start_ms - 2 * MINUTE_MS + random.uniform(0.0, 240_000.0) as u64;
            let change = VersionChange {
                endpoint: Some(random.between(0, last_endpoint)),
                changes_backends: random.chance(0.5),
            };
            outage.add(time_ms, EpisodeKind::Version(change));
        }
        Some(outage)
    }

    fn unrelated_endpoint(&self, endpoint: usize) -> Option<usize> {
        let endpoints = &self.fleet.endpoints;
        let services = &endpoints[endpoint].services;
        endpoints.iter().position(|other| {
            let mut called = other.services.iter();
            called.all(|service| !services.contains(service))
        })
    }

    fn add(&mut self, start_ms: Millis, kind: EpisodeKind) {
        let period = start_ms..self.period.end;
        self.episodes.push(Episode { period, kind });
    }

    fn share(&self) -> f64 {
        match self.extent {
            Extent::Half => 0.5,
            Extent::All => 1.0,
        }
    }

    fn add_cause(
        &mut self,
        random: &mut SeededRng,
        kind: OutageKind,
        endpoint: usize,
        start_ms: Millis,
    ) -> Option<()> {
        if self.fleet.rate(endpoint, start_ms) < MIN_RATE {
            return None;
        }
        let culprit = match kind {
            OutageKind::DeadHost | OutageKind::TwoCauses => {
                self.break_service(endpoint, start_ms, BackendFault::Refused)
            }
            OutageKind::HangingHost => {
                self.break_service(endpoint, start_ms, BackendFault::Hanging)
            }
            OutageKind::FailingHost => self.break_service(endpoint, start_ms, BackendFault::Errors),
            OutageKind::MissingRoutes => {
                self.break_service(endpoint, start_ms, BackendFault::NoRoutes)
            }
            OutageKind::BadNode => {
                self.fleet.nodes = 2;
                self.add(start_ms, EpisodeKind::BadNode);
                Culprit::FirstNode
            }
            OutageKind::BadVersion => {
                let reasons = [
                    RejectionReason::WrongAudience,
                    RejectionReason::WrongPattern,
                    RejectionReason::Script,
                ];
                self.publish_fault(endpoint, start_ms, reasons[random.between(0, 2)])
            }
            OutageKind::MistypedLimit => {
                self.publish_fault(endpoint, start_ms, RejectionReason::Limit)
            }
            OutageKind::Flapping => {
                let down_ms = if self.extent == Extent::All {
                    60_000
                } else {
                    35_000
                };
                self.repeat_fault(endpoint, BackendFault::Refused, down_ms, 2 * MINUTE_MS)
            }
            OutageKind::AfterMaintenance => self.fail_after_maintenance(endpoint),
            OutageKind::VersionAfterOutage => {
                let service = self.fleet.endpoints[endpoint].services[0];
                let period = start_ms - 15 * MINUTE_MS..start_ms - MINUTE_MS;
                let [_, outage] = maintenance(&self.fleet, service, period);
                self.episodes.push(outage);
                self.publish_fault(endpoint, start_ms, RejectionReason::WrongPattern)
            }
            OutageKind::DeadKeyServer => self.stop_key_server(endpoint, start_ms),
            OutageKind::ExpiredCertificate => {
                let share = self.share();
                self.add(start_ms, EpisodeKind::ExpiredCertificate { share });
                Culprit::Other
            }
        };
        self.causes.push(OutageCause { culprit, start_ms });
        Some(())
    }

    /// Half an outage is that of one of two replicas.
    fn break_service(&mut self, endpoint: usize, start_ms: Millis, fault: BackendFault) -> Culprit {
        let service = self.fleet.endpoints[endpoint].services[0];
        let mut replicas = self.fleet.services[service].hosts.len();
        if self.extent == Extent::Half {
            self.fleet.services[service] = ServiceModel::new(service, 2);
            replicas = 1;
        }
        let kind = EpisodeKind::BackendFault {
            service,
            replicas,
            fault,
        };
        self.add(start_ms, kind);
        Culprit::Hosts(self.fleet.services[service].hosts[..replicas].to_vec())
    }

    /// All replicas fail for the first `down_ms` of each interval.
    fn repeat_fault(
        &mut self,
        endpoint: usize,
        fault: BackendFault,
        down_ms: u64,
        interval_ms: u64,
    ) -> Culprit {
        let service = self.fleet.endpoints[endpoint].services[0];
        let hosts = self.fleet.services[service].hosts.clone();
        let kind = EpisodeKind::BackendFault {
            service,
            replicas: hosts.len(),
            fault,
        };
        for start_ms in self.period.clone().step_by(interval_ms as usize) {
            let period = start_ms..start_ms + down_ms;
            self.episodes.push(Episode { period, kind });
        }
        Culprit::Hosts(hosts)
    }

    fn fail_after_maintenance(&mut self, endpoint: usize) -> Culprit {
        let model = &mut self.fleet.endpoints[endpoint];
        model.services.truncate(1);
        model.error_share = 0.0;
        let service = model.services[0];
        let start_ms = self.period.start;
        let objective = EpisodeKind::Objective {
            endpoint,
            target_ppm: 999_000,
        };
        self.add(start_ms - 15 * MINUTE_MS, objective);
        let period = start_ms - 13 * MINUTE_MS..start_ms - 3 * MINUTE_MS;
        self.episodes
            .extend(maintenance(&self.fleet, service, period));
        self.repeat_fault(endpoint, BackendFault::Errors, 2_000, 10_000)
    }

    /// A further version repairs the fault at the outage's end.
    fn publish_fault(
        &mut self,
        endpoint: usize,
        start_ms: Millis,
        reason: RejectionReason,
    ) -> Culprit {
        let change = EpisodeKind::Version(VersionChange {
            endpoint: Some(endpoint),
            changes_backends: reason == RejectionReason::WrongPattern,
        });
        self.add(start_ms, change);
        self.add(self.period.end, change);
        let kind = EpisodeKind::Rejection {
            endpoint,
            share: self.share(),
            reason,
        };
        self.add(start_ms, kind);
        Culprit::Version(start_ms)
    }

    fn stop_key_server(&mut self, endpoint: usize, start_ms: Millis) -> Culprit {
        self.fleet.endpoints[endpoint].is_protected = true;
        for endpoint in 0..self.fleet.endpoints.len() {
            if self.fleet.endpoints[endpoint].is_protected {
                let kind = EpisodeKind::Rejection {
                    endpoint,
                    share: self.share(),
                    reason: RejectionReason::KeyServer,
                };
                self.add(start_ms, kind);
            }
        }
        Culprit::Other
    }
}
