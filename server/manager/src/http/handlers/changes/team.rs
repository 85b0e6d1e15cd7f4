//! Handlers with which a team publishes its endpoints, and rolls them back.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ChangeEffect, ChangeKind, FleetName, Owner};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    ChangeQuery, RequestQueries, created,
    publications::find_publication,
    rollback::{UndoQuery, undo},
    state_after,
};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{
            configuration::{HttpPublishContext, check_document_size, to_api_report},
            staged::{
                judge::JudgeOptionsQuery,
                options::{self, RolloutOptionsQuery},
            },
            teams::TeamPath,
        },
        openapi::common,
        path::parse_fleet_name,
        problem::ApiError,
    },
    propose::CommittedWrite,
    publishing::{self, Draft, DraftBase, Receipt},
};

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct BaseQuery {
    /// The `base` of the endpoints that you have edited. If they have changed since, the response is 409
    base: Option<String>,
}

/// Queue a replacement of a team's endpoints
///
/// The body is `{"endpoints": [...]}`. Anything outside the team's grant gets 422, and so does a parameter that overrides the
/// fleet's policy or thresholds, except `now`. Follow the change to see its outcome.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/publications",
    operation_id = "publish_team",
    params(TeamPath, ChangeQuery, BaseQuery, RolloutOptionsQuery, JudgeOptionsQuery, common::Write),
    request_body(content = Object, description = "The team's endpoints"),
    responses((status = 201, body = api::PublicationReceipt), (status = 500)),
)]
pub async fn publish(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    queries: RequestQueries,
    Query(BaseQuery { base }): Query<BaseQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&path.fleet)?;
    let (caller, request) = queries.into_request(&api, caller, &fleet, Owner::Team(path.team))?;
    check_document_size(&api, &body)?;
    let draft = Draft {
        fleet,
        body,
        request,
        parent: None,
        base: base.map(DraftBase::Endpoints),
        allow_warnings: false,
    };
    let fingerprint = [
        caller.origin.request.as_bytes(),
        draft.request.message.as_bytes(),
        &options::fingerprint(&draft.request.options, &draft.request.judge),
        &draft.body,
    ];
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let receipt = publishing::publish(&context, &draft).await?;
    respond(&api, &headers, &draft.fleet, &draft.request.kind, receipt).await
}

/// Undo a team's last change at once
///
/// No other endpoint changes. If the change is pending, it ends, and `version` in the response is the serving one.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/teams/{team}/rollback",
    operation_id = "roll_back_team",
    params(TeamPath, UndoQuery, common::Write),
    responses((status = 201, body = api::PublicationReceipt), (status = 410), (status = 500)),
)]
pub async fn roll_back(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<TeamPath>,
    Query(query): Query<UndoQuery>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&path.fleet)?;
    let owner = Owner::Team(path.team);
    let receipt = undo(&api, &caller, &headers, &fleet, &owner, query).await?;
    respond(
        &api,
        &headers,
        &fleet,
        &ChangeKind::Undo(owner, None),
        receipt,
    )
    .await
}

async fn respond(
    api: &ApiContext,
    headers: &HeaderMap,
    fleet: &FleetName,
    kind: &ChangeKind,
    receipt: Receipt<CommittedWrite>,
) -> Result<Response, ApiError> {
    let state = state_after(api, headers, receipt.write.as_ref()).await?;
    let is_withdrawal = receipt.change.effect == ChangeEffect::Withdrawn;
    let mut id = receipt.change.change;
    // Clients wait for the outcome of the change in the response, and this content serves already.
    if is_withdrawal && !kind.is_rollback() {
        id = state
            .serving_change(fleet, kind.owner())
            .map(|serving| serving.id);
    }
    let mut publication = id
        .map(|id| find_publication(&state, fleet, id))
        .transpose()?;
    if let Some(withdrawn) = publication
        .as_mut()
        .filter(|_| is_withdrawal && kind.is_rollback())
    {
        withdrawn.version = receipt.change.version.map(|(number, _)| number);
    }
    let warnings = to_api_report(&receipt.warnings);
    let body = api::PublicationReceipt {
        publication,
        unchanged: receipt.change.effect != ChangeEffect::Created,
        warnings: warnings.findings,
        summary: warnings.summary,
    };
    Ok(created(receipt.write, body))
}
