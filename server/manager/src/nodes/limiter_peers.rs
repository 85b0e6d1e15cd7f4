//! Sends each node the other nodes of its fleet that share rate limits: all of them at first, and then the changes.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use krakend_domain::{ClusterState, FleetName, NodeId, NodeState, WatchTopic};
use krakend_proto::node as wire;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};

#[derive(Clone, Copy, PartialEq, Eq)]
struct Peer {
    address: SocketAddr,
    is_active: bool,
    gossips: bool,
}

type PeerTable = Arc<BTreeMap<NodeId, Peer>>;

/// The fleets' tables at one state of the nodes, so that a thousand sessions do not each build theirs.
#[derive(Default)]
pub(super) struct LimiterPeerCache(Mutex<(u64, BTreeMap<FleetName, PeerTable>)>);

impl LimiterPeerCache {
    fn get(&self, state: &ClusterState, fleet: &FleetName) -> PeerTable {
        let mut cache = self.0.lock();
        let index = state.modified_index(WatchTopic::Nodes);
        if cache.0 < index {
            *cache = (index, BTreeMap::new());
        }
        cache
            .1
            .entry(fleet.clone())
            .or_insert_with(|| peers_of(state, fleet))
            .clone()
    }
}

fn peers_of(state: &ClusterState, fleet: &FleetName) -> PeerTable {
    let running = state
        .nodes_of(fleet)
        .filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
    let peers = running.filter_map(|node| {
        let port = state
            .node_profile(node.id)
            .map(|it| it.limiter_port)
            .filter(|it| *it != 0)?;
        let gossip: SocketAddr = node.gossip_address.parse().ok()?;
        let peer = Peer {
            address: SocketAddr::new(gossip.ip(), port),
            is_active: node.state == NodeState::Active,
            gossips: node.gossips(),
        };
        Some((node.id, peer))
    });
    Arc::new(peers.collect())
}

/// Tracks what one session has sent.
#[derive(Default)]
pub(super) struct LimiterPeerSender {
    sent: Option<PeerTable>,
}

impl LimiterPeerSender {
    pub fn next(
        &mut self,
        cache: &LimiterPeerCache,
        state: &ClusterState,
        fleet: &FleetName,
    ) -> Option<wire::LimiterPeers> {
        let group_id = state.meta().group_id?;
        let current = cache.get(state, fleet);
        let previous = self.sent.replace(current.clone());
        if previous
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, &current) || *it == current)
        {
            return None;
        }
        let (is_full, previous) = (previous.is_none(), previous.unwrap_or_default());
        let removed = previous.keys().filter(|it| !current.contains_key(it));
        let changed = current
            .iter()
            .filter(|(id, it)| previous.get(id) != Some(it))
            .map(|it| it.0);
        let peers = removed.chain(changed).map(|id| wire::LimiterPeer {
            node_id: id.0.as_bytes().to_vec().into(),
            address: current
                .get(id)
                .map(|peer| peer.address.to_string())
                .unwrap_or_default(),
            is_active: current.get(id).is_some_and(|peer| peer.is_active),
            lacks_gossip: current.get(id).is_some_and(|peer| !peer.gossips),
        });
        // The group's id is random, and the gateway's clients never see it.
        let seed = Sha256::new()
            .chain_update(group_id)
            .chain_update(fleet.as_str())
            .finalize();
        Some(wire::LimiterPeers {
            seed: seed[..16].to_vec().into(),
            is_full,
            peers: peers.collect(),
        })
    }
}
