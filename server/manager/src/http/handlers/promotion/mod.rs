//! Handlers that promote the source which one fleet serves to another.

pub mod overview;
pub mod rule;
pub mod variables;

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ChangeEffect, ClusterState, Command, CommandError, Digest, FleetName, Owner, PromotionCommand,
    UnprovenSource,
};
use sha2::Digest as _;

use super::{
    changes::{ChangeQuery, RequestQueries, created, find_change, state_after},
    configuration::{HttpPublishContext, check_document_size, to_api_prediction, to_api_report},
    difference::DiffRequest,
    staged::{
        judge::JudgeOptionsQuery,
        options::{self, RolloutOptionsQuery},
    },
};
use crate::{
    document::compress,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json_object,
        middleware::deadline::request_deadline,
        openapi::common,
        path::{FleetPath, parse_fleet_name},
        problem::ApiError,
        read::linearizable,
        server::workers::run_blocking,
    },
    publishing::{self, FleetComposer, PromotedDraft, Promotion, PromotionError, TeamDraft},
};

const BODY_SHAPE: &str = "{\"from\": fleet, \"team\"?, \"source_digest\"?, \"variables\"?}";

impl From<PromotionError> for ApiError {
    fn from(error: PromotionError) -> Self {
        let kind = match error {
            PromotionError::Compose(error) => return error.into(),
            PromotionError::Rejected(error) => return error.into(),
            PromotionError::OtherCommit { .. } | PromotionError::OtherSource(_) => "other-source",
            PromotionError::RolledBack { .. }
            | PromotionError::SourceRolledBack(_)
            | PromotionError::NotServed { .. } => "unproven-source",
            _ => "not-promotable",
        };
        Self::new(StatusCode::CONFLICT, kind, error.to_string())
    }
}

/// Returns the promotion, and the caller with the grants that admit it.
fn read_promotion(
    api: &ApiContext,
    caller: ApiCaller,
    fleet: FleetName,
    queries: RequestQueries,
    body: &[u8],
) -> Result<(ApiCaller, Promotion), ApiError> {
    let body: api::PromotionRequest = parse_json_object(body, BODY_SHAPE)?;
    let from = parse_fleet_name(&body.from)?;
    let (caller, request) = queries.into_request(api, caller, &fleet, body.team.clone().into())?;
    caller.require_source_access(&from, body.team.as_deref())?;
    let expected_source = body.source_digest.as_deref().map(str::parse::<Digest>);
    let expected_source = expected_source
        .transpose()
        .map_err(|error| ApiError::bad_request("bad-id", format!("`source_digest`: {error}")))?;
    let promotion = Promotion {
        from,
        fleet,
        request,
        expected_source,
        allow_warnings: body.allow_warnings,
        values: variables::parse(body.variables)?.0,
    };
    Ok((caller, promotion))
}

/// Makes the draft, and stores its files in the target. They have no effect until a change uses them.
async fn prepare(
    api: &ApiContext,
    headers: &HeaderMap,
    promotion: Promotion,
) -> Result<(ClusterState, PromotedDraft), ApiError> {
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let from = promotion.from.clone();
    let promoted = run_blocking(move || promotion.to_draft(&state)).await??;
    check_document_size(api, &promoted.draft.body)?;
    let fleet = &promoted.draft.fleet;
    let mut commands = Vec::new();
    if !promoted.copied_files.is_empty() {
        let files = promoted.copied_files.clone();
        commands.push(PromotionCommand::CopyFiles { from, files }.in_fleet(fleet));
    }
    if let Some(content) = &promoted.new_file {
        commands.push(Command::StoreFile {
            fleet: fleet.clone(),
            sha256: Digest(sha2::Sha256::digest(content).into()),
            body: compress(content)?.into(),
            upload: None,
        });
    }
    for command in commands {
        api.group
            .propose(command, request_deadline(headers)?)
            .await?;
    }
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    Ok((state, promoted))
}

/// Submit the source that another fleet serves
///
/// It gets this fleet's variables, and is then an ordinary publication of its owner. The caller must also have the permission
/// `inspect` for that owner in `from`. `commit` names the commit that you expect `from` to serve.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/promotions",
    operation_id = "promote_source",
    params(common::Fleet, ChangeQuery, RolloutOptionsQuery, JudgeOptionsQuery, common::Write),
    request_body(content = api::PromotionRequest),
    responses((status = 201, body = api::PromotionReceipt), (status = 410), (status = 500)),
)]
pub async fn promote(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    queries: RequestQueries,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (caller, promotion) = read_promotion(&api, caller, fleet.clone(), queries, &body)?;
    let request = promotion.request.clone();
    let fingerprint = [
        caller.origin.request.as_bytes(),
        request.message.as_bytes(),
        &options::fingerprint(&request.options, &request.judge),
        &body,
    ];
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let receipt = match Box::pin(prepare(&api, &headers, promotion)).await {
        Ok((_, promoted)) => {
            let mut receipt = Box::pin(publishing::publish(&context, &promoted.draft)).await?;
            receipt.warnings.prepend(promoted.warnings);
            receipt
        }
        // The origin may have moved on since the first attempt of a retried request.
        Err(error) => publishing::previous_receipt(&context).await?.ok_or(error)?,
    };
    let state = state_after(&api, &headers, receipt.write.as_ref()).await?;
    let id = match receipt.change.effect {
        ChangeEffect::Withdrawn => state
            .serving_change(&fleet, request.kind.owner())
            .map(|serving| serving.id),
        _ => receipt.change.change,
    };
    let warnings = to_api_report(&receipt.warnings);
    let body = api::PromotionReceipt {
        change: id.and_then(|id| find_change(&state, &fleet, id).ok()),
        unchanged: receipt.change.effect != ChangeEffect::Created,
        warnings: warnings.findings,
        summary: warnings.summary,
    };
    Ok(created(receipt.write, body))
}

/// Preview a promotion
///
/// Takes the parameters of a promotion, and decides as that would. Nothing is published.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/promotion-preview",
    operation_id = "preview_promotion",
    params(common::Fleet, ChangeQuery, RolloutOptionsQuery, JudgeOptionsQuery, common::Timeout),
    request_body(content = api::PromotionRequest),
    responses((status = 200, body = api::PromotionPreview), (status = 409), (status = 410), (status = 500), (status = 504)),
)]
pub async fn preview(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    queries: RequestQueries,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (caller, promotion) = read_promotion(&api, caller, fleet.clone(), queries, &body)?;
    let (state, promoted) = Box::pin(prepare(&api, &headers, promotion)).await?;
    let draft = promoted.draft;
    let context = HttpPublishContext::new(&api, &caller, &headers);
    let mut prediction = Box::pin(publishing::check(
        &context,
        &draft,
        caller.may_see_clients(&fleet),
    ))
    .await?;
    prediction.warnings.prepend(promoted.warnings);
    let composer = FleetComposer::new(&state, &fleet);
    let serving = composer.serving_version();
    let comparison = DiffRequest::for_review(&api, &caller, &composer, serving, None);
    let diff = match draft.request.kind.owner().clone() {
        Owner::Team(team) => {
            let own = TeamDraft::read(&context, &composer, &team, &draft.body).await?;
            run_blocking(move || comparison.compare_team(&team, own.endpoints)).await??
        }
        Owner::Platform => run_blocking(move || comparison.compare_platform(&draft.body)).await??,
    };
    let ready_in_s = match &prediction.decision {
        Err(CommandError::UnprovenSource {
            reason: UnprovenSource::TooSoon { remaining_ms, .. },
            ..
        }) => Some(remaining_ms / 1_000),
        _ => None,
    };
    let warnings = to_api_report(&prediction.warnings);
    let body = api::PromotionPreview {
        source_digest: draft
            .request
            .digests
            .source
            .map(|digest| digest.to_string()),
        commit: draft.request.commit.map(|commit| commit.id),
        prediction: to_api_prediction(&prediction),
        ready_in_s,
        diff,
        warnings: warnings.findings,
        summary: warnings.summary,
    };
    Ok(Json(body).into_response())
}
