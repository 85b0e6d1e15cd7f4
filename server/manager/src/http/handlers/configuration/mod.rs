//! Handlers that list, show, check and publish a fleet's configuration versions.

mod context;
mod findings;
mod precondition;
mod response;
mod shown_secrets;

use std::sync::Arc;

use axum::{
    body::Bytes,
    extract::{Query, State},
    http::{HeaderMap, StatusCode},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{Owner, VersionRecord, WatchTopic};
use krakend_raft::StateView;
use serde::Deserialize;
use utoipa::IntoParams;

use self::shown_secrets::ShownSecrets;
use super::{
    changes::{ChangeQuery, RequestQueries},
    difference::PartQuery,
    rollout,
    staged::{
        judge::JudgeOptionsQuery,
        options::{self, RolloutOptionsQuery},
    },
};
use crate::{
    document::{LARGE_DOCUMENT_BYTES, MAX_UNPACKED_BYTES, parse_document, parse_text},
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets, permission::Permission},
        middleware::conditional,
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        server::workers::run_blocking,
        to_api,
    },
    memory,
    publishing::{self, Draft, DraftBase, FleetComposer, require_fleet},
    settings::ManagerConfig,
};
use precondition::parse_precondition;

pub use precondition::parse_if_match;

pub use context::HttpPublishContext;
pub use findings::{to_api_prediction, to_api_report};
pub use response::publication_response;

/// Largest request body that is read. The largest accepted document, `max_document_bytes`, is somewhat smaller.
pub const MAX_BODY_BYTES: usize = MAX_UNPACKED_BYTES;

pub const MAX_MESSAGE_CHARS: usize = 500;

/// Query parameters shared by checking and publishing.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ConfigAdmissionQuery {
    /// Accept a security setting that has no effect, such as a misspelt token check, or a setting with which every request fails,
    /// even if the fleet does not already serve it
    #[serde(default)]
    #[param(default = false)]
    allow_warnings: bool,
    /// The number of the version that your edit started from. If the edit lacks a change of a later version that serves or is
    /// rolling out, the response is 409 `drops-changes`
    base: Option<u64>,
}

/// Pagination parameters for the lists of versions and rollouts.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct HistoryPageQuery {
    /// `next_cursor` of the page before
    cursor: Option<u64>,
    #[param(ignore)]
    limit: Option<usize>,
}

impl HistoryPageQuery {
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

/// List versions, newest first
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/versions",
    operation_id = "get_fleets_fleet_versions",
    params(common::Fleet, HistoryPageQuery, common::Limit, common::Read),
    responses(
        (
            status = 200, body = api::VersionList,
            headers(("ETag" = String, description = "Changes whenever the list does. Begins with the newest version's digest, so it can be used as `If-Match` when publishing. Absent if the fleet has no version.")),
        ),
    ),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<HistoryPageQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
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

/// Get a version with its document
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/versions/{number}",
    operation_id = "get_fleets_fleet_versions_number",
    params(common::Fleet, ("number" = u64, Path), PartQuery, common::Read),
    responses(
        (
            status = 200, body = api::Version,
            headers(("ETag" = String, description = "Changes whenever the response does. Begins with the version's digest.")),
        ),
        (status = 410),
        (status = 500),
    ),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetItemPath(fleet, number): FleetItemPath<u64>,
    Query(part): Query<PartQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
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
    let version = version.clone();
    let shown = ShownSecrets::for_caller(&caller, &view.state, &fleet);
    if version.size_bytes < LARGE_DOCUMENT_BYTES as u64 {
        return version_response(&view, &version, &shown, &part);
    }
    run_blocking(move || version_response(&view, &version, &shown, &part)).await?
}

fn version_response(
    view: &StateView,
    version: &VersionRecord,
    shown: &ShownSecrets,
    part: &PartQuery,
) -> Result<Response, ApiError> {
    let mut document = if part.platform {
        let composer = FleetComposer::new(&view.state, &version.fleet);
        parse_text(&composer.platform_source(version.number)?)?
    } else {
        parse_document(version)?
    };
    let shows_secrets = shown.redact_others(&mut document);
    let body = api::Version {
        summary: to_api::version(&view.state, version),
        from_template: has_template(&document),
        document,
        rollout: rollout::progress(&view.state, version),
    };
    let mut response = json_response(view, body);
    if shows_secrets {
        response.extensions_mut().insert(RevealsSecrets);
    }
    Ok(conditional::with_version_etag(
        response,
        Some(version.digest),
    ))
}

fn has_template(document: &serde_json::Value) -> bool {
    let sources = document[krakend_bundle::MANIFEST_KEY]["sources"].as_object();
    sources.is_some_and(|it| !it.is_empty())
}

/// Check a configuration without publishing it
///
/// Takes the parameters of a publication, and decides as that would.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/check",
    operation_id = "post_fleets_fleet_check",
    params(common::Fleet, findings::ConfigCheckQuery, ConfigAdmissionQuery, ChangeQuery, RolloutOptionsQuery, JudgeOptionsQuery),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses(
        (status = 200, body = inline(findings::CheckOutput), description = "The configuration would be accepted; lists any warnings"),
        (status = 409),
        (status = 500),
        (status = 504),
    ),
)]
#[expect(clippy::too_many_arguments, reason = "each parameter is an extractor")]
pub async fn check(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(query): Query<findings::ConfigCheckQuery>,
    Query(admission): Query<ConfigAdmissionQuery>,
    queries: RequestQueries,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    check_document_size(&api, &body)?;
    let (caller, request) =
        queries.into_request(&api, caller, &fleet, query.team.clone().into())?;
    let context = HttpPublishContext::new(&api, &caller, &headers);
    let draft = Draft {
        fleet: fleet.clone(),
        body,
        request,
        parent: api
            .group
            .inspect(|state| Some(state.newest_version(&fleet)?.digest)),
        base: match &query.team {
            Some(_) => query.team_base.clone().map(DraftBase::Endpoints),
            None => admission.base.map(DraftBase::Version),
        },
        allow_warnings: admission.allow_warnings,
    };
    match publishing::check(&context, &draft, caller.may_see_clients(&fleet)).await {
        Ok(prediction) => Ok(findings::check_response(&prediction, &query)),
        Err(error) => Err(response::explain(&api, fleet, error).await),
    }
}

/// Publish the next version
///
/// The body is a KrakenD configuration (version 3 or 4). Specify the parent with `If-None-Match: *` for the first version, and with
/// `If-Match: "<digest>"` after that. Returns 409 with the newer version and its diff if the parent is stale, 428 if there is no
/// precondition, and 422 with line and column if the document is invalid. If the newest version already has this content, no
/// version is created, and the response has the newest version and `unchanged: true`. The version follows the fleet's rollout
/// policy, and may be rejected with 409 `frozen`, `failed-content` or `undeclared-loss`. In a fleet with teams, the version keeps
/// their endpoints, and their versions make no parent stale.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/versions",
    operation_id = "post_fleets_fleet_versions",
    params(
        common::Fleet,
        ChangeQuery,
        ConfigAdmissionQuery,
        RolloutOptionsQuery,
        JudgeOptionsQuery,
        common::IfMatch,
        common::IfNoneMatchAny,
        common::Write,
    ),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses((status = 201, body = api::Published), (status = 428), (status = 500)),
)]
pub async fn publish(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(admission): Query<ConfigAdmissionQuery>,
    queries: RequestQueries,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let parent = parse_precondition(&headers)?;
    let (caller, request) = queries.into_request(&api, caller, &fleet, Owner::Platform)?;
    check_document_size(&api, &body)?;
    let draft = Draft {
        fleet: fleet.clone(),
        body,
        request,
        parent,
        base: admission.base.map(DraftBase::Version),
        allow_warnings: admission.allow_warnings,
    };
    let parent_text = parent.map(|parent| parent.to_string()).unwrap_or_default();
    let options_fingerprint = options::fingerprint(&draft.request.options, &draft.request.judge);
    let mut fingerprint = vec![
        b"POST version",
        fleet.as_str().as_bytes(),
        parent_text.as_bytes(),
        draft.request.message.as_bytes(),
        &draft.body,
    ];
    if !options_fingerprint.is_empty() {
        fingerprint.push(&options_fingerprint);
    }
    let context = HttpPublishContext::new(&api, &caller, &headers).with_writer(&fingerprint);
    let result = publishing::publish(&context, &draft).await;
    publication_response(&api, fleet.clone(), result).await
}

pub fn check_message_length(message: &str) -> Result<(), ApiError> {
    if message.chars().count() > MAX_MESSAGE_CHARS {
        return Err(ApiError::bad_request(
            "message-too-long",
            format!("the message is longer than {MAX_MESSAGE_CHARS} characters"),
        ));
    }
    Ok(())
}

pub fn check_document_size(api: &ApiContext, body: &[u8]) -> Result<(), ApiError> {
    let limit = api.settings.max_document_bytes;
    if body.len() > limit {
        return Err(too_large(format!(
            "the document has {} bytes; the limit is {limit} (`max_document_bytes`)",
            body.len()
        )));
    }
    check_document_memory(&api.settings, body)
}

fn too_large(reason: String) -> ApiError {
    ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "document-too-large", reason)
}

pub fn check_document_memory(settings: &ManagerConfig, body: &[u8]) -> Result<(), ApiError> {
    if !memory::fits_document(settings.memory_limit_bytes, body) {
        let required_bytes = memory::required_for_document(body);
        return Err(too_large(format!(
            "checking and comparing this document needs a manager with {} MiB of memory, and {} has {} MiB: give the managers more, or split the fleet",
            required_bytes.div_ceil(1 << 20),
            settings.name,
            settings.memory_limit_bytes >> 20
        )));
    }
    Ok(())
}
