//! Handlers that describe the whole installation as one document, and apply such a document.

mod dump;
mod plan;
mod removals;
mod schema;
mod secrets;

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::{Query, State},
    http::HeaderMap,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::WatchTopic;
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
    server::workers::run_blocking,
    write,
};
use plan::{Plan, PlanOptions};
use secrets::SecretHandling;

const TOPICS: [WatchTopic; 3] = [
    WatchTopic::Fleets,
    WatchTopic::Incidents,
    WatchTopic::Tokens,
];

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct PruneQuery {
    /// Also delete what the document lacks. A fleet with nodes, API keys, revocations or a freeze is never deleted
    #[serde(default)]
    #[param(default = false)]
    prune: bool,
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
    Ok(json_response(&view, dump::without_secrets(&view.state)))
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
    let document = dump::to_document(&dump::describe(&view.state));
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
    let plan = plan_request(&api, &caller, &headers, &body, query.prune, secrets).await?;
    Ok(Json(plan.changes))
}

/// Make the installation match a document
///
/// The whole document is validated first. Each change is then an audited write of its own. If one fails, the earlier ones stay, and
/// the request can be repeated.
#[utoipa::path(
    put,
    path = "/v1/installation",
    operation_id = "apply_installation",
    params(PruneQuery, common::ConfirmRemoval, common::Timeout),
    request_body(content = api::Installation),
    responses((status = 200, body = api::InstallationChanges), (status = 409)),
)]
pub async fn apply(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<PruneQuery>,
    mut headers: HeaderMap,
    body: Bytes,
) -> Result<Json<api::InstallationChanges>, ApiError> {
    let plan = plan_request(
        &api,
        &caller,
        &headers,
        &body,
        query.prune,
        SecretHandling::Require,
    )
    .await?;
    removal::ensure_confirmed(&headers, &plan.changes.consequences)?;
    // A repeated request plans only what is left to do, so it needs no key.
    headers.remove("idempotency-key");
    let total = plan.steps.len();
    for (done, step) in plan.steps.into_iter().enumerate() {
        let precondition = Some(step.precondition);
        let written =
            write::submit_if(&api, &caller, &headers, &[], precondition, step.command).await;
        if let Err(error) = written {
            let mut error = ApiError::from(error);
            error.0.detail = format!(
                "{} ({done} of {total} changes are made: apply again for the rest)",
                error.0.detail
            );
            return Err(error);
        }
    }
    Ok(Json(plan.changes))
}

async fn plan_request(
    api: &ApiContext,
    caller: &ApiCaller,
    headers: &HeaderMap,
    body: &[u8],
    prune: bool,
    secrets: SecretHandling,
) -> Result<Plan, ApiError> {
    let desired = parse_json_object(body, "an installation, as `dump` prints it");
    let desired = desired.map_err(|error| plan::invalid("the document", error.0.detail))?;
    let state = linearizable(api, request_deadline(headers)?).await?.state;
    let options = PlanOptions {
        prune,
        secrets,
        by: caller.name.clone(),
    };
    run_blocking(move || plan::plan(&state, desired, &options)).await?
}
