//! What only the leader hears from every manager: which feature level it supports, what its clock says, which group secrets it
//! holds. Any other manager asks the leader.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use krakend_api as api;
use krakend_domain::ManagerId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{Api, secret};
use crate::{nodes::SeatWaiter, relay};

const ANSWER_WITHIN: Duration = Duration::from_secs(1);
/// What the leader is asked; without it for [`Known`].
const SECRETS: &[u8] = b"secrets";
const SEAT_WAITERS: &[u8] = b"seat-waiters";

/// As managers tell it each other, in JSON: one of another version leaves out what it does not know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Known {
    /// Who knows it.
    leader: Option<ManagerId>,
    /// The feature level that each manager supports.
    pub levels: BTreeMap<ManagerId, u32>,
    pub clocks: BTreeMap<ManagerId, Ahead>,
}

/// Another manager's clock beside one's own, right within half of the round trip.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Ahead {
    pub ahead_ms: i64,
    pub round_trip_ms: u64,
}

/// What the leader knows; without its answer, what this manager knows by itself.
pub async fn known(api: &Api) -> Known {
    match ask::<Known>(api, &[]).await {
        Some(told) if told.leader.is_some() => Known {
            // With its answer the leader has told its clock.
            clocks: seen_here(&told, clocks(api)),
            ..told
        },
        _ => here(api),
    }
}

/// The leader's view of the group secrets; `None` where this manager leads, or the leader gives no answer.
pub async fn secrets(api: &Api) -> Option<api::SecretStatus> {
    ask(api, SECRETS).await
}

/// The nodes that the leader has refused a seat.
pub async fn seat_waiters(api: &Api) -> Vec<SeatWaiter> {
    let of_leader = ask(api, SEAT_WAITERS).await;
    of_leader.unwrap_or_else(|| api.nodes.sessions.seat_waiters())
}

async fn ask<T: DeserializeOwned>(api: &Api, question: &[u8]) -> Option<T> {
    if api.group.leadership().borrow().is_me {
        return None;
    }
    let answer =
        relay::ask_leader(&api.group, relay::KNOWN, question.to_vec(), ANSWER_WITHIN).await?;
    serde_json::from_slice(&answer).ok()
}

/// Answers a manager that relays a question to this one, the leader. Empty: there is no answer.
pub async fn answer(api: &Api, question: &[u8]) -> Vec<u8> {
    let answer = match question {
        SECRETS => {
            let view = api.group.linearizable(Instant::now() + ANSWER_WITHIN).await;
            let Ok(view) = view else { return Vec::new() };
            serde_json::to_vec(&secret::status(api, &view.state))
        }
        SEAT_WAITERS => serde_json::to_vec(&api.nodes.sessions.seat_waiters()),
        _ => serde_json::to_vec(&here(api)),
    };
    answer.unwrap_or_default()
}

fn here(api: &Api) -> Known {
    let leadership = *api.group.leadership().borrow();
    Known {
        leader: leadership.leader.filter(|_| leadership.is_me),
        levels: api.group.supported_levels(),
        clocks: clocks(api),
    }
}

fn clocks(api: &Api) -> BTreeMap<ManagerId, Ahead> {
    let readings = api.group.clocks().readings.into_iter();
    let ahead = readings.map(|it| {
        let ahead = Ahead {
            ahead_ms: it.ahead_ms,
            round_trip_ms: it.round_trip_ms,
        };
        (it.id, ahead)
    });
    ahead.collect()
}

/// The clocks that the leader has compared with its own, beside ours: by way of the leader's, where we have not compared them
/// ourselves.
fn seen_here(told: &Known, ours: BTreeMap<ManagerId, Ahead>) -> BTreeMap<ManagerId, Ahead> {
    let Some(leader) = told.leader.and_then(|id| ours.get(&id).copied()) else {
        return ours;
    };
    let by_way = told.clocks.iter().map(|(id, it)| {
        let ahead = Ahead {
            ahead_ms: it.ahead_ms.saturating_add(leader.ahead_ms),
            round_trip_ms: it.round_trip_ms.saturating_add(leader.round_trip_ms),
        };
        (*id, ahead)
    });
    let mut seen: BTreeMap<_, _> = by_way.collect();
    seen.extend(ours);
    seen
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_clock_that_only_the_leader_has_read_is_compared_by_way_of_the_leaders() {
        let [leader, other] = [1, 2].map(Uuid::from_u128);
        let ahead = |ahead_ms, round_trip_ms| Ahead {
            ahead_ms,
            round_trip_ms,
        };
        let told = Known {
            leader: Some(leader),
            clocks: [(other, ahead(-3_000, 2))].into(),
            ..Known::default()
        };
        let ours: BTreeMap<_, _> = [(leader, ahead(1_000, 1))].into();
        let seen = seen_here(&told, ours.clone());
        assert_eq!(seen[&other], ahead(-2_000, 3));
        assert_eq!(seen[&leader], ahead(1_000, 1));
        let read = [(leader, ahead(1_000, 1)), (other, ahead(-1_999, 1))].into();
        assert_eq!(seen_here(&told, read)[&other], ahead(-1_999, 1));
    }
}
