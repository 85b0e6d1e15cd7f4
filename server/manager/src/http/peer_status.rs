//! What only the leader hears from every manager: which feature level it supports, what its clock says, which group secrets it
//! holds. Any other manager asks the leader.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_api as api;
use krakend_domain::ManagerId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{ApiContext, secret};
use crate::{nodes::SeatWaiter, relay};

const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// What the leader is asked; without it for [`Known`].
const SECRETS_REQUEST: &[u8] = b"secrets";
const SEAT_WAITERS_REQUEST: &[u8] = b"seat-waiters";

/// As managers tell it each other, in JSON: one of another version leaves out what it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PeerStatus {
    /// Who knows it.
    leader: Option<ManagerId>,
    /// The feature level that each manager supports.
    pub levels: BTreeMap<ManagerId, u32>,
    pub clocks: BTreeMap<ManagerId, ClockOffset>,
}

/// Another manager's clock beside one's own, right within half of the round trip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClockOffset {
    pub ahead_ms: i64,
    pub round_trip_ms: u64,
}

/// What the leader knows; without its answer, what this manager knows by itself.
pub async fn fetch_peer_status(api: &ApiContext) -> PeerStatus {
    match query_leader::<PeerStatus>(api, &[]).await {
        Some(from_leader) if from_leader.leader.is_some() => PeerStatus {
            // With its answer the leader has told its clock.
            clocks: rebase_clock_offsets(&from_leader, local_clock_offsets(api)),
            ..from_leader
        },
        _ => local_status(api),
    }
}

/// The leader's view of the group secrets; `None` where this manager leads, or the leader gives no answer.
pub async fn fetch_secret_status(api: &ApiContext) -> Option<api::SecretStatus> {
    query_leader(api, SECRETS_REQUEST).await
}

/// The nodes that the leader has refused a seat.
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

/// Answers a manager that relays a question to this one, the leader. Empty: there is no answer.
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

/// The clocks that the leader has compared with its own, beside ours: by way of the leader's, where we have not compared them
/// ourselves.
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
