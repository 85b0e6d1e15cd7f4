//! Handlers for the usage of API keys by day and by endpoint.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use axum::{
    body::{Body, Bytes},
    extract::{Query, State},
    http::header,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, CommandError, CountedEndpoint, Day, DayRange, FleetName, KeyActivity,
    UsageCounts, UsageKind, WatchTopic,
};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::csv;
use crate::{
    clock::{group_time_ms, parse_rfc3339, rfc3339},
    http::{
        ApiContext,
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, freshness_headers, json_response, read_state},
    },
    memory::STATISTICS_QUEUE,
    publishing::require_fleet,
};

const DEFAULT_DAYS: u64 = 30;
const MAX_ENDPOINTS: usize = 1_000;

#[derive(Debug, Default, PartialEq, Eq, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PeriodQuery {
    /// The number of UTC days up to `to`; defaults to 30
    #[param(minimum = 1, maximum = 400)]
    days: Option<u64>,
    /// The first day, in place of `days`
    #[param(format = Date)]
    from: Option<String>,
    /// The last day; defaults to today
    #[param(format = Date)]
    to: Option<String>,
}

impl PeriodQuery {
    /// The period, as far as usage is stored for it.
    pub fn resolve(&self, state: &ClusterState) -> Result<DayRange, ApiError> {
        let now = group_time_ms(state);
        let last = parse_day("to", self.to.as_deref())?.unwrap_or(Day::of(now));
        let max_days = UsageKind::Totals.retention_days();
        let first = match (parse_day("from", self.from.as_deref())?, self.days) {
            (Some(first), None) if first <= last => first,
            (None, None) => last.last(DEFAULT_DAYS).first,
            (None, Some(days)) if (1..=max_days).contains(&days) => last.last(days).first,
            (None, Some(days)) => {
                let detail = format!("the period has {days} days: choose 1 to {max_days}");
                return Err(ApiError::bad_request("bad-range", detail));
            }
            (Some(first), None) => {
                let detail = format!("the period ends on {last}, before its start on {first}");
                return Err(ApiError::bad_request("bad-range", detail));
            }
            (Some(_), Some(_)) => {
                let detail = "give either `days` or `from`";
                return Err(ApiError::bad_request("bad-range", detail));
            }
        };
        Ok(DayRange {
            first: first.max(Day::of(state.usage_known_since(UsageKind::Totals, now))),
            last: last.min(Day::of(now)),
        })
    }
}

fn parse_day(name: &str, text: Option<&str>) -> Result<Option<Day>, ApiError> {
    let Some(text) = text else {
        return Ok(None);
    };
    let Some(time_ms) = parse_rfc3339(&format!("{text}T00:00:00Z")) else {
        let detail = format!("{name} is {text:?}: expected a day like 2027-01-31");
        return Err(ApiError::bad_request("bad-time", detail));
    };
    Ok(Some(Day::of(time_ms)))
}

/// The time from which this kind of usage is known within the period.
pub fn known_since(state: &ClusterState, kind: UsageKind, range: DayRange) -> u64 {
    let stored_ms = state.usage_known_since(kind, group_time_ms(state));
    stored_ms.max(range.first.start_ms())
}

/// The last restore, if it may have lost requests since `since_ms`.
pub fn restored_at(state: &ClusterState, since_ms: u64) -> Option<String> {
    let restored_ms = state.last_restore_ms();
    restored_ms
        .filter(|time_ms| *time_ms > since_ms)
        .map(rfc3339)
}

/// A name stays known for as long as it has usage.
fn require_key(
    state: &ClusterState,
    fleet: &FleetName,
    name: &str,
    range: DayRange,
) -> Result<KeyActivity, CommandError> {
    let activity = state.key_activity(fleet, name, range);
    let is_listed = state.access_list(fleet).keys_named(name).next().is_some();
    if !is_listed && activity.days.is_empty() {
        return Err(CommandError::NoSuchApiKey(name.into()));
    }
    Ok(activity)
}

pub fn to_api_counts(counts: UsageCounts) -> api::UsageCounts {
    api::UsageCounts {
        requests: counts.requests,
        errors: counts.errors,
        rejections: counts.rejections,
    }
}

/// Get an API key's requests by day and by endpoint
///
/// Days are retained for 400 days and endpoints for 30, unless the budget is short.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/api-keys/{name}/usage",
    operation_id = "get_api_key_usage",
    params(common::Fleet, ("name" = String, Path, example = "acme"), PeriodQuery, common::Read),
    responses((status = 200, body = api::ApiKeyUsage), (status = 409), (status = 500)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, name): FleetItemPath,
    Query(period): Query<PeriodQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Statistics]).await?;
    let state = view.state.clone();
    require_fleet(&state, &fleet)?;
    let range = period.resolve(&state)?;
    let describe = move || {
        let activity = require_key(&state, &fleet, &name, range);
        activity.map(|activity| describe_activity(&state, name, range, activity))
    };
    Ok(json_response(&view, STATISTICS_QUEUE.run(describe).await??))
}

fn describe_activity(
    state: &ClusterState,
    name: String,
    range: DayRange,
    activity: KeyActivity,
) -> api::ApiKeyUsage {
    let since_ms = known_since(state, UsageKind::Totals, range);
    let endpoints_since_ms = known_since(state, UsageKind::Callers, range);
    let mut totals = UsageCounts::default();
    let mut unlisted_requests = 0_u64;
    let mut days = Vec::new();
    for day in range.days() {
        let counts = activity.days.get(&day).copied().unwrap_or_default();
        totals.add(counts);
        if day >= Day::of(endpoints_since_ms) {
            unlisted_requests = unlisted_requests.saturating_add(counts.requests);
        }
        days.push(api::DailyUsage {
            day: day.to_string(),
            counts: to_api_counts(counts),
        });
    }
    let mut busiest = Vec::from_iter(activity.endpoints);
    busiest.sort_by_key(|(_, usage)| Reverse(usage.counts.requests));
    let mut endpoints = Vec::new();
    for (endpoint, usage) in busiest.into_iter().take(MAX_ENDPOINTS) {
        unlisted_requests = unlisted_requests.saturating_sub(usage.counts.requests);
        endpoints.push(api::KeyEndpointUsage {
            method: endpoint.method,
            endpoint: endpoint.path,
            counts: to_api_counts(usage.counts),
            last_day: usage.last_day.to_string(),
        });
    }
    api::ApiKeyUsage {
        name,
        totals: to_api_counts(totals),
        since: rfc3339(since_ms),
        days,
        endpoints_since: rfc3339(endpoints_since_ms),
        endpoints,
        unlisted_requests,
        restored_at: restored_at(state, since_ms),
    }
}

/// The busiest `limit` callers of each endpoint.
pub fn describe_callers(
    state: &ClusterState,
    fleet: &FleetName,
    endpoints: &[CountedEndpoint],
    limit: usize,
) -> BTreeMap<CountedEndpoint, api::EndpointCallers> {
    let mut described = BTreeMap::new();
    if endpoints.is_empty() {
        return described;
    }
    let range = Day::of(group_time_ms(state)).last(UsageKind::Callers.retention_days());
    let since_ms = known_since(state, UsageKind::Callers, range);
    for (endpoint, summary) in state.callers_of(fleet, endpoints, range) {
        let mut busiest = Vec::from_iter(&summary.keys);
        busiest.sort_by_key(|(_, usage)| Reverse(usage.counts.requests));
        let keys = busiest
            .into_iter()
            .take(limit)
            .map(|(name, usage)| api::EndpointCaller {
                name: (*name).into(),
                counts: to_api_counts(usage.counts),
                last_day: usage.last_day.to_string(),
            });
        let callers = api::EndpointCallers {
            since: rfc3339(since_ms),
            keys: keys.collect(),
            key_count: summary.keys.len() as u64,
            unnamed_requests: summary.unnamed,
            is_complete: summary.unnamed == 0 && !summary.has_unattributed,
            restored_at: restored_at(state, since_ms),
        };
        described.insert(endpoint, callers);
    }
    described
}

#[derive(Clone, Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ExportQuery {
    /// Only export the keys with this name
    name: Option<String>,
    /// With `endpoint`, each key has a row for each endpoint that it called, and an empty one for its other requests
    #[serde(default)]
    #[param(inline)]
    by: ExportDetail,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "key")]
enum ExportDetail {
    #[default]
    Key,
    Endpoint,
}

/// Export the usage of a fleet's API keys as CSV
///
/// Has one row for each day and key with requests. A name that a spreadsheet would read as a number, a date or a formula begins
/// with `'`.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/api-key-usage",
    operation_id = "export_api_key_usage",
    params(common::Fleet, PeriodQuery, ExportQuery, common::ReadAlways),
    responses(
        (
            status = 200, body = String, content_type = "text/csv", description = "Oldest day first",
            headers(
                ("X-Usage-Since" = String, description = "The start of the rows, which is later than the period's if the history is shorter."),
                ("X-Usage-Restored-At" = String, description = "The last restore since then, if any. The requests between its backup and this time are missing."),
            ),
        ),
        (status = 409),
    ),
)]
pub async fn export(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(period): Query<PeriodQuery>,
    Query(query): Query<ExportQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Statistics]).await?;
    let state = view.state.clone();
    require_fleet(&state, &fleet)?;
    let range = period.resolve(&state)?;
    if let Some(name) = query.name.clone() {
        let state = state.clone();
        let fleet = fleet.clone();
        STATISTICS_QUEUE
            .run(move || require_key(&state, &fleet, &name, range))
            .await??;
    }
    let (kind, columns) = match query.by {
        ExportDetail::Key => (UsageKind::Totals, "day,key,requests,errors,rejections\r\n"),
        ExportDetail::Endpoint => (
            UsageKind::Callers,
            "day,key,method,endpoint,requests,errors,rejections\r\n",
        ),
    };
    let file_name = format!(
        "attachment; filename=\"api-key-usage-{fleet}-{}.csv\"",
        range.last
    );
    let since_ms = known_since(&state, kind, range);
    let restore = restored_at(&state, since_ms).map(|time| [(api::USAGE_RESTORE_HEADER, time)]);
    let headers = [
        (header::CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()),
        (header::CONTENT_DISPOSITION, file_name),
        (
            header::HeaderName::from_static(api::USAGE_SINCE_HEADER),
            rfc3339(since_ms),
        ),
    ];
    let rows = async_stream::stream! {
        yield Ok(Bytes::from_static(columns.as_bytes()));
        for day in range.days().filter(|day| *day >= Day::of(since_ms)) {
            let state = state.clone();
            let fleet = fleet.clone();
            let query = query.clone();
            let rows = STATISTICS_QUEUE.run(move || query.rows(&state, &fleet, day));
            yield rows.await.map(Bytes::from);
        }
    };
    Ok((
        freshness_headers(&view),
        headers,
        restore,
        Body::from_stream(rows),
    )
        .into_response())
}

impl ExportQuery {
    fn rows(&self, state: &ClusterState, fleet: &FleetName, day: Day) -> String {
        let mut text = String::new();
        let date = day.to_string();
        let mut add_row = |name: &str, endpoint: Option<&CountedEndpoint>, counts: UsageCounts| {
            if self.name.as_ref().is_some_and(|wanted| wanted != name) {
                return;
            }
            let mut cells = vec![date.clone(), csv::text_cell(name)];
            match endpoint {
                Some(endpoint) => cells.extend([
                    csv::text_cell(&endpoint.method),
                    csv::text_cell(&endpoint.path),
                ]),
                None if self.by == ExportDetail::Endpoint => {
                    cells.extend([String::new(), String::new()])
                }
                None => {}
            }
            cells.extend(
                [counts.requests, counts.errors, counts.rejections].map(|count| count.to_string()),
            );
            text.push_str(&cells.join(","));
            text.push_str("\r\n");
        };
        if self.by == ExportDetail::Key {
            for (name, counts) in state.usage_by_key(fleet, day.last(1)) {
                add_row(name, None, counts);
            }
        } else {
            for ((name, endpoint), counts) in state.usage_by_endpoint(fleet, day) {
                add_row(name, endpoint.as_ref(), counts);
            }
        }
        text
    }
}
