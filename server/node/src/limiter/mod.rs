//! Joins the gateway's limiter to those of the fleet's other nodes, for as long as the node has a lease.

mod driver;
mod peers;

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::{Duration, Instant};

use krakend_gateway::SharedLimiter;
use krakend_gossip::GossipHandle;
use krakend_proto::node::{self as wire, LimiterStatus};
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::settings::{GOSSIP_PORT, NodeSettings};
use crate::store::{GossipKeys, NodeStore};
use driver::FleetView;
use peers::LimiterPeers;

const PEERS_FILE: &str = "limiter.json";
const DEFAULT_PORT: u16 = 7002;
const REFRESH_INTERVAL: Duration = Duration::from_millis(250);
/// Longer than the leader needs to notice a dead node.
const CUT_OFF_DELAY: Duration = Duration::from_secs(15);
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(2);
/// A node that received buckets has this long to report that it is stopping too.
const HANDOVER_LINGER: Duration = Duration::from_millis(250);
const HANDOVER_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The node's part in its fleet's rate limits.
pub struct LimiterService {
    limiter: Arc<SharedLimiter>,
    store: Arc<NodeStore>,
    state: Mutex<ServiceState>,
    view: watch::Sender<FleetView>,
}

#[derive(Default)]
struct ServiceState {
    peers: LimiterPeers,
    secrets: Vec<[u8; 32]>,
    /// The node's id, while it shares the fleet's limits.
    node_id: Option<Uuid>,
    gossip: Option<GossipHandle>,
    /// Whether the others count this node as a member, and so send it its buckets.
    is_member: bool,
    is_listening: bool,
    is_leaving: bool,
    /// Since when the limiter has not reached all nodes that the leader does.
    incomplete_since: Option<Instant>,
}

impl LimiterService {
    pub fn new(store: Arc<NodeStore>, limiter: Arc<SharedLimiter>) -> Self {
        // The leader sends the list again, so an unreadable file must not prevent a start.
        let peers = store
            .read_json(PEERS_FILE)
            .ok()
            .flatten()
            .unwrap_or_default();
        Self {
            limiter,
            store,
            state: Mutex::new(ServiceState {
                peers,
                ..ServiceState::default()
            }),
            view: watch::Sender::default(),
        }
    }

    /// Takes tokens from the nodes that the previous run knew, so that the first requests after a restart are limited too.
    pub fn resume(&self, settings: &NodeSettings, node_id: Uuid) {
        let mut state = self.state.lock();
        let address = state.peers.address_of(node_id);
        if let (Some(address), Ok(Some(keys))) = (address, self.store.gossip_keys()) {
            (state.node_id, state.secrets) = (Some(node_id), keys.secrets().to_vec());
            self.listen(&mut state, settings, address);
        }
    }

    pub fn join(&self, settings: &NodeSettings, gossip: &GossipHandle) {
        let mut state = self.state.lock();
        state.node_id = Some(gossip.identity().id);
        state.gossip = Some(gossip.clone());
        state.is_member = true;
        self.listen(&mut state, settings, gossip.identity().addr);
    }

    /// The leader alone then says which nodes are alive. `local_ip` selects the address family.
    pub fn join_without_gossip(
        &self,
        settings: &NodeSettings,
        node_id: Uuid,
        local_ip: Option<IpAddr>,
    ) {
        let mut state = self.state.lock();
        state.node_id = Some(node_id);
        state.is_member = true;
        let ip = local_ip.unwrap_or(settings.gossip_listen.ip());
        self.listen(&mut state, settings, SocketAddr::new(ip, 0));
    }

    /// If the socket cannot be opened, the node limits by itself, and reports that it is cut off.
    fn listen(&self, state: &mut ServiceState, settings: &NodeSettings, address: SocketAddr) {
        self.refresh(state);
        if state.is_listening {
            return;
        }
        let opened = open_socket(settings, address, state.peers.port).and_then(|socket| {
            let port = socket.local_addr()?.port();
            driver::spawn(socket, self.limiter.clone(), self.view.subscribe()).map(|()| port)
        });
        match opened {
            Ok(port) => (state.is_listening, state.peers.port) = (true, port),
            Err(error) => tracing::error!(
                "cannot listen for the fleet's rate limits, so this node limits by itself: {error}; set `limits_listen`"
            ),
        }
    }

    pub fn withdraw(&self) {
        self.change(|state| {
            state.node_id = None;
            state.gossip = None;
            state.is_member = false;
        });
    }

    pub fn set_keys(&self, keys: &GossipKeys) {
        self.change(|it| it.secrets = keys.secrets().to_vec());
    }

    pub fn update_peers(&self, changes: &wire::LimiterPeers) {
        self.change(|it| it.peers.update(changes));
    }

    /// The UDP port, or 0.
    pub fn port(&self) -> u16 {
        let state = self.state.lock();
        if state.is_listening {
            state.peers.port
        } else {
            0
        }
    }

    pub fn status(&self) -> LimiterStatus {
        match self.state.lock().incomplete_since {
            _ if !self.limiter.has_fleet_limits() => LimiterStatus::Unused,
            Some(since) if since.elapsed() >= CUT_OFF_DELAY => LimiterStatus::CutOff,
            _ => LimiterStatus::Connected,
        }
    }

    /// Follows gossip, for as long as the node runs.
    pub async fn follow_gossip(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            self.refresh(&mut self.state.lock());
        }
    }

    /// Saves the peers for the next start, for as long as the node runs.
    pub async fn run_writer(self: Arc<Self>) {
        let (mut saved, mut view) = (self.state.lock().peers.clone(), self.view.subscribe());
        while view.changed().await.is_ok() {
            let peers = self.state.lock().peers.clone();
            if peers != saved {
                match self.store.write_json(PEERS_FILE, &peers) {
                    Ok(()) => saved = peers,
                    Err(error) => {
                        tracing::warn!("cannot save the nodes that share the rate limits: {error}")
                    }
                }
            }
            tokio::time::sleep(4 * REFRESH_INTERVAL).await;
        }
    }

    /// Sends this node's buckets to their next owners.
    pub async fn hand_over(&self) {
        if !self.limiter.inspect(|it| it.has_peers()) {
            return;
        }
        self.limiter.drive(|engine, now| engine.announce_stop(now));
        self.change(|it| it.is_leaving = true);
        let deadline = Instant::now() + HANDOVER_TIMEOUT;
        let mut idle_since = None;
        while Instant::now() < deadline {
            let (is_replicated, buckets) = self
                .limiter
                .inspect(|it| (it.is_replicated(), it.counters().buckets));
            idle_since = is_replicated.then(|| idle_since.unwrap_or_else(Instant::now));
            // The driver needs a moment to send the last packets.
            tokio::time::sleep(HANDOVER_POLL_INTERVAL).await;
            if idle_since.is_some_and(|it| buckets == 0 || it.elapsed() >= HANDOVER_LINGER) {
                return;
            }
        }
    }

    fn change(&self, change: impl FnOnce(&mut ServiceState)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.refresh(&mut state);
    }

    fn refresh(&self, state: &mut ServiceState) {
        let mut view = FleetView {
            identity: self.view.borrow().identity,
            secrets: state.secrets.clone(),
            members: Arc::default(),
        };
        let mut expected = 1;
        if let Some(own) = state.node_id {
            view.identity = state.peers.seed.map(|seed| (peers::member_id(own), seed));
            expected = state.peers.expected(own);
            let known = state.gossip.as_ref().map(GossipHandle::members);
            let is_left_out = state.is_leaving || !state.is_member;
            let known = known.unwrap_or_default();
            state.peers.record_departures(&known);
            let members = state.peers.members(&known, is_left_out.then_some(own));
            view.members = members.into();
        }
        let is_incomplete = self.limiter.inspect(|it| it.connectivity().reachable) < expected;
        state.incomplete_since =
            is_incomplete.then(|| state.incomplete_since.unwrap_or_else(Instant::now));
        self.view
            .send_if_modified(|it| std::mem::replace(it, view) != *it);
    }
}

/// Without `limits_listen`, the limiter listens on gossip's IP address. A node whose gossip has another port than the default
/// shares its machine, and takes any free port.
fn open_socket(
    settings: &NodeSettings,
    gossip: SocketAddr,
    previous_port: u16,
) -> io::Result<UdpSocket> {
    if let Some(listen) = settings.limits_listen {
        return UdpSocket::bind(listen);
    }
    let ip = match settings.gossip_listen.ip() {
        ip if ip == Ipv4Addr::UNSPECIFIED && gossip.is_ipv6() => Ipv6Addr::UNSPECIFIED.into(),
        ip => ip,
    };
    let port = if settings.gossip_listen.port() == GOSSIP_PORT {
        DEFAULT_PORT
    } else {
        previous_port
    };
    UdpSocket::bind((ip, port)).or_else(|error| {
        tracing::warn!("the shared rate limits take a free UDP port instead of {port}, which a firewall may block: {error}; set `limits_listen`");
        UdpSocket::bind((ip, 0))
    })
}
