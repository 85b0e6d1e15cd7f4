//! The targets between which failover chooses: each address of each host.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use http::Uri;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use crate::base::backend_labels::host_label;
use crate::engine::hosts::BackendHost;
use crate::upstream::client::HttpClient;
use crate::upstream::dns::Destination;

/// One address of a host, or the whole host if it has only one.
#[derive(Clone, Copy)]
pub struct Target<'l> {
    pub host: &'l BackendHost,
    pub ip: Option<IpAddr>,
    /// Identifies the target in its pool's state.
    pub key: &'l str,
    /// Whether the address is of the name's other family, and gets only what the first one cannot serve.
    pub is_standby: bool,
}

/// Caches a host's parsed URL and the keys of its addresses.
#[derive(Default)]
pub struct HostAddresses {
    url: OnceLock<Option<Uri>>,
    latest: Mutex<KeyedAddresses>,
}

#[derive(Clone, Default)]
struct KeyedAddresses {
    ips: Arc<[IpAddr]>,
    standby: Arc<[IpAddr]>,
    /// The keys of `ips`, followed by those of `standby`.
    keys: Arc<[String]>,
}

/// A snapshot of a backend's targets.
pub struct TargetList(Vec<HostTargets>);

struct HostTargets {
    host: Arc<BackendHost>,
    /// `None` unless the host has several addresses.
    addresses: Option<KeyedAddresses>,
}

impl BackendHost {
    /// `None` if the gateway resolves no name for this host.
    pub(super) fn destination(&self, client: &HttpClient) -> Option<Arc<Destination>> {
        let url = self.addresses.url.get_or_init(|| self.address.parse().ok());
        client.destination(url.as_ref()?)
    }

    pub(super) fn address_label(&self, ip: IpAddr) -> String {
        format!("{} ({ip})", host_label(&self.address))
    }

    fn keyed_addresses(&self, client: &HttpClient) -> Option<KeyedAddresses> {
        let destination = self.destination(client)?;
        let ips = destination.rotation();
        let standby = destination.standby();
        if ips.len() + standby.len() < 2 {
            return None;
        }
        let mut latest = self.addresses.latest.lock();
        if !Arc::ptr_eq(&latest.ips, &ips) || !Arc::ptr_eq(&latest.standby, &standby) {
            let all = ips.iter().chain(&*standby);
            *latest = KeyedAddresses {
                keys: all.map(|ip| self.address_label(*ip)).collect(),
                ips,
                standby,
            };
        }
        Some(latest.clone())
    }
}

impl TargetList {
    /// Waits only briefly for DNS, so that a name that does not resolve delays no other host.
    pub async fn resolve(
        hosts: &[Arc<BackendHost>],
        client: &HttpClient,
        deadline: Instant,
    ) -> Self {
        let destinations = hosts.iter().filter_map(|host| host.destination(client));
        let lookups: Vec<_> = destinations
            .filter_map(|destination| destination.addresses.refresh_if_due(client.dns_max_age()))
            .collect();
        for lookup in lookups {
            let _ = timeout_at(deadline, lookup.wait_briefly()).await;
        }
        Self::known(hosts, client)
    }

    pub fn known(hosts: &[Arc<BackendHost>], client: &HttpClient) -> Self {
        let hosts = hosts.iter().map(|host| HostTargets {
            addresses: host.keyed_addresses(client),
            host: host.clone(),
        });
        Self(hosts.collect())
    }

    pub fn iter(&self) -> impl Iterator<Item = Target<'_>> {
        self.0.iter().flat_map(HostTargets::iter)
    }

    pub fn keys(&self) -> BTreeSet<&str> {
        self.iter().map(|target| target.key).collect()
    }

    /// Takes the hosts in turn, and then each host's addresses, so that a host's share does not
    /// depend on the number of its addresses.
    pub fn round_robin<'l>(
        &'l self,
        cursor: usize,
        is_eligible: impl Fn(&Target<'l>) -> bool,
    ) -> Option<Target<'l>> {
        let eligible = |host: &'l HostTargets| host.iter().filter(&is_eligible);
        let mut hosts = self.0.iter().filter(|host| eligible(host).next().is_some());
        let host_count = hosts.clone().count();
        let host = hosts.nth(cursor.checked_rem(host_count)?)?;
        eligible(host).nth((cursor / host_count) % eligible(host).count())
    }
}

impl HostTargets {
    fn iter(&self) -> impl Iterator<Item = Target<'_>> {
        let host = &*self.host;
        let count = self
            .addresses
            .as_ref()
            .map_or(1, |addresses| addresses.keys.len());
        (0..count).map(move |index| match &self.addresses {
            Some(addresses) => Target {
                host,
                ip: addresses
                    .ips
                    .iter()
                    .chain(&*addresses.standby)
                    .nth(index)
                    .copied(),
                key: &addresses.keys[index],
                is_standby: index >= addresses.ips.len(),
            },
            None => Target {
                host,
                ip: None,
                key: &host.address,
                is_standby: false,
            },
        })
    }
}
