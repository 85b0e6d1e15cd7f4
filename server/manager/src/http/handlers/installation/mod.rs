//! Handlers that describe the whole installation as one document, and apply such a document.

mod dump;
mod file_kinds;
mod plan;
mod schema;
mod secrets;

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Query, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{AuditRecord, ClusterState, CommandError, EditBatch, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;

use crate::http::{
    ApiContext,
    auth::{caller::ApiCaller, guard::RevealsSecrets, permission::Permission},
    body::parse_json_object,
    middleware::deadline::request_deadline,
    openapi::common,
    problem::ApiError,
    read::{ReadOptions, freshness_headers, json_response, linearizable, read_state},
    removal,
    resource::WriteRequest,
    server::workers::run_blocking,
    write::WriteError,
};
use plan::{Plan, PlanOptions};
use secrets::SecretHandling;

const TOPICS: [WatchTopic; 3] = [
    WatchTopic::Fleets,
    WatchTopic::Incidents,
    WatchTopic::Tokens,
];

/// A plan is made again if somebody has changed a resource meanwhile.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PruneQuery {
    /// Also delete what the document lacks. A fleet with nodes, API keys, revocations or a freeze is never deleted
    #[serde(default)]
    #[param(default = false)]
    prune: bool,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ApplyQuery {
    /// The `digest` of a diff. If the changes are others by now, nothing is changed
    digest: Option<String>,
    /// The reason for the changes, for the audit trail; at most 256 bytes
    #[param(max_length = 256)]
    message: Option<String>,
}

/// Get the installation as one document, with references in place of secrets
#[utoipa::path(
    get,
    path = "/v1/installation",
    operation_id = "dump_installation",
    params(common::Read),
    responses((status = 200, body = api::Installation)),
)]
pub async fn dump(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    Ok(json_response(
        &view,
        dump::without_secrets(dump::describe(&view.state)?),
    ))
}

/// Get the installation as one document, with its secrets
#[utoipa::path(
    get,
    path = "/v1/installation/secrets",
    operation_id = "dump_installation_with_secrets",
    params(common::ReadAlways),
    responses((status = 200, body = api::Installation)),
)]
pub async fn dump_with_secrets(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &TOPICS).await?;
    let document = dump::to_document(&dump::describe(&view.state)?);
    Ok((
        freshness_headers(&view),
        Extension(RevealsSecrets),
        Json(document),
    )
        .into_response())
}

/// Get the JSON Schema of an installation's file, for editors
#[utoipa::path(
    get,
    path = "/v1/installation/schema",
    operation_id = "get_installation_schema",
    responses((status = 200, body = Object, description = "A JSON Schema")),
)]
pub async fn schema() -> Response {
    Json(schema::installation_schema()).into_response()
}

/// Preview the changes that applying a document would make
///
/// Secrets are compared only for an admin.
#[utoipa::path(
    post,
    path = "/v1/installation/diff",
    operation_id = "diff_installation",
    params(PruneQuery, common::Timeout),
    request_body(content = api::Installation),
    responses((status = 200, body = api::InstallationChanges), (status = 409)),
)]
pub async fn diff(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<PruneQuery>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<api::InstallationChanges>, ApiError> {
    let secrets = if caller.may(Permission::Administer) {
        SecretHandling::Compare
    } else {
        SecretHandling::Ignore
    };
    let options = PlanOptions {
        prune: query.prune,
        secrets,
    };
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    let plan = plan_document(state, body, options).await?;
    Ok(Json(plan.changes))
}

/// Make the installation match a document
///
/// All changes are made in one write, or none. Below feature level 15, the whole document is validated first, and each change is
/// then a write of its own.
#[utoipa::path(
    put,
    path = "/v1/installation",
    operation_id = "apply_installation",
    params(PruneQuery, ApplyQuery, common::ConfirmRemoval, common::Timeout),
    request_body(content = api::Installation),
    responses((status = 200, body = api::InstallationChanges), (status = 409)),
)]
pub async fn apply(
    Query(PruneQuery { prune }): Query<PruneQuery>,
    Query(query): Query<ApplyQuery>,
    mut write: WriteRequest,
    body: Bytes,
) -> Result<Json<api::InstallationChanges>, ApiError> {
    let message = query.message.unwrap_or_default();
    if message.len() > AuditRecord::MAX_TEXT_BYTES {
        let detail = format!(
            "the message is longer than {} bytes",
            AuditRecord::MAX_TEXT_BYTES
        );
        return Err(ApiError::bad_request("message-too-long", detail));
    }
    // A repeated request plans only what is left to do, so it needs no key.
    write.headers.remove("idempotency-key");
    let mut attempt = 1;
    loop {
        let view = write.view().await?;
        let options = PlanOptions {
            prune,
            secrets: SecretHandling::Require,
        };
        let plan = plan_document(view.state.clone(), body.clone(), options).await?;
        if plan.edits.is_empty() {
            return Ok(Json(plan.changes));
        }
        if query
            .digest
            .as_ref()
            .is_some_and(|digest| digest.trim() != plan.changes.digest)
        {
            let detail = "nothing was changed, because the changes are not those of the diff with this digest: the file, `prune` or the installation differs. Review a new diff";
            return Err(ApiError::new(
                StatusCode::CONFLICT,
                "stale-resource",
                detail,
            ));
        }
        removal::ensure_confirmed(&write.headers, &plan.changes.consequences)?;
        let batch = EditBatch {
            preconditions: vec![plan.precondition],
            edits: plan.edits,
            by: write.author(),
            message: message.clone(),
        };
        match write.commit_edits(&view, &[], batch).await {
            Ok(_) => return Ok(Json(plan.changes)),
            Err(WriteError::Rejected(CommandError::StaleResource(_))) if attempt < MAX_ATTEMPTS => {
                attempt += 1
            }
            Err(error) => return Err(error.into()),
        }
    }
}

async fn plan_document(
    state: ClusterState,
    body: Bytes,
    options: PlanOptions,
) -> Result<Plan, ApiError> {
    let plan = move || {
        let desired = parse_json_object(&body, "an installation, as `dump` prints it");
        let desired = desired.map_err(|error| plan::invalid("the document", error.0.detail))?;
        plan::plan(&state, desired, &options)
    };
    run_blocking(plan).await?
}
