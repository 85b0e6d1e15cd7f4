//! Selects the peer addresses that a member caches in order to rejoin the pool after a restart.

use std::net::SocketAddr;

use uuid::Uuid;

use crate::identity::mix;
use crate::member::GossipMember;

/// Returns the sorted addresses of up to `count` active members, for the member `own_id` to contact at its next start. Each
/// member gets a different selection from across the pool, and a join or leave changes at most one address.
#[must_use]
pub fn peers_to_cache(own_id: Uuid, members: &[GossipMember], count: usize) -> Vec<SocketAddr> {
    let active = members.iter().filter(|it| it.state.is_active());
    let mut active: Vec<(u64, SocketAddr)> = active
        .map(|it| (distance(own_id, it.id), it.addr))
        .collect();
    active.sort_unstable();
    active.truncate(count);
    let mut chosen: Vec<SocketAddr> = active.into_iter().map(|(_, addr)| addr).collect();
    chosen.sort_unstable();
    chosen
}

fn distance(own_id: Uuid, other: Uuid) -> u64 {
    let hash = |id: Uuid| {
        let (high, low) = id.as_u64_pair();
        mix(mix(high) ^ low)
    };
    mix(hash(own_id) ^ hash(other).rotate_left(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::MemberRole;
    use crate::member::MemberState;

    fn member(index: u8) -> GossipMember {
        GossipMember {
            id: Uuid::from_u128(index.into()),
            role: MemberRole::Node,
            addr: ([10, 0, 0, index], 7000).into(),
            state: MemberState::Alive,
        }
    }

    #[test]
    fn cached_peers_are_spread_over_the_pool_and_rarely_change() {
        let members: Vec<GossipMember> = (1..=200).map(member).collect();
        let own_id = Uuid::from_u128(1_000);
        let chosen = peers_to_cache(own_id, &members, 32);
        assert_eq!(chosen.len(), 32);
        let upper = |it: &&SocketAddr| **it > member(100).addr;
        assert!((8..=24).contains(&chosen.iter().filter(upper).count()));
        assert_ne!(peers_to_cache(Uuid::from_u128(1_001), &members, 32), chosen);

        for gone in 0..members.len() {
            let mut fewer = members.clone();
            fewer[gone].state = MemberState::Down;
            let chosen_now = peers_to_cache(own_id, &fewer, 32);
            let unchanged = chosen_now.iter().filter(|it| chosen.contains(it)).count();
            assert!(unchanged >= 31 && chosen_now.len() == 32);
            assert!(!chosen_now.contains(&members[gone].addr));
        }
    }
}
