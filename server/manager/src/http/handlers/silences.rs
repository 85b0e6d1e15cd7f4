//! Handlers for the silences that match labels.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_alerting::matches_incident;
use krakend_api as api;
use krakend_domain::{
    AlertingCommand, ClusterState, Command, FleetName, LabelMatchers, LabelSilence, WatchTopic,
};

use super::incidents::{parse_time, silence_duration_ms};
use crate::{
    clock::{group_time_ms, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json_object,
        openapi::common,
        page::IdCursorQuery,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
    incidents::labels::{ensure_known, parse_matchers},
    publishing::require_fleet,
};

const MAX_COMMENT_CHARS: usize = 500;

fn bad_silence(detail: impl Into<String>) -> ApiError {
    ApiError::new(StatusCode::UNPROCESSABLE_ENTITY, "bad-silence", detail)
}

fn is_visible(caller: &ApiCaller, silence: &LabelSilence) -> bool {
    caller.sees(silence.matchers.fleet().as_ref().map(FleetName::as_str))
}

/// A silence must name the caller's fleet and team, or it could mute another's pager.
fn require_own_labels(caller: &ApiCaller, matchers: &LabelMatchers) -> Result<(), ApiError> {
    let fleet = matchers.fleet();
    let checked = caller
        .require_in_scope(fleet.as_ref())
        .and_then(|()| caller.require_owner(fleet.as_ref(), matchers.team()));
    checked.map_err(|mut error| {
        error.0.detail += ". A silence names them with the labels `fleet` and `team`";
        error
    })
}

fn to_api(state: &ClusterState, id: u64, silence: &LabelSilence) -> api::Silence {
    let matching = state
        .open_incidents()
        .filter(|incident| matches_incident(state, &silence.matchers, incident));
    api::Silence {
        id,
        labels: silence.matchers.0.clone(),
        starts_at: rfc3339(silence.starts_ms),
        ends_at: rfc3339(silence.ends_ms),
        created_by: silence.by.clone(),
        comment: silence.comment.clone(),
        matching_incidents: matching.count() as u32,
    }
}

/// List the silences that are in force or planned
#[utoipa::path(
    get,
    path = "/v1/silences",
    operation_id = "list_silences",
    params(
        ("cursor" = Option<u64>, Query, description = "`next_cursor` of the page before"),
        common::LongLimit,
        common::Read,
    ),
    responses((status = 200, body = api::SilenceList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<IdCursorQuery<u64>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Incidents]).await?;
    let now = group_time_ms(&view.state);
    let current = view
        .state
        .label_silences()
        .filter(|(_, silence)| silence.ends_ms > now && is_visible(&caller, silence));
    let (page, next_cursor) = query.page(current, |(id, _)| **id);
    let silences = page
        .into_iter()
        .map(|(id, silence)| to_api(&view.state, *id, silence))
        .collect();
    Ok(json_response(
        &view,
        api::SilenceList {
            silences,
            next_cursor,
        },
    ))
}

/// Silence the incidents with some labels, now or in a planned period
///
/// They are still opened and listed, but not notified. A silence of a `cause` replaces the one with the same labels, and those of
/// the incidents that it covers.
#[utoipa::path(
    post,
    path = "/v1/silences",
    operation_id = "add_silence",
    params(common::Write),
    request_body(content = api::NewSilence),
    responses((status = 201, body = api::Silence), (status = 404)),
)]
pub async fn add(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    let request: api::NewSilence = parse_json_object(
        &body,
        "{\"labels\", \"duration_s\", \"starts_at\"?, \"comment\"?}",
    )?;
    let matchers =
        parse_matchers(request.labels).map_err(|error| bad_silence(error.to_string()))?;
    let fleet = matchers.fleet();
    require_own_labels(&write.caller, &matchers)?;
    if matchers.0.is_empty() {
        return Err(bad_silence(
            "a silence needs at least one label, such as `host` or `fleet`",
        ));
    }
    if request.comment.chars().count() > MAX_COMMENT_CHARS {
        return Err(bad_silence(format!(
            "a comment has at most {MAX_COMMENT_CHARS} characters"
        )));
    }
    let state = write.view().await?.state;
    if let Some(fleet) = &fleet {
        require_fleet(&state, fleet)?;
    }
    ensure_known(&state, &matchers).map_err(|error| bad_silence(error.to_string()))?;
    let now = group_time_ms(&state);
    let starts_ms = parse_time("starts_at", request.starts_at.as_deref())?.unwrap_or(now);
    let ends_ms = starts_ms.saturating_add(silence_duration_ms(request.duration_s)?);
    if ends_ms <= now {
        return Err(bad_silence(format!(
            "the silence would have ended at {}, and it is {} now",
            rfc3339(ends_ms),
            rfc3339(now)
        )));
    }
    let silence = LabelSilence {
        matchers,
        starts_ms: starts_ms.max(now),
        ends_ms,
        by: write.author(),
        comment: request.comment,
    };
    let command = Command::Alerting(Box::new(AlertingCommand::AddSilence(silence)));
    let written = write.propose(&[b"POST silence", &body], command).await?;
    let state = write.view().await?.state;
    let id = written.index;
    let body = to_api(&state, id, state.label_silence(id)?);
    Ok(written.with_headers((StatusCode::CREATED, Json(body)).into_response()))
}

/// End a silence, or cancel a planned one
#[utoipa::path(
    delete,
    path = "/v1/silences/{silence}",
    operation_id = "end_silence",
    params(("silence" = u64, Path, example = 1), common::Write),
    responses((status = 204, description = "The silence has ended")),
)]
pub async fn end(Path(id): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let detail = || format!("the silence is {id:?}: expected its number");
    let id: u64 = id
        .parse()
        .map_err(|_| ApiError::bad_request("bad-id", detail()))?;
    let state = write.view().await?.state;
    // A silence's labels never change, so this check cannot be outdated. The request for one that is
    // gone may be a retry.
    let matchers = state
        .label_silence(id)
        .map(|silence| silence.matchers.clone());
    require_own_labels(&write.caller, &matchers.unwrap_or_default())?;
    let command = Command::Alerting(Box::new(AlertingCommand::EndSilence { id }));
    let written = write
        .propose(&[b"DELETE silence", &id.to_be_bytes()], command)
        .await?;
    Ok(written.no_content())
}
