//! Handlers that list, show, start and control staged rollouts.

pub mod checks;
pub mod declarations;
pub mod enforcement;
pub mod judge;
pub mod options;
pub mod policy;
pub mod rollout_view;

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
    Command, CommandError, CommandOutput, FleetName, RolloutAction, RolloutRetry, WatchTopic,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::configuration::{HistoryPageQuery, HttpPublishContext};
use crate::{
    clock::now_ms,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        path::{FleetItemPath, FleetPath, parse_fleet_name},
        problem::ApiError,
        read::{ReadOptions, json_response, linearizable, read_state},
        resource::WriteRequest,
        to_api,
        write::{self, CommittedWrite},
    },
    publishing::{admit_change_to_krakend, require_fleet},
};
use judge::JudgeOptionsQuery;
use options::RolloutOptionsQuery;

const TOPICS: [WatchTopic; 2] = [WatchTopic::Fleets, WatchTopic::Nodes];

/// List staged rollouts, newest first
///
/// The newest 50 are retained.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/rollouts",
    operation_id = "list_rollouts",
    params(common::Fleet, HistoryPageQuery, common::Limit, common::Read),
    responses((status = 200, body = api::RolloutList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<HistoryPageQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&view.state, &fleet)?;
    let (page, next_cursor) = query.page(view.state.rollouts(&fleet), |it| it.id);
    let rollouts = page.iter().map(|it| rollout_view::summary(&view.state, it));
    let body = api::RolloutList {
        rollouts: rollouts.collect(),
        next_cursor,
    };
    Ok(json_response(&view, body))
}

/// Get a staged rollout with its batches and comparisons
///
/// If its change has gone on in a later rollout, the response describes that one.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/rollouts/{rollout}",
    operation_id = "show_staged_rollout",
    params(common::Fleet, ("rollout" = u64, Path, example = 1), common::Read),
    responses((status = 200, body = api::StagedRollout)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, id): FleetItemPath<u64>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&view.state, &fleet)?;
    let rollout = view.state.continued_rollout(&fleet, id)?;
    Ok(json_response(
        &view,
        rollout_view::full_view(&view.state, rollout),
    ))
}

/// Restart all gateways of a fleet, or switch them to the other engine
///
/// Follows the fleet's policy. Without one of its own, it updates one node at a time. A switch to KrakenD gets 409
/// `undeclared-loss` unless `expect` covers the protections that KrakenD CE ignores.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollouts",
    operation_id = "begin_rollout",
    params(common::Fleet, RolloutOptionsQuery, JudgeOptionsQuery, common::Write),
    request_body(content = api::RolloutRequest),
    responses((status = 201, body = api::RolloutSummary)),
)]
pub async fn begin(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(rollout_options): Query<RolloutOptionsQuery>,
    Query(judge_options): Query<JudgeOptionsQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let caller = caller.with_override(rollout_options.override_reason.as_deref())?;
    let (fleet, rollout_options) = (fleet.clone(), rollout_options.into_options(&caller)?);
    let params: api::RolloutRequest =
        parse_json(&body, "{} or {\"gateway\": \"krakend\" | \"embedded\"}")?;
    let judge_options = judge_options.into_options()?;
    if params.gateway == Some(api::GatewayKind::Krakend) {
        let context = HttpPublishContext::new(&api, &caller, &headers);
        admit_change_to_krakend(&context, &fleet, &rollout_options, &judge_options).await?;
    }
    let options_fingerprint = options::fingerprint(&rollout_options, &judge_options);
    let fingerprint: [&[u8]; 4] = [
        b"POST rollout",
        fleet.as_str().as_bytes(),
        &body,
        &options_fingerprint,
    ];
    let command = Command::BeginRollout {
        fleet: fleet.clone(),
        gateway: params.gateway.map(to_api::gateway_from_api),
        options: Box::new(rollout_options),
        by: caller.name.clone(),
    };
    let command = command.with_judge_options(judge_options);
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    rollout_response(&api, &headers, &fleet, &written, StatusCode::CREATED).await
}

/// Query parameters for retrying a rollout.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RetryRolloutQuery {
    /// Accept the finding that stopped the rollout, so that it does not stop the retry
    accept: Option<bool>,
}

/// Pause, resume, approve, abort or retry a rollout
///
/// The rollout's `actions` field lists the allowed actions; any other returns 409 `rollout-state`. If a retry starts a new rollout,
/// the response describes the new one. Only a retry accepts rollout parameters, which override those of the failed rollout and need
/// feature level 12. The grant `publish` allows only `pause` and `abort`; `approve` has an operation of its own.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollouts/{rollout}/{action}",
    operation_id = "steer_rollout",
    params(
        common::Fleet,
        ("rollout" = u64, Path, example = 1),
        ("action" = inline(api::RolloutAction), Path, example = "pause"),
        RolloutOptionsQuery,
        JudgeOptionsQuery,
        RetryRolloutQuery,
        common::Write,
    ),
    responses((status = 200, body = api::RolloutSummary)),
)]
pub async fn apply_rollout_action(
    Path((fleet, id, verb)): Path<(String, u64, String)>,
    queries: ActionQueries,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let action = RolloutAction::ALL
        .into_iter()
        .find(|action| action.verb() == verb);
    let action = action.ok_or_else(|| {
        ApiError::not_found("a rollout's actions are pause, resume, approve, abort and retry")
    })?;
    // A pipeline may stop a rollout, but only an operator lets one go on.
    if !matches!(action, RolloutAction::Pause | RolloutAction::Abort) {
        write.caller.require(Permission::Operate)?;
    }
    steer(write, fleet, id, action, queries).await
}

/// Approve a rollout that waits for a person
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollouts/{rollout}/approve",
    operation_id = "approve_rollout",
    params(common::Fleet, ("rollout" = u64, Path, example = 1), RolloutOptionsQuery, JudgeOptionsQuery, RetryRolloutQuery, common::Write),
    responses((status = 200, body = api::RolloutSummary)),
)]
pub async fn approve(
    FleetItemPath(fleet, id): FleetItemPath<u64>,
    queries: ActionQueries,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    steer(write, fleet, id, RolloutAction::Approve, queries).await
}

type ActionQueries = (
    Query<RolloutOptionsQuery>,
    Query<JudgeOptionsQuery>,
    Query<RetryRolloutQuery>,
);

async fn steer(
    write: WriteRequest,
    fleet: FleetName,
    id: u64,
    action: RolloutAction,
    queries: ActionQueries,
) -> Result<Response, ApiError> {
    let WriteRequest {
        api,
        caller,
        headers,
        ..
    } = write;
    let (Query(rollout_options), Query(judge_options), Query(accept)) = queries;
    let caller = caller.with_override(rollout_options.override_reason.as_deref())?;
    let (rollout_options, judge_options) = (
        rollout_options.into_options(&caller)?,
        judge_options.into_options()?,
    );
    let accept = accept.accept.unwrap_or(false);
    let mut options_fingerprint = options::fingerprint(&rollout_options, &judge_options);
    options_fingerprint.extend(accept.then_some(1));
    let command = if options_fingerprint.is_empty() {
        Command::SteerRollout {
            fleet: fleet.clone(),
            id,
            action,
            by: caller.name.clone(),
            attended: rollout_options.attended,
        }
    } else if action == RolloutAction::Retry {
        let retry = RolloutRetry {
            fleet: fleet.clone(),
            id,
            options: rollout_options,
            accept,
            by: caller.name.clone(),
        };
        Command::RetryRollout(Box::new(retry)).with_judge_options(judge_options)
    } else {
        return Err(options::bad_policy(
            "only a retry takes the parameters of a rollout",
        ));
    };
    if action == RolloutAction::Approve {
        require_current_judgement(&api, &headers, &fleet, id).await?;
    }
    let id = id.to_be_bytes();
    let mut fingerprint = vec![
        &b"POST steer"[..],
        fleet.as_str().as_bytes(),
        &id,
        action.verb().as_bytes(),
    ];
    fingerprint.extend((!options_fingerprint.is_empty()).then_some(&options_fingerprint[..]));
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    rollout_response(&api, &headers, &fleet, &written, StatusCode::OK).await
}

/// Rejects an approval that would rest on a comparison from before the latest election.
async fn require_current_judgement(
    api: &ApiContext,
    headers: &HeaderMap,
    fleet: &FleetName,
    id: u64,
) -> Result<(), ApiError> {
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let term = api.group.leadership().borrow().term;
    let is_unjudged = state.continued_rollout(fleet, id).is_ok_and(|it| {
        it.allows(RolloutAction::Approve) && state.is_unjudged_since_election(it, term, now_ms())
    });
    if is_unjudged {
        let text = "the leader has changed, and has not judged the switched nodes yet: approve again in 20 seconds";
        return Err(ApiError::new(StatusCode::CONFLICT, "not-judged-yet", text));
    }
    Ok(())
}

/// Responds with the summary of the rollout that a write affected, read after that write.
async fn rollout_response(
    api: &ApiContext,
    headers: &HeaderMap,
    fleet: &FleetName,
    written: &CommittedWrite,
    status: StatusCode,
) -> Result<Response, ApiError> {
    let CommandOutput::Rollout { id } = written.output else {
        let text = "unexpected result of a rollout's command";
        return Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            text,
        ));
    };
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let rollout = state.rollout(fleet, id);
    let rollout = rollout.ok_or(CommandError::NoSuchRollout(id))?;
    Ok(
        written
            .with_headers((status, Json(rollout_view::summary(&state, rollout))).into_response()),
    )
}
