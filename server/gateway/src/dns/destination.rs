//! The addresses behind a name and a port: which of them get requests, and which are unreachable.
//!
//! An address is unreachable once another one has accepted a connection in its place. It returns
//! when a probe connects, so that no request has to find that out.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::{CachedName, DnsLookupError};

/// The interval between probes doubles from the first value to the second.
const MIN_PROBE_INTERVAL: Duration = Duration::from_millis(500);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(8);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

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
    rotation: Arc<[IpAddr]>,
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

    /// Chooses an address by round robin, unless `preferred` is in the rotation.
    pub async fn choose(
        &self,
        preferred: Option<IpAddr>,
        max_age: Duration,
    ) -> Result<IpAddr, DnsLookupError> {
        let records = self.addresses.resolve(max_age).await?;
        let rotation = &self.state_with(records).rotation;
        if let Some(preferred) = preferred
            && rotation.binary_search(&preferred).is_ok()
        {
            return Ok(preferred);
        }
        let cursor = self.cursor.fetch_add(1, Ordering::Relaxed);
        let index = cursor.checked_rem(rotation.len());
        index
            .map(|index| rotation[index])
            .ok_or(DnsLookupError::NoSuchName)
    }

    /// The address to try after those in `tried`: a reachable one first, and the families in turn
    /// (RFC 8305).
    pub fn fallback(&self, tried: &[IpAddr]) -> Option<IpAddr> {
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

    /// Records that `connected` has accepted a connection, and those in `failed` have not.
    pub fn record_connection(self: &Arc<Self>, connected: IpAddr, failed: &[IpAddr]) {
        let mut state = self.state();
        let mut has_changed = state.unreachable.remove(&connected).is_some();
        for address in failed {
            if state.records.contains(address) && !state.unreachable.contains_key(address) {
                let since = SystemTime::now();
                state.unreachable.insert(*address, since);
                has_changed = true;
                let name = self.addresses.name();
                let port = self.port;
                tracing::info!(
                    "{address} accepts no connection for {name}:{port}; its other addresses take over"
                );
                tokio::spawn(probe(Arc::downgrade(self), *address, since));
            }
        }
        if has_changed {
            state.update_rotation();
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
        let mut rotation: Vec<_> = match best {
            Some(is_ipv4) => family(is_ipv4).filter(is_reachable).collect(),
            None => family(first.is_ipv4()).collect(),
        };
        rotation.sort_unstable();
        rotation.dedup();
        if *rotation != *self.rotation {
            self.rotation = rotation.into();
        }
    }
}

/// Probes an address that has been unreachable `since`, until it connects, DNS drops it, or a
/// request reaches it.
async fn probe(destination: Weak<Destination>, address: IpAddr, since: SystemTime) {
    let mut interval = MIN_PROBE_INTERVAL;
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
            return destination.record_connection(address, &[]);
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
                rotation: Arc::default(),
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
