//! The handler for a fleet's timeline, which merges incidents with the events that change how the fleet serves.

use std::{collections::HashMap, ops::Range, sync::Arc};

use axum::{
    extract::{Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterEvent, EventKind, FleetName, HOUR_MS, MINUTE_MS, Millis, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use super::incidents::parse_time;
use crate::{
    alarm_rules::incident_view,
    clock::rfc3339,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        path::parse_fleet_name,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        to_api,
    },
    incidents::IncidentView,
    publishing::require_fleet,
};

const MAX_ENTRIES: usize = 1_000;
const DEFAULT_RANGE_MS: u64 = 24 * HOUR_MS;
/// Events of one kind about nodes are merged into one entry for this long.
const RUN_MS: u64 = 5 * MINUTE_MS;

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct TimelineQuery {
    /// Defaults to `default`
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Start of the time range; defaults to a day before its end
    #[param(format = DateTime)]
    from: Option<String>,
    /// End of the time range, exclusive; defaults to now
    #[param(format = DateTime)]
    to: Option<String>,
}

/// Get the incidents, versions, elections and changes of nodes in a time range
#[utoipa::path(
    get,
    path = "/v1/timeline",
    operation_id = "get_timeline",
    params(TimelineQuery, common::Read),
    responses((status = 200, body = api::Timeline), (status = 404)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<TimelineQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = query.fleet.as_deref().map(parse_fleet_name).transpose()?;
    let fleet = fleet.unwrap_or_else(FleetName::default_fleet);
    let (from_ms, to_ms) = (
        parse_time("from", query.from.as_deref())?,
        parse_time("to", query.to.as_deref())?,
    );
    let view = read_state(&api, &read, &[WatchTopic::Incidents, WatchTopic::Events]).await?;
    require_fleet(&view.state, &fleet)?;
    let incidents = incident_view(&api.alarms, &view);
    let to_ms = to_ms.unwrap_or(incidents.now + 1);
    let from_ms = from_ms.unwrap_or(to_ms.saturating_sub(DEFAULT_RANGE_MS));
    if from_ms > to_ms {
        return Err(ApiError::bad_request(
            "bad-range",
            "`from` must not be after `to`",
        ));
    }
    let mut timeline = build(&incidents, &fleet, from_ms..to_ms);
    timeline.entries.retain(|entry| {
        let of_event = entry
            .event
            .as_ref()
            .and_then(|event| event.fleet.as_deref());
        let of_incident = entry
            .incident
            .as_ref()
            .and_then(|incident| incident.fleet.as_deref());
        caller.sees(of_event.or(of_incident))
    });
    Ok(json_response(&view, timeline))
}

fn build(incidents: &IncidentView<'_>, fleet: &FleetName, range: Range<Millis>) -> api::Timeline {
    let state = incidents.state;
    let is_relevant = |other: &Option<FleetName>| other.as_ref().is_none_or(|it| it == fleet);
    let events = state
        .events_after((0, 0))
        .filter(|it| range.contains(&it.time_ms) && is_relevant(&it.fleet));
    let mut entries = event_entries(events);
    for event in entries.iter_mut().filter_map(|it| it.1.event.as_mut()) {
        let is_rollback = event.version.is_some_and(|it| state.is_rollback(fleet, it));
        if is_rollback && event.kind == api::EventKind::VersionPublished {
            event.message.push_str(" as a rollback");
        }
    }
    let unstored = incidents.unstored();
    let all = state.incidents().rev().map(AsRef::as_ref).chain(&unstored);
    let overlapping = all.filter(|it| is_relevant(&it.key.fleet) && it.overlaps(&range));
    entries.extend(overlapping.map(|it| {
        // The start is rounded down to a minute, and would otherwise come before the publication that caused it. A version that
        // brought the failures back was published after the opening.
        let cause = it.version.and_then(|number| state.version(fleet, number));
        let published_ms = cause
            .map(|it| it.published_ms)
            .filter(|ms| *ms <= it.opened_ms);
        let time_ms = it.started_ms.max(published_ms.unwrap_or(0));
        let entry = api::TimelineEntry {
            time: rfc3339(time_ms),
            incident: Some(incidents.to_api(it)),
            event: None,
            similar_events: 0,
        };
        (time_ms, entry)
    }));
    entries.sort_by_key(|(time_ms, _)| *time_ms);
    let excess = entries.len().saturating_sub(MAX_ENTRIES);
    let oldest_event = state
        .events_after((0, 0))
        .next()
        .filter(|_| state.has_pruned_events_after(0));
    let complete_from_ms = (excess > 0)
        .then(|| entries[excess].0)
        .max(oldest_event.map(|it| it.time_ms));
    api::Timeline {
        fleet: fleet.to_string(),
        from: rfc3339(range.start),
        to: rfc3339(range.end),
        entries: entries.drain(excess..).map(|(_, entry)| entry).collect(),
        incomplete_before: complete_from_ms.filter(|it| *it > range.start).map(rfc3339),
    }
}

/// Turns events, oldest first, into entries with their times.
fn event_entries<'a>(
    events: impl Iterator<Item = &'a ClusterEvent>,
) -> Vec<(Millis, api::TimelineEntry)> {
    let mut entries: Vec<(Millis, api::TimelineEntry)> = Vec::new();
    let mut runs = HashMap::<_, usize>::new();
    for event in events.filter(|it| !is_routine(it.kind)) {
        if event.fleet.is_some() && event.subject_id.is_some() {
            let key = (event.kind, event.version);
            if let Some((start_ms, run)) = runs.get(&key).map(|index| &mut entries[*index])
                && event.time_ms.abs_diff(*start_ms) < RUN_MS
            {
                run.similar_events += 1;
                continue;
            }
            runs.insert(key, entries.len());
        }
        let entry = api::TimelineEntry {
            time: rfc3339(event.time_ms),
            incident: None,
            event: Some(to_api::event(event)),
            similar_events: 0,
        };
        entries.push((event.time_ms, entry));
    }
    entries
}

/// Whether events of this kind repeat an incident, or say nothing about how the fleet serves.
fn is_routine(kind: EventKind) -> bool {
    matches!(
        kind,
        EventKind::AlarmCleared
            | EventKind::AlarmRaised
            | EventKind::BackupSaved
            | EventKind::GossipKeysChanged
            | EventKind::RolloutAdvanced
            | EventKind::TokenCreated
            | EventKind::TokenRevoked
            | EventKind::VersionApplied
            | EventKind::VersionsPruned
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_of_many_nodes_are_one_entry_for_five_minutes_and_elections_never() {
        let event = |minute: u64, kind| ClusterEvent {
            index: minute,
            position: 0,
            time_ms: minute * MINUTE_MS,
            kind,
            fleet: (kind != EventKind::LeaderElected).then(FleetName::default_fleet),
            subject_id: Some(uuid::Uuid::new_v4()),
            subject_name: None,
            version: None,
            message: String::new(),
        };
        let events = [
            event(0, EventKind::NodeDown),
            event(1, EventKind::LeaderElected),
            event(2, EventKind::LeaderElected),
            event(3, EventKind::VersionApplied),
            event(4, EventKind::NodeDown),
            event(5, EventKind::NodeDown),
        ];
        let entries = event_entries(events.iter()).into_iter();
        let entries: Vec<_> = entries
            .map(|(time_ms, it)| (time_ms / MINUTE_MS, it.similar_events))
            .collect();
        assert_eq!(entries, [(0, 1), (1, 0), (2, 0), (5, 0)]);
    }
}
