//! Finds the managers by querying gossip members, without joining the pool.

use std::time::Duration;

use krakend_gossip::{ClusterHint, query_hint};
use rand::seq::IteratorRandom;
use uuid::Uuid;

use super::gossip::open_socket;
use crate::clock;
use crate::settings::NodeSettings;
use crate::store::{GossipKeys, NodeStore};

/// How many members one attempt queries. Each attempt picks a new random sample.
const MAX_QUERIED_MEMBERS: usize = 16;
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// Queries the persisted members for the leader and the managers. This node does not become a member by doing so.
pub async fn query_known_members(
    settings: &NodeSettings,
    store: &NodeStore,
    id: Uuid,
    keys: &GossipKeys,
) -> anyhow::Result<ClusterHint> {
    let ring = keys
        .ring()
        .ok_or_else(|| anyhow::anyhow!("the stored gossip keys are damaged"))?;
    let down = store.down_members(clock::wall_ms());
    let down = down.into_iter().map(|it| it.addr);
    let persisted = store.members().into_iter().chain(down);
    let members = persisted.sample(&mut rand::rng(), MAX_QUERIED_MEMBERS);
    if members.is_empty() {
        return Ok(ClusterHint::default());
    }
    let peers: Vec<String> = members.iter().map(ToString::to_string).collect();
    let (socket, _, address) = open_socket(settings, &peers).await?;
    Ok(query_hint(&socket, address, id, ring, &members, RESPONSE_TIMEOUT).await)
}
