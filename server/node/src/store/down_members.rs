//! Persists the gossip members that went down, so that the node can contact them again when a partition heals, even after a
//! restart.

use std::net::SocketAddr;

use krakend_domain::Millis;
use krakend_gossip::{DownMember, MemberRole};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{NodeStore, StoreError};

const DOWN_MEMBERS_FILE: &str = "lost_members.json";
/// A member that has been down for this long is forgotten.
const RETENTION_MS: Millis = 30 * 86_400_000;

#[derive(Serialize, Deserialize)]
struct StoredDownMember {
    id: Uuid,
    role: MemberRole,
    gossip_address: SocketAddr,
    down_since_ms: Millis,
}

impl NodeStore {
    /// Returns the persisted members that went down within the last 30 days.
    pub fn down_members(&self, now_ms: Millis) -> Vec<DownMember> {
        // The list only helps discovery, so an unreadable file must not prevent a start.
        let stored = self
            .read_json::<Vec<StoredDownMember>>(DOWN_MEMBERS_FILE)
            .ok()
            .flatten();
        let stored = stored.unwrap_or_default().into_iter();
        let down = stored.map(|it| DownMember {
            id: it.id,
            role: it.role,
            addr: it.gossip_address,
            down_ms: now_ms.saturating_sub(it.down_since_ms),
        });
        down.filter(|it| it.down_ms < RETENTION_MS).collect()
    }

    pub fn set_down_members(&self, down: &[DownMember], now_ms: Millis) -> Result<(), StoreError> {
        let down = down.iter().map(|it| StoredDownMember {
            id: it.id,
            role: it.role,
            gossip_address: it.addr,
            down_since_ms: now_ms.saturating_sub(it.down_ms),
        });
        self.write_json(DOWN_MEMBERS_FILE, &down.collect::<Vec<_>>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_MS: Millis = 86_400_000;
    const NOW_MS: Millis = 1_800_000_000_000;

    #[test]
    fn a_member_that_went_down_is_remembered_for_thirty_days() {
        let dir = tempfile::tempdir().expect("a directory");
        let store = NodeStore::open(dir.path()).expect("opened");
        assert_eq!(store.down_members(NOW_MS), []);
        let down = [1, 8].map(|days| DownMember {
            id: Uuid::from_u128(days.into()),
            role: MemberRole::Node,
            addr: ([192, 0, 2, 1], 7000).into(),
            down_ms: days * DAY_MS,
        });
        store.set_down_members(&down, NOW_MS).expect("written");
        assert_eq!(store.down_members(NOW_MS), down);
        let later = store.down_members(NOW_MS + 22 * DAY_MS);
        let later: Vec<_> = later.iter().map(|it| (it.id, it.down_ms)).collect();
        assert_eq!(later, [(down[0].id, 23 * DAY_MS)]);
        // The node's clock was set back meanwhile.
        assert_eq!(store.down_members(0).len(), 2);
    }
}
