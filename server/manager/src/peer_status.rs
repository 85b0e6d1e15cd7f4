//! Status that only the leader collects from every manager: its supported feature level, its clock offset and the group secrets
//! that it holds. Other managers fetch this from the leader.

use std::{collections::BTreeMap, time::Duration};

use krakend_api as api;
use krakend_domain::ManagerId;
use krakend_raft::GroupHandle;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use crate::{nodes::SeatWaiter, relay};

pub const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// Request payloads for the leader. An empty payload requests the [`PeerStatus`].
pub const SECRETS_REQUEST: &[u8] = b"secrets";
pub const SEAT_WAITERS_REQUEST: &[u8] = b"seat-waiters";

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
pub async fn fetch_peer_status(group: &GroupHandle) -> PeerStatus {
    match query_leader::<PeerStatus>(group, &[]).await {
        Some(from_leader) if from_leader.leader.is_some() => PeerStatus {
            // The leader's response has also given us a sample of its clock.
            clocks: rebase_clock_offsets(&from_leader, local_clock_offsets(group)),
            ..from_leader
        },
        _ => local_status(group),
    }
}

/// The leader's view of the group secrets. Returns `None` if this manager is the leader, or if the leader does not respond.
pub async fn fetch_secret_status(group: &GroupHandle) -> Option<api::SecretStatus> {
    query_leader(group, SECRETS_REQUEST).await
}

/// The nodes that are waiting because the leader denied them a seat. `None` as for [`fetch_secret_status`].
pub async fn fetch_seat_waiters(group: &GroupHandle) -> Option<Vec<SeatWaiter>> {
    query_leader(group, SEAT_WAITERS_REQUEST).await
}

async fn query_leader<T: DeserializeOwned>(group: &GroupHandle, request: &[u8]) -> Option<T> {
    if group.leadership().borrow().is_me {
        return None;
    }
    let response =
        relay::call_leader(group, relay::PEER_STATUS, request.to_vec(), LEADER_TIMEOUT).await?;
    serde_json::from_slice(&response).ok()
}

pub fn local_status(group: &GroupHandle) -> PeerStatus {
    let leadership = *group.leadership().borrow();
    PeerStatus {
        leader: leadership.leader.filter(|_| leadership.is_me),
        levels: group.supported_levels(),
        clocks: local_clock_offsets(group),
    }
}

fn local_clock_offsets(group: &GroupHandle) -> BTreeMap<ManagerId, ClockOffset> {
    let readings = group.clocks().readings.into_iter();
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
