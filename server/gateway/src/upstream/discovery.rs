//! Discovers a backend's hosts through DNS SRV records (`sd: dns`).

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::hosts::BackendHost;
use crate::config::DnsDiscovery;
use crate::monitoring::statistics::GatewayStatistics;
use crate::upstream::dns::{CachedName, SrvRecord};

/// If the weights add up to more than this, they are scaled down to it, as in KrakenD.
const MAX_TOTAL_WEIGHT: usize = 100;
/// The maximum number of hosts of a service. Further records are ignored.
const MAX_HOSTS: usize = 1_000;

/// The hosts of one backend, which follow its service's records.
pub struct DiscoveredHosts {
    discovery: DnsDiscovery,
    /// The URL pattern that identifies the backend in the statistics.
    pattern: String,
    statistics: Arc<GatewayStatistics>,
    service: Arc<CachedName<SrvRecord>>,
    current: Mutex<RecordHosts>,
}

/// The hosts that were built from one lookup's records.
#[derive(Default)]
struct RecordHosts {
    records: Arc<[SrvRecord]>,
    hosts: Arc<[Arc<BackendHost>]>,
}

impl DiscoveredHosts {
    pub fn new(
        discovery: DnsDiscovery,
        pattern: String,
        statistics: Arc<GatewayStatistics>,
        service: Arc<CachedName<SrvRecord>>,
    ) -> Self {
        DiscoveredHosts {
            discovery,
            pattern,
            statistics,
            service,
            current: Mutex::default(),
        }
    }

    /// Returns the hosts, each repeated in proportion to its weight. There are none if the service
    /// has no record that may be used.
    pub async fn hosts(&self) -> Arc<[Arc<BackendHost>]> {
        let records = self.service.resolve(self.discovery.refresh_interval).await;
        self.hosts_for(records.unwrap_or_default())
    }

    /// Like [`Self::hosts`], without a lookup.
    pub fn known_hosts(&self) -> Arc<[Arc<BackendHost>]> {
        self.hosts_for(self.service.known())
    }

    fn hosts_for(&self, records: Arc<[SrvRecord]>) -> Arc<[Arc<BackendHost>]> {
        let mut current = self.current.lock();
        if !Arc::ptr_eq(&current.records, &records) {
            let mut by_authority = HashMap::new();
            let authorities = expand_by_weight(records.to_vec()).into_iter();
            let hosts = authorities.map(|authority| {
                let host = by_authority
                    .entry(authority)
                    .or_insert_with_key(|authority| {
                        let address = format!("{}://{authority}", self.discovery.scheme);
                        let series = self.statistics.backend(&address, &self.pattern);
                        BackendHost::new(address, series)
                    });
                host.clone()
            });
            *current = RecordHosts {
                hosts: hosts.collect(),
                records,
            };
        }
        current.hosts.clone()
    }
}

/// Returns `host:port` for the records with the best priority, each repeated in proportion to its weight.
fn expand_by_weight(mut records: Vec<SrvRecord>) -> Vec<String> {
    records.sort_by(|a, b| {
        let order = a.priority.cmp(&b.priority).then(b.weight.cmp(&a.weight));
        order.then_with(|| (&a.target, a.port).cmp(&(&b.target, b.port)))
    });
    let best_priority = records.first().map(|it| it.priority);
    records.retain(|it| Some(it.priority) == best_priority);
    records.truncate(MAX_HOSTS);
    let weights: Vec<usize> = records.iter().map(|it| usize::from(it.weight)).collect();
    let (sum, max_total) = (
        weights.iter().sum::<usize>(),
        MAX_TOTAL_WEIGHT.max(records.len()),
    );
    let scale = |weight: usize| {
        if sum > max_total {
            weight * max_total / sum
        } else {
            weight
        }
    };
    let mut copies: Vec<usize> = weights.into_iter().map(scale).collect();
    let divisor = copies.iter().copied().fold(0, greatest_common_divisor);
    match divisor {
        // All weights are zero, which means that the hosts are equal. KrakenD finds no host in this case.
        0 => copies.fill(1),
        _ => copies.iter_mut().for_each(|copies| *copies /= divisor),
    }
    let hosts = records.iter().zip(copies);
    let hosts = hosts.flat_map(|(it, copies)| {
        let authority = if it.target.contains(':') {
            format!("[{}]:{}", it.target, it.port)
        } else {
            format!("{}:{}", it.target, it.port)
        };
        std::iter::repeat_n(authority, copies)
    });
    hosts.collect()
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    match b {
        0 => a,
        _ => greatest_common_divisor(b, a % b),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    fn srv_record(target: &str, priority: u16, weight: u16) -> SrvRecord {
        SrvRecord {
            priority,
            weight,
            target: format!("{target}."),
            port: 80,
        }
    }

    fn count_hosts(records: Vec<SrvRecord>) -> Vec<(String, usize)> {
        let mut counts: Vec<(String, usize)> = Vec::new();
        for authority in expand_by_weight(records) {
            match counts.last_mut().filter(|(last, _)| *last == authority) {
                Some((_, copies)) => *copies += 1,
                None => counts.push((authority, 1)),
            }
        }
        counts
    }

    #[test]
    fn hosts_get_their_share_by_priority_and_weight() {
        let with_ports = |expected: &[(&str, usize)]| {
            let named = expected.iter().map(|(name, n)| (format!("{name}.:80"), *n));
            named.collect::<Vec<_>>()
        };
        for (records, expected) in [
            (vec![], vec![]),
            (
                vec![
                    srv_record("b", 1, 1),
                    srv_record("a", 1, 1),
                    srv_record("c", 2, 9),
                ],
                vec![("a", 1), ("b", 1)],
            ),
            (
                vec![srv_record("a", 1, 20), srv_record("b", 1, 40)],
                vec![("b", 2), ("a", 1)],
            ),
            (
                vec![srv_record("a", 1, 300), srv_record("b", 1, 100)],
                vec![("a", 3), ("b", 1)],
            ),
            (
                vec![srv_record("a", 1, 65_535), srv_record("b", 1, 1)],
                vec![("a", 1)],
            ),
            (
                vec![srv_record("a", 1, 0), srv_record("b", 1, 0)],
                vec![("a", 1), ("b", 1)],
            ),
        ] {
            assert_eq!(
                count_hosts(records.clone()),
                with_ports(&expected),
                "{records:?}"
            );
        }
    }

    #[tokio::test]
    async fn hosts_follow_their_records() {
        let target = Arc::new(Mutex::new("a"));
        let current = target.clone();
        let lookup =
            move |_| std::future::ready(Ok(vec![srv_record(&current.lock(), 1, 1)])).boxed();
        let discovery = DnsDiscovery {
            name: "orders".to_owned(),
            scheme: "https".to_owned(),
            refresh_interval: Duration::ZERO,
        };
        let service = CachedName::new("orders", Box::new(lookup));
        let found =
            DiscoveredHosts::new(discovery, "/".to_owned(), GatewayStatistics::new(), service);
        assert_eq!(found.hosts().await[0].address, "https://a.:80");
        *target.lock() = "b";
        assert_eq!(found.hosts().await[0].address, "https://b.:80");
    }
}
