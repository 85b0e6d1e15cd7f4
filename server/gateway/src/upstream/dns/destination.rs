//! The addresses behind a name and a port: which of them get requests, and which are unreachable.
//!
//! An address is set aside as unreachable once another one has succeeded in its place. It returns when
//! a probe connects, so that no request has to find that out.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

use super::{CachedName, DnsLookupError};

/// The interval between probes doubles from the first value to the second.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(8);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// An address that fails again within this time after its return continues with its last interval,
/// because a probe does not show a failure after the connection is accepted.
const RELAPSE_PERIOD: Duration = Duration::from_secs(60);

pub struct Destination {
    pub addresses: Arc<CachedName<IpAddr>>,
    pub port: u16,
    cursor: AtomicUsize,
    state: Mutex<RotationState>,
}

#[derive(Default)]
struct RotationState {
    /// The records from which `rotation` was computed, in the resolver's order.
    records: Arc<[IpAddr]>,
    unreachable: BTreeMap<IpAddr, SystemTime>,
    returned: BTreeMap<IpAddr, AddressReturn>,
    rotation: Arc<[IpAddr]>,
    /// The reachable addresses of the other family.
    standby: Arc<[IpAddr]>,
}

struct AddressReturn {
    at: Instant,
    probe_interval: Duration,
}

pub struct UnreachableAddress {
    pub address: IpAddr,
    pub since: SystemTime,
}

impl Destination {
    pub(super) fn new(addresses: Arc<CachedName<IpAddr>>, port: u16) -> Arc<Self> {
        Arc::new(Self {
            addresses,
            port,
            cursor: AtomicUsize::new(0),
            state: Mutex::default(),
        })
    }

    /// The known addresses that get requests, sorted.
    pub fn rotation(&self) -> Arc<[IpAddr]> {
        self.state().rotation.clone()
    }

    /// The reachable addresses of the family that gets no requests, sorted.
    pub fn standby(&self) -> Arc<[IpAddr]> {
        self.state().standby.clone()
    }

    /// Chooses an address by round robin, unless `preferred` is one of the name's.
    pub async fn choose(
        &self,
        preferred: Option<IpAddr>,
        max_age: Duration,
    ) -> Result<IpAddr, DnsLookupError> {
        let records = self.addresses.resolve(max_age).await?;
        if let Some(preferred) = preferred
            && records.contains(&preferred)
        {
            return Ok(preferred);
        }
        let rotation = &self.state_with(records).rotation;
        let cursor = self.cursor.fetch_add(1, Ordering::Relaxed);
        let index = cursor.checked_rem(rotation.len());
        index
            .map(|index| rotation[index])
            .ok_or(DnsLookupError::NoSuchName)
    }

    /// The address to try after those in `tried`: a reachable one first, and the families in turn
    /// (RFC 8305).
    pub(super) fn fallback(&self, tried: &[IpAddr]) -> Option<IpAddr> {
        let state = self.state();
        let last_family = tried.last().map(IpAddr::is_ipv4);
        let untried = state
            .records
            .iter()
            .filter(|address| !tried.contains(address));
        untried.copied().min_by_key(|address| {
            let is_unreachable = state.unreachable.contains_key(address);
            let is_same_family = Some(address.is_ipv4()) == last_family;
            (is_unreachable, is_same_family, rand::random::<u32>())
        })
    }

    /// Takes addresses out of the rotation, until a probe connects to them.
    pub(super) fn set_aside(self: &Arc<Self>, failed: &[IpAddr]) {
        for address in failed {
            let mut state = self.state();
            if !state.records.contains(address) || state.unreachable.contains_key(address) {
                continue;
            }
            let since = SystemTime::now();
            state.unreachable.insert(*address, since);
            state.update_rotation();
            let interval = match state.returned.remove(address) {
                Some(last) if last.at.elapsed() < RELAPSE_PERIOD => last.probe_interval,
                _ => {
                    let name = self.addresses.name();
                    let port = self.port;
                    tracing::info!("{address} fails for {name}:{port}; another address takes over");
                    MIN_PROBE_INTERVAL
                }
            };
            tokio::spawn(probe(Arc::downgrade(self), *address, since, interval));
        }
    }

    /// Whether DNS still lists this address.
    pub fn has_address(&self, address: IpAddr) -> bool {
        self.addresses.known().contains(&address)
    }

    /// Leaves out the family that is not in use: many servers listen on only one of `localhost`'s
    /// two addresses.
    pub fn unreachable(&self) -> Vec<UnreachableAddress> {
        let state = self.state();
        let family = state.rotation.first().map(IpAddr::is_ipv4);
        let unreachable = state.unreachable.iter();
        unreachable
            .filter(|(address, _)| Some(address.is_ipv4()) == family)
            .map(|(&address, &since)| UnreachableAddress { address, since })
            .collect()
    }

    fn state(&self) -> MutexGuard<'_, RotationState> {
        self.state_with(self.addresses.known())
    }

    fn state_with(&self, records: Arc<[IpAddr]>) -> MutexGuard<'_, RotationState> {
        let mut state = self.state.lock();
        if !Arc::ptr_eq(&state.records, &records) {
            state
                .unreachable
                .retain(|address, _| records.contains(address));
            state
                .returned
                .retain(|address, _| records.contains(address));
            state.records = records;
            state.update_rotation();
        }
        state
    }
}

impl RotationState {
    /// Uses one family, because a dual-stack server would otherwise count twice. A family without
    /// unreachable addresses wins, then one with a reachable address, then the resolver's first.
    fn update_rotation(&mut self) {
        let Some(first) = self.records.first() else {
            self.rotation = Arc::default();
            self.standby = Arc::default();
            return;
        };
        let family = |is_ipv4: bool| {
            let records = self.records.iter().copied();
            records.filter(move |address| address.is_ipv4() == is_ipv4)
        };
        let is_reachable = |address: &IpAddr| !self.unreachable.contains_key(address);
        let families = [first.is_ipv4(), !first.is_ipv4()].into_iter();
        let usable =
            families.filter(|is_ipv4| family(*is_ipv4).any(|address| is_reachable(&address)));
        let best =
            usable.min_by_key(|is_ipv4| family(*is_ipv4).any(|address| !is_reachable(&address)));
        let rotation = match best {
            Some(is_ipv4) => family(is_ipv4).filter(is_reachable).collect(),
            None => family(first.is_ipv4()).collect(),
        };
        let other_family = best.into_iter().flat_map(|is_ipv4| family(!is_ipv4));
        let standby = other_family.filter(is_reachable).collect();
        replace_if_changed(&mut self.rotation, rotation);
        replace_if_changed(&mut self.standby, standby);
    }
}

/// Readers notice a change by the list's identity.
fn replace_if_changed(list: &mut Arc<[IpAddr]>, addresses: BTreeSet<IpAddr>) {
    if !list.iter().eq(&addresses) {
        *list = addresses.into_iter().collect();
        super::announce_change();
    }
}

/// Probes an address that has been unreachable `since`, until it connects or DNS drops it.
async fn probe(
    destination: Weak<Destination>,
    address: IpAddr,
    since: SystemTime,
    mut interval: Duration,
) {
    loop {
        sleep(interval).await;
        interval = MAX_PROBE_INTERVAL.min(interval * 2);
        let Some(destination) = destination.upgrade() else {
            return;
        };
        // Without traffic nothing else would notice that the address is gone.
        destination.addresses.refresh_if_due(MAX_PROBE_INTERVAL);
        if destination.state().unreachable.get(&address) != Some(&since) {
            return;
        }
        let connecting = TcpStream::connect(SocketAddr::new(address, destination.port));
        if let Ok(Ok(_)) = timeout(PROBE_TIMEOUT, connecting).await {
            let mut state = destination.state();
            if state.unreachable.remove(&address).is_some() {
                let returned = AddressReturn {
                    at: Instant::now(),
                    probe_interval: interval,
                };
                state.returned.insert(address, returned);
                state.update_rotation();
            }
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(list: &str) -> Vec<IpAddr> {
        let items = list.split_whitespace();
        items.map(|address| address.parse().unwrap()).collect()
    }

    #[test]
    fn the_rotation_has_the_reachable_addresses_of_one_family() {
        let dual_stack = "fd00::2 fd00::1 10.0.0.2 10.0.0.1";
        for (records, unreachable, expected) in [
            ("10.0.0.2 10.0.0.1 10.0.0.2", "", "10.0.0.1 10.0.0.2"),
            ("10.0.0.2 10.0.0.1", "10.0.0.1", "10.0.0.2"),
            ("10.0.0.1", "10.0.0.1", "10.0.0.1"),
            ("::1 127.0.0.1", "::1", "127.0.0.1"),
            (dual_stack, "", "fd00::1 fd00::2"),
            (dual_stack, "fd00::1", "10.0.0.1 10.0.0.2"),
            (dual_stack, "fd00::1 10.0.0.1", "fd00::2"),
            ("", "", ""),
        ] {
            let marks = addresses(unreachable).into_iter();
            let mut state = RotationState {
                records: addresses(records).into(),
                unreachable: marks
                    .map(|address| (address, SystemTime::UNIX_EPOCH))
                    .collect(),
                ..RotationState::default()
            };
            state.update_rotation();
            assert_eq!(
                *state.rotation,
                addresses(expected),
                "{records} without {unreachable}"
            );
        }
    }
}
