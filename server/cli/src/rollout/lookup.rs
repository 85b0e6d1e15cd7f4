//! Fetches staged rollouts, and explains why a request about one failed.

use anyhow::Context;
use krakend_api as api;

use super::details;
use crate::{api_path::fleet_path, client::ApiClient, fleet_lookup::with_fleet_hint};

/// Further back than this, a rollout must be named.
const MAX_WAITING: u32 = 9;

pub async fn fetch_newest(
    client: &ApiClient,
    fleet: &str,
    limit: u32,
) -> anyhow::Result<api::RolloutList> {
    let path = fleet_path(fleet, &format!("/rollouts?limit={limit}"));
    client.get(&path).await
}

pub async fn id_or_newest(client: &ApiClient, fleet: &str, id: Option<u64>) -> anyhow::Result<u64> {
    if let Some(id) = id {
        return Ok(id);
    }
    // A newer rollout may be waiting for its review, or for its turn.
    let list = fetch_newest(client, fleet, MAX_WAITING + 1).await?;
    let rank = |rollout: &&api::RolloutSummary| {
        let is_waiting = rollout.awaits_review || rollout.phase == api::RolloutPhase::Pending;
        (
            rollout.phase.is_over(),
            !rollout.phase.is_over() && is_waiting,
        )
    };
    let id = list
        .rollouts
        .iter()
        .min_by_key(rank)
        .map(|rollout| rollout.id);
    id.with_context(|| details::no_rollouts_message(fleet))
}

/// Fetches a staged rollout by id, or the fleet's newest if `id` is `None`.
pub async fn find(
    client: &ApiClient,
    fleet: &str,
    id: Option<u64>,
) -> anyhow::Result<api::StagedRollout> {
    let id = id_or_newest(client, fleet, id).await?;
    client
        .get(&fleet_path(fleet, &format!("/rollouts/{id}")))
        .await
}

/// Replaces the error with a clearer one if the fleet does not exist.
pub async fn explain_error<T>(
    client: &ApiClient,
    fleet: &str,
    result: anyhow::Result<T>,
) -> anyhow::Result<T> {
    match result {
        Err(error) => Err(with_fleet_hint(client, error, fleet).await),
        result => result,
    }
}
