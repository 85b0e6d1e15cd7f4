//! Determines the client's address behind reverse proxies.

use std::net::{IpAddr, SocketAddr};

use axum::http::HeaderMap;

use crate::settings::IpNetwork;

const FORWARDED_FOR: &str = "x-forwarded-for";

/// Returns the client's IP address. `X-Forwarded-For` is read from right to left, and only as far as trusted proxies wrote it,
/// because earlier entries can be forged. `Forwarded` is ignored, because a proxy that writes one of the two headers passes the
/// other on as the client sent it.
pub fn client_ip(peer: IpAddr, headers: &HeaderMap, trusted: &[IpNetwork]) -> IpAddr {
    let is_trusted = |address| trusted.iter().any(|network| network.contains(address));
    let mut client = peer.to_canonical();
    let lines = headers.get_all(FORWARDED_FOR).iter().rev();
    let hops = lines.flat_map(|line| line.to_str().unwrap_or_default().rsplit(','));
    for hop in hops {
        match parse_hop(hop.trim()) {
            Some(previous) if is_trusted(client) => client = previous,
            _ => break,
        }
    }
    client
}

/// Parses one `X-Forwarded-For` entry. Some proxies append a port.
fn parse_hop(hop: &str) -> Option<IpAddr> {
    let with_port = || hop.parse().map(|address: SocketAddr| address.ip());
    let address = hop.parse().or_else(|_| with_port()).ok()?;
    Some(address.to_canonical())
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
