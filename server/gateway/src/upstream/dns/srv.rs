//! Looks up the SRV records of a service, which the system's resolver cannot do.

use std::io;
use std::sync::{Arc, LazyLock};

use futures::FutureExt as _;
use hickory_resolver::net::NetError;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::proto::rr::RData;
use hickory_resolver::{ResolverBuilder, TokioResolver};
use quick_cache::sync::Cache;

use super::{CachedName, DnsLookupError, MAX_NAMES, StaleName, get_or_insert};

static SERVICES: LazyLock<Cache<String, Arc<CachedName<SrvRecord>>>> =
    LazyLock::new(|| Cache::new(MAX_NAMES));

/// A DNS SRV record: one host of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SrvRecord {
    pub priority: u16,
    pub weight: u16,
    /// The host name as DNS returns it, with a trailing dot.
    pub target: String,
    pub port: u16,
}

/// The cached SRV records of a service.
pub fn service(name: &str) -> Arc<CachedName<SrvRecord>> {
    // The resolver is rebuilt for each lookup, because the system's name servers may change.
    let lookup = |name| lookup_srv(TokioResolver::builder_tokio(), name).boxed();
    get_or_insert(&SERVICES, &name.to_owned(), || {
        CachedName::new(name, Box::new(lookup))
    })
}

pub(super) fn stale_services() -> impl Iterator<Item = StaleName> {
    SERVICES
        .iter()
        .filter_map(|(_, service)| service.as_stale())
}

async fn lookup_srv(
    builder: Result<ResolverBuilder<TokioRuntimeProvider>, NetError>,
    name: String,
) -> Result<Vec<SrvRecord>, DnsLookupError> {
    let lookup = async {
        let mut builder = builder?;
        builder.options_mut().cache_size = 0;
        builder.build()?.srv_lookup(name).await
    };
    let response = lookup.await.map_err(|error: NetError| {
        if error.is_no_records_found() {
            return DnsLookupError::NoSuchName;
        }
        DnsLookupError::unavailable(io::Error::other(error.to_string()))
    })?;
    let mut records = Vec::new();
    for record in response.answers() {
        if let RData::SRV(host) = &record.data {
            records.push(SrvRecord {
                priority: host.priority,
                weight: host.weight,
                target: host.target.to_ascii(),
                port: host.port,
            });
        }
    }
    if records.is_empty() {
        return Err(DnsLookupError::NoSuchName);
    }
    Ok(records)
}

#[cfg(test)]
mod tests {
    use hickory_resolver::Resolver;
    use hickory_resolver::config::{NameServerConfig, ResolverConfig};

    use super::*;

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
        assert_eq!(records.unwrap(), [expected]);
    }
}
