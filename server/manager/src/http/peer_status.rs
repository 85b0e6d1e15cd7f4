//! Status that only the leader collects from every manager: its supported feature level, its clock offset and the group secrets
//! that it holds. Other managers fetch this from the leader.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_api as api;
use krakend_domain::ManagerId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{ApiContext, handlers::secret};
use crate::{nodes::SeatWaiter, relay};

const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Request payloads for the leader. An empty payload requests the [`PeerStatus`].
const SECRETS_REQUEST: &[u8] = b"secrets";
const SEAT_WAITERS_REQUEST: &[u8] = b"seat-waiters";

/// The managers' feature levels and clock offsets. They are exchanged as JSON, so that a manager of another version can omit
/// fields that it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    /// The leader that reported this status, or `None` if another manager did.
    leader: Option<ManagerId>,
    /// The feature level that each manager supports.
    pub levels: BTreeMap<ManagerId, u32>,
    pub clocks: BTreeMap<ManagerId, ClockOffset>,
}

/// The offset of another manager's clock from the local one, accurate to half the round-trip time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockOffset {
    pub ahead_ms: i64,
    pub round_trip_ms: u64,
}

/// Fetches the status from the leader. Falls back to this manager's own view if the leader does not respond.
pub async fn fetch_peer_status(api: &ApiContext) -> PeerStatus {
    match query_leader::<PeerStatus>(api, &[]).await {
        Some(from_leader) if from_leader.leader.is_some() => PeerStatus {
            // The leader's response has also given us a sample of its clock.
            clocks: rebase_clock_offsets(&from_leader, local_clock_offsets(api)),
            ..from_leader
        },
        _ => local_status(api),
    }
}

/// The leader's view of the group secrets. Returns `None` if this manager is the leader, or if the leader does not respond.
pub async fn fetch_secret_status(api: &ApiContext) -> Option<api::SecretStatus> {
    query_leader(api, SECRETS_REQUEST).await
}

/// The nodes that are waiting because the leader denied them a seat.
pub async fn fetch_seat_waiters(api: &ApiContext) -> Vec<SeatWaiter> {
    let from_leader = query_leader(api, SEAT_WAITERS_REQUEST).await;
    from_leader.unwrap_or_else(|| api.nodes.sessions.seat_waiters())
}

async fn query_leader<T: DeserializeOwned>(api: &ApiContext, request: &[u8]) -> Option<T> {
    if api.group.leadership().borrow().is_me {
        return None;
    }
    let response = relay::call_leader(
        &api.group,
        relay::PEER_STATUS,
        request.to_vec(),
        LEADER_TIMEOUT,
    )
    .await?;
    serde_json::from_slice(&response).ok()
}

/// Handles a request that another manager relayed to this leader. An empty response means failure.
pub async fn handle_request(api: &ApiContext, request: &[u8]) -> Vec<u8> {
    let response = match request {
        SECRETS_REQUEST => {
            let view = api
                .group
                .linearizable(Instant::now() + LEADER_TIMEOUT)
                .await;
            let Ok(view) = view else { return Vec::new() };
            serde_json::to_vec(&secret::status(api, &view.state))
        }
        SEAT_WAITERS_REQUEST => serde_json::to_vec(&api.nodes.sessions.seat_waiters()),
        _ => serde_json::to_vec(&local_status(api)),
    };
    response.unwrap_or_default()
}

fn local_status(api: &ApiContext) -> PeerStatus {
    let leadership = *api.group.leadership().borrow();
    PeerStatus {
        leader: leadership.leader.filter(|_| leadership.is_me),
        levels: api.group.supported_levels(),
        clocks: local_clock_offsets(api),
    }
}

fn local_clock_offsets(api: &ApiContext) -> BTreeMap<ManagerId, ClockOffset> {
    let readings = api.group.clocks().readings.into_iter();
    let offset = readings.map(|it| {
        let offset = ClockOffset {
            ahead_ms: it.ahead_ms,
            round_trip_ms: it.round_trip_ms,
        };
        (it.id, offset)
    });
    offset.collect()
}

/// Converts the clock offsets measured by the leader into offsets from the local clock, by adding the leader's own offset.
/// Offsets measured locally take precedence.
fn rebase_clock_offsets(
    from_leader: &PeerStatus,
    local: BTreeMap<ManagerId, ClockOffset>,
) -> BTreeMap<ManagerId, ClockOffset> {
    let Some(leader) = from_leader.leader.and_then(|id| local.get(&id).copied()) else {
        return local;
    };
    let via_leader = from_leader.clocks.iter().map(|(id, it)| {
        let offset = ClockOffset {
            ahead_ms: it.ahead_ms.saturating_add(leader.ahead_ms),
            round_trip_ms: it.round_trip_ms.saturating_add(leader.round_trip_ms),
        };
        (*id, offset)
    });
    let mut offsets: BTreeMap<_, _> = via_leader.collect();
    offsets.extend(local);
    offsets
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_clock_that_only_the_leader_has_read_is_compared_by_way_of_the_leaders() {
        let [leader, other] = [1, 2].map(Uuid::from_u128);
        let offset = |ahead_ms, round_trip_ms| ClockOffset {
            ahead_ms,
            round_trip_ms,
        };
        let from_leader = PeerStatus {
            leader: Some(leader),
            clocks: [(other, offset(-3_000, 2))].into(),
            ..PeerStatus::default()
        };
        let local: BTreeMap<_, _> = [(leader, offset(1_000, 1))].into();
        let offsets = rebase_clock_offsets(&from_leader, local.clone());
        assert_eq!(offsets[&other], offset(-2_000, 3));
        assert_eq!(offsets[&leader], offset(1_000, 1));
        let measured = [(leader, offset(1_000, 1)), (other, offset(-1_999, 1))].into();
        assert_eq!(
            rebase_clock_offsets(&from_leader, measured)[&other],
            offset(-1_999, 1)
        );
    }
}
