//! Finds a client's address behind proxies, for the gateways and the manager.

use std::net::{IpAddr, SocketAddr};

use http::{HeaderMap, HeaderName};
pub use ipnet::IpNet;

/// The spellings of an address that a forwarding header may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AddressSyntax {
    /// Only the address, as KrakenD demands.
    Bare,
    /// Also with a port or brackets, as from Azure's Application Gateway.
    WithPort,
}

/// The result of following a header such as `X-Forwarded-For` back from its last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForwardedClient {
    /// The last address that is no trusted proxy, or the first address if all are trusted.
    Found(IpAddr),
    /// The header is missing or has an invalid entry. Entries before that one may be forged.
    Unknown {
        /// The earliest trusted proxy that the header names after the invalid entry.
        earliest_proxy: Option<IpAddr>,
    },
}

/// Follows a header that a trusted proxy has sent. Repeated lines form one list.
pub fn forwarded_client(
    headers: &HeaderMap,
    name: &HeaderName,
    syntax: AddressSyntax,
    is_trusted: impl Fn(IpAddr) -> bool,
) -> ForwardedClient {
    let lines = headers.get_all(name).into_iter().rev();
    let mut earliest_proxy = None;
    for entry in lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b',')) {
        let Some(address) = parse_entry(entry.trim_ascii(), syntax) else {
            return ForwardedClient::Unknown { earliest_proxy };
        };
        let address = address.to_canonical();
        if !is_trusted(address) {
            return ForwardedClient::Found(address);
        }
        earliest_proxy = Some(address);
    }
    match earliest_proxy {
        Some(address) => ForwardedClient::Found(address),
        None => ForwardedClient::Unknown { earliest_proxy },
    }
}

fn parse_entry(entry: &[u8], syntax: AddressSyntax) -> Option<IpAddr> {
    let entry = str::from_utf8(entry).ok()?;
    if syntax == AddressSyntax::Bare {
        return entry.parse().ok();
    }
    if let Ok(with_port) = entry.parse::<SocketAddr>() {
        return Some(with_port.ip());
    }
    let bracketed = entry
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    bracketed.unwrap_or(entry).parse().ok()
}

/// Parses a CIDR network, or a single address as a one-host network.
pub fn parse_network(text: &str) -> Option<IpNet> {
    let network = if text.contains('/') {
        text.parse().ok()?
    } else {
        IpNet::from(text.parse::<IpAddr>().ok()?)
    };
    // Addresses are compared in their canonical form, so `::ffff:10.0.0.0/104` is `10.0.0.0/8`.
    let address = network.addr().to_canonical();
    match network.prefix_len().checked_sub(96) {
        Some(prefix_length) if address.is_ipv4() => IpNet::new(address, prefix_length).ok(),
        _ => Some(network),
    }
}

/// Whether one of the networks has this address. An IPv4 address may be mapped to IPv6.
pub fn is_in_networks(address: IpAddr, networks: &[IpNet]) -> bool {
    let address = address.to_canonical();
    networks.iter().any(|network| network.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_and_ports_are_read_only_where_they_are_allowed() {
        for entry in ["[::1]", "[::1]:44"] {
            let parse = |syntax| parse_entry(entry.as_bytes(), syntax);
            assert_eq!(
                parse(AddressSyntax::WithPort),
                "::1".parse().ok(),
                "{entry}"
            );
            assert_eq!(parse(AddressSyntax::Bare), None, "{entry}");
        }
    }
}
