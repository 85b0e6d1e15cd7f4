//! Handlers and alarms for the group's time: the managers' clock offsets, and the operator's confirmation or reset after a clock
//! jump.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, CommandOutput, ManagerId, WatchTopic, format_duration,
};
use krakend_raft::StateView;

use super::{
    ApiContext,
    access::{ApiCaller, RequireAdmin, RequireViewer},
    openapi::common,
    peer_status::{PeerStatus, fetch_peer_status},
    problem::ApiError,
    read::{ReadOptions, json_response, read_state},
    write,
};
use crate::clock::{self, rfc3339};

/// A clock that lags the state's time by more than this raises an alarm, because nothing expires until it catches up.
const MAX_CLOCK_LAG_MS: u64 = 60_000;

/// The group's time, a jump that is held, and how far the managers' clocks are apart
#[utoipa::path(
    get,
    path = "/v1/clock",
    operation_id = "get_clock",
    params(common::Read),
    responses((status = 200, body = api::Clock)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    RequireViewer(_): RequireViewer,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let topics = [WatchTopic::Clock, WatchTopic::Managers];
    let view = read_state(&api, &read, &topics).await?;
    let body = clock_status(&api, &view, &fetch_peer_status(&api).await);
    Ok(json_response(&view, body))
}

fn clock_status(api: &ApiContext, view: &StateView, peers: &PeerStatus) -> api::Clock {
    let status = api.group.clocks();
    let me = api.group.identity().manager_id;
    let manager = |id: ManagerId, name: &str| {
        let reading = peers.clocks.get(&id);
        api::ManagerClock {
            id: id.to_string(),
            name: name.into(),
            ahead_ms: if id == me {
                Some(0)
            } else {
                reading.map(|reading| reading.ahead_ms)
            },
            round_trip_ms: reading.map(|reading| reading.round_trip_ms),
            off: view.state.skewed_clocks().contains_key(&id),
        }
    };
    let members = api.group.status().members;
    let mut managers: Vec<_> = members
        .iter()
        .map(|member| manager(member.id, &member.node.name))
        .collect();
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    api::Clock {
        state_time: rfc3339(view.state.time_at(status.now_ms)),
        manager_time: rfc3339(status.now_ms),
        hold: view.state.clock_hold().map(|hold| api::ClockHold {
            from: rfc3339(hold.from_ms),
            to: rfc3339(hold.to_ms),
            index: hold.index,
            manager_id: hold.by.map(|id| id.to_string()),
            manager_name: hold.by.map(|id| manager_name(&view.state, id)),
        }),
        managers,
    }
}

fn manager_name(state: &ClusterState, id: ManagerId) -> String {
    let record = state.manager(id);
    record.map_or_else(|| id.to_string(), |record| record.name.clone())
}

/// A jump ahead was right: it becomes the time
#[utoipa::path(
    post,
    path = "/v1/clock/confirm",
    operation_id = "post_clock_confirm",
    params(common::Write),
    responses((status = 200, body = api::ClockSet)),
    security(("bearer" = ["admin"])),
)]
pub async fn confirm(
    State(api): State<Arc<ApiContext>>,
    RequireAdmin(caller): RequireAdmin,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let by = caller.name.clone();
    let command = Command::ConfirmClock { by };
    propose_clock_change(&api, &caller, &headers, b"POST clock confirm", command).await
}

/// Set the group's time to the leader's clock, also back
#[utoipa::path(
    post,
    path = "/v1/clock/reset",
    operation_id = "post_clock_reset",
    params(common::Write),
    responses((status = 200, body = api::ClockSet)),
    security(("bearer" = ["admin"])),
)]
pub async fn reset(
    State(api): State<Arc<ApiContext>>,
    RequireAdmin(caller): RequireAdmin,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let by = caller.name.clone();
    let command = Command::ResetClock { by };
    propose_clock_change(&api, &caller, &headers, b"POST clock reset", command).await
}

async fn propose_clock_change(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    request: &[u8],
    command: Command,
) -> Result<Response, ApiError> {
    let written = write::propose(api, caller, headers, &[request], command).await?;
    match written.output {
        CommandOutput::ClockSet { from_ms, to_ms } => {
            let (from, to) = (rfc3339(from_ms), rfc3339(to_ms));
            let body = api::ClockSet { from, to };
            Ok(written.with_headers((StatusCode::OK, Json(body)).into_response()))
        }
        _ => Err(ApiError::new(
            StatusCode::CONFLICT,
            "clock-not-held",
            "there is no clock jump to confirm; `clock reset` sets the time to the leader's clock",
        )),
    }
}

/// Alarms for clock problems that need an operator's attention.
pub fn alarms(api: &ApiContext, view: &StateView) -> Vec<api::Alarm> {
    let alarm = |kind: &str, since_ms: u64, message: String| api::Alarm {
        kind: kind.into(),
        message,
        since: rfc3339(since_ms),
        fleet: None,
    };
    let state = &view.state;
    let time_ms = state.meta().time_ms;
    let mut alarms = Vec::new();
    if let Some(hold) = state.clock_hold() {
        let leader_name = hold
            .by
            .map_or("a leader".into(), |id| manager_name(state, id));
        alarms.push(alarm(
            "clock-held",
            hold.from_ms,
            format!(
                "the clock of {leader_name} jumped ahead by {}: lease, licence and reap decisions are held until `clock confirm` or `clock reset`",
                format_duration(hold.to_ms.saturating_sub(hold.from_ms))
            ),
        ));
    }
    for (id, ahead_ms) in state.skewed_clocks() {
        let direction = if *ahead_ms > 0 { "ahead of" } else { "behind" };
        alarms.push(alarm(
            "clock-off",
            time_ms,
            format!(
                "the clock of {} is {} {direction} the others': it cannot write as leader; check NTP",
                manager_name(state, *id),
                format_duration(ahead_ms.unsigned_abs())
            ),
        ));
    }
    let behind_ms = time_ms.saturating_sub(clock::now_ms());
    if behind_ms > MAX_CLOCK_LAG_MS {
        let me = &api.settings.name;
        alarms.push(alarm(
            "clock-behind",
            time_ms,
            format!(
                "the clock of {me} is {} behind the group's time: nothing expires while it leads; check NTP, or run `clock reset` if the group's time is wrong",
                format_duration(behind_ms)
            ),
        ));
    }
    alarms
}
