//! Handlers for the group's time: the managers' clock offsets, and the operator's confirmation or reset after a clock jump.

use std::sync::Arc;

use axum::{
    Json,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, CommandOutput, ManagerId, WatchTopic};
use krakend_raft::StateView;

use crate::peer_status::{PeerStatus, fetch_peer_status};
use crate::{
    alarm_rules::clock_problems::manager_name,
    clock::rfc3339,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        write,
    },
};

/// Get the group's time, any unconfirmed clock jump, and the skew between the managers' clocks
#[utoipa::path(
    get,
    path = "/v1/clock",
    operation_id = "get_clock",
    params(common::Read),
    responses((status = 200, body = api::Clock)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let topics = [WatchTopic::Clock, WatchTopic::Managers];
    let view = read_state(&api, &read, &topics).await?;
    let body = clock_status(&api, &view, &fetch_peer_status(&api.group).await);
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

/// Accept a forward clock jump as the group's time
#[utoipa::path(
    post,
    path = "/v1/clock/confirm",
    operation_id = "post_clock_confirm",
    params(common::Write),
    responses((status = 200, body = api::ClockSet)),
)]
pub async fn confirm(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let by = caller.name.clone();
    let command = Command::ConfirmClock { by };
    propose_clock_change(&api, &caller, &headers, b"POST clock confirm", command).await
}

/// Set the group's time to the leader's clock, even if that is earlier
#[utoipa::path(
    post,
    path = "/v1/clock/reset",
    operation_id = "post_clock_reset",
    params(common::Write),
    responses((status = 200, body = api::ClockSet)),
)]
pub async fn reset(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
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
