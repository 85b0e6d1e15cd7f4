mod admission;
mod judge;
mod precondition;
mod unchanged;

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
    Api,
    access::{Caller, Operator, Viewer},
    bundles, conditional,
    document::{compress, document, without_secrets},
    findings, large,
    openapi::common,
    present,
    problem::Failure,
    read::{Read, answer, view},
    rollout,
    staged::{
        how::{self, HowQuery},
        judge::JudgeQuery,
    },
    threads::blocking,
    write::{self, Refused, Written},
};
use crate::diff;

use admission::AdmissionQuery;
pub(super) use judge::judged;
pub(super) use precondition::if_match;
use precondition::precondition;

/// Largest body that is read; `max_document_bytes` is what is taken, and somewhat less.
pub const MAX_BODY_BYTES: usize = 17 << 20;

/// What is done to longer documents takes long, and other requests must not wait for it.
pub(super) const LARGE_BYTES: usize = 256 << 10;
pub(super) const MAX_TEXT: usize = 500;

/// Changes that a 409 lists.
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
pub struct ListQuery {
    /// `next_cursor` of the page before
    cursor: Option<u64>,
    #[param(ignore)]
    limit: Option<usize>,
}

impl ListQuery {
    /// One page of records that come with the highest number first, and the cursor of the next.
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
    params(common::Fleet, ListQuery, common::Limit, common::Read),
    responses(
        (
            status = 200, body = api::VersionList,
            headers(("ETag" = String, description = "Changes with the list, and begins with the newest version's digest: it may go into the `If-Match` of a publication. A fleet without a version has none.")),
        ),
    ),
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
    let view = view(&api, &read, &[WatchTopic::Versions, WatchTopic::Fleets]).await?;
    existing(&view.state, &fleet)?;
    let (page, next_cursor) = query.page(view.state.versions(&fleet), |it| it.number);
    let versions = page
        .iter()
        .map(|it| present::version(&view.state, it))
        .collect();
    let newest = view.state.newest_version(&fleet);
    let newest = newest.map(|version| version.digest);
    let body = api::VersionList {
        serving_version: Some(view.state.serving_version(&fleet)).filter(|it| *it > 0),
        versions,
        next_cursor,
    };
    Ok(conditional::with_version(answer(&view, body), newest))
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
    State(api): State<Arc<Api>>,
    Viewer(caller): Viewer,
    Path((fleet, number)): Path<(String, u64)>,
    read: Read,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let view = view(
        &api,
        &read,
        &[WatchTopic::Versions, WatchTopic::Nodes, WatchTopic::Fleets],
    )
    .await?;
    let version = view
        .state
        .version(&fleet, number)
        .ok_or_else(|| Failure::not_found(format!("fleet {fleet} has no version {number}")))?;
    let document = match caller.role {
        TokenRole::Viewer => without_secrets(version).await?,
        TokenRole::Operator | TokenRole::Admin => document(version)?,
    };
    let body = api::Version {
        summary: present::version(&view.state, version),
        document,
        rollout: rollout::progress(&view.state, version),
    };
    let digest = Some(version.digest);
    Ok(conditional::with_version(answer(&view, body), digest))
}

/// Check without publishing
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/check",
    operation_id = "post_fleets_fleet_check",
    params(common::Fleet, findings::CheckQuery, AdmissionQuery),
    request_body(content = inline(common::Configuration), description = "A KrakenD configuration, version 3 or 4"),
    responses(
        (status = 200, body = inline(findings::Answer), description = "It would be taken; warnings, if any"),
        (status = 409),
        (status = 500),
        (status = 504),
    ),
    security(("bearer" = ["operator"])),
)]
pub async fn check(
    State(api): State<Arc<Api>>,
    Operator(_): Operator,
    Path(fleet): Path<String>,
    Query(query): Query<findings::CheckQuery>,
    Query(admission): Query<AdmissionQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    within_limit(&api, &body)?;
    let expected = super::staged::judge::expectations(query.expect.as_deref())?;
    let (mut report, digest) = admission.admit(&api, &fleet, &headers, &body).await?;
    findings::warn_of_failed_content(&api, &fleet, digest, &expected, &mut report);
    Ok(findings::answer(&report, &query))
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
        HowQuery,
        JudgeQuery,
        common::IfMatch,
        common::IfNoneMatchAny,
        common::Write,
    ),
    request_body(content = inline(common::Configuration), description = "A KrakenD configuration, version 3 or 4"),
    responses((status = 201, body = api::Published), (status = 428), (status = 500)),
    security(("bearer" = ["operator"])),
)]
pub async fn publish(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(fleet): Path<String>,
    (Query(query), Query(admission)): (Query<PublishQuery>, Query<AdmissionQuery>),
    (Query(how), Query(options)): (Query<HowQuery>, Query<JudgeQuery>),
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let fleet = fleet_name(&fleet)?;
    let parent = precondition(&headers)?;
    let (how, options) = (how.read(&caller)?, options.read()?);
    within_limit(&api, &body)?;
    if query.message.chars().count() > MAX_TEXT {
        return Err(Failure::bad_request(
            "message-too-long",
            format!("the message is longer than {MAX_TEXT} characters"),
        ));
    }
    let parent_text = parent.map(|parent| parent.to_string()).unwrap_or_default();
    let special = how::in_request(&how, &options);
    let request: [&[u8]; 6] = [
        b"POST version",
        fleet.as_str().as_bytes(),
        parent_text.as_bytes(),
        query.message.as_bytes(),
        &body,
        &special,
    ];
    let request = &request[..if special.is_empty() { 5 } else { 6 }];
    let (report, digest) = match admission.admit(&api, &fleet, &headers, &body).await {
        Ok(judged) => judged,
        // The fleet may have become stricter since the first attempt of this request.
        Err(failure) => match Box::pin(write::first(&api, &caller, &headers, request)).await {
            Some(first) => return published(&fleet, &first?, api::Checked::default()),
            None => return Err(failure),
        },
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
    let asked = (&caller, &headers, request);
    let submission = Submission {
        publication,
        how,
        options,
        files: bundles::files(&body)?,
        warnings: findings::told(&report),
        even_if_unchanged: query.even_if_unchanged,
    };
    submit(&api, asked, submission).await
}

/// A publication that has passed its checks.
pub(super) struct Submission {
    pub publication: VersionPublication,
    pub how: RolloutOptions,
    pub options: JudgeOptions,
    pub files: Option<Vec<Digest>>,
    pub warnings: api::Checked,
    pub even_if_unchanged: bool,
}

/// Proposes a publication, in pieces where it is large.
pub(super) async fn submit(
    api: &Api,
    (caller, headers, request): (&Caller, &HeaderMap, &[&[u8]]),
    submission: Submission,
) -> Result<Response, Failure> {
    let publication = &submission.publication;
    let (fleet, parent) = (publication.fleet.clone(), publication.parent);
    let digest = publication.digest;
    let is_newest = |state: &ClusterState| {
        let newest = state.newest_version(&fleet);
        newest.is_some_and(|newest| newest.digest == digest)
    };
    if !submission.even_if_unchanged && (parent == Some(digest) || api.group.inspect(is_newest)) {
        let asked = (caller, headers, request);
        if let Some(answer) = Box::pin(unchanged::answer(api, asked, &submission)).await? {
            return Ok(answer);
        }
    }
    let Submission {
        publication,
        how,
        options,
        files,
        warnings,
        ..
    } = submission;
    let prepared = large::prepare(api, publication)
        .await?
        .with(api, how, files);
    let upload = prepared.upload();
    let command = prepared.command.with_judge_options(options);
    let written = write::submit(api, caller, headers, request, command).await;
    // Also after a success: a repeated request is answered without using its pieces.
    large::discard(api, upload).await;
    match written {
        Ok(written) => published(&fleet, &written, warnings),
        // Somebody published the same at the same time.
        Err(Refused::Rejected(CommandError::StaleParent {
            current: Some((number, newest)),
        })) if newest == digest => Ok(unchanged::told(
            &fleet,
            (number, digest),
            &api.group.stale(),
            warnings,
        )),
        Err(Refused::Rejected(rejected)) => {
            let state = api.group.stale().state;
            // Two large documents are compared.
            let explain = move || explain_stale(&state, &fleet, parent, rejected);
            Err(blocking(explain).await?)
        }
        Err(refused) => Err(refused.into()),
    }
}

pub(super) fn published(
    fleet: &FleetName,
    written: &Written,
    warnings: api::Checked,
) -> Result<Response, Failure> {
    let (number, digest, rollout) = match written.applied {
        CommandOutput::Published { number, digest, .. } => (number, digest, None),
        CommandOutput::RollingOut {
            number,
            digest,
            rollout,
        } => (number, digest, Some(rollout)),
        _ => {
            return Err(Failure::new(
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
    Ok(written.label(created(fleet, &digest, body)))
}

fn created(fleet: &FleetName, digest: &Digest, body: api::Published) -> Response {
    let location = format!("/v1/fleets/{fleet}/versions/{}", body.number);
    let location = [(header::LOCATION, location)];
    let mut response = (StatusCode::CREATED, location, Json(body)).into_response();
    conditional::set_etag(&mut response, &conditional::tag_of(digest));
    response
}

pub fn fleet_name(text: &str) -> Result<FleetName, Failure> {
    text.parse()
        .map_err(|error: krakend_domain::FleetNameError| {
            Failure::bad_request("bad-fleet-name", error.to_string())
        })
}

pub(super) fn existing(state: &ClusterState, fleet: &FleetName) -> Result<(), Failure> {
    match state.fleet(fleet) {
        Some(_) => Ok(()),
        None if state.meta().group_id.is_none() => Err(CommandError::NotBootstrapped.into()),
        None => Err(CommandError::NoSuchFleet(fleet.clone()).into()),
    }
}

pub(super) fn within_limit(api: &Api, body: &[u8]) -> Result<(), Failure> {
    let limit = api.settings.max_document_bytes;
    if body.len() <= limit {
        return Ok(());
    }
    Err(Failure::new(
        StatusCode::PAYLOAD_TOO_LARGE,
        "document-too-large",
        format!(
            "the document has {} bytes; the limit is {limit} (`max_document_bytes`)",
            body.len()
        ),
    ))
}

/// Adds to a 409 who published the newer version, and what it changed: the version that was the newest when the
/// request was decided, so that a retry gets the same answer.
fn explain_stale(
    state: &ClusterState,
    fleet: &FleetName,
    parent: Option<Digest>,
    rejected: CommandError,
) -> Failure {
    let newest = match &rejected {
        CommandError::StaleParent { current } => current.map(|(number, _)| number),
        _ => None,
    };
    let mut failure = Failure::from(rejected);
    let Some(current) = newest.and_then(|number| state.version(fleet, number)) else {
        return failure;
    };
    failure.0.detail = format!(
        "{} published version {} at {}, after the version that you started from: read it, merge, and publish with `If-Match: \"{}\"`",
        current.author,
        current.number,
        crate::clock::rfc3339(current.published_ms),
        current.digest
    );
    failure.0.current = Some(present::version(state, current));
    let started = parent.and_then(|parent| state.version_by_digest(fleet, &parent));
    if let (Some(Ok(mut old)), Ok(mut new)) = (started.map(|old| document(old)), document(current))
    {
        // Whoever publishes from a script has the refusal in its log.
        diff::hide(&mut old, &mut new);
        let names = ("the version that you started from", "the newest version");
        let text = diff::unified(&old, &new, names, Some(2));
        failure.0.diff = Some(text.chars().take(64 * 1024).collect());
        failure.0.changes = diff::structural(&old, &new).changes;
        failure.0.changes.truncate(MAX_CHANGES);
    }
    failure
}
