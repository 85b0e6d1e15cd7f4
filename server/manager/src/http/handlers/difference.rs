//! Handlers that diff a version against another version or a document, roll back to an old version, and export a version's
//! document.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Path, Query, State},
    http::{HeaderMap, HeaderValue, StatusCode, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_bundle::FileRef;
use krakend_domain::{
    ClusterState, Digest, FleetName, JudgeOptions, RolloutOptions, VersionPublication,
    VersionRecord, WatchTopic,
};
use krakend_gateway::ConfigReport;
use serde::Deserialize;
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::{
    configuration::{self, HttpPublishContext, check_document_size, parse_fleet_name},
    tokens::parse_json,
};
use crate::{
    bundled_certificates::{certificate_warnings, warn_of_invalid_certificates},
    clock,
    diff::{self, NormalizedDocument},
    document::raw_document,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets, permission::Permission},
        middleware::{conditional, deadline::request_deadline},
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, freshness_headers, json_response, linearizable, read_state},
        server::workers::run_blocking,
    },
    publishing::{self, ValidatedPublication, require_fleet, validate_document},
    settings::ManagerConfig,
};

/// Query parameters that select the versions to compare. Version 0 is the empty document before the first version.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct DiffQuery {
    /// Old version, or 0 for the empty document; defaults to the version that was serving when `to` was published
    from: Option<u64>,
    /// New version; defaults to the newest
    to: Option<u64>,
    /// With `hidden`, the diff shows which secrets differ, but not their values. Viewers never see the values
    #[serde(default)]
    #[param(inline)]
    secrets: SecretVisibility,
}

impl DiffQuery {
    fn shows_secrets_to(&self, caller: &ApiCaller) -> bool {
        self.secrets == SecretVisibility::Shown && caller.may(Permission::Inspect)
    }

    fn audit_marker(&self, caller: &ApiCaller) -> Option<Extension<RevealsSecrets>> {
        self.shows_secrets_to(caller)
            .then_some(Extension(RevealsSecrets))
    }
}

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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(default = "shown")]
enum SecretVisibility {
    #[default]
    Shown,
    Hidden,
}

/// Compare two versions
///
/// Lists the changes by endpoint and backend, then the changes outside endpoints by JSON pointer. Also returns a unified diff, with
/// full context for up to 2 MiB of text, and three lines of context around each change beyond that.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/diff",
    operation_id = "diff_versions",
    params(common::Fleet, DiffQuery, common::Read),
    responses((status = 200, body = api::ConfigurationDiff), (status = 410), (status = 413), (status = 500)),
)]
pub async fn between(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    Query(query): Query<DiffQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Versions]).await?;
    let newest = newest_version_number(&view.state, &fleet)?;
    let to = query.to.unwrap_or(newest);
    let from = query
        .from
        .unwrap_or_else(|| view.state.replaced_version(&fleet, to.min(newest)));
    let request = DiffRequest {
        settings: api.settings.clone(),
        state: view.state.clone(),
        fleet,
        from,
        to: Some(to),
        hides_secrets: !query.shows_secrets_to(&caller),
        shows_files: caller.may(Permission::Inspect),
    };
    let diff = run_blocking(move || request.compare(&request.load(to)?)).await??;
    Ok((query.audit_marker(&caller), json_response(&view, diff)).into_response())
}

/// Preview the changes that publishing a document would make
///
/// The document is checked but not published. `to` in the response is 0.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/diff",
    operation_id = "diff_document",
    params(
        common::Fleet,
        ("from" = Option<u64>, Query, description = "Version to compare with; defaults to the serving version"),
        ("secrets" = inline(Option<SecretVisibility>), Query, description = "With `hidden`, the diff shows which secrets differ, but not their values. Viewers never see the values"),
        common::Timeout,
    ),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses((status = 200, body = api::ConfigurationDiff), (status = 410), (status = 500)),
)]
pub async fn diff_document(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(fleet): Path<String>,
    Query(query): Query<DiffQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    if query.to.is_some() {
        return Err(ApiError::bad_request(
            "bad-query",
            "`to` is the document in the body here: leave it out",
        ));
    }
    check_document_size(&api, &body)?;
    validate_document(
        &HttpPublishContext::new(&api, &caller, &headers),
        &fleet,
        &body,
    )
    .await?;
    let view = linearizable(&api, request_deadline(&headers)?).await?;
    require_fleet(&view.state, &fleet)?;
    let from = query
        .from
        .unwrap_or_else(|| view.state.serving_version(&fleet));
    let request = DiffRequest {
        settings: api.settings.clone(),
        state: view.state.clone(),
        fleet,
        from,
        to: None,
        hides_secrets: !query.shows_secrets_to(&caller),
        shows_files: caller.may(Permission::Inspect),
    };
    let diff = run_blocking(move || request.compare(&body)).await??;
    Ok((
        freshness_headers(&view),
        query.audit_marker(&caller),
        Json(diff),
    )
        .into_response())
}

/// Two documents to compare, and how much of them the caller may see.
struct DiffRequest {
    settings: Arc<ManagerConfig>,
    state: ClusterState,
    fleet: FleetName,
    from: u64,
    /// `None` for a document that is not published.
    to: Option<u64>,
    hides_secrets: bool,
    shows_files: bool,
}

impl DiffRequest {
    fn load(&self, number: u64) -> Result<Vec<u8>, ApiError> {
        if number == 0 {
            return Ok(b"{}".into());
        }
        let text = raw_document(version(&self.state, &self.fleet, number)?)?;
        // It may have been published under a higher memory limit.
        configuration::check_document_memory(&self.settings, &text)?;
        Ok(text)
    }

    /// Computes the diff. This is slow for large documents. They are parsed twice, so that only one pair is in memory at a time.
    fn compare(&self, new_text: &[u8]) -> Result<api::ConfigurationDiff, ApiError> {
        let old_text = self.load(self.from)?;
        let certificate_warnings =
            certificate_warnings(&self.state, &self.fleet, new_text, clock::now_ms());
        let old = NormalizedDocument::new(parse(&old_text)?);
        let new = NormalizedDocument::new(parse(new_text)?);
        let declarable = diff::declarable(&old, &new);
        let protections = diff::protection_changes(&old, &new);
        drop((old, new));

        let mut old = parse(&old_text)?;
        let mut new = parse(new_text)?;
        let files = diff::file_diffs(&old, &new, self.hides_secrets, &|file| self.file_text(file));
        if self.hides_secrets {
            diff::redact_secrets(&mut old, &mut new);
        }
        let mut difference = diff::structural(&old, &new);
        diff::list_lines(&mut difference.changes, &files);
        let new_name = self.to.map_or("the document".into(), |it| format!("v{it}"));
        Ok(api::ConfigurationDiff {
            fleet: self.fleet.to_string(),
            from: self.from,
            to: self.to.unwrap_or(0),
            endpoints_added: difference.endpoints_added,
            endpoints_changed: difference.endpoints_changed,
            endpoints_removed: difference.endpoints_removed,
            changes: difference.changes,
            unified: diff::unified(&old, &new, &format!("v{}", self.from), &new_name, None),
            files,
            lost_protections: protections.lost,
            changed_protections: protections.changed,
            certificate_warnings,
            declarable: if self.from == 0 {
                Vec::new()
            } else {
                declarable
            },
        })
    }

    fn file_text(&self, file: &FileRef) -> Option<String> {
        let stored = self.state.file(&self.fleet, &file.sha256.parse().ok()?);
        let stored = stored.filter(|_| self.shows_files)?;
        let bytes = zstd::bulk::decompress(&stored.body, file.bytes as usize).ok()?;
        let text = String::from_utf8(bytes).ok()?;
        Some(if self.hides_secrets {
            krakend_redact::without_secrets(&text)
        } else {
            text
        })
    }
}

fn parse(text: &[u8]) -> Result<Value, ApiError> {
    serde_json::from_slice(text)
        .map_err(|error| ApiError::bad_request("malformed", error.to_string()))
}

fn newest_version_number(state: &ClusterState, fleet: &FleetName) -> Result<u64, ApiError> {
    require_fleet(state, fleet)?;
    Ok(state.fleet(fleet).map_or(0, |fleet| fleet.newest))
}

fn version<'a>(
    state: &'a ClusterState,
    fleet: &FleetName,
    number: u64,
) -> Result<&'a VersionRecord, ApiError> {
    require_fleet(state, fleet)?;
    let version = state.version(fleet, number).map(AsRef::as_ref);
    version.ok_or_else(|| ApiError::not_found(format!("fleet {fleet} has no version {number}")))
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
    let result = match prepare_rollback(&api, &fleet, &headers, &caller, &params).await {
        Ok((publication, warnings)) => {
            let files = |state: &ClusterState| state.files_of(&fleet, params.to).map(<[_]>::to_vec);
            let submission = ValidatedPublication {
                publication,
                rollout_options: RolloutOptions {
                    rollback_to: Some(params.to),
                    attended: caller.is_attended(query.attended),
                    ..RolloutOptions::default()
                },
                judge_options: JudgeOptions::default(),
                files: api.group.inspect(files),
                even_if_unchanged: false,
            };
            publishing::submit(&context, submission, warnings).await
        }
        Err(error) => publishing::replay_or_fail(&context, error.into()).await,
    };
    configuration::publication_response(&api, fleet, result).await
}

async fn prepare_rollback(
    api: &ApiContext,
    fleet: &FleetName,
    headers: &HeaderMap,
    caller: &ApiCaller,
    params: &api::RollbackRequest,
) -> Result<(VersionPublication, ConfigReport), ApiError> {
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
    Ok((publication, warnings))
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

/// Export a version's document, byte for byte
///
/// The document includes its secrets.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/versions/{number}/document",
    operation_id = "export_version",
    params(common::Fleet, ("number" = u64, Path, example = 1), common::Read),
    responses(
        (
            status = 200, body = inline(common::ConfigurationSchema),
            description = "The document as it was published; the ETag is its digest",
            headers(("ETag" = String, description = "The version's digest.")),
        ),
        (status = 410),
        (status = 500),
    ),
)]
pub async fn export(
    State(api): State<Arc<ApiContext>>,
    Path((fleet, number)): Path<(String, u64)>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let fleet = parse_fleet_name(&fleet)?;
    let view = read_state(&api, &read, &[WatchTopic::Versions]).await?;
    let version = version(&view.state, &fleet, number)?;
    let mut response = (Extension(RevealsSecrets), raw_document(version)?).into_response();
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    let name = format!("attachment; filename=\"krakend-{fleet}-v{number}.json\"");
    if let Ok(value) = name.parse() {
        headers.insert(header::CONTENT_DISPOSITION, value);
    }
    conditional::set_etag(
        &mut response,
        &conditional::etag_for_digest(&version.digest),
    );
    Ok(response)
}
