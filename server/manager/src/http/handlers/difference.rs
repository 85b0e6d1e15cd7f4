//! Handlers that diff a version against another version or a document, and export a version's document.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Query, State},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_bundle::FileRef;
use krakend_domain::{ClusterState, FleetName, VersionRecord, WatchTopic};
use krakend_teams::TeamEndpoints;
use serde::Deserialize;
use serde_json::Value;
use utoipa::{IntoParams, ToSchema};

use super::configuration::{self, HttpPublishContext, check_document_size};
use crate::{
    clock,
    diff::{self, NormalizedDocument},
    document::raw_document,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets, permission::Permission},
        middleware::{conditional, deadline::request_deadline},
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::{ReadOptions, freshness_headers, json_response, linearizable, read_state},
        server::workers::run_blocking,
    },
    publishing::{
        FleetComposer, TeamDraft, certificates::certificate_warnings, require_fleet,
        validate_document,
    },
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
    #[param(ignore)]
    team: Option<String>,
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
    FleetPath(fleet): FleetPath,
    Query(query): Query<DiffQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Versions]).await?;
    let newest = newest_version_number(&view.state, &fleet)?;
    let to = query.to.unwrap_or(newest);
    let from = query
        .from
        .unwrap_or_else(|| view.state.replaced_version(&fleet, to.min(newest)));
    let request = DiffRequest {
        settings: api.settings.clone(),
        state: view.state.clone(),
        shows_client_names: caller.may_see_clients(&fleet),
        fleet,
        from,
        to: Some(to),
        hides_secrets: !query.shows_secrets_to(&caller),
        shows_files: caller.may(Permission::Inspect),
        context: None,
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
        ("team" = Option<String>, Query, description = "The body has only this team's endpoints, and the diff has no others"),
        common::Timeout,
    ),
    request_body(content = inline(common::ConfigurationSchema), description = "A KrakenD configuration, version 3 or 4"),
    responses((status = 200, body = api::ConfigurationDiff), (status = 410), (status = 500)),
)]
pub async fn diff_document(
    State(api): State<Arc<ApiContext>>,
    mut caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    Query(query): Query<DiffQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    if query.to.is_some() {
        return Err(ApiError::bad_request(
            "bad-query",
            "`to` is the document in the body here: leave it out",
        ));
    }
    check_document_size(&api, &body)?;
    caller.narrow_to_owner(Some(&fleet), query.team.as_deref())?;
    let context = HttpPublishContext::new(&api, &caller, &headers);
    let view = linearizable(&api, request_deadline(&headers)?).await?;
    require_fleet(&view.state, &fleet)?;
    let composer = FleetComposer::new(&view.state, &fleet);
    let mut team_part = None;
    if let Some(team) = query.team.clone() {
        let draft = TeamDraft::read(&context, &composer, &team, &body).await?;
        draft.validate(&context, &composer).await?;
        team_part = Some((team, draft.endpoints));
    } else {
        validate_document(&context, &fleet, &body).await?;
    }
    let from = query
        .from
        .unwrap_or_else(|| view.state.serving_version(&fleet));
    let request = DiffRequest {
        settings: api.settings.clone(),
        state: view.state.clone(),
        shows_client_names: caller.may_see_clients(&fleet),
        fleet,
        from,
        to: None,
        hides_secrets: !query.shows_secrets_to(&caller),
        shows_files: caller.may(Permission::Inspect),
        context: None,
    };
    let compare = move || match team_part {
        Some((team, endpoints)) => request.compare_team(&team, endpoints),
        None if composer.state.has_teams(&composer.fleet) => {
            request.compare(&composer.with_teams(&body, from)?.document)
        }
        None => request.compare(&body),
    };
    let diff = run_blocking(compare).await??;
    Ok((
        freshness_headers(&view),
        query.audit_marker(&caller),
        Json(diff),
    )
        .into_response())
}

/// Two documents to compare, and how much of them the caller may see.
pub struct DiffRequest {
    settings: Arc<ManagerConfig>,
    state: ClusterState,
    fleet: FleetName,
    from: u64,
    /// `None` for a document that is not published.
    to: Option<u64>,
    hides_secrets: bool,
    shows_files: bool,
    shows_client_names: bool,
    /// The lines around each change in the unified diff, or `None` for all.
    pub context: Option<usize>,
}

impl DiffRequest {
    /// A review never shows secrets.
    pub fn for_review(
        api: &ApiContext,
        caller: &ApiCaller,
        composer: &FleetComposer,
        from: u64,
        to: Option<u64>,
    ) -> Self {
        Self {
            settings: api.settings.clone(),
            state: composer.state.clone(),
            fleet: composer.fleet.clone(),
            from,
            to,
            hides_secrets: true,
            shows_client_names: caller.may_see_clients(&composer.fleet),
            shows_files: caller.may(Permission::Inspect),
            context: None,
        }
    }

    /// Compares a team's endpoints with those that it has in the old version. The platform's are on both
    /// sides, to show what a route takes from them.
    pub fn compare_team(
        &self,
        team: &str,
        endpoints: TeamEndpoints,
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let old = FleetComposer::new(&self.state, &self.fleet).split_version(self.from)?;
        let old_endpoints = old.team(team).cloned().unwrap_or_default();
        let old_text = old.with_platform(team, old_endpoints).into_document();
        self.compare_texts(
            &old_text,
            &old.with_platform(team, endpoints).into_document(),
        )
    }

    pub fn compare(&self, new_text: &[u8]) -> Result<api::ConfigurationDiff, ApiError> {
        self.compare_texts(&self.load(self.from)?, new_text)
    }

    pub fn load(&self, number: u64) -> Result<Vec<u8>, ApiError> {
        if number == 0 {
            return Ok(b"{}".into());
        }
        let text = raw_document(version(&self.state, &self.fleet, number)?)?;
        // It may have been published under a higher memory limit.
        configuration::check_document_memory(&self.settings, &text)?;
        Ok(text)
    }

    /// Computes the diff. This is slow for large documents. They are parsed twice, so that only one pair is in memory at a time.
    fn compare_texts(
        &self,
        old_text: &[u8],
        new_text: &[u8],
    ) -> Result<api::ConfigurationDiff, ApiError> {
        let certificate_warnings =
            certificate_warnings(&self.state, &self.fleet, new_text, clock::now_ms());
        let old = NormalizedDocument::with_defaults(parse(old_text)?);
        let new = NormalizedDocument::with_defaults(parse(new_text)?);
        let declarable = diff::declarable(&old, &new);
        let protections = diff::protection_changes(&old, &new);
        let consequences = self.consequences(&old, &new);
        drop((old, new));

        let mut old = parse(old_text)?;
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
            unified: diff::unified(
                &old,
                &new,
                &format!("v{}", self.from),
                &new_name,
                self.context,
            ),
            files,
            lost_protections: protections.lost,
            changed_protections: protections.changed,
            certificate_warnings,
            consequences,
            declarable: if self.from == 0 {
                Vec::new()
            } else {
                declarable
            },
        })
    }

    fn consequences(
        &self,
        old: &NormalizedDocument,
        new: &NormalizedDocument,
    ) -> Vec<api::Consequence> {
        if self.from == 0 {
            return Vec::new();
        }
        let usage = diff::FleetUsage {
            state: &self.state,
            fleet: &self.fleet,
            now: clock::now_ms(),
            shows_client_names: self.shows_client_names,
        };
        let found = diff::consequences(old, new, usage).into_iter();
        let found = found.map(|consequence| api::Consequence {
            kind: consequence.kind.name().into(),
            description: consequence.description,
            expect: consequence.declaration.as_ref().map(ToString::to_string),
        });
        found.collect()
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

pub(super) fn version<'a>(
    state: &'a ClusterState,
    fleet: &FleetName,
    number: u64,
) -> Result<&'a VersionRecord, ApiError> {
    require_fleet(state, fleet)?;
    let version = state.version(fleet, number).map(AsRef::as_ref);
    version.ok_or_else(|| ApiError::not_found(format!("fleet {fleet} has no version {number}")))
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
    FleetItemPath(fleet, number): FleetItemPath<u64>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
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
