//! Hosts that DNS names for a service (`sd: dns`).

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{ResolverBuilder, TokioResolver};
use tokio::sync::OnceCell;

use super::hosts::Host;
use crate::config::Discovery;
use crate::statistics::Statistics;

/// How soon a service is looked for again that had no host.
const RETRY_AFTER: Duration = Duration::from_secs(1);
/// Parts that the weights of more hosts are cut into, as with KrakenD.
const PARTS: usize = 100;
/// More hosts than these are not asked.
const MAX_HOSTS: usize = 1_000;

/// Where a service is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    pub priority: u16,
    pub weight: u16,
    /// As DNS has it, with a dot at its end.
    pub target: String,
    pub port: u16,
}

/// Asks for the locations of a service.
pub type Lookup = Box<dyn Fn(String) -> BoxFuture<'static, Vec<Location>> + Send + Sync>;

/// The hosts of one backend. They are looked up with the first request, and then again and again.
pub struct Found {
    discovery: Discovery,
    /// The backend's pattern in the statistics.
    pattern: String,
    statistics: Arc<Statistics>,
    lookup: Lookup,
    begun: OnceCell<()>,
    hosts: RwLock<Arc<[Arc<Host>]>>,
}

impl Found {
    pub fn new(
        discovery: Discovery,
        pattern: String,
        statistics: Arc<Statistics>,
        lookup: Lookup,
    ) -> Arc<Self> {
        Arc::new(Found {
            discovery,
            pattern,
            statistics,
            lookup,
            begun: OnceCell::new(),
            hosts: RwLock::new(Arc::new([])),
        })
    }

    /// Each as often as its weight says.
    pub async fn hosts(self: &Arc<Self>) -> Arc<[Arc<Host>]> {
        let begin = || async {
            self.renew().await;
            tokio::spawn(go_on(Arc::downgrade(self)));
        };
        self.begun.get_or_init(begin).await;
        self.known()
    }

    fn known(&self) -> Arc<[Arc<Host>]> {
        let hosts = self.hosts.read();
        hosts.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What was known stays when nothing is found.
    async fn renew(&self) {
        let found = spread((self.lookup)(self.discovery.name.clone()).await);
        if found.is_empty() {
            tracing::warn!(name = %self.discovery.name, "DNS has no SRV record for this service");
            return;
        }
        let mut known = HashMap::new();
        let hosts = found.iter().map(|place| {
            let host = known.entry(place).or_insert_with(|| {
                let address = format!("{}://{place}", self.discovery.scheme);
                let series = self.statistics.backend(&address, &self.pattern);
                Host::new(address, series)
            });
            host.clone()
        });
        let hosts = hosts.collect();
        *self.hosts.write().unwrap_or_else(PoisonError::into_inner) = hosts;
    }
}

/// Ends with the backend.
async fn go_on(backend: Weak<Found>) {
    loop {
        let Some(pause) = backend.upgrade().map(|it| match it.known().is_empty() {
            true => RETRY_AFTER.min(it.discovery.renewed_every),
            false => it.discovery.renewed_every,
        }) else {
            return;
        };
        tokio::time::sleep(pause).await;
        if let Some(backend) = backend.upgrade() {
            backend.renew().await;
        }
    }
}

/// Hosts with their ports, those of the best priority alone, each as often as its weight says.
fn spread(mut found: Vec<Location>) -> Vec<String> {
    found.sort_by(|a, b| {
        let order = a.priority.cmp(&b.priority).then(b.weight.cmp(&a.weight));
        order.then_with(|| (&a.target, a.port).cmp(&(&b.target, b.port)))
    });
    let best = found.first().map(|it| it.priority);
    found.retain(|it| Some(it.priority) == best);
    found.truncate(MAX_HOSTS);
    let weights: Vec<usize> = found.iter().map(|it| usize::from(it.weight)).collect();
    let (sum, parts) = (weights.iter().sum::<usize>(), PARTS.max(found.len()));
    let cut = |weight: usize| match sum > parts {
        true => weight * parts / sum,
        false => weight,
    };
    let mut times: Vec<usize> = weights.into_iter().map(cut).collect();
    let divisor = times.iter().copied().fold(0, greatest_common_divisor);
    match divisor {
        // KrakenD finds no host where none weighs anything. They are meant to be equal.
        0 => times.fill(1),
        _ => times.iter_mut().for_each(|times| *times /= divisor),
    }
    let hosts = found.iter().zip(times);
    let hosts = hosts.flat_map(|(it, times)| {
        let place = match it.target.contains(':') {
            true => format!("[{}]:{}", it.target, it.port),
            false => format!("{}:{}", it.target, it.port),
        };
        std::iter::repeat_n(place, times)
    });
    hosts.collect()
}

fn greatest_common_divisor(a: usize, b: usize) -> usize {
    match b {
        0 => a,
        _ => greatest_common_divisor(b, a % b),
    }
}

/// Asks the servers that this machine asks.
pub fn ask_dns() -> Lookup {
    // Made anew each time: the machine's servers may change.
    Box::new(|name| Box::pin(ask(TokioResolver::builder_tokio(), name)))
}

async fn ask(
    resolver: Result<ResolverBuilder<TokioRuntimeProvider>, NetError>,
    name: String,
) -> Vec<Location> {
    let resolver = resolver.and_then(|mut builder| {
        builder.options_mut().cache_size = 0;
        builder.build()
    });
    let answer = match resolver {
        Ok(resolver) => resolver.srv_lookup(name.clone()).await,
        Err(error) => Err(error),
    };
    let answer = answer.inspect_err(|error| tracing::warn!(%name, %error, "no SRV records"));
    let records = answer.iter().flat_map(|answer| answer.answers());
    let locations = records.filter_map(|record| match &record.data {
        RData::SRV(it) => Some(Location {
            priority: it.priority,
            weight: it.weight,
            target: it.target.to_ascii(),
            port: it.port,
        }),
        _ => None,
    });
    locations.collect()
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use hickory_resolver::Resolver;
    use hickory_resolver::config::{NameServerConfig, ResolverConfig};

    use super::*;

    fn at(target: &str, priority: u16, weight: u16) -> Location {
        Location {
            priority,
            weight,
            target: format!("{target}."),
            port: 80,
        }
    }

    fn counted(found: Vec<Location>) -> Vec<(String, usize)> {
        let mut counts: Vec<(String, usize)> = Vec::new();
        for place in spread(found) {
            match counts.last_mut().filter(|(last, _)| *last == place) {
                Some((_, times)) => *times += 1,
                None => counts.push((place, 1)),
            }
        }
        counts
    }

    #[test]
    fn hosts_get_their_share_by_priority_and_weight() {
        let times = |expected: &[(&str, usize)]| {
            let named = expected.iter().map(|(name, n)| (format!("{name}.:80"), *n));
            named.collect::<Vec<_>>()
        };
        for (found, expected) in [
            (vec![], vec![]),
            (
                vec![at("b", 1, 1), at("a", 1, 1), at("c", 2, 9)],
                vec![("a", 1), ("b", 1)],
            ),
            (
                vec![at("a", 1, 20), at("b", 1, 40)],
                vec![("b", 2), ("a", 1)],
            ),
            (
                vec![at("a", 1, 300), at("b", 1, 100)],
                vec![("a", 3), ("b", 1)],
            ),
            (vec![at("a", 1, 65_535), at("b", 1, 1)], vec![("a", 1)]),
            (vec![at("a", 1, 0), at("b", 1, 0)], vec![("a", 1), ("b", 1)]),
        ] {
            assert_eq!(counted(found.clone()), times(&expected), "{found:?}");
        }
    }

    /// Answers one question with an SRV record.
    async fn name_server() -> std::net::SocketAddr {
        let socket = tokio::net::UdpSocket::bind("127.0.0.1:0")
            .await
            .expect("a port");
        let address = socket.local_addr().expect("an address");
        tokio::spawn(async move {
            let mut question = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut question).await {
                let (id, asked) = (&question[..2], &question[12..length]);
                // Up to the class of the question; what follows is about the protocol.
                let end = asked
                    .iter()
                    .position(|byte| *byte == 0)
                    .map_or(0, |at| at + 5);
                let head = [0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 0];
                let record = [0xc0, 12, 0, 33, 0, 1, 0, 0, 0, 9, 0, 14];
                let data = b"\x00\x01\x00\x05\x1f\x90\x01a\x04test\x00";
                let answer = [id, &head, &asked[..end], &record, data].concat();
                let _ = socket.send_to(&answer, client).await;
            }
        });
        address
    }

    #[tokio::test]
    async fn srv_records_are_asked_for_and_read() {
        let address = name_server().await;
        let mut server = NameServerConfig::udp(address.ip());
        server
            .connections
            .iter_mut()
            .for_each(|it| it.port = address.port());
        let config = ResolverConfig::from_parts(None, vec![], vec![server]);
        let resolver = Resolver::builder_with_config(config, TokioRuntimeProvider::default());
        let found = ask(Ok(resolver), "_http._tcp.orders.test.".to_owned()).await;
        let expected = Location {
            priority: 1,
            weight: 5,
            target: "a.test.".to_owned(),
            port: 8080,
        };
        assert_eq!(found, [expected]);
    }

    #[tokio::test]
    async fn hosts_are_renewed_until_their_backend_is_gone() {
        let asked = Arc::new(AtomicUsize::new(0));
        let counter = asked.clone();
        let lookup: Lookup = Box::new(move |name| {
            assert_eq!(name, "orders");
            let found = match counter.fetch_add(1, Ordering::Relaxed) {
                0 | 2 => vec![],
                1 => vec![at("a", 1, 1)],
                _ => vec![at("b", 1, 1)],
            };
            Box::pin(std::future::ready(found))
        });
        let discovery = Discovery {
            name: "orders".to_owned(),
            scheme: "https".to_owned(),
            renewed_every: Duration::from_millis(5),
        };
        let found = Found::new(discovery, "/".to_owned(), Statistics::new(), lookup);
        let mut seen = vec![None];
        while seen.last() != Some(&Some("https://b.:80".to_owned())) {
            let host = found.hosts().await.first().map(|it| it.address.clone());
            if seen.last() != Some(&host) {
                seen.push(host);
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        // What DNS has lost stays until there is something else.
        assert!(!seen[1..].contains(&None), "{seen:?}");
        drop(found);
        while Arc::strong_count(&asked) > 1 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}
