//! Determines the address that this member advertises to its peers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tokio::net::lookup_host;

use crate::gossip::GossipHandle;

/// The maximum number of peers whose route is looked up to find the local address.
const MAX_ROUTE_LOOKUPS: usize = 64;
/// Addresses that are reserved for documentation, so a route lookup for them finds the default route.
const DEFAULT_ROUTE_TARGETS: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
        9,
    ),
];

/// No address was found at which peers could reach this member.
#[derive(Debug, thiserror::Error)]
pub enum AdvertiseAddressError {
    /// The DNS resolver does not know the name, or does not respond.
    #[error("{name}, the name that gossip is to tell others, is not resolved: {error}")]
    Unresolved {
        /// `host:port` as the operator gave it.
        name: String,
        /// The DNS resolver's error.
        error: std::io::Error,
    },
    /// No interface matches the socket's address family and has a route to the peers.
    #[error(
        "gossip listens on {0}/udp, and this machine has no {family} address that leads to others",
        family = family(.0)
    )]
    NoRoute(SocketAddr),
}

fn family(listen: &SocketAddr) -> &'static str {
    match listen {
        SocketAddr::V4(_) => "IPv4",
        SocketAddr::V6(_) => "IPv6",
    }
}

/// Finds the address that a member advertises, at startup and whenever addresses may have changed.
#[derive(Debug, Clone)]
pub struct AdvertiseResolver {
    listen: SocketAddr,
    name: Option<String>,
}

impl AdvertiseResolver {
    /// `listen` is the socket's bound address, and `name` is the `host:port` that the operator wants advertised, if any.
    #[must_use]
    pub fn new(listen: SocketAddr, name: Option<String>) -> Self {
        Self { listen, name }
    }

    /// Returns a copy that ignores the configured name, for use while the name does not resolve.
    #[must_use]
    pub fn without_name(&self) -> Self {
        Self::new(self.listen, None)
    }

    /// Finds the address to advertise. `current`, the address advertised so far, is preferred among equally good ones. `peers`
    /// (possible addresses of other members) is awaited only if neither the name nor the socket determines the result. Sends no
    /// packets except DNS queries.
    pub async fn find(
        &self,
        current: Option<SocketAddr>,
        peers: impl Future<Output = Vec<SocketAddr>>,
    ) -> Result<SocketAddr, AdvertiseAddressError> {
        let resolved = match &self.name {
            Some(name) => resolve_name(name).await?,
            None => Vec::new(),
        };
        // A configured literal address is used as given, even if it is loopback.
        let literal = self.name.as_ref().and_then(|name| name.parse().ok());
        if let Some(literal) =
            literal.filter(|it: &SocketAddr| is_reachable_at(self.listen.ip(), it.ip()))
        {
            return Ok(literal);
        }
        let choose = |local: &[IpAddr]| choose(self.listen, &resolved, local, current);
        if let Some(found) = choose(&[]) {
            return Ok(found);
        }
        // Keep the current address while it is still local. Several interfaces may each lead to some peer, and the address must
        // not flap between them.
        let is_routable = |it: &SocketAddr| !it.ip().is_loopback();
        if let Some(current) = current.filter(is_routable)
            && source_address_for(current) == Some(current.ip())
        {
            return Ok(current);
        }
        let mut peers = peers.await;
        peers.truncate(MAX_ROUTE_LOOKUPS);
        if peers.is_empty() {
            peers.extend(DEFAULT_ROUTE_TARGETS);
        }
        let local = peers.into_iter().filter_map(source_address_for);
        choose(&local.collect::<Vec<_>>()).ok_or(AdvertiseAddressError::NoRoute(self.listen))
    }

    /// Determines the address again, and announces it if it has changed. `seeds` gives possible addresses of members that gossip
    /// does not know.
    pub async fn refresh(
        &self,
        gossip: &GossipHandle,
        seeds: impl Future<Output = Vec<SocketAddr>>,
    ) {
        let current = gossip.identity().addr;
        let peers = async {
            let mut peers = seeds.await;
            peers.extend(gossip.members().iter().map(|it| it.addr));
            peers
        };
        match self.find(Some(current), peers).await {
            Ok(found) if found != current => {
                tracing::info!("gossip runs as {found} from now on, and no longer as {current}");
                gossip.set_address(found);
            }
            Ok(_) => {}
            // The network or the DNS resolver may be temporarily unavailable.
            Err(error) => tracing::debug!("gossip still runs as {current}: {error}"),
        }
    }
}

async fn resolve_name(name: &str) -> Result<Vec<SocketAddr>, AdvertiseAddressError> {
    let found = lookup_host(name).await;
    let found = found.map_err(|error| AdvertiseAddressError::Unresolved {
        name: name.to_owned(),
        error,
    })?;
    Ok(found.collect())
}

/// Returns the source address that the kernel would use to reach `peer`, if there is a route. Nothing is sent. If `peer` is a
/// local address, the result is that address.
fn source_address_for(peer: SocketAddr) -> Option<IpAddr> {
    let any = match peer {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    socket.local_addr().ok().map(|local| local.ip())
}

/// Chooses the address to advertise: the resolved name, else the socket's bound address, else the source address towards the
/// peers. Loopback is chosen only if the socket or all peers are on loopback, because Debian's hosts file maps the machine's own
/// name to loopback, which is useless to other machines.
fn choose(
    listen: SocketAddr,
    resolved: &[SocketAddr],
    local: &[IpAddr],
    current: Option<SocketAddr>,
) -> Option<SocketAddr> {
    let (ip, port) = (listen.ip(), listen.port());
    let is_routable = |it: &SocketAddr| !it.ip().is_loopback();
    let reachable = |all: &[SocketAddr]| -> Vec<SocketAddr> {
        let reachable = all.iter().filter(|it| is_reachable_at(ip, it.ip()));
        reachable.copied().collect()
    };
    let local: Vec<SocketAddr> = local.iter().map(|it| SocketAddr::new(*it, port)).collect();
    let (resolved, local) = (reachable(resolved), reachable(&local));
    let first = |all: &[SocketAddr], predicate: &dyn Fn(&SocketAddr) -> bool| {
        let unchanged = current.filter(|it| all.contains(it) && predicate(it));
        unchanged.or_else(|| all.iter().copied().find(|it| predicate(it)))
    };
    first(&resolved, &|it| is_routable(it) || ip.is_loopback())
        .or_else(|| (!ip.is_unspecified()).then_some(listen))
        .or_else(|| first(&local, &is_routable))
        .or_else(|| first(&local, &|_| true))
}

/// Whether a socket bound to `listen` can be reached at `ip`.
fn is_reachable_at(listen: IpAddr, ip: IpAddr) -> bool {
    match (listen, ip) {
        _ if ip.is_unspecified() => false,
        (IpAddr::V4(_), IpAddr::V4(_)) => true,
        // A link-local address is meaningless beyond its link.
        (IpAddr::V6(_), IpAddr::V6(ip)) => !ip.is_unicast_link_local(),
        // A socket bound to the IPv6 wildcard address accepts IPv4 as well.
        (IpAddr::V6(listen), IpAddr::V4(_)) => listen.is_unspecified(),
        (IpAddr::V4(_), IpAddr::V6(_)) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn ips(text: &str) -> Vec<IpAddr> {
        let text = text.split_whitespace();
        text.map(|it| it.parse().unwrap()).collect()
    }

    fn chosen(listen: &str, resolved: &str, local: &str, current: &str) -> String {
        let resolved: Vec<_> = ips(resolved)
            .into_iter()
            .map(|it| SocketAddr::new(it, 7000))
            .collect();
        let current = current.parse().ok().map(|it| SocketAddr::new(it, 7000));
        let found = choose(addr(listen), &resolved, &ips(local), current);
        found.map_or("none".into(), |it| it.ip().to_string())
    }

    #[test]
    fn the_advertised_address_is_one_that_peers_can_reach() {
        let any_v4 = "0.0.0.0:7000";
        let dual_stack = "[::]:7000";
        let table = [
            // Columns: listen address, resolved addresses, source addresses towards peers, current address, expected result.
            (any_v4, "10.0.0.1", "10.0.0.9", "", "10.0.0.1"),
            (any_v4, "127.0.1.1", "10.0.0.9", "", "10.0.0.9"),
            (any_v4, "127.0.1.1 10.0.0.1", "", "", "10.0.0.1"),
            (any_v4, "127.0.1.1", "127.0.0.1 10.0.0.9", "", "10.0.0.9"),
            (any_v4, "127.0.1.1", "127.0.0.1", "", "127.0.0.1"),
            (any_v4, "127.0.1.1", "", "", "none"),
            (any_v4, "fd00::1 10.0.0.1", "", "", "10.0.0.1"),
            (any_v4, "fd00::1", "fd00::9", "", "none"),
            (any_v4, "", "10.0.0.9", "", "10.0.0.9"),
            ("10.0.0.5:7000", "127.0.1.1", "10.0.0.9", "", "10.0.0.5"),
            ("10.0.0.5:7000", "203.0.113.7", "", "", "203.0.113.7"),
            ("127.0.0.1:7000", "127.0.1.1", "", "", "127.0.1.1"),
            ("127.0.0.1:7000", "", "10.0.0.9", "", "127.0.0.1"),
            (dual_stack, "::1 fd00::1", "", "", "fd00::1"),
            (dual_stack, "127.0.1.1", "fe80::1 fd00::9", "", "fd00::9"),
            (dual_stack, "10.0.0.1", "", "", "10.0.0.1"),
            ("[fd00::5]:7000", "10.0.0.1", "", "", "fd00::5"),
            // The current address is retained only if it is as good as the alternatives.
            (any_v4, "10.0.0.1 10.0.0.2", "", "10.0.0.2", "10.0.0.2"),
            (any_v4, "10.0.0.1 10.0.0.2", "", "10.0.0.3", "10.0.0.1"),
            (any_v4, "", "10.0.0.9 10.1.0.9", "10.1.0.9", "10.1.0.9"),
            (any_v4, "", "127.0.0.1 10.0.0.9", "127.0.0.1", "10.0.0.9"),
        ];
        for (listen, resolved, local, current, expected) in table {
            let case = format!("{listen}, named {resolved}, own {local}, current {current}");
            assert_eq!(chosen(listen, resolved, local, current), expected, "{case}");
        }
    }

    #[tokio::test]
    async fn a_literal_address_is_advertised_without_looking_up_peers() {
        let locator = AdvertiseResolver::new(addr("0.0.0.0:7000"), Some("127.0.0.1:7001".into()));
        let found = locator.find(None, std::future::pending()).await;
        assert_eq!(found.unwrap(), addr("127.0.0.1:7001"));
    }

    #[tokio::test]
    async fn loopback_is_advertised_only_while_all_peers_are_on_loopback() {
        let locator = AdvertiseResolver::new(addr("0.0.0.0:7000"), Some("localhost:7000".into()));
        let peers = async { vec![addr("127.0.0.1:7100")] };
        let found = locator.find(None, peers).await;
        assert_eq!(found.unwrap(), addr("127.0.0.1:7000"));
    }
}
