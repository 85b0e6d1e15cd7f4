//! Handlers that diff a version against another version or a document, and export a version's document.

mod comparison;
mod removal_usage;

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Query, State},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{ClusterState, FleetName, Owner, VersionRecord, WatchTopic};
use serde::Deserialize;
use utoipa::{IntoParams, ToSchema};

use super::configuration::{HttpPublishContext, check_document_size};
use crate::{
    document::raw_document,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets, permission::Permission},
        middleware::{conditional, deadline::request_deadline},
        openapi::common,
        path::{FleetItemPath, FleetPath, parse_fleet_name},
        problem::ApiError,
        read::{ReadOptions, freshness_headers, json_response, linearizable, read_state},
        server::workers::run_blocking,
    },
    publishing::{FleetComposer, TeamDraft, require_fleet, validate_document, variables},
};

pub use comparison::DiffRequest;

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
    /// The fleet that has the new version. Both versions then default to the serving ones
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    to_fleet: Option<String>,
    /// Compare only this team's endpoints
    team: Option<String>,
    /// Compare only the platform's part
    #[serde(default)]
    #[param(default = false)]
    platform: bool,
}

#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PartQuery {
    /// Leave the teams' endpoints out
    #[serde(default)]
    #[param(default = false)]
    pub platform: bool,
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
    let state = &view.state;
    let newest = newest_version_number(state, &fleet)?;
    let mut request =
        DiffRequest::for_review(&api, &caller, &FleetComposer::new(state, &fleet), 0, None);
    request.hides_secrets = !query.shows_secrets_to(&caller);
    if let Some(name) = &query.to_fleet {
        let other = parse_fleet_name(name)?;
        caller.with_all_grants().require_in_scope(Some(&other))?;
        require_fleet(state, &other)?;
        if !caller.may_read_source(&other, None) {
            request.hides_secrets = true;
            request.may_inspect = false;
        }
        request.from = query.from.unwrap_or(state.serving_version(&fleet));
        request.to = query.to.or(Some(state.serving_version(&other)));
        request.to_fleet = Some(other);
    } else {
        let to = query.to.unwrap_or(newest);
        request.from = query
            .from
            .unwrap_or_else(|| state.replaced_version(&fleet, to.min(newest)));
        request.to = Some(to);
    }
    let audit_marker = (!request.hides_secrets).then_some(Extension(RevealsSecrets));
    let owner = (query.platform || query.team.is_some()).then(|| Owner::from(query.team));
    let diff = run_blocking(move || request.compare_versions(owner.as_ref())).await??;
    Ok((audit_marker, json_response(&view, diff)).into_response())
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
    if query.to.is_some() || query.to_fleet.is_some() {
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
    let body = variables::fill_in(view.state.fleet_variables(&fleet), &body).body;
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
    let mut request = DiffRequest::for_review(&api, &caller, &composer, from, None);
    request.hides_secrets = !query.shows_secrets_to(&caller);
    let compare = move || match team_part {
        Some((team, endpoints)) => request.compare_team(&team, endpoints),
        None => request.compare_platform(&body),
    };
    let diff = run_blocking(compare).await??;
    Ok((
        freshness_headers(&view),
        query.audit_marker(&caller),
        Json(diff),
    )
        .into_response())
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
    params(common::Fleet, ("number" = u64, Path, example = 1), PartQuery, common::Read),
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
    Query(part): Query<PartQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Versions]).await?;
    let version = version(&view.state, &fleet, number)?;
    let document = if part.platform {
        let composer = FleetComposer::new(&view.state, &fleet);
        run_blocking(move || composer.platform_source(number)).await??
    } else {
        raw_document(version)?
    };
    let mut response = (Extension(RevealsSecrets), document).into_response();
    let headers = response.headers_mut();
    headers.insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/json"),
    );
    let name = format!("attachment; filename=\"krakend-{fleet}-v{number}.json\"");
    if let Ok(value) = name.parse() {
        headers.insert(header::CONTENT_DISPOSITION, value);
    }
    // The platform's part also depends on the teams' present prefixes.
    if !part.platform {
        conditional::set_etag(
            &mut response,
            &conditional::etag_for_digest(&version.digest),
        );
    }
    Ok(response)
}
