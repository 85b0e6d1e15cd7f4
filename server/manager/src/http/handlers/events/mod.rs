//! Serves events, as a list or as a stream that can be resumed on any manager.

pub mod event_filter;
pub mod event_stream;

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Query, RawQuery, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{ClusterState, FleetName, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::http::{
    ApiContext,
    auth::caller::ApiCaller,
    openapi::common,
    path::parse_fleet_name,
    problem::ApiError,
    read::{self, ReadOptions, json_response, read_state},
    to_api,
};
use event_filter::EventFilter;
use event_stream::{EventSubscriber, stream};

const MAX_PAGE_SIZE: usize = 1_000;

/// Query parameters for listing or streaming events.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct EventsQuery {
    /// Respond as `GET /v1/events/history` does
    #[serde(default)]
    history: bool,
    #[param(ignore)]
    limit: Option<usize>,
    /// With history: `next_cursor` of the page before
    #[param(pattern = r"^[0-9]{1,18}(\.[0-9]{1,9})?$")]
    cursor: Option<String>,
    /// With history or `live=false`, only return events of this fleet. Otherwise, the fleet whose live statistics are streamed;
    /// defaults to `default`
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Set to `false` to omit the stream's `heartbeat` and `live` messages, which report status, managers, nodes and rates every 2
    /// seconds (nodes every 10 seconds in a fleet of more than 100). A message without data is then sent every 10 seconds; its id
    /// is the position to resume from
    #[param(default = true)]
    live: Option<bool>,
    /// Resume after this log index
    after: Option<u64>,
}

/// A parameter that may be repeated, which [`Query`] cannot read.
#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
pub struct KindQuery {
    /// Only return events of these kinds. Separate them by commas, or repeat the parameter
    #[param(value_type = Option<Vec<api::EventKind>>, style = Form, explode = false, min_items = 1)]
    kind: Option<String>,
}

impl KindQuery {
    fn parse(RawQuery(query): RawQuery) -> Self {
        let query = query.unwrap_or_default();
        let pairs = form_urlencoded::parse(query.as_bytes());
        let kinds = pairs
            .filter(|(name, _)| name == "kind")
            .map(|(_, kinds)| kinds.into_owned());
        Self {
            kind: kinds.reduce(|first, second| format!("{first},{second}")),
        }
    }
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct HistoryQuery {
    #[param(ignore)]
    limit: Option<usize>,
    /// `next_cursor` of the page before
    #[param(pattern = r"^[0-9]{1,18}(\.[0-9]{1,9})?$")]
    cursor: Option<String>,
    /// Only return events of this fleet
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
}

/// List events, newest first
///
/// A `fleet` that does not exist and has no past events is rejected (`no-such-fleet`).
#[utoipa::path(
    get,
    path = "/v1/events/history",
    operation_id = "list_events",
    params(HistoryQuery, KindQuery, common::Limit, common::Read),
    responses((status = 200, body = api::EventList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<HistoryQuery>,
    raw_query: RawQuery,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = visible_fleet(&caller, query.fleet.as_deref())?;
    let kinds = KindQuery::parse(raw_query).kind;
    let filter = EventFilter::parse(kinds.as_deref(), fleet.as_ref().map(FleetName::as_str))?
        .for_caller(&caller);
    let before = parse_cursor(query.cursor.as_deref())?;
    let view = read_state(&api, &read, &[WatchTopic::Events]).await?;
    require_known_fleet(&view.state, fleet.as_ref())?;
    Ok(json_response(
        &view,
        history_page(&view.state, before, query.limit, &filter),
    ))
}

fn visible_fleet(caller: &ApiCaller, name: Option<&str>) -> Result<Option<FleetName>, ApiError> {
    let fleet = name.map(parse_fleet_name).transpose()?;
    if fleet.is_some() {
        caller.require_in_scope(fleet.as_ref())?;
    }
    Ok(fleet)
}

/// Stream events (Server-Sent Events), or list them with history=true
///
/// With live statistics, a browser session also receives `ticket` messages. The newest ticket is valid for `POST /v1/session` on
/// any manager of the group. With `history=true` or `live=false`, a `fleet` that does not exist and has no past events is rejected
/// (`no-such-fleet`).
#[utoipa::path(
    get,
    path = "/v1/events",
    operation_id = "get_events",
    params(EventsQuery, KindQuery, common::Limit, common::LastEventId, common::Read),
    responses(
        (
            status = 200, description = "The stream, or with `history=true` a list, newest first.",
            headers(("ETag" = String, description = "Only sent with the list; use it in `If-None-Match`.")),
            content(
                (String = "text/event-stream"),
                (api::EventList = "application/json")
            ),
        ),
        (status = 410),
    ),
)]
pub async fn events(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<EventsQuery>,
    raw_query: RawQuery,
    read: ReadOptions,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    if query.history {
        let query = HistoryQuery {
            limit: query.limit,
            cursor: query.cursor,
            fleet: query.fleet,
        };
        return list(State(api), caller, Query(query), raw_query, read).await;
    }
    let has_live = query.live.unwrap_or(true);
    let fleet = visible_fleet(&caller, query.fleet.as_deref())?;
    let fleet_filter = fleet.as_ref().filter(|_| !has_live).map(FleetName::as_str);
    let kinds = KindQuery::parse(raw_query).kind;
    let filter = EventFilter::parse(kinds.as_deref(), fleet_filter)?.for_caller(&caller);
    parse_cursor(query.cursor.as_deref())?;
    if !has_live && require_known_fleet(&read::local_view(&api)?.state, fleet.as_ref()).is_err() {
        // The fleet may just have been created through another manager.
        require_known_fleet(&read_state(&api, &read, &[]).await?.state, fleet.as_ref())?;
    }
    let live = has_live.then(|| fleet.unwrap_or_else(|| first_visible_fleet(&caller)));
    let permit = api.shared.streams.try_acquire().ok_or_else(|| {
        ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too-many-streams",
            format!(
                "this manager already has {} open streams: try another one, or retry later",
                api.shared.streams.limit()
            ),
        )
    })?;
    let after = start_position(&api, &query, &read, &headers).await?;
    let headers = [
        (header::CONTENT_TYPE, "text/event-stream"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    let subscriber = EventSubscriber {
        caller,
        filter,
        live_fleet: live,
    };
    let body = Body::from_stream(stream(api, subscriber, after, permit));
    Ok((headers, body).into_response())
}

fn first_visible_fleet(caller: &ApiCaller) -> FleetName {
    let default = FleetName::default_fleet();
    if caller.sees_fleet(&default) {
        return default;
    }
    caller.grants.fleets().pop_first().unwrap_or(default)
}

/// Rejects a fleet that neither exists nor appears in any event, because a subscriber would wait for its events forever.
fn require_known_fleet(state: &ClusterState, fleet: Option<&FleetName>) -> Result<(), ApiError> {
    let Some(fleet) = fleet else { return Ok(()) };
    let has_events = || {
        state
            .events()
            .any(|event| event.fleet.as_ref() == Some(fleet))
    };
    if state.fleet(fleet).is_some() || has_events() {
        Ok(())
    } else {
        Err(ApiError::bad_request(
            "no-such-fleet",
            format!("there is no fleet {fleet}, and no event mentions it"),
        ))
    }
}

/// Parses the cursor, which marks the end of the previous page. An invalid cursor is rejected even for the stream, which has no
/// pages.
fn parse_cursor(cursor: Option<&str>) -> Result<(u64, u32), ApiError> {
    let Some(cursor) = cursor else {
        return Ok((u64::MAX, u32::MAX));
    };
    parse_event_id(cursor).ok_or_else(|| {
        ApiError::bad_request(
            "bad-cursor",
            format!("cursor is {cursor:?}: expected an event's INDEX.POSITION"),
        )
    })
}

fn history_page(
    state: &ClusterState,
    before: (u64, u32),
    limit: Option<usize>,
    filter: &EventFilter,
) -> api::EventList {
    let limit = limit.unwrap_or(100).clamp(1, MAX_PAGE_SIZE);
    let matching = state
        .events()
        .filter(|event| (event.index, event.position) < before)
        .map(to_api::event)
        .filter(|event| filter.matches(event));
    let mut events: Vec<_> = matching.take(limit + 1).collect();
    let more = events.len() > limit;
    events.truncate(limit);
    let last = events.last().filter(|_| more);
    api::EventList {
        next_cursor: last.map(|it| format!("{}.{}", it.index, it.position)),
        events,
        oldest_index: state.oldest_event_index(),
    }
}

/// Returns the id of the event after which the stream starts. A manager that has not applied that index yet catches up first.
async fn start_position(
    api: &ApiContext,
    query: &EventsQuery,
    read: &ReadOptions,
    headers: &HeaderMap,
) -> Result<(u64, u32), ApiError> {
    let last = headers.get("last-event-id").map(|id| {
        let id = id.to_str().unwrap_or_default();
        parse_event_id(id).ok_or_else(|| {
            ApiError::bad_request(
                "bad-event-id",
                format!("Last-Event-ID is {id:?}: expected an event's INDEX.POSITION"),
            )
        })
    });
    let after = last.transpose()?.or(query.after.map(|it| (it, u32::MAX)));
    let local = read::local_view(api)?;
    let Some(after) = after else {
        return Ok((local.applied_index, u32::MAX));
    };
    if local.applied_index < after.0
        && let Ok(view) = read_state(api, read, &[]).await
        && view.applied_index < after.0
    {
        return Err(read::index_ahead_error(after.0, view.applied_index));
    }
    if cannot_resume(&api.group.stale().state, after) {
        Err(events_gone_error(&api.group.stale().state, after.0))
    } else {
        Ok(after)
    }
}

/// Parses an event id of the form `INDEX` or `INDEX.POSITION`.
pub fn parse_event_id(id: &str) -> Option<(u64, u32)> {
    match id.split_once('.') {
        Some((index, position)) => Some((index.parse().ok()?, position.parse().ok()?)),
        None => Some((id.parse().ok()?, u32::MAX)),
    }
}

/// The oldest index after which a subscriber can resume. It cannot resume across a restore or recovery, because it may have seen
/// events that are not in the new history, and must reload the state instead.
fn oldest_resumable_index(state: &ClusterState) -> u64 {
    let before_epoch = state.epoch_start_index().saturating_sub(1);
    state.oldest_event_index().max(before_epoch)
}

/// Whether events following `after` were pruned, or the history was replaced by a restore or recovery since then.
pub fn cannot_resume(state: &ClusterState, after: (u64, u32)) -> bool {
    let oldest = oldest_resumable_index(state);
    after.0 < oldest || (after.0 == oldest && oldest > 0 && after.1 != u32::MAX)
}

pub fn events_gone_error(state: &ClusterState, after: u64) -> ApiError {
    let oldest = oldest_resumable_index(state);
    let mut error = ApiError::new(
        StatusCode::GONE,
        "events-gone",
        format!(
            "events after index {after} are no longer kept; all after {oldest} are: read the state (or `?history=true`), then resume with `after={oldest}` or from its X-Cluster-Index"
        ),
    );
    error.0.oldest_index = Some(oldest);
    error
}

#[cfg(test)]
mod tests {
    use krakend_domain::{Command, GatewayKind, NewEpoch, NewEpochReason};

    use super::*;
    use crate::test_support::TestGroup;

    #[test]
    fn a_reader_of_a_group_that_was_restored_since_reads_the_state_anew() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        let seen = (group.index + 10, u32::MAX);
        assert!(!cannot_resume(&group.state, seen));
        group.index += 1_000;
        group.apply(Command::BeginEpoch(NewEpoch {
            group_id: uuid::Uuid::from_u128(99),
            epoch: 2,
            cause: NewEpochReason::Restored,
            manager_id: uuid::Uuid::from_u128(1),
            message: "restored".into(),
        }));
        assert!(cannot_resume(&group.state, seen));
        let oldest = events_gone_error(&group.state, seen.0)
            .0
            .oldest_index
            .expect("told");
        let from = (oldest, u32::MAX);
        assert!(!cannot_resume(&group.state, from));
        let next = group.state.events_after(from).next().map(|it| it.kind);
        assert_eq!(next, Some(krakend_domain::EventKind::GroupRestored));
    }

    #[test]
    fn a_stream_is_resumed_by_index_and_position() {
        assert_eq!(parse_event_id("7.2"), Some((7, 2)));
        assert_eq!(parse_event_id("7"), Some((7, u32::MAX)));
        assert_eq!(parse_event_id("7.x"), None);
        assert_eq!(parse_event_id(""), None);
    }
}
