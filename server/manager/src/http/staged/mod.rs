//! Staged rollouts: reading, beginning and steering them.

pub mod alarms;
pub mod checks;
pub mod how;
pub mod judge;
pub mod policy;
pub mod shown;

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    Command, CommandError, CommandOutput, FleetName, GatewayKind, RolloutAction, RolloutRetry,
    WatchTopic,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    Api,
    access::{Caller, Operator, Viewer},
    configuration::{ListQuery, existing, fleet_name},
    deadline::deadline,
    openapi::common,
    problem::Failure,
    read::{Read, answer, linearizable, view},
    tokens::parse,
    write::{self, Written},
};
use how::HowQuery;
use judge::JudgeQuery;

const TOPICS: [WatchTopic; 2] = [WatchTopic::Fleets, WatchTopic::Nodes];

/// Staged rollouts, newest first
///
/// The newest 50 are kept.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/rollouts",
    operation_id = "list_rollouts",
    params(common::Fleet, ListQuery, common::Limit, common::Read),
    responses((status = 200, body = api::RolloutList)),
    security(("bearer" = ["viewer"])),
)]
pub async fn list(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Path(fleet): Path<String>,
    Query(query): Query<ListQuery>,
    read: Read,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let view = view(&api, &read, &TOPICS).await?;
    existing(&view.state, &fleet)?;
    let (page, next_cursor) = query.page(view.state.rollouts(&fleet), |it| it.id);
    let rollouts = page.iter().map(|it| shown::summary(&view.state, it));
    let body = api::RolloutList {
        rollouts: rollouts.collect(),
        next_cursor,
    };
    Ok(answer(&view, body))
}

/// One staged rollout with its batches and comparisons
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/rollouts/{rollout}",
    operation_id = "show_staged_rollout",
    params(common::Fleet, ("rollout" = u64, Path, example = 1), common::Read),
    responses((status = 200, body = api::StagedRollout)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Path((fleet, id)): Path<(String, u64)>,
    read: Read,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let view = view(&api, &read, &TOPICS).await?;
    existing(&view.state, &fleet)?;
    let rollout = view.state.rollout(&fleet, id);
    let rollout = rollout.ok_or(CommandError::NoSuchRollout(id))?;
    Ok(answer(&view, shown::whole(&view.state, rollout)))
}

/// Restart all gateways of a fleet, or change them to the other engine
///
/// Follows the fleet's policy; without one, one node goes at a time. Needs feature level 11.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollouts",
    operation_id = "begin_rollout",
    params(common::Fleet, HowQuery, JudgeQuery, common::Write),
    request_body(content = api::RolloutRequest),
    responses((status = 201, body = api::RolloutSummary)),
    security(("bearer" = ["operator"])),
)]
pub async fn begin(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    Query(how): Query<HowQuery>,
    Query(options): Query<JudgeQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let (fleet, how) = (fleet_name(&fleet)?, how.read(&caller)?);
    let asked: api::RolloutRequest =
        parse(&body, "{} or {\"gateway\": \"krakend\" | \"embedded\"}")?;
    let options = options.read()?;
    let special = how::in_request(&how, &options);
    let request: [&[u8]; 4] = [b"POST rollout", fleet.as_str().as_bytes(), &body, &special];
    let command = Command::BeginRollout {
        fleet: fleet.clone(),
        gateway: asked.gateway.map(|kind| match kind {
            api::GatewayKind::Krakend => GatewayKind::Krakend,
            api::GatewayKind::Embedded => GatewayKind::Embedded,
        }),
        options: Box::new(how),
        by: caller.name.clone(),
    };
    let command = command.with_judge_options(options);
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    told(&api, &headers, &fleet, &written, StatusCode::CREATED).await
}

/// Who asks.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct Attended {
    /// A person asks, whom a freeze does not stop. A browser's session always counts as one
    attended: Option<bool>,
}

impl Attended {
    pub fn by(&self, caller: &Caller) -> bool {
        caller.origin.web || self.attended.unwrap_or(false)
    }
}

/// Query of a retry.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct AcceptQuery {
    /// The finding that stopped the rollout does not stop its retry
    accept: Option<bool>,
}

/// Pause, resume, approve, abort or retry a rollout
///
/// Its `actions` say what is possible; anything else gets 409 `rollout-state`. A retry that begins a new rollout answers with that one.
/// Only a retry takes the parameters of a rollout, which override those of the failed one and need feature level 12.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollouts/{rollout}/{action}",
    operation_id = "steer_rollout",
    params(
        common::Fleet,
        ("rollout" = u64, Path, example = 1),
        ("action" = inline(api::RolloutAction), Path, example = "pause"),
        HowQuery,
        JudgeQuery,
        AcceptQuery,
        common::Write,
    ),
    responses((status = 200, body = api::RolloutSummary)),
    security(("bearer" = ["operator"])),
)]
pub async fn steer(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path((fleet, id, verb)): Path<(String, u64, String)>,
    Query(how): Query<HowQuery>,
    Query(options): Query<JudgeQuery>,
    Query(accept): Query<AcceptQuery>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let action = RolloutAction::ALL.into_iter().find(|it| it.verb() == verb);
    let action = action.ok_or_else(|| {
        Failure::not_found("a rollout's actions are pause, resume, approve, abort and retry")
    })?;
    let (how, options) = (how.read(&caller)?, options.read()?);
    let accept = accept.accept.unwrap_or(false);
    let mut special = how::in_request(&how, &options);
    special.extend(accept.then_some(1));
    let command = if special.is_empty() {
        Command::SteerRollout {
            fleet: fleet.clone(),
            id,
            action,
            by: caller.name.clone(),
            attended: how.attended,
        }
    } else if action == RolloutAction::Retry {
        let retry = RolloutRetry {
            fleet: fleet.clone(),
            id,
            options: how,
            accept,
            by: caller.name.clone(),
        };
        Command::RetryRollout(Box::new(retry)).with_judge_options(options)
    } else {
        return Err(how::bad_policy(
            "only a retry takes the parameters of a rollout",
        ));
    };
    let id = id.to_be_bytes();
    let mut request = vec![
        &b"POST steer"[..],
        fleet.as_str().as_bytes(),
        &id,
        verb.as_bytes(),
    ];
    request.extend((!special.is_empty()).then_some(&special[..]));
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    told(&api, &headers, &fleet, &written, StatusCode::OK).await
}

/// The rollout that a write names, as it is after that write.
async fn told(
    api: &Api,
    headers: &HeaderMap,
    fleet: &FleetName,
    written: &Written,
    status: StatusCode,
) -> Result<Response, Failure> {
    let CommandOutput::Rollout { id } = written.applied else {
        let text = "unexpected result of a rollout's command";
        return Err(Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            text,
        ));
    };
    let state = linearizable(api, deadline(headers)?).await?.state;
    let rollout = state.rollout(fleet, id);
    let rollout = rollout.ok_or(CommandError::NoSuchRollout(id))?;
    Ok(written.label((status, Json(shown::summary(&state, rollout))).into_response()))
}
