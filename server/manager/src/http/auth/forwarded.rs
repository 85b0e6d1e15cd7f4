//! Determines the client's address behind reverse proxies.

use std::net::IpAddr;

use axum::http::{HeaderMap, HeaderName};
use krakend_forwarded::{AddressSyntax, ForwardedClient, IpNet, forwarded_client, is_in_networks};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Returns the client's IP address. `X-Forwarded-For` is read from right to left, and only as far as trusted proxies wrote it,
/// because earlier entries can be forged. `Forwarded` is ignored, because a proxy that writes one of the two headers passes the
/// other on as the client sent it.
pub fn client_ip(peer: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> IpAddr {
    let peer = peer.to_canonical();
    let is_trusted = |address| is_in_networks(address, trusted);
    if !is_trusted(peer) {
        return peer;
    }
    match forwarded_client(headers, &FORWARDED_FOR, AddressSyntax::WithPort, is_trusted) {
        ForwardedClient::Found(client) => client,
        ForwardedClient::Unknown { earliest_proxy } => earliest_proxy.unwrap_or(peer),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::{ManagerConfig, PartialSettings};

    fn resolve(peer: &str, lines: &[&'static str]) -> String {
        let flags = PartialSettings {
            trusted_proxies: Some(vec!["10.0.0.0/8".into(), "fd00::1".into()]),
            ..PartialSettings::default()
        };
        let file = tempfile::NamedTempFile::new().expect("no settings");
        let settings = ManagerConfig::load(flags, [], Some(file.path())).expect("settings");
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append(FORWARDED_FOR, line.parse().expect("a header"));
        }
        let peer = peer.parse().expect("an address");
        client_ip(peer, &headers, &settings.trusted_proxies).to_string()
    }

    #[test]
    fn only_trusted_proxies_can_set_the_client_address() {
        for (peer, lines, client) in [
            ("10.0.0.1", &["198.51.100.7"][..], "198.51.100.7"),
            ("::ffff:10.0.0.1", &["198.51.100.7:4711"], "198.51.100.7"),
            ("fd00::1", &["[2001:db8::7]:4711"], "2001:db8::7"),
            ("10.0.0.1", &[], "10.0.0.1"),
            // The peer is not a trusted proxy.
            ("203.0.113.9", &["198.51.100.7"], "203.0.113.9"),
            // Entries forged by the client come first and are ignored.
            ("10.0.0.1", &["10.9.9.9, 198.51.100.7"], "198.51.100.7"),
            (
                "10.0.0.1",
                &["1.1.1.1", "198.51.100.7, 10.0.0.2"],
                "198.51.100.7",
            ),
            // If all hops are trusted, the earliest one that can be traced is the client.
            ("10.0.0.1", &["10.0.0.3, 10.0.0.2"], "10.0.0.3"),
            ("10.0.0.1", &["198.51.100.7, unknown, 10.0.0.2"], "10.0.0.2"),
        ] {
            assert_eq!(resolve(peer, lines), client, "{peer} {lines:?}");
        }
    }
}
