//! Maps the outcomes and errors of `publishing` to HTTP responses.

use axum::{
    Json,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{ChangeEffect, ClusterState, CommandError, Digest, FleetName, VersionRecord};

use super::findings;
use crate::{
    diff,
    document::parse_document,
    http::{
        ApiContext, middleware::conditional, problem::ApiError, server::workers::run_blocking,
        to_api,
    },
    propose::CommittedWrite,
    publishing::{AdmissionError, ComposeError, DroppedChanges, PublishError, Receipt},
};

/// Maximum number of changes listed in a 409 response.
const MAX_CHANGES: usize = 200;

/// Builds the response to a publication or a rollback.
pub async fn publication_response(
    api: &ApiContext,
    fleet: FleetName,
    result: Result<Receipt<CommittedWrite>, PublishError<ApiError>>,
) -> Result<Response, ApiError> {
    match result {
        Ok(receipt) => success_response(api, &fleet, receipt),
        Err(error) => Err(explain(api, fleet, error).await),
    }
}

/// Converts an error. A conflict gets the changes that the caller has missed.
pub async fn explain(
    api: &ApiContext,
    fleet: FleetName,
    error: PublishError<ApiError>,
) -> ApiError {
    let state = api.group.stale().state;
    // Both run on the blocking pool, because they may diff two large documents.
    let explained = match error {
        PublishError::StaleParent { parent, rejection } => {
            run_blocking(move || explain_stale_parent(&state, &fleet, parent, rejection)).await
        }
        PublishError::DropsChanges(dropped) => {
            run_blocking(move || explain_dropped_changes(&state, &fleet, dropped)).await
        }
        error => return error.into(),
    };
    explained.unwrap_or_else(ApiError::from)
}

impl From<ComposeError> for ApiError {
    fn from(error: ComposeError) -> Self {
        PublishError::<Self>::from(error).into()
    }
}

impl From<PublishError<Self>> for ApiError {
    fn from(error: PublishError<Self>) -> Self {
        match error {
            PublishError::Admission(error) => {
                let (status, kind) = match error {
                    AdmissionError::MissingCapability { .. }
                    | AdmissionError::IgnoredByKrakend { .. }
                    | AdmissionError::CommunityEdition { .. } => {
                        (StatusCode::CONFLICT, "not-supported")
                    }
                    AdmissionError::UnknownBase(_) | AdmissionError::UnknownVersion { .. } => {
                        (StatusCode::NOT_FOUND, "not-found")
                    }
                    AdmissionError::AlreadyNewest { .. } => {
                        (StatusCode::CONFLICT, "already-newest")
                    }
                    AdmissionError::StaleBase(_) => (StatusCode::CONFLICT, "drops-changes"),
                    AdmissionError::MalformedBase
                    | AdmissionError::SharedRollout
                    | AdmissionError::Declaration(_) => {
                        (StatusCode::UNPROCESSABLE_ENTITY, "bad-team")
                    }
                    AdmissionError::UndeclaredLosses(_) => {
                        (StatusCode::CONFLICT, "undeclared-loss")
                    }
                    AdmissionError::NotComposable(_) => (StatusCode::CONFLICT, "team-state"),
                    AdmissionError::ComposedTooLarge(_) | AdmissionError::TeamTooLarge(_) => {
                        (StatusCode::PAYLOAD_TOO_LARGE, "document-too-large")
                    }
                    AdmissionError::EditedPreview
                    | AdmissionError::RenderedWithOtherValue { .. } => {
                        (StatusCode::UNPROCESSABLE_ENTITY, "invalid-configuration")
                    }
                };
                Self::new(status, kind, error.to_string())
            }
            PublishError::Invalid(report) => findings::invalid_configuration_error(&report),
            PublishError::StaleParent { rejection, .. } | PublishError::Rejected(rejection) => {
                rejection.into()
            }
            PublishError::DropsChanges(dropped) => {
                Self::new(StatusCode::CONFLICT, "drops-changes", dropped.to_string())
            }
            PublishError::Document(error) => error.into(),
            PublishError::Context(error) => error,
        }
    }
}

/// Unchanged content gets the status and body of a normal publication, because pipelines publish every commit, and clients that
/// are unaware of this case should see a success.
fn success_response(
    api: &ApiContext,
    fleet: &FleetName,
    receipt: Receipt<CommittedWrite>,
) -> Result<Response, ApiError> {
    // A job's last input may be older than every version that is still listed.
    let serving = || {
        api.group.inspect(|state| {
            let version = state.version(fleet, state.serving_version(fleet))?;
            Some((version.number, version.digest))
        })
    };
    let Some((number, digest)) = receipt.change.version.or_else(serving) else {
        let detail = "unexpected result of a publication";
        return Err(ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            detail,
        ));
    };
    let index = match &receipt.write {
        Some(write) => write.index,
        None => api.group.stale().applied_index,
    };
    let warnings = findings::to_api_report(&receipt.warnings);
    let body = api::Published {
        number,
        digest: digest.to_string(),
        index,
        warnings: warnings.findings,
        summary: warnings.summary,
        unchanged: receipt.change.effect != ChangeEffect::Created,
        rollout: receipt.change.rollout,
        change: match receipt.change.effect {
            ChangeEffect::Withdrawn => None,
            _ => receipt.change.change.map(|id| id.to_string()),
        },
    };
    let mut response = created_response(fleet, &digest, body);
    response
        .headers_mut()
        .insert("x-cluster-index", index.into());
    Ok(match receipt.write {
        Some(write) => write.with_headers(response),
        None => response,
    })
}

fn created_response(fleet: &FleetName, digest: &Digest, body: api::Published) -> Response {
    let location = format!("/v1/fleets/{fleet}/versions/{}", body.number);
    let location = [(header::LOCATION, location)];
    let mut response = (StatusCode::CREATED, location, Json(body)).into_response();
    conditional::set_etag(&mut response, &conditional::etag_for_digest(digest));
    response
}

/// Adds the newer version's author and changes to a 409 error. It uses the version that was the newest when the request was
/// rejected, so that a retry gets the same response.
fn explain_stale_parent(
    state: &ClusterState,
    fleet: &FleetName,
    parent: Option<Digest>,
    rejection: CommandError,
) -> ApiError {
    let newest = match &rejection {
        CommandError::StaleParent { current } => current.map(|(number, _)| number),
        _ => None,
    };
    let mut error = ApiError::from(rejection);
    let Some(current) = newest.and_then(|number| state.version(fleet, number)) else {
        return error;
    };
    error.0.detail = format!(
        "{} published version {} at {}, after the version that you started from: read it, merge, and publish with `If-Match: \"{}\"`",
        current.author,
        current.number,
        crate::clock::rfc3339(current.published_ms),
        current.digest
    );
    let parent = parent.and_then(|parent| state.version_by_digest(fleet, &parent));
    add_difference(&mut error, state, parent.map(AsRef::as_ref), current);
    error
}

fn explain_dropped_changes(
    state: &ClusterState,
    fleet: &FleetName,
    dropped: DroppedChanges,
) -> ApiError {
    let base = state.version(fleet, dropped.base);
    let later = state.version(fleet, dropped.version);
    let mut error = ApiError::from(PublishError::DropsChanges(dropped));
    if let Some(later) = later {
        add_difference(&mut error, state, base.map(AsRef::as_ref), later);
    }
    error
}

fn add_difference(
    error: &mut ApiError,
    state: &ClusterState,
    base: Option<&VersionRecord>,
    later: &VersionRecord,
) {
    error.0.current = Some(to_api::version(state, later));
    let (Some(Ok(mut old)), Ok(mut new)) = (base.map(parse_document), parse_document(later)) else {
        return;
    };
    // Redact secrets, because scripts that publish write this error to their logs.
    diff::redact_secrets(&mut old, &mut new, diff::Redaction::Literals);
    let text = diff::unified(
        &old,
        &new,
        "the version that you started from",
        "the newest version",
        Some(2),
    );
    error.0.diff = Some(text.chars().take(64 * 1024).collect());
    error.0.changes = diff::structural(&old, &new).changes;
    error.0.changes.truncate(MAX_CHANGES);
}
