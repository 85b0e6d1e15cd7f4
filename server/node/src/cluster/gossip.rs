//! Joins the gossip pool, and keeps its seeds and the persisted member list up to date.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use krakend_gossip::{
    AdvertiseAddressError, AdvertiseResolver, ClusterHint, DownMember, GossipConfig, GossipHandle,
    MemberRole, peers_to_cache,
};
use tokio::net::{UdpSocket, lookup_host};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use crate::clock;
use crate::settings::NodeSettings;
use crate::store::{GossipKeys, NodeStore, StoreError};

/// How often the member list is persisted and the seeds' names are resolved again.
const MAINTENANCE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_SEEDS: usize = 64;

/// This node's membership in the gossip pool.
#[derive(Clone)]
pub struct GossipMembership {
    gossip: GossipHandle,
    /// The managers' addresses as received over the session. They are needed because a seed may be a load balancer that does not
    /// forward UDP.
    managers: watch::Sender<Vec<String>>,
    /// Cancels the maintenance task when the last clone is dropped.
    _maintenance: Arc<DropGuard>,
}

impl GossipMembership {
    /// Joins the pool through the seeds and the known `managers`. Every failure may be transient, so the caller should retry.
    pub async fn start(
        settings: &NodeSettings,
        store: &Arc<NodeStore>,
        id: Uuid,
        keys: &GossipKeys,
        managers: &[String],
    ) -> anyhow::Result<Self> {
        let ring = keys
            .ring()
            .ok_or_else(|| anyhow::anyhow!("the stored gossip keys are damaged"))?;
        let mut peers = [&settings.seeds[..], managers].concat();
        peers.extend(store.members().iter().map(ToString::to_string));
        let (socket, locator, advertise) = open_socket(settings, &peers).await?;
        let gossip = GossipHandle::start(
            socket,
            advertise,
            id,
            MemberRole::Node,
            ring,
            GossipConfig::lan(),
        )
        .await?;
        tracing::info!("gossip runs as {advertise}");
        gossip.restore_down_members(&store.down_members(clock::wall_ms()));
        gossip.join(&store.members());
        let stop = CancellationToken::new();
        let (managers, manager_updates) = watch::channel(managers.to_vec());
        let work = maintain(
            gossip.clone(),
            locator,
            settings.seeds.clone(),
            manager_updates,
            store.clone(),
        );
        tokio::spawn(stop.clone().run_until_cancelled_owned(work));
        Ok(Self {
            gossip,
            managers,
            _maintenance: Arc::new(stop.drop_guard()),
        })
    }

    pub fn update_managers(&self, managers: &[String]) {
        if *self.managers.borrow() != managers {
            self.managers.send_replace(managers.to_vec());
        }
    }

    pub fn advertise(&self) -> SocketAddr {
        self.gossip.identity().addr
    }

    pub fn hint(&self) -> watch::Receiver<ClusterHint> {
        self.gossip.hint()
    }

    pub fn gossip(&self) -> &GossipHandle {
        &self.gossip
    }
}

/// Periodically resolves the seeds, announces this node's address if it has changed, and persists the members, so that the pool
/// can be found even when all seeds are gone.
async fn maintain(
    gossip: GossipHandle,
    locator: AdvertiseResolver,
    seeds: Vec<String>,
    mut manager_updates: watch::Receiver<Vec<String>>,
    store: Arc<NodeStore>,
) {
    let mut persisted = PersistedMembers::load(&store);
    loop {
        let mut managers = manager_updates.borrow_and_update().clone();
        managers.extend(gossip.hint().borrow().managers.iter().cloned());
        managers.sort();
        managers.dedup();
        let mut resolved = resolve(&[&seeds[..], &managers].concat()).await;
        resolved.truncate(MAX_SEEDS / 2);
        gossip.join(&resolved);
        if let Err(error) = persisted.write(&gossip, &store) {
            tracing::warn!("cannot save the gossip members: {error}");
        }
        tokio::select! {
            () = tokio::time::sleep(MAINTENANCE_INTERVAL) => {}
            Ok(()) = manager_updates.changed() => {}
        }
        locator.refresh(&gossip, std::future::ready(resolved)).await;
    }
}

/// The addresses of the alive and the down members, as last persisted for the next start.
struct PersistedMembers {
    alive: Vec<SocketAddr>,
    down: BTreeMap<Uuid, SocketAddr>,
}

impl PersistedMembers {
    fn load(store: &NodeStore) -> Self {
        Self {
            alive: store.members(),
            down: addresses(&store.down_members(clock::wall_ms())),
        }
    }

    /// Persists each of the two lists if it has changed.
    fn write(&mut self, gossip: &GossipHandle, store: &NodeStore) -> Result<(), StoreError> {
        let alive = peers_to_cache(gossip.identity().id, &gossip.members(), MAX_SEEDS / 2);
        if !alive.is_empty() && alive != self.alive {
            store.set_members(&alive)?;
            self.alive = alive;
        }
        let down = gossip.down_members();
        let down_addresses = addresses(&down);
        if down_addresses != self.down {
            store.set_down_members(&down, clock::wall_ms())?;
            self.down = down_addresses;
        }
        Ok(())
    }
}

fn addresses(down: &[DownMember]) -> BTreeMap<Uuid, SocketAddr> {
    down.iter().map(|it| (it.id, it.addr)).collect()
}

/// Binds the gossip socket, and determines the address to advertise to other members.
pub(super) async fn open_socket(
    settings: &NodeSettings,
    peers: &[String],
) -> anyhow::Result<(UdpSocket, AdvertiseResolver, SocketAddr)> {
    let listen = settings.gossip_listen;
    let opened = listen_on(listen, settings, peers).await;
    let Err(error) = &opened else { return opened };
    let is_unreachable = matches!(
        error.downcast_ref(),
        Some(AdvertiseAddressError::NoRoute(_))
    );
    // The default IPv4 socket reaches no peer on an IPv6-only machine, so fall back to a dual-stack socket.
    if !is_unreachable
        || listen.ip() != Ipv4Addr::UNSPECIFIED
        || !resolve(peers).await.iter().any(SocketAddr::is_ipv6)
    {
        return opened;
    }
    let dual_stack = SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), listen.port());
    listen_on(dual_stack, settings, peers).await.or(opened)
}

async fn listen_on(
    listen: SocketAddr,
    settings: &NodeSettings,
    peers: &[String],
) -> anyhow::Result<(UdpSocket, AdvertiseResolver, SocketAddr)> {
    let socket = UdpSocket::bind(listen).await.map_err(|error| {
        anyhow::anyhow!("cannot listen on {listen}/udp for gossip: {error}; set `gossip_listen`")
    })?;
    let locator = AdvertiseResolver::new(socket.local_addr()?, settings.gossip_advertise.clone());
    let advertise = locator.find(None, resolve(peers)).await?;
    Ok((socket, locator, advertise))
}

/// Resolves host names to addresses, skipping those that fail.
async fn resolve(names: &[String]) -> Vec<SocketAddr> {
    let mut resolved = Vec::new();
    for name in names {
        if let Ok(addresses) = lookup_host(name).await {
            resolved.extend(addresses);
        }
    }
    resolved
}

#[cfg(test)]
mod tests {
    use krakend_gossip::{KeyRing, MemberState, PacketKey};

    use krakend_test_tools::wait_until;

    use super::*;

    async fn start_member(id: u128) -> GossipHandle {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("bound");
        let addr = socket.local_addr().expect("an address");
        let ring = KeyRing::new(vec![PacketKey::new([1; 32])]).expect("a ring");
        let id = Uuid::from_u128(id);
        let fast_config = GossipConfig {
            probe_period_ms: 200,
            probe_timeout_ms: 50,
            pre_suspicion_ms: 100,
            suspect_min_ms: 100,
            suspect_max_ms: 200,
            ..GossipConfig::lan()
        };
        let gossip =
            GossipHandle::start(socket, addr, id, MemberRole::Node, ring, fast_config).await;
        gossip.expect("started")
    }

    #[tokio::test]
    async fn a_member_that_went_down_is_known_to_the_next_run_and_forgotten_when_it_is_back() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = NodeStore::open(dir.path()).expect("opened");
        let view = |gossip: &GossipHandle| gossip.members().first().map(|it| it.state);
        let (ours, other) = (start_member(1).await, start_member(2).await);
        ours.join(&[other.identity().addr]);
        wait_until("gossip has spread", || {
            view(&ours) == Some(MemberState::Alive)
        })
        .await;
        drop(other);
        wait_until("gossip has spread", || {
            view(&ours) == Some(MemberState::Down)
        })
        .await;
        let mut persisted = PersistedMembers::load(&store);
        persisted.write(&ours, &store).expect("written");
        drop(ours);

        let ours = start_member(1).await;
        ours.restore_down_members(&store.down_members(clock::wall_ms()));
        assert_eq!(view(&ours), Some(MemberState::Down));
        let back = start_member(2).await;
        back.join(&[ours.identity().addr]);
        wait_until("gossip has spread", || {
            view(&ours) == Some(MemberState::Alive)
        })
        .await;
        persisted.write(&ours, &store).expect("written");
        assert_eq!(store.down_members(clock::wall_ms()), []);
    }
}
