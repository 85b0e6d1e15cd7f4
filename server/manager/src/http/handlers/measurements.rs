//! Serves the managers' own performance metrics for display: current values and the last hour's history.

use std::sync::Arc;

use axum::{extract::State, response::Response};
use krakend_api as api;
use krakend_domain::WatchTopic;
use uuid::Uuid;

use crate::{
    clock::{now_ms, rfc3339},
    group_metrics::{self, GroupMetrics, MinuteMetrics, quantile},
    http::{
        ApiContext,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
};

const MINUTE_MS: u64 = 60_000;

/// The minimum and maximum number of minutes in the history.
const HISTORY_MINUTES_RANGE: [u64; 2] = [10, 60];

/// Get the group's commit latency, replication lag and gossip health
#[utoipa::path(
    get,
    path = "/v1/measurements",
    operation_id = "get_measurements",
    params(common::Read),
    responses((status = 200, body = api::Measurements)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Managers]).await?;
    let metrics = group_metrics::current_metrics(&api.metrics).await;
    let members = api.group.status().members;
    let names = members.into_iter().map(|it| (it.node.name, it.id));
    let body = to_api_measurements(&metrics, names.collect(), now_ms());
    Ok(json_response(&view, body))
}

/// Converts microseconds to milliseconds, the API's unit.
pub fn us_to_ms(us: Option<u64>) -> Option<f64> {
    us.map(|us| us as f64 / 1_000.0)
}

fn to_api_measurements(
    metrics: &GroupMetrics,
    mut members: Vec<(String, Uuid)>,
    now_ms: u64,
) -> api::Measurements {
    members.sort_unstable();
    let (first, minutes) = last_hour(&metrics.minutes, now_ms / MINUTE_MS);
    let mut propagation_ms: Vec<u64> = metrics.spreads.iter().map(|it| it.took_ms).collect();
    propagation_ms.sort_unstable();
    let series = members.into_iter().map(|(name, id)| api::ManagerBehind {
        id: id.to_string(),
        name,
        entries: minutes
            .iter()
            .map(|minute| minute.and_then(|it| it.behind.get(&id).copied()))
            .collect(),
    });
    api::Measurements {
        commit_p99_ms: us_to_ms(metrics.commit_p99_us),
        entries_per_s: metrics.entries_per_s,
        state_bytes: metrics.state_bytes,
        snapshot_index: metrics.snapshot.map(|it| it.index),
        snapshot_at: metrics.snapshot.map(|it| rfc3339(it.written_ms)),
        probe_p50_ms: us_to_ms(metrics.probe_p50_us),
        probe_p99_ms: us_to_ms(metrics.probe_p99_us),
        spread_p99_ms: quantile(&propagation_ms, 0.99),
        packets_refused: metrics.packets.refused,
        packets_replayed: metrics.packets.replayed,
        minutes_from: rfc3339(first * MINUTE_MS),
        minutes_commit_p99_ms: minutes
            .iter()
            .map(|minute| us_to_ms(minute.and_then(|it| it.commit_p99_us)))
            .collect(),
        minutes_behind: series.collect(),
    }
}

/// Returns the first minute of the history and one item for each minute from then on, with `None` for gaps. The current minute is
/// left out if it has not been reported yet.
fn last_hour(measured: &[MinuteMetrics], now: u64) -> (u64, Vec<Option<&MinuteMetrics>>) {
    let newest = measured.last().map_or(0, |it| it.minute);
    let last = if newest + 1 >= now { newest } else { now };
    let oldest = measured.first().map_or(last, |it| it.minute);
    let [latest_start, earliest_start] =
        HISTORY_MINUTES_RANGE.map(|count| last.saturating_sub(count - 1));
    let first = oldest.clamp(earliest_start, latest_start);
    let find_minute = |minute| measured.iter().find(|it| it.minute == minute);
    (first, (first..=last).map(find_minute).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minute: u64) -> MinuteMetrics {
        MinuteMetrics {
            minute,
            commit_p99_us: Some(minute * 100),
            behind: [(Uuid::from_u128(1), minute)].into(),
        }
    }

    #[test]
    fn minutes_that_nobody_measured_are_gaps_and_old_ones_are_left_out() {
        let metrics = GroupMetrics {
            minutes: [20, 95, 97].map(minute).into(),
            ..GroupMetrics::default()
        };
        let member = || vec![("one".to_owned(), Uuid::from_u128(1))];
        let response = to_api_measurements(&metrics, member(), 98 * MINUTE_MS);
        assert_eq!(response.minutes_from, "1970-01-01T00:38:00.000Z");
        let commits = &response.minutes_commit_p99_ms;
        assert_eq!(commits.len(), 60);
        assert_eq!(commits[57..], [Some(9.5), None, Some(9.7)]);
        let behind = &response.minutes_behind[0].entries;
        assert_eq!(behind[57..], [Some(95), None, Some(97)]);
        // The leader has not reported for a few minutes.
        let later = to_api_measurements(&metrics, member(), 100 * MINUTE_MS);
        assert_eq!(
            later.minutes_commit_p99_ms[56..],
            [Some(9.7), None, None, None]
        );
    }

    #[test]
    fn a_new_group_shows_ten_minutes_and_omits_unmeasured_values() {
        let metrics = GroupMetrics {
            minutes: vec![minute(97)],
            ..GroupMetrics::default()
        };
        let response = to_api_measurements(&metrics, Vec::new(), 97 * MINUTE_MS);
        assert_eq!(response.minutes_commit_p99_ms.len(), 10);
        let empty = to_api_measurements(&GroupMetrics::default(), Vec::new(), 97 * MINUTE_MS);
        assert_eq!(empty.minutes_commit_p99_ms, [None; 10]);
        assert_eq!((empty.commit_p99_ms, empty.spread_p99_ms), (None, None));
    }
}
