//! What the managers measure, for people: figures and the last hour.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use krakend_api as api;
use krakend_domain::WatchTopic;
use uuid::Uuid;

use super::{
    Api,
    access::Viewer,
    openapi::common,
    problem::Failure,
    read::{Read, answer, view},
};
use crate::{
    clock::{now_ms, rfc3339},
    measure::{self, GroupFigures, Minute, quantile},
};

const MINUTE_MS: u64 = 60_000;

/// Minutes that are told at least and at most.
const TOLD: [u64; 2] = [10, 60];

/// How fast the group commits, how its managers follow, how gossip is doing
#[utoipa::path(
    get,
    path = "/v1/measurements",
    operation_id = "get_measurements",
    params(common::Read),
    responses((status = 200, body = api::Measurements)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &[WatchTopic::Managers]).await?;
    let told = measure::told(&api.measure).await;
    let members = api.group.status().members;
    let names = members.into_iter().map(|it| (it.node.name, it.id));
    let body = measurements(&told, names.collect(), now_ms());
    Ok(answer(&view, body))
}

/// Figures in the API are in milliseconds.
pub fn ms(us: Option<u64>) -> Option<f64> {
    us.map(|us| us as f64 / 1_000.0)
}

fn measurements(
    told: &GroupFigures,
    mut members: Vec<(String, Uuid)>,
    now_ms: u64,
) -> api::Measurements {
    members.sort_unstable();
    let (first, minutes) = last_hour(&told.minutes, now_ms / MINUTE_MS);
    let mut spreads: Vec<u64> = told.spreads.iter().map(|it| it.took_ms).collect();
    spreads.sort_unstable();
    let series = members.into_iter().map(|(name, id)| api::ManagerBehind {
        id: id.to_string(),
        name,
        entries: minutes
            .iter()
            .map(|minute| minute.and_then(|it| it.behind.get(&id).copied()))
            .collect(),
    });
    api::Measurements {
        commit_p99_ms: ms(told.commit_p99_us),
        entries_per_s: told.entries_per_s,
        state_bytes: told.state_bytes,
        snapshot_index: told.snapshot.map(|it| it.index),
        snapshot_at: told.snapshot.map(|it| rfc3339(it.written_ms)),
        probe_p50_ms: ms(told.probe_p50_us),
        probe_p99_ms: ms(told.probe_p99_us),
        spread_p99_ms: quantile(&spreads, 0.99),
        packets_refused: told.packets.refused,
        packets_replayed: told.packets.replayed,
        minutes_from: rfc3339(first * MINUTE_MS),
        minutes_commit_p99_ms: minutes
            .iter()
            .map(|minute| ms(minute.and_then(|it| it.commit_p99_us)))
            .collect(),
        minutes_behind: series.collect(),
    }
}

/// The first minute and all from there on, measured or not. One that has just begun may not be known yet.
fn last_hour(known: &[Minute], now: u64) -> (u64, Vec<Option<&Minute>>) {
    let newest = known.last().map_or(0, |it| it.minute);
    let last = if newest + 1 >= now { newest } else { now };
    let oldest = known.first().map_or(last, |it| it.minute);
    let [least, most] = TOLD.map(|count| last.saturating_sub(count - 1));
    let first = oldest.clamp(most, least);
    let at = |minute| known.iter().find(|it| it.minute == minute);
    (first, (first..=last).map(at).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minute: u64) -> Minute {
        Minute {
            minute,
            commit_p99_us: Some(minute * 100),
            behind: [(Uuid::from_u128(1), minute)].into(),
        }
    }

    #[test]
    fn minutes_that_nobody_measured_are_gaps_and_old_ones_are_left_out() {
        let told = GroupFigures {
            minutes: [20, 95, 97].map(minute).into(),
            ..GroupFigures::default()
        };
        let member = || vec![("one".to_owned(), Uuid::from_u128(1))];
        let shown = measurements(&told, member(), 98 * MINUTE_MS);
        assert_eq!(shown.minutes_from, "1970-01-01T00:38:00.000Z");
        let commits = &shown.minutes_commit_p99_ms;
        assert_eq!(commits.len(), 60);
        assert_eq!(commits[57..], [Some(9.5), None, Some(9.7)]);
        let behind = &shown.minutes_behind[0].entries;
        assert_eq!(behind[57..], [Some(95), None, Some(97)]);
        // The leader has told nothing for a while.
        let later = measurements(&told, member(), 100 * MINUTE_MS);
        assert_eq!(
            later.minutes_commit_p99_ms[56..],
            [Some(9.7), None, None, None]
        );
    }

    #[test]
    fn a_young_group_is_shown_closely_and_what_nobody_measured_is_absent() {
        let told = GroupFigures {
            minutes: vec![minute(97)],
            ..GroupFigures::default()
        };
        let shown = measurements(&told, Vec::new(), 97 * MINUTE_MS);
        assert_eq!(shown.minutes_commit_p99_ms.len(), 10);
        let nothing = measurements(&GroupFigures::default(), Vec::new(), 97 * MINUTE_MS);
        assert_eq!(nothing.minutes_commit_p99_ms, [None; 10]);
        assert_eq!((nothing.commit_p99_ms, nothing.spread_p99_ms), (None, None));
    }
}
