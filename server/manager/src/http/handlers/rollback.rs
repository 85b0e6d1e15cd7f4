//! The handler that publishes an old version's content again.

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Digest, FleetName, JudgeOptions, RolloutOptions, VersionPublication};
use krakend_gateway::{ConfigReport, Finding, FindingSeverity};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    configuration::{self, HttpPublishContext, parse_fleet_name},
    difference::version,
    tokens::parse_json,
};
use crate::{
    bundled_certificates::warn_of_invalid_certificates,
    clock,
    document::raw_document,
    http::{
        ApiContext, auth::caller::ApiCaller, middleware::deadline::request_deadline,
        openapi::common, problem::ApiError, read::linearizable, server::workers::run_blocking,
    },
    propose::Precondition,
    publishing::{self, FleetComposer, ValidatedPublication, validate_document},
};

/// Query parameters for rolling back.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RollbackQuery {
    /// Marks the request as made interactively by a user, so that a freeze does not block it. Always true for a browser session
    attended: Option<bool>,
    /// An admin's reason for overriding the fleet's enforced policy
    #[param(min_length = 1, max_length = 120)]
    #[serde(rename = "override")]
    override_reason: Option<String>,
}

/// Publish an old version's content as the next version
///
/// Returns 409 `already-newest` if there is nothing to roll back, 409 `stale-parent` if `If-Match` or `parent` is given and is not
/// the newest version, and 422 if the content does not pass the current checks. A version that was completed is sent to all nodes
/// at once, regardless of any policy, freeze or rollout. Under an enforced policy that holds only for the previous version.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/rollback",
    operation_id = "rollback",
    params(common::Fleet, RollbackQuery, common::IfMatch, common::Write),
    request_body(content = api::RollbackRequest),
    responses((status = 201, body = api::Published, description = "Published"), (status = 410), (status = 500)),
)]
pub async fn rollback(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    Query(query): Query<RollbackQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let params: api::RollbackRequest =
        parse_json(&body, "{\"to\": number, \"message\"?, \"parent\"?}")?;
    configuration::check_message_length(&params.message)?;
    let fingerprint: [&[u8]; 3] = [b"POST rollback", fleet.as_str().as_bytes(), &body];
    let caller = caller
        .with_action("rollback")
        .with_override(query.override_reason.as_deref())?;
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let attempt = || async {
        match prepare_rollback(&api, &fleet, &headers, &caller, &params).await {
            Ok(mut prepared) => {
                prepared.submission.rollout_options.attended = caller.is_attended(query.attended);
                publishing::submit(&context, prepared.submission, prepared.warnings).await
            }
            Err(error) => publishing::replay_or_fail(&context, error.into()).await,
        }
    };
    let result = publishing::repeat_if_stale(attempt).await;
    configuration::publication_response(&api, fleet, result).await
}

struct PreparedRollback {
    submission: ValidatedPublication,
    warnings: ConfigReport,
}

async fn prepare_rollback(
    api: &ApiContext,
    fleet: &FleetName,
    headers: &HeaderMap,
    caller: &ApiCaller,
    params: &api::RollbackRequest,
) -> Result<PreparedRollback, ApiError> {
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let old = version(&state, fleet, params.to)?;
    let newest = state.newest_version(fleet).map(AsRef::as_ref);
    let parent = expected_parent(headers, params)?.or(newest.map(|it| it.digest));
    if newest.is_some_and(|it| it.number == old.number) {
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            "already-newest",
            format!(
                "version {} is the newest of fleet {fleet}: there is nothing to roll back",
                old.number
            ),
        ));
    }
    // Validate the old version again, because the fleet's gateways may have changed or the checks become stricter. The exception
    // is the version that a staged rollout started from: rolling back to it is always allowed.
    let (mut warnings, digest) = if state.rollback_target(fleet) == Some(old.number) {
        (ConfigReport::default(), old.digest)
    } else {
        let context = HttpPublishContext::new(api, caller, headers);
        validate_document(&context, fleet, &raw_document(old)?).await?
    };
    if state.files_of(fleet, old.number).is_some() {
        warn_of_invalid_certificates(
            &mut warnings,
            &state,
            fleet,
            &raw_document(old)?,
            clock::now_ms(),
        );
    }
    if state.has_teams(fleet) {
        let composer = FleetComposer::new(&state, fleet);
        let number = old.number;
        warnings.prepend(run_blocking(move || team_warnings(&composer, number)).await?);
    }
    let publication = VersionPublication {
        fleet: fleet.clone(),
        parent,
        digest,
        body: old.body.clone(),
        size_bytes: old.size_bytes,
        author: caller.name.clone(),
        message: match params.message.as_str() {
            "" => format!("Roll back to v{}", params.to),
            message => message.into(),
        },
    };
    let submission = ValidatedPublication {
        publication,
        rollout_options: RolloutOptions {
            rollback_to: Some(params.to),
            ..RolloutOptions::default()
        },
        judge_options: JudgeOptions::default(),
        files: state.files_of(fleet, params.to).map(<[_]>::to_vec),
        precondition: state
            .has_teams(fleet)
            .then(|| Precondition::same_composition(&state, fleet)),
        even_if_unchanged: false,
    };
    Ok(PreparedRollback {
        submission,
        warnings,
    })
}

/// The version that the caller believes to be the newest. It comes from `If-Match`, as in any publication, or from the body.
fn expected_parent(
    headers: &HeaderMap,
    params: &api::RollbackRequest,
) -> Result<Option<Digest>, ApiError> {
    let header = configuration::parse_if_match(headers)?;
    let Some(text) = &params.parent else {
        return Ok(header);
    };
    let body: Digest = text.parse().map_err(|error: krakend_domain::DigestError| {
        ApiError::bad_request("bad-parent", format!("parent {text:?}: {error}"))
    })?;
    if header.is_some_and(|header| header != body) {
        Err(ApiError::bad_request(
            "bad-precondition",
            "`If-Match` and `parent` name different versions: send one of them",
        ))
    } else {
        Ok(Some(body))
    }
}

/// Names the teams whose endpoints change if the fleet returns to this version.
fn team_warnings(composer: &FleetComposer, number: u64) -> ConfigReport {
    let notified = composer.state.teams_reverted_by(&composer.fleet, number);
    // A version that cannot be split must not prevent its rollback.
    let mut adopters = composer.teams_differing_in(number).unwrap_or_default();
    adopters.retain(|team| !notified.contains(&team.as_str()));
    let mut messages = Vec::new();
    if !notified.is_empty() {
        messages.push(format!(
            "this also reverts the endpoints of these teams, which are told: {}",
            notified.join(", ")
        ));
    }
    if !adopters.is_empty() {
        messages.push(format!(
            "this also changes endpoints that these teams have adopted, and they get no incident, so tell them: {}",
            adopters.join(", ")
        ));
    }
    let findings = messages.into_iter().map(|message| {
        Finding::new(
            FindingSeverity::Warning,
            "reverts-teams",
            String::new(),
            message,
        )
    });
    ConfigReport::from_findings(findings.collect())
}
