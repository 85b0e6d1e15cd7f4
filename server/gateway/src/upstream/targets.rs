//! The targets between which a backend's balancer chooses: each address of each host.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::call_limit::{CallLimit, CallLimiter};
use super::client::HttpClient;
use super::dns;
use super::host_health::{HostHealth, HostLoad, HostOutage};
use super::host_record::{HostKey, HostRecord, HostRecords};
use super::hosts::BackendHost;

/// One address of a host, or the whole host if it has only one.
#[derive(Debug)]
pub struct Target {
    pub host: Arc<BackendHost>,
    pub ip: Option<IpAddr>,
    /// Identifies the target in its pool's state, and names it once its secrets are hidden.
    pub key: String,
    /// Whether the address is of the name's other family, and gets only what the first one cannot serve.
    pub is_standby: bool,
    /// The target's share of the turns, relative to the others of its list.
    pub weight: f64,
    pub record: Arc<HostRecord>,
    /// Only this backend's calls, because a host can hang on one route while it serves others.
    pub(super) route_health: Mutex<HostHealth>,
    pub limiter: Option<CallLimiter>,
}

impl Target {
    pub(super) fn load(&self, now: Instant) -> HostLoad {
        let mut load = self.record.health.lock().load(now);
        if self.route_health.lock().is_down() {
            load.is_down = true;
            load.has_failed = true;
        }
        load
    }

    pub(super) fn reported_outage(&self, now: Instant) -> Option<HostOutage> {
        let of_address = self.record.health.lock().reported_outage(now);
        of_address.or_else(|| self.route_health.lock().reported_outage(now))
    }

    /// See [`HostHealth::take_probe`]. All routes share the probes of an address that is down.
    pub(super) fn take_probe(&self, now: Instant) -> bool {
        let mut address = self.record.health.lock();
        let mut route = self.route_health.lock();
        if route.is_down() && !address.is_down() {
            return route.take_probe(now);
        }
        address.take_probe(now)
    }

    pub fn has_room(&self) -> bool {
        self.limiter
            .as_ref()
            .is_none_or(|limiter| limiter.has_room())
    }
}

/// The parts of a backend's targets that do not come from its hosts.
pub struct TargetFactory {
    pub client: HttpClient,
    pub records: Arc<HostRecords>,
    pub limit: Option<CallLimit>,
}

/// A backend's targets, until DNS changes them.
pub struct TargetList {
    hosts: Arc<[Arc<BackendHost>]>,
    /// One entry for each of `hosts`. A repeated host has the same targets each time.
    turns: Vec<Arc<HostTargets>>,
    distinct: Vec<Arc<Target>>,
    /// The number of targets that are no standby.
    active_count: usize,
    /// The [`dns::generation`] at which the list was last found to be current.
    generation: AtomicU64,
}

struct HostTargets {
    addresses: HostAddresses,
    /// Those of the rotation come first.
    targets: Vec<Arc<Target>>,
}

/// Both lists are empty unless the host has several addresses.
#[derive(Default, PartialEq, Eq)]
struct HostAddresses {
    rotation: Arc<[IpAddr]>,
    standby: Arc<[IpAddr]>,
}

impl HostAddresses {
    fn of(host: &BackendHost, client: &HttpClient) -> Self {
        let Some(destination) = host.destination(client) else {
            return Self::default();
        };
        let rotation = destination.rotation();
        let standby = destination.standby();
        if rotation.len() + standby.len() < 2 {
            return Self::default();
        }
        Self { rotation, standby }
    }
}

impl TargetFactory {
    pub fn list(&self, hosts: Arc<[Arc<BackendHost>]>) -> TargetList {
        let generation = dns::generation();
        let mut repeats = HashMap::<&str, u32>::new();
        for host in &*hosts {
            *repeats.entry(&host.address).or_default() += 1;
        }
        let mut by_address = HashMap::<&str, Arc<HostTargets>>::new();
        let mut turns = Vec::new();
        let mut distinct = Vec::new();
        for host in &*hosts {
            let targets = by_address.entry(&host.address).or_insert_with(|| {
                let targets = self.host_targets(host, repeats[host.address.as_str()]);
                distinct.extend(targets.targets.iter().cloned());
                Arc::new(targets)
            });
            turns.push(targets.clone());
        }
        TargetList {
            hosts: hosts.clone(),
            turns,
            active_count: distinct.iter().filter(|target| !target.is_standby).count(),
            distinct,
            generation: AtomicU64::new(generation),
        }
    }

    fn host_targets(&self, host: &Arc<BackendHost>, repeats: u32) -> HostTargets {
        let addresses = HostAddresses::of(host, &self.client);
        let weight = f64::from(repeats) / addresses.rotation.len().max(1) as f64;
        let target = |ip: Option<IpAddr>| {
            let key = HostKey {
                address: host.address.clone(),
                ip,
                tls: self.client.tls_description(),
            };
            let record = self.records.get_or_insert(key, HostRecord::default);
            Arc::new(Target {
                host: host.clone(),
                ip,
                key: ip.map_or_else(|| host.address.clone(), |ip| host.address_label(ip)),
                is_standby: ip.is_some_and(|ip| addresses.standby.contains(&ip)),
                weight,
                limiter: self.limit.map(|limit| record.limiter(limit)),
                record,
                route_health: Mutex::default(),
            })
        };
        let all = addresses.rotation.iter().chain(&*addresses.standby);
        let mut targets = Vec::from_iter(all.map(|ip| target(Some(*ip))));
        if targets.is_empty() {
            targets.push(target(None));
        }
        HostTargets { addresses, targets }
    }
}

impl TargetList {
    /// Whether the list still has these hosts' addresses. Usually no name has changed, which one load shows.
    pub fn is_current(&self, hosts: &Arc<[Arc<BackendHost>]>, client: &HttpClient) -> bool {
        if !Arc::ptr_eq(&self.hosts, hosts) {
            return false;
        }
        let generation = dns::generation();
        if self.generation.load(Relaxed) == generation {
            return true;
        }
        let mut pairs = hosts.iter().zip(&self.turns);
        let is_same = pairs.all(|(host, known)| HostAddresses::of(host, client) == known.addresses);
        if is_same {
            self.generation.store(generation, Relaxed);
        }
        is_same
    }

    /// Each target once.
    pub fn all(&self) -> &[Arc<Target>] {
        &self.distinct
    }

    /// Whether more than one target takes turns.
    pub fn has_replicas(&self) -> bool {
        self.active_count > 1
    }

    /// After this many turns, each host has had one, and most addresses.
    pub fn cycle_length(&self) -> usize {
        self.turns.len().max(self.active_count)
    }

    pub fn keys(&self) -> BTreeSet<&str> {
        self.distinct
            .iter()
            .map(|target| target.key.as_str())
            .collect()
    }

    /// Takes the hosts in turn, and then each host's addresses, so that a host's share does not
    /// depend on the number of its addresses.
    pub fn turn(&self, cursor: usize) -> Option<&Arc<Target>> {
        let host = &self.turns[cursor.checked_rem(self.turns.len())?];
        let address = (cursor / self.turns.len()) % host.addresses.rotation.len().max(1);
        host.targets.get(address)
    }

    /// Like [`Self::turn`], among the eligible targets, which may be standbys.
    pub fn eligible_turn(
        &self,
        cursor: usize,
        is_eligible: impl Fn(&Target) -> bool,
    ) -> Option<&Arc<Target>> {
        let hosts = self
            .turns
            .iter()
            .map(|host| Vec::from_iter(host.targets.iter().filter(|target| is_eligible(target))));
        let hosts = Vec::from_iter(hosts.filter(|targets| !targets.is_empty()));
        let targets = &hosts[cursor.checked_rem(hosts.len())?];
        Some(targets[(cursor / hosts.len()) % targets.len()])
    }
}
