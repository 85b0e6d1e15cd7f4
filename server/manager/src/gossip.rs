//! Joins this manager to gossip and keeps its advertised gossip address up to date.

use std::{
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use krakend_gossip::{
    AdvertiseAddressError, AdvertiseResolver, GossipConfig, GossipHandle, MemberRole,
};
use krakend_raft::GroupHandle;
use tokio::net::UdpSocket;
use tokio_util::sync::CancellationToken;

use crate::{
    advertise::{resolve, resolve_all},
    settings::ManagerConfig,
    trust::{self, CredentialStore},
};

/// How often the advertised address is checked for changes.
const ADDRESS_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// Starts gossip on an already bound socket.
pub(crate) async fn start(
    settings: &ManagerConfig,
    trust: &CredentialStore,
    group: &GroupHandle,
    socket: UdpSocket,
) -> anyhow::Result<(GossipHandle, AdvertiseResolver)> {
    let listen = socket.local_addr()?;
    let name = settings.advertised(&settings.listen_nodes);
    let locator = AdvertiseResolver::new(listen, Some(name));
    let peers = || peer_addresses(settings, group);
    let address = match locator.find(None, peers()).await {
        Err(AdvertiseAddressError::Unresolved { error, .. }) => {
            let local = locator.without_name().find(None, peers()).await;
            let local = local.unwrap_or_else(|_| loopback(listen));
            tracing::warn!(
                "cannot resolve `advertise: {}` ({error}): gossip uses this machine's address {local} for now",
                settings.advertise
            );
            local
        }
        Err(AdvertiseAddressError::NoRoute(_)) => {
            tracing::warn!(
                "`advertise: {}` is local to this machine, which has no routable address: nodes on other machines cannot gossip with this manager until it has one",
                settings.advertise
            );
            loopback(listen)
        }
        found => found?,
    };
    tracing::info!("gossip runs as {address}");
    let keys = trust::gossip_ring(&trust.ring(), &group.stale().state)?;
    let id = group.identity().manager_id;
    let gossip = GossipHandle::start(
        socket,
        address,
        id,
        MemberRole::Manager,
        keys,
        GossipConfig::lan(),
    )
    .await?;
    Ok((gossip, locator))
}

fn loopback(listen: SocketAddr) -> SocketAddr {
    match listen {
        SocketAddr::V4(_) => (Ipv4Addr::LOCALHOST, listen.port()).into(),
        SocketAddr::V6(_) => (Ipv6Addr::LOCALHOST, listen.port()).into(),
    }
}

/// Announces changes of this machine's address to the other members, until the manager stops.
pub(crate) async fn refresh_address(
    settings: Arc<ManagerConfig>,
    group: GroupHandle,
    gossip: GossipHandle,
    locator: AdvertiseResolver,
    stop: CancellationToken,
) -> anyhow::Result<()> {
    let renew = async {
        loop {
            tokio::time::sleep(ADDRESS_REFRESH_INTERVAL).await;
            let peers = peer_addresses(&settings, &group);
            if is_stuck_on_loopback(&settings, &gossip).await {
                locator.without_name().refresh(&gossip, peers).await
            } else {
                locator.refresh(&gossip, peers).await
            }
        }
    };
    tokio::select! {
        () = renew => {}
        () = stop.cancelled() => {}
    }
    Ok(())
}

/// Whether gossip advertises a loopback address and the `advertise` name does not resolve.
async fn is_stuck_on_loopback(settings: &ManagerConfig, gossip: &GossipHandle) -> bool {
    let name = settings.advertised(&settings.listen_nodes);
    gossip.identity().addr.ip().is_loopback() && resolve(&name).await.is_err()
}

/// Resolves the addresses of the other managers, from the settings and the Raft membership.
async fn peer_addresses(settings: &ManagerConfig, group: &GroupHandle) -> Vec<SocketAddr> {
    let members = group.status().members;
    let members = members.into_iter().map(|it| it.node.raft_address);
    let port = settings.listen_managers.rsplit_once(':');
    let port = port.and_then(|(_, port)| port.parse().ok());
    let names: Vec<String> = settings.peers.iter().cloned().chain(members).collect();
    let mut found = resolve_all(&names).await;
    // The list includes this manager, whose hosts file may map its own name to loopback.
    found.retain(|it| !it.ip().is_loopback() || Some(it.port()) != port);
    found
}
