//! Discovers a backend's hosts through DNS SRV records (`sd: dns`).

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{ResolverBuilder, TokioResolver};
use parking_lot::RwLock;
use tokio::sync::OnceCell;

use super::hosts::BackendHost;
use crate::config::DnsDiscovery;
use crate::statistics::GatewayStatistics;

/// The time until the next lookup while no host of the service is known.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// If the weights add up to more than this, they are scaled down to it, as in KrakenD.
const MAX_TOTAL_WEIGHT: usize = 100;
/// The maximum number of hosts of a service. Further records are ignored.
const MAX_HOSTS: usize = 1_000;

/// A DNS SRV record: one host of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    pub priority: u16,
    pub weight: u16,
    /// The host name as DNS returns it, with a trailing dot.
    pub target: String,
    pub port: u16,
}

/// A function that looks up the SRV records of a service.
pub type SrvLookup = Box<dyn Fn(String) -> BoxFuture<'static, Vec<SrvRecord>> + Send + Sync>;

/// The hosts of one backend. They are looked up at the first request, and then refreshed periodically.
pub struct DiscoveredHosts {
    discovery: DnsDiscovery,
    /// The URL pattern that identifies the backend in the statistics.
    pattern: String,
    statistics: Arc<GatewayStatistics>,
    lookup: SrvLookup,
    started: OnceCell<()>,
    hosts: RwLock<Arc<[Arc<BackendHost>]>>,
}

impl DiscoveredHosts {
    pub fn new(
        discovery: DnsDiscovery,
        pattern: String,
        statistics: Arc<GatewayStatistics>,
        lookup: SrvLookup,
    ) -> Arc<Self> {
        Arc::new(DiscoveredHosts {
            discovery,
            pattern,
            statistics,
            lookup,
            started: OnceCell::new(),
            hosts: RwLock::new(Arc::new([])),
        })
    }

    /// Returns the hosts, each repeated in proportion to its weight.
    pub async fn hosts(self: &Arc<Self>) -> Arc<[Arc<BackendHost>]> {
        let start = || async {
            self.refresh().await;
            tokio::spawn(refresh_periodically(Arc::downgrade(self)));
        };
        self.started.get_or_init(start).await;
        self.current()
    }

    fn current(&self) -> Arc<[Arc<BackendHost>]> {
        self.hosts.read().clone()
    }

    /// Looks the hosts up again. The previous hosts are retained if the lookup returns none.
    async fn refresh(&self) {
        let authorities = expand_by_weight((self.lookup)(self.discovery.name.clone()).await);
        if authorities.is_empty() {
            tracing::warn!(name = %self.discovery.name, "DNS has no SRV record for this service");
            return;
        }
        let mut by_authority = HashMap::new();
        let hosts = authorities.iter().map(|authority| {
            let host = by_authority.entry(authority).or_insert_with(|| {
                let address = format!("{}://{authority}", self.discovery.scheme);
                let series = self.statistics.backend(&address, &self.pattern);
                BackendHost::new(address, series)
            });
            host.clone()
        });
        let hosts = hosts.collect();
        *self.hosts.write() = hosts;
    }
}

/// Refreshes the hosts at intervals, until the backend is dropped.
async fn refresh_periodically(backend: Weak<DiscoveredHosts>) {
    loop {
        let Some(interval) = backend.upgrade().map(|it| {
            if it.current().is_empty() {
                RETRY_INTERVAL.min(it.discovery.refresh_interval)
            } else {
                it.discovery.refresh_interval
            }
        }) else {
            return;
        };
        tokio::time::sleep(interval).await;
        if let Some(backend) = backend.upgrade() {
            backend.refresh().await;
        }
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

/// Returns a lookup function that queries the system's name servers.
pub fn system_srv_lookup() -> SrvLookup {
    // The resolver is rebuilt for each lookup, because the system's name servers may change.
    Box::new(|name| Box::pin(lookup_srv(TokioResolver::builder_tokio(), name)))
}

async fn lookup_srv(
    resolver: Result<ResolverBuilder<TokioRuntimeProvider>, NetError>,
    name: String,
) -> Vec<SrvRecord> {
    let resolver = resolver.and_then(|mut builder| {
        builder.options_mut().cache_size = 0;
        builder.build()
    });
    let response = match resolver {
        Ok(resolver) => resolver.srv_lookup(name.clone()).await,
        Err(error) => Err(error),
    };
    let response = response.inspect_err(|error| tracing::warn!(%name, %error, "no SRV records"));
    let records = response.iter().flat_map(|response| response.answers());
    let srv_records = records.filter_map(|record| match &record.data {
        RData::SRV(it) => Some(SrvRecord {
            priority: it.priority,
            weight: it.weight,
            target: it.target.to_ascii(),
            port: it.port,
        }),
        _ => None,
    });
    srv_records.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hickory_resolver::Resolver;
    use hickory_resolver::config::{NameServerConfig, ResolverConfig};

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

    /// Starts a DNS server that responds to each query with one SRV record.
    async fn start_name_server() -> std::net::SocketAddr {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let address = socket.local_addr().expect("an address");
        tokio::spawn(async move {
            let mut query = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut query).await {
                let (id, sections) = (&query[..2], &query[12..length]);
                // Find the end of the question section, after its type and class. Only protocol options follow.
                let end = sections
                    .iter()
                    .position(|byte| *byte == 0)
                    .map_or(0, |index| index + 5);
                let head = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
                let record = [0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 14];
                let data = b"\x00\x01\x00\x05\x1f\x90\x01a\x04test\x00";
                let response = [id, &head, &sections[..end], &record, data].concat();
                let _ = socket.send_to(&response, client).await;
            }
        });
        address
    }

    #[tokio::test]
    async fn srv_records_are_asked_for_and_read() {
        let address = start_name_server().await;
        let mut server = NameServerConfig::udp(address.ip());
        server
            .connections
            .iter_mut()
            .for_each(|it| it.port = address.port());
        let config = ResolverConfig::from_parts(None, vec![], vec![server]);
        let resolver = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let records = lookup_srv(Ok(resolver), "_http._tcp.orders.test.".to_owned()).await;
        let expected = SrvRecord {
            priority: 1,
            weight: 5,
            target: "a.test.".to_owned(),
            port: 8080,
        };
        assert_eq!(records, [expected]);
    }

    #[tokio::test]
    async fn hosts_are_renewed_until_their_backend_is_gone() {
        let lookups = Arc::new(AtomicUsize::new(0));
        let counter = lookups.clone();
        let lookup: SrvLookup = Box::new(move |name| {
            assert_eq!(name, "orders");
            let found = match counter.fetch_add(1, Ordering::Relaxed) {
                0 | 2 => vec![],
                1 => vec![srv_record("a", 1, 1)],
                _ => vec![srv_record("b", 1, 1)],
            };
            Box::pin(std::future::ready(found))
        });
        let discovery = DnsDiscovery {
            name: "orders".to_owned(),
            scheme: "https".to_owned(),
            refresh_interval: Duration::from_millis(5),
        };
        let found =
            DiscoveredHosts::new(discovery, "/".to_owned(), GatewayStatistics::new(), lookup);
        let mut observed = vec![None];
        while observed.last() != Some(&Some("https://b.:80".to_owned())) {
            let host = found.hosts().await.first().map(|it| it.address.clone());
            if observed.last() != Some(&host) {
                observed.push(host);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // An empty lookup does not remove the known hosts: they stay until DNS returns others.
        assert!(!observed[1..].contains(&None), "{observed:?}");
        drop(found);
        while Arc::strong_count(&lookups) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
