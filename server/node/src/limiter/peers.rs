//! The nodes with which this one shares its rate limits. The leader lists them, and gossip says which of them are alive, so that
//! the limiter follows failures without any manager.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;

use krakend_gossip::{GossipMember, MemberState};
use krakend_limiter::{Member, MemberId};
use krakend_proto::node as wire;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The content of `limiter.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimiterPeers {
    /// The node's own port. It is bound again after a restart, when no manager may be there to announce another.
    pub port: u16,
    /// The fleet's secret for the keys of its buckets.
    pub seed: Option<[u8; 16]>,
    nodes: BTreeMap<Uuid, LimiterPeer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct LimiterPeer {
    address: SocketAddr,
    /// Whether the leader has contact with the node.
    is_active: bool,
    /// Whether gossip last saw the node stop in order. Gossip forgets that when this node restarts.
    #[serde(default)]
    has_left: bool,
    /// What gossip knows of such a node is from an earlier run.
    #[serde(default)]
    lacks_gossip: bool,
}

pub fn member_id(node: Uuid) -> MemberId {
    let (high, low) = node.as_u64_pair();
    MemberId(high ^ low)
}

impl LimiterPeers {
    pub fn update(&mut self, changes: &wire::LimiterPeers) {
        if changes.is_full {
            self.nodes.clear();
        }
        self.seed = changes.seed.as_ref().try_into().ok();
        for peer in &changes.peers {
            let id = Uuid::from_slice(&peer.node_id).unwrap_or_default();
            let is_active = peer.is_active;
            match peer.address.parse() {
                Ok(address) => self.nodes.insert(
                    id,
                    LimiterPeer {
                        address,
                        is_active,
                        has_left: false,
                        lacks_gossip: peer.lacks_gossip,
                    },
                ),
                Err(_) => self.nodes.remove(&id),
            };
        }
    }

    pub fn address_of(&self, node: Uuid) -> Option<SocketAddr> {
        self.nodes.get(&node).map(|it| it.address)
    }

    pub fn record_departures(&mut self, gossip: &[GossipMember]) {
        for member in gossip {
            if let Some(peer) = self.nodes.get_mut(&member.id)
                && !peer.lacks_gossip
            {
                peer.has_left = matches!(member.state, MemberState::Left | MemberState::Withdrawn);
            }
        }
    }

    /// The number of nodes that `own` should reach, including itself.
    pub fn expected(&self, own: Uuid) -> usize {
        1 + self
            .nodes
            .iter()
            .filter(|it| *it.0 != own && it.1.is_active)
            .count()
    }

    /// A node that has stopped in order no longer counts towards the fleet's size. `left_out` is this node while it must own no
    /// buckets.
    pub fn members(&self, gossip: &[GossipMember], left_out: Option<Uuid>) -> Vec<Member> {
        let gossip: HashMap<_, _> = gossip.iter().map(|it| (it.id, it)).collect();
        let listed = self
            .nodes
            .iter()
            .filter(|it| Some(*it.0) != left_out && !it.1.has_left);
        let members = listed.map(|(id, peer)| {
            let known = if peer.lacks_gossip {
                None
            } else {
                gossip.get(id)
            };
            let is_alive = known.map_or(peer.is_active, |it| it.state.is_active());
            let ip = known.map_or(peer.address.ip(), |it| it.addr.ip());
            Member {
                id: member_id(*id),
                address: SocketAddr::new(ip.to_canonical(), peer.address.port()),
                is_alive,
            }
        });
        let mut members: Vec<_> = members.collect();
        members.sort_by_key(|it| it.id);
        members
    }
}

#[cfg(test)]
mod tests {
    use krakend_gossip::MemberRole;

    use super::*;

    #[test]
    fn gossip_decides_who_is_alive_and_where_but_only_among_the_listed_nodes() {
        let peer = |id: u128, address: &str| wire::LimiterPeer {
            node_id: Uuid::from_u128(id).as_bytes().to_vec().into(),
            address: address.into(),
            is_active: true,
            lacks_gossip: false,
        };
        let mut peers = LimiterPeers::default();
        for changes in [
            (1..=6).map(|id| peer(id, "10.0.0.1:7002")).collect(),
            vec![peer(6, "")],
        ] {
            peers.update(&wire::LimiterPeers {
                peers: changes,
                ..Default::default()
            });
        }
        let states = [
            (2, MemberState::Down),
            (3, MemberState::Left),
            (4, MemberState::Suspect),
            (9, MemberState::Alive),
        ];
        let gossip = states.map(|(id, state)| GossipMember {
            id: Uuid::from_u128(id),
            role: MemberRole::Node,
            addr: ([10, 0, 0, 2], 7000).into(),
            state,
        });
        peers.record_departures(&gossip);
        let restarted: LimiterPeers = serde_json::from_value(serde_json::json!(peers)).unwrap();
        assert_eq!(restarted.members(&[], None).len(), 4);
        let members = peers.members(&gossip, Some(Uuid::from_u128(1)));
        let members = Vec::from_iter(
            members
                .iter()
                .map(|it| format!("{} {} {}", it.id.0, it.address, it.is_alive)),
        );
        assert_eq!(
            members,
            [
                "2 10.0.0.2:7002 false",
                "4 10.0.0.2:7002 true",
                "5 10.0.0.1:7002 true"
            ]
        );
    }
}
