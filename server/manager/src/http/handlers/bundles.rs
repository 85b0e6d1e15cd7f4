//! Handlers that check, store and export bundle files, and that render templates with a node's KrakenD.

use std::{collections::BTreeMap, io, sync::Arc, time::Duration};

use axum::{
    Extension, Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use krakend_api as api;
use krakend_bundle::MAX_BUNDLE_BYTES;
use krakend_domain::{
    Command, CommandError, Digest, GatewayKind, NodeState, StoredBundleFile, UploadChunk,
};
use krakend_gateway::CheckStrictness;
use krakend_proto::node::{Render, question::Question};
use sha2::Digest as _;

use super::configuration::{HttpPublishContext, check_document_memory};
use crate::{
    clock,
    document::compress,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, guard::RevealsSecrets},
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        path::{FleetItemPath, FleetPath},
        problem::ApiError,
        read::linearizable,
        server::workers::run_blocking,
        upload, write,
    },
    nodes::call_node,
    publishing::require_fleet,
};

/// A template must fit into one message of a node session, which is limited to 4 MiB.
const MAX_TEMPLATE_BYTES: usize = 3 << 20;
const RENDER_TIMEOUT: Duration = Duration::from_secs(25);
const MAX_RENDER_ATTEMPTS: usize = 3;

fn parse_digest(text: &str) -> Result<Digest, ApiError> {
    let parsed = text.parse::<Digest>();
    parsed.map_err(|error| ApiError::bad_request("bad-id", format!("{text:?}: {error}")))
}

/// Check the files of a bundle
///
/// Parses the scripts, key sets, GraphQL queries and certificates that a configuration names. Nothing is run or stored.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/check-files",
    operation_id = "check_files",
    params(common::Fleet, common::Timeout),
    request_body(content = api::FileCheckRequest),
    responses((status = 200, body = api::FileCheck)),
)]
pub async fn check_files(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Json<api::FileCheck>, ApiError> {
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    require_fleet(&state, &fleet)?;
    let check = run_blocking(move || file_errors(&api, &body));
    Ok(Json(check.await??))
}

fn file_errors(api: &ApiContext, body: &[u8]) -> Result<api::FileCheck, ApiError> {
    let request: api::FileCheckRequest =
        parse_json(body, "{\"document\", \"files\": {path: Base64}}")?;
    check_document_memory(&api.settings, request.document.as_bytes())?;
    let mut files = BTreeMap::new();
    for (path, encoded) in request.files {
        let Ok(content) = STANDARD.decode(encoded) else {
            let text = format!("the content of {path:?} is not Base64");
            return Err(ApiError::new(
                StatusCode::UNPROCESSABLE_ENTITY,
                "malformed",
                text,
            ));
        };
        files.insert(path, content);
    }
    let read = |path: &str| {
        files
            .get(path)
            .cloned()
            .ok_or_else(|| io::ErrorKind::NotFound.into())
    };
    // Only errors that hold for every gateway count, because a fleet may change its gateway.
    let report =
        krakend_gateway::check_files(request.document.as_bytes(), CheckStrictness::Lenient, &read);
    Ok(api::FileCheck {
        errors: report.errors().map(ToString::to_string).collect(),
    })
}

/// Store a file for a bundle
///
/// A version references its files by SHA-256 in the document's `@bundle` member. Store the files before publishing the version. A
/// file that no version references is deleted after an hour.
#[utoipa::path(
    put,
    path = "/v1/fleets/{fleet}/files/{sha256}",
    operation_id = "store_file",
    params(common::Fleet, ("sha256" = String, Path, pattern = "^[0-9a-f]{64}$"), common::Timeout),
    request_body(content = String, content_type = "application/octet-stream"),
    responses((status = 204, description = "Stored"), (status = 404), (status = 409), (status = 500)),
)]
pub async fn store(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, sha256): FleetItemPath,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let (fleet, sha256) = (fleet.clone(), parse_digest(&sha256)?);
    if body.len() as u64 > MAX_BUNDLE_BYTES {
        let text = format!(
            "the file has {} bytes; the limit is {MAX_BUNDLE_BYTES}",
            body.len()
        );
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            text,
        ));
    }
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    require_fleet(&state, &fleet)?;
    let stored_ms = state.file(&fleet, &sha256).map(|it| it.stored_ms);
    let compressed = run_blocking(move || match Digest(sha2::Sha256::digest(&body).into()) {
        found if found != sha256 => Err(ApiError::new(
            StatusCode::UNPROCESSABLE_ENTITY,
            "malformed",
            format!("the body's SHA-256 is {found}, not {sha256}"),
        )),
        _ if stored_ms.is_some() => Ok(Vec::new()),
        _ => Ok(compress(&body)?),
    });
    let mut body = Bytes::from(compressed.await??);
    if stored_ms.is_some_and(|at| {
        clock::group_time_ms(&state) < at + StoredBundleFile::UNREFERENCED_TTL_MS / 2
    }) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let upload = if body.len() > UploadChunk::MAX_BYTES {
        Some(upload::upload_chunks(&api, std::mem::take(&mut body)).await?)
    } else {
        None
    };
    // Not audited: a stored file has no effect until a version uses it, and that publication is audited.
    let command = Command::StoreFile {
        fleet,
        sha256,
        body,
        upload,
    };
    if let Err(error) = api
        .group
        .propose(command, request_deadline(&headers)?)
        .await
    {
        upload::discard(&api, upload);
        return Err(error.into());
    }
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// Download a bundle file, byte for byte
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/files/{sha256}",
    operation_id = "export_file",
    params(common::Fleet, ("sha256" = String, Path, pattern = "^[0-9a-f]{64}$"), common::Timeout),
    responses((status = 200, body = String, content_type = "application/octet-stream", description = "The file's content"), (status = 500)),
)]
pub async fn export(
    State(api): State<Arc<ApiContext>>,
    FleetItemPath(fleet, sha256): FleetItemPath,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let (fleet, sha256) = (fleet.clone(), parse_digest(&sha256)?);
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    require_fleet(&state, &fleet)?;
    let file = state.file(&fleet, &sha256);
    let file =
        file.ok_or_else(|| ApiError::not_found(CommandError::NoSuchFile(sha256).to_string()))?;
    let body = api
        .nodes
        .sessions
        .rollouts
        .documents
        .file(sha256, file)
        .await;
    let file = body.map_err(|error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "damaged-version",
            error.to_string(),
        )
    })?;
    Ok((Extension(RevealsSecrets), file.body).into_response())
}

/// Render a template with a node's KrakenD
///
/// Nothing is published. Returns 409 `no-krakend` if no node of the fleet runs KrakenD, and 422 with KrakenD's error message if
/// rendering fails.
#[utoipa::path(
    post,
    path = "/v1/fleets/{fleet}/render",
    operation_id = "render_template",
    params(common::Fleet, common::Timeout),
    request_body(content = api::Template),
    responses((status = 200, body = api::Rendered), (status = 409)),
)]
pub async fn render(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    FleetPath(fleet): FleetPath,
    mut headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    if body.len() > MAX_TEMPLATE_BYTES {
        let text = format!(
            "a node renders templates of up to {MAX_TEMPLATE_BYTES} bytes: install KrakenD where you publish"
        );
        return Err(ApiError::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "too-large",
            text,
        ));
    }
    let template: api::Template = parse_json(&body, "{\"main\", \"files\": {path: text}, …}")?;
    let state = linearizable(&api, request_deadline(&headers)?).await?.state;
    require_fleet(&state, &fleet)?;
    if let Some(reason) =
        HttpPublishContext::new(&api, &caller, &headers).reason_to_spare_nodes(&fleet)
    {
        let text = format!("{reason}: install KrakenD where you publish");
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "policy-enforced",
            text,
        ));
    }
    let nodes = state.nodes_of(&fleet);
    let nodes =
        nodes.filter(|it| it.gateway == GatewayKind::Krakend && it.state == NodeState::Active);
    let mut reason = "none runs one".to_owned();
    headers.remove("idempotency-key");
    for node in nodes.take(MAX_RENDER_ATTEMPTS) {
        // Audited because the template runs on the node and can read everything that KrakenD can.
        write::audit_action(
            &api,
            &caller,
            &headers,
            "render-template",
            node.name.clone(),
            Some(template.main.clone()),
        )
        .await?;
        let request = Question::Render(Render {
            template: body.clone(),
        });
        let by = format!("KrakenD {} on {}", node.gateway_version, node.name);
        reason = match call_node(&api.nodes, node.id, request, RENDER_TIMEOUT).await {
            Ok(response) if !response.refusal.is_empty() => {
                let text = format!("{by} cannot render the template: {}", response.refusal);
                return Err(ApiError::new(
                    StatusCode::UNPROCESSABLE_ENTITY,
                    "invalid-configuration",
                    text,
                ));
            }
            Ok(response) if response.problem.is_empty() => {
                let text = String::from_utf8_lossy(&response.document).into_owned();
                return Ok(Json(api::Rendered { text, by }).into_response());
            }
            Ok(response) => format!("{}: {}", node.name, response.problem),
            Err(error) => format!("{}: {error}", node.name),
        };
    }
    let text = format!(
        "no node of fleet {fleet} can render a template with KrakenD ({reason}): install KrakenD where you publish"
    );
    Err(ApiError::new(StatusCode::CONFLICT, "no-krakend", text))
}
