use std::time::Duration;

use krakend_gossip::{ClusterHint, query_hint};
use rand::seq::IteratorRandom;
use uuid::Uuid;

use super::gossip::open;
use crate::clock;
use crate::settings::Settings;
use crate::store::{GossipKeys, Store};

/// Others are asked with the next attempt.
const ASKED_AT_ONCE: usize = 16;
const ANSWER_WITHIN: Duration = Duration::from_millis(500);

/// What members that this node remembers say of leader and managers. It becomes no member by that.
pub async fn ask_remembered(
    settings: &Settings,
    store: &Store,
    id: Uuid,
    keys: &GossipKeys,
) -> anyhow::Result<ClusterHint> {
    let ring = keys
        .ring()
        .ok_or_else(|| anyhow::anyhow!("the stored gossip keys are damaged"))?;
    let lost = store.lost_members(clock::wall_ms());
    let lost = lost.into_iter().map(|it| it.addr);
    let remembered = store.members().into_iter().chain(lost);
    let members = remembered.choose_multiple(&mut rand::rng(), ASKED_AT_ONCE);
    if members.is_empty() {
        return Ok(ClusterHint::default());
    }
    let others: Vec<String> = members.iter().map(ToString::to_string).collect();
    let (socket, _, address) = open(settings, &others).await?;
    Ok(query_hint(&socket, address, id, ring, &members, ANSWER_WITHIN).await)
}
