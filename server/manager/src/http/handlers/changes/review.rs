//! The review of a change: what it changes, and which traffic that affects.

use std::sync::Arc;

use axum::{
    extract::{Path, Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Change, Owner};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{ChangePath, find_change};
use crate::{
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        handlers::{difference::DiffRequest, teams::TOPICS},
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
    },
    publishing::{FleetComposer, pending_endpoints},
};

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ReviewQuery {
    /// The lines around each change in the unified diff; defaults to all
    #[param(maximum = 1000)]
    context: Option<u16>,
}

/// Review a change
///
/// Has the whole diff, each endpoint's protection, and the requests of the endpoints that it removes.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/changes/{change}/review",
    operation_id = "review_change",
    params(ChangePath, ReviewQuery, common::Read),
    responses((status = 200, body = api::ChangeReview), (status = 409), (status = 413), (status = 500)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(path): Path<ChangePath>,
    Query(ReviewQuery { context }): Query<ReviewQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let (fleet, id) = path.parse()?;
    let view = read_state(&api, &read, &TOPICS).await?;
    let change = view.state.change(&fleet, id)?;
    let composer = FleetComposer::new(&view.state, &fleet);
    let diff = compare(
        &api,
        &caller,
        composer,
        change.clone(),
        context.map(usize::from),
    )
    .await?;
    let approver = view.state.submitter(&fleet, Some(caller.id), None);
    let approval = view.state.ensure_may_approve(&fleet, change, &approver);
    let change = find_change(&view.state, &fleet, id)?;
    Ok(json_response(
        &view,
        api::ChangeReview {
            change,
            diff,
            approval_refusal: approval.err().map(|refusal| refusal.to_string()),
        },
    ))
}

/// Compares a pending change with what serves, and any other with what its version has replaced.
pub(super) async fn compare(
    api: &ApiContext,
    caller: &ApiCaller,
    composer: FleetComposer,
    change: Arc<Change>,
    context: Option<usize>,
) -> Result<Option<api::ConfigurationDiff>, ApiError> {
    let FleetComposer { state, fleet } = &composer;
    let is_pending = change.status.is_pending();
    let has_document = |number| {
        state
            .version(fleet, number)
            .is_some_and(|version| version.has_document())
    };
    let (from, to) = match change.version {
        _ if !change.rules().has_content => return Ok(None),
        _ if is_pending => (composer.serving_version(), None),
        Some(number) => (state.replaced_version(fleet, number), Some(number)),
        None => return Ok(None),
    };
    if (from > 0 && !has_document(from)) || to.is_some_and(|number| !has_document(number)) {
        return Ok(None);
    }
    let mut request = DiffRequest::for_review(api, caller, &composer, from, to);
    request.context = context;
    let compare = move || match (change.owner(), to) {
        (Owner::Team(team), None) => request.compare_team(team, pending_endpoints(&change)?),
        (Owner::Team(team), Some(number)) => {
            request.compare_team(team, composer.endpoints_in(number, team)?)
        }
        (Owner::Platform, None) => request.compare(&composer.document_of(&change)?),
        (Owner::Platform, Some(number)) => request.compare(&request.load(number)?),
    };
    Ok(Some(run_blocking(compare).await??))
}
