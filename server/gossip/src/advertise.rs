//! Under which address others reach this member.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use tokio::net::lookup_host;

use crate::gossip::GossipHandle;

/// Others that are looked at for a way to them.
const MAX_ROUTE_LOOKUPS: usize = 64;
/// Addresses that are set aside for documentation: what leads to them is the
/// default route.
const DEFAULT_ROUTE_TARGETS: [SocketAddr; 2] = [
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 9),
    SocketAddr::new(
        IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1)),
        9,
    ),
];

/// Why there is no address that others could reach.
#[derive(Debug, thiserror::Error)]
pub enum AdvertiseAddressError {
    /// The resolver does not know the name, or does not answer.
    #[error("{name}, the name that gossip is to tell others, is not resolved: {error}")]
    Unresolved {
        /// `host:port` as the operator gave it.
        name: String,
        /// What the resolver said.
        error: std::io::Error,
    },
    /// No interface fits the socket and leads to others.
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

/// Finds the address that a member tells others, at its start and again
/// whenever addresses may have changed.
#[derive(Debug, Clone)]
pub struct AdvertiseResolver {
    listen: SocketAddr,
    name: Option<String>,
}

impl AdvertiseResolver {
    /// `listen` is what the socket is bound to, `name` the `host:port` that the
    /// operator wants to be told, if any.
    #[must_use]
    pub fn new(listen: SocketAddr, name: Option<String>) -> Self {
        Self { listen, name }
    }

    /// The same for a time in which the name leads nowhere.
    #[must_use]
    pub fn without_name(&self) -> Self {
        Self::new(self.listen, None)
    }

    /// `current` is what others were told so far: it stays while it is as good
    /// as any other. `others` (where other members may be) is awaited only when
    /// neither the name nor the socket says enough. Sends nothing to anybody
    /// but the resolver.
    pub async fn find(
        &self,
        current: Option<SocketAddr>,
        peers: impl Future<Output = Vec<SocketAddr>>,
    ) -> Result<SocketAddr, AdvertiseAddressError> {
        let resolved = match &self.name {
            Some(name) => resolve_name(name).await?,
            None => Vec::new(),
        };
        // Who writes an address instead of a name means it, loopback, too.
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
        // Of several interfaces each may lead to somebody: no moving to and fro.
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

    /// Looks again, and tells the others if the address has changed. `seeds`:
    /// where members may be whom gossip does not know.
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
            // The network may be gone for a while, or the resolver.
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

/// This machine's address on the way to `other`, if there is a way. Nothing is
/// sent. For an address of this machine it is that address.
fn source_address_for(peer: SocketAddr) -> Option<IpAddr> {
    let any = match peer {
        SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(peer).ok()?;
    socket.local_addr().ok().map(|local| local.ip())
}

/// The address to tell: where the name leads, else where the socket listens,
/// else this machine's own address towards others. Loopback is told only where
/// the socket or all others are there: Debian's hosts file has it for the
/// machine's own name, and on another machine it means somebody else.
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

/// Whether a socket that listens on `listen` is reached at `ip`.
fn is_reachable_at(listen: IpAddr, ip: IpAddr) -> bool {
    match (listen, ip) {
        _ if ip.is_unspecified() => false,
        (IpAddr::V4(_), IpAddr::V4(_)) => true,
        // Beyond the link it means nothing.
        (IpAddr::V6(_), IpAddr::V6(ip)) => !ip.is_unicast_link_local(),
        // A socket for all of IPv6 takes IPv4 as well.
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
            // listen, the name's addresses, own addresses towards others, current, told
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
            // What is as good as another stays, and only that.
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
