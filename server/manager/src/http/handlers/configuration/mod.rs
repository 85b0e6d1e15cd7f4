//! Handlers that list, show, check and publish a fleet's configuration versions.

mod admission;
pub mod findings;
mod precondition;
mod unchanged;
mod validation;

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, StatusCode, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, CommandError, CommandOutput, Digest, FleetName, JudgeOptions, RolloutOptions,
    TokenRole, VersionPublication, WatchTopic,
};
use serde::Deserialize;
use utoipa::IntoParams;

use super::{
    bundles, rollout,
    staged::{
        judge::JudgeOptionsQuery,
        options::{self, RolloutOptionsQuery},
    },
};
use crate::{
    diff,
    http::{
        ApiContext,
        auth::access::{ApiCaller, RequireOperator, RequireViewer},
        document::{compress, parse_document, redacted_document},
        middleware::conditional,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
        to_api, upload,
        write::{self, CommittedWrite, WriteError},
    },
};
use admission::AdmissionQuery;
use precondition::parse_precondition;

pub use precondition::parse_if_match;

pub use validation::validate_document;

/// Largest request body that is read. The largest accepted document, `max_document_bytes`, is somewhat smaller.
pub const MAX_BODY_BYTES: usize = 17 << 20;

/// Documents of at least this size are processed on the blocking pool, so that they do not delay other requests.
pub const LARGE_DOCUMENT_BYTES: usize = 256 << 10;
pub const MAX_MESSAGE_CHARS: usize = 500;

/// Maximum number of changes listed in a 409 response.
const MAX_CHANGES: usize = 200;

/// Query of a publication.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PublishQuery {
    /// Why
    #[serde(default)]
    #[param(max_length = 500)]
    message: String,
    /// Make a version even if the newest has this content, so that the history has it under this author
    #[serde(default)]
    #[param(default = false)]
    even_if_unchanged: bool,
}

/// Query of the lists of versions and of rollouts.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct NewestFirstQuery {
    /// `next_cursor` of the page before
    cursor: Option<u64>,
    #[param(ignore)]
    limit: Option<usize>,
}

impl NewestFirstQuery {
    /// Returns one page of records, which must be sorted by descending number, and the cursor of the next page.
    pub fn page<R>(
        &self,
        all: impl Iterator<Item = R>,
        number: impl Fn(&R) -> u64,
    ) -> (Vec<R>, Option<String>) {
        let limit = self.limit.unwrap_or(100).clamp(1, 1_000);
        let before = self.cursor.unwrap_or(u64::MAX);
        let mut page: Vec<_> = all
            .filter(|it| number(it) < before)
            .take(limit + 1)
            .collect();
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page
            .last()
            .filter(|_| more)
            .map(|it| number(it).to_string());
        (page, next)
    }
}

/// Versions, newest first
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/versions",
    operation_id = "get_fleets_fleet_versions",
    params(common::Fleet, NewestFirstQuery, common::Limit, common::Read),
    responses(
        (
            status = 200, body = api::VersionList,
            headers(("ETag" = String, description = "Changes with the list, and begins with the newest version's digest: it may go into the `If-Match` of a publication. A fleet without a version has none.")),
        ),
    ),
    security(("bearer" = ["viewer"])),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    RequireViewer(_): RequireViewer,
    Path(fleet): Path<String>,
    Query(query): Query<NewestFirstQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Versions, WatchTopic::Fleets]).await?;
    require_fleet(&view.state, &fleet)?;
    let (page, next_cursor) = query.page(view.state.versions(&fleet), |it| it.number);
    let versions = page
        .iter()
        .map(|it| to_api::version(&view.state, it))
        .collect();
    let newest = view.state.newest_version(&fleet);
    let newest = newest.map(|version| version.digest);
    let body = api::VersionList {
        serving_version: Some(view.state.serving_version(&fleet)).filter(|it| *it > 0),
        versions,
        next_cursor,
    };
    Ok(conditional::with_version_etag(
        json_response(&view, body),
        newest,
    ))
}

/// One version with its document
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/versions/{number}",
    operation_id = "get_fleets_fleet_versions_number",
    params(common::Fleet, ("number" = u64, Path), common::Read),
    responses(
        (
            status = 200, body = api::Version,
            headers(("ETag" = String, description = "Changes with the answer, and begins with the version's digest.")),
        ),
        (status = 410),
        (status = 500),
    ),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    RequireViewer(caller): RequireViewer,
    Path((fleet, number)): Path<(String, u64)>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(
        &api,
        &read,
        &[WatchTopic::Versions, WatchTopic::Nodes, WatchTopic::Fleets],
    )
    .await?;
    let version = view
        .state
        .version(&fleet, number)
        .ok_or_else(|| ApiError::not_found(format!("fleet {fleet} has no version {number}")))?;
    let document = match caller.role {
        TokenRole::Viewer => redacted_document(version).await?,
        TokenRole::Operator | TokenRole::Admin => parse_document(version)?,
    };
    let body = api::Version {
        summary: to_api::version(&view.state, version),
        document,
        rollout: rollout::progress(&view.state, version),
    };
    let digest = Some(version.digest);
    Ok(conditional::with_version_etag(
        json_response(&view, body),
        digest,
    ))
}

/// Check without publishing
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/check",
    operation_id = "post_fleets_fleet_check",
    params(common::Fleet, findings::CheckQuery, AdmissionQuery),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses(
        (status = 200, body = inline(findings::Answer), description = "It would be taken; warnings, if any"),
        (status = 409),
        (status = 500),
        (status = 504),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn check(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(_): RequireOperator,
    Path(fleet): Path<String>,
    Query(query): Query<findings::CheckQuery>,
    Query(admission): Query<AdmissionQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    check_document_size(&api, &body)?;
    let expected = super::staged::judge::parse_expectations(query.expect.as_deref())?;
    let (mut report, digest) = admission.admit(&api, &fleet, &headers, &body).await?;
    findings::warn_of_failed_content(&api, &fleet, digest, &expected, &mut report);
    Ok(findings::check_response(&report, &query))
}

/// Publish the next version
///
/// The body is a KrakenD configuration (version 3 or 4). Name the parent: `If-None-Match: *` for the first version, then
/// `If-Match: "<digest>"`. 409 with the newer version and its diff when the parent is stale, 428 without a
/// precondition, 422 with line and column when the document is wrong. Where the newest version has this content
/// already, the answer has that one and `unchanged: true`, and there is no other. In a fleet with a rollout policy
/// the version is rolled out in stages; 409 `frozen` and `failed-content` refuse it.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/versions",
    operation_id = "post_fleets_fleet_versions",
    params(
        common::Fleet,
        PublishQuery,
        AdmissionQuery,
        RolloutOptionsQuery,
        JudgeOptionsQuery,
        common::IfMatch,
        common::IfNoneMatchAny,
        common::Write,
    ),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses((status = 201, body = api::Published), (status = 428), (status = 500)),
    security(("bearer" = ["operator"])),
)]
pub async fn publish(
    State(api): State<Arc<ApiContext>>,
    RequireOperator(caller): RequireOperator,
    Path(fleet): Path<String>,
    (Query(query), Query(admission)): (Query<PublishQuery>, Query<AdmissionQuery>),
    (Query(rollout_options), Query(judge_options)): (
        Query<RolloutOptionsQuery>,
        Query<JudgeOptionsQuery>,
    ),
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let parent = parse_precondition(&headers)?;
    let (rollout_options, judge_options) = (
        rollout_options.into_options(&caller)?,
        judge_options.into_options()?,
    );
    check_document_size(&api, &body)?;
    if query.message.chars().count() > MAX_MESSAGE_CHARS {
        return Err(ApiError::bad_request(
            "message-too-long",
            format!("the message is longer than {MAX_MESSAGE_CHARS} characters"),
        ));
    }
    let parent_text = parent.map(|parent| parent.to_string()).unwrap_or_default();
    let options_fingerprint = options::fingerprint(&rollout_options, &judge_options);
    let fingerprint: [&[u8]; 6] = [
        b"POST version",
        fleet.as_str().as_bytes(),
        parent_text.as_bytes(),
        query.message.as_bytes(),
        &body,
        &options_fingerprint,
    ];
    let fingerprint = &fingerprint[..if options_fingerprint.is_empty() { 5 } else { 6 }];
    let (report, digest) = match admission.admit(&api, &fleet, &headers, &body).await {
        Ok(validated) => validated,
        // This may be a retry of a publication that succeeded before the fleet's checks became stricter.
        Err(error) => {
            match Box::pin(write::previous_result(&api, &caller, &headers, fingerprint)).await {
                Some(replayed) => {
                    return published_response(&fleet, &replayed?, api::Checked::default());
                }
                None => return Err(error),
            }
        }
    };
    let publication = VersionPublication {
        fleet: fleet.clone(),
        parent,
        digest,
        body: compress(&body)?.into(),
        size_bytes: body.len() as u64,
        author: caller.name.clone(),
        message: query.message.clone(),
    };
    let context = (&caller, &headers, fingerprint);
    let submission = ValidatedPublication {
        publication,
        rollout_options,
        judge_options,
        files: bundles::file_digests(&body)?,
        warnings: findings::to_api_report(&report),
        even_if_unchanged: query.even_if_unchanged,
    };
    submit(&api, context, submission).await
}

/// A publication that has passed its checks.
pub struct ValidatedPublication {
    pub publication: VersionPublication,
    pub rollout_options: RolloutOptions,
    pub judge_options: JudgeOptions,
    pub files: Option<Vec<Digest>>,
    pub warnings: api::Checked,
    pub even_if_unchanged: bool,
}

/// Proposes a publication, uploading a large document in chunks first.
pub async fn submit(
    api: &ApiContext,
    (caller, headers, fingerprint): (&ApiCaller, &HeaderMap, &[&[u8]]),
    submission: ValidatedPublication,
) -> Result<Response, ApiError> {
    let publication = &submission.publication;
    let (fleet, parent) = (publication.fleet.clone(), publication.parent);
    let digest = publication.digest;
    let is_newest = |state: &ClusterState| {
        let newest = state.newest_version(&fleet);
        newest.is_some_and(|newest| newest.digest == digest)
    };
    if !submission.even_if_unchanged && (parent == Some(digest) || api.group.inspect(is_newest)) {
        let context = (caller, headers, fingerprint);
        if let Some(response) =
            Box::pin(unchanged::respond_if_unchanged(api, context, &submission)).await?
        {
            return Ok(response);
        }
    }
    let ValidatedPublication {
        publication,
        rollout_options,
        judge_options,
        files,
        warnings,
        ..
    } = submission;
    let prepared = upload::prepare(api, publication)
        .await?
        .with_rollout_options(api, rollout_options, files);
    let upload = prepared.upload();
    let command = prepared.command.with_judge_options(judge_options);
    let written = write::submit(api, caller, headers, fingerprint, command).await;
    // Discard the upload after a success too, because a replayed request does not consume its chunks.
    upload::discard(api, upload).await;
    match written {
        Ok(written) => published_response(&fleet, &written, warnings),
        // A concurrent request published the same content.
        Err(WriteError::Rejected(CommandError::StaleParent {
            current: Some((number, newest)),
        })) if newest == digest => Ok(unchanged::unchanged_response(
            &fleet,
            (number, digest),
            &api.group.stale(),
            warnings,
        )),
        Err(WriteError::Rejected(rejection)) => {
            let state = api.group.stale().state;
            // Runs on the blocking pool, because it may diff two large documents.
            let explain = move || explain_stale_parent(&state, &fleet, parent, rejection);
            Err(run_blocking(explain).await?)
        }
        Err(error) => Err(error.into()),
    }
}

pub fn published_response(
    fleet: &FleetName,
    written: &CommittedWrite,
    warnings: api::Checked,
) -> Result<Response, ApiError> {
    let (number, digest, rollout) = match written.output {
        CommandOutput::Published { number, digest, .. } => (number, digest, None),
        CommandOutput::RollingOut {
            number,
            digest,
            rollout,
        } => (number, digest, Some(rollout)),
        _ => {
            return Err(ApiError::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "unexpected",
                "unexpected result of a publication",
            ));
        }
    };
    let body = api::Published {
        number,
        digest: digest.to_string(),
        index: written.index,
        warnings: warnings.findings,
        summary: warnings.summary,
        unchanged: false,
        rollout,
    };
    Ok(written.with_headers(created_response(fleet, &digest, body)))
}

fn created_response(fleet: &FleetName, digest: &Digest, body: api::Published) -> Response {
    let location = format!("/v1/fleets/{fleet}/versions/{}", body.number);
    let location = [(header::LOCATION, location)];
    let mut response = (StatusCode::CREATED, location, Json(body)).into_response();
    conditional::set_etag(&mut response, &conditional::etag_for_digest(digest));
    response
}

pub fn parse_fleet_name(text: &str) -> Result<FleetName, ApiError> {
    text.parse()
        .map_err(|error: krakend_domain::FleetNameError| {
            ApiError::bad_request("bad-fleet-name", error.to_string())
        })
}

pub fn require_fleet(state: &ClusterState, fleet: &FleetName) -> Result<(), ApiError> {
    match state.fleet(fleet) {
        Some(_) => Ok(()),
        None if state.meta().group_id.is_none() => Err(CommandError::NotBootstrapped.into()),
        None => Err(CommandError::NoSuchFleet(fleet.clone()).into()),
    }
}

pub fn check_document_size(api: &ApiContext, body: &[u8]) -> Result<(), ApiError> {
    let limit = api.settings.max_document_bytes;
    if body.len() <= limit {
        return Ok(());
    }
    Err(ApiError::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "document-too-large",
        format!(
            "the document has {} bytes; the limit is {limit} (`max_document_bytes`)",
            body.len()
        ),
    ))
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
    error.0.current = Some(to_api::version(state, current));
    let parent_version = parent.and_then(|parent| state.version_by_digest(fleet, &parent));
    if let (Some(Ok(mut old)), Ok(mut new)) = (
        parent_version.map(|old| parse_document(old)),
        parse_document(current),
    ) {
        // Redact secrets, because scripts that publish write this error to their logs.
        diff::redact_secrets(&mut old, &mut new);
        let names = ("the version that you started from", "the newest version");
        let text = diff::unified(&old, &new, names, Some(2));
        error.0.diff = Some(text.chars().take(64 * 1024).collect());
        error.0.changes = diff::structural(&old, &new).changes;
        error.0.changes.truncate(MAX_CHANGES);
    }
    error
}
