//! Handlers that install, activate and remove gossip keys without downtime.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    AuditTrail, ClusterState, Command, GossipKeyId, GossipKeyRecord, GossipKeyring, WatchTopic,
};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use crate::{
    clock::rfc3339,
    http::{
        ApiContext,
        body::parse_json,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
    },
};

const INITIAL_KEY_NAME: &str = "initial";

/// Maximum number of nodes that are listed by name.
const MAX_LISTED_NODES: usize = 20;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct InstallGossipKeyRequest {
    /// Has no effect: every installed key encrypts
    #[expect(dead_code, reason = "clients of release 0.4 always send it")]
    encrypt: Option<bool>,
}

/// List the gossip keys by name, the key in use, and the live nodes that do not have the newest keyring yet
#[utoipa::path(
    get,
    path = "/v1/keyring",
    operation_id = "get_keyring",
    params(common::Read),
    responses((status = 200, body = api::KeyringStatus)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Managers, WatchTopic::Nodes]).await?;
    Ok(json_response(&view, keyring_status(&api, &view.state)))
}

fn keyring_status(api: &ApiContext, state: &ClusterState) -> api::KeyringStatus {
    let ring = state.keyring();
    let initial = (!ring.initial_removed).then(|| api::GossipKey {
        id: INITIAL_KEY_NAME.into(),
        in_use: ring.in_use.is_none(),
        encrypts: state.encrypts_initial_gossip_key(),
        installed: None,
        installed_by: None,
        secret: None,
        usable: true,
    });
    let installed = ring.keys.iter().map(|key| api::GossipKey {
        id: key.id.to_string(),
        in_use: ring.in_use == Some(key.id),
        encrypts: key.encrypts,
        installed: Some(rfc3339(key.installed_ms)),
        installed_by: Some(key.by.clone()),
        secret: Some(key.secret.to_string()),
        usable: api.trust.ring().contains(key.secret),
    });
    let outdated = state.nodes_without_keyring(ring.revision);
    let outdated = outdated.iter().filter_map(|id| state.node(*id));
    api::KeyringStatus {
        revision: ring.revision,
        in_use: GossipKeyring::key_name(ring.in_use),
        keys: initial.into_iter().chain(installed).collect(),
        waiting_for: outdated
            .take(MAX_LISTED_NODES)
            .map(|node| node.name.clone())
            .collect(),
    }
}

/// Install a gossip key that all members accept but do not sign with yet
// The random salt is generated here, once. A retried request gets the key that the first attempt created.
#[utoipa::path(
    post,
    path = "/v1/keyring",
    operation_id = "post_keyring",
    params(common::Write),
    request_body(content = inline(Option<InstallGossipKeyRequest>)),
    responses((status = 201, body = api::GossipKeyInstalled)),
)]
pub async fn install(write: WriteRequest, body: Bytes) -> Result<Response, ApiError> {
    if !body.is_empty() {
        let _: InstallGossipKeyRequest = parse_json(&body, "{}")?;
    }
    let salt: [u8; 32] = rand::random();
    let digest = Sha256::digest(salt);
    let mut id = GossipKeyId([0; 8]);
    id.0.copy_from_slice(&digest[..8]);
    let record = GossipKeyRecord {
        id,
        secret: write.api.trust.ring().in_use().id,
        salt,
        encrypts: true,
        installed_ms: 0,
        by: write.author(),
        revision: 0,
    };
    let fingerprint: [&[u8]; 2] = [b"POST keyring", &body];
    let command = Command::InstallGossipKey(record);
    let written = write.propose(&fingerprint, command).await?;
    let installed = if written.replayed {
        // A replayed request did not install the key generated above. The audit trail names the key that the first attempt
        // installed.
        let state = write.api.group.stale().state;
        let mut trail = state
            .audit_chain(AuditTrail::Writes)
            .records_from(written.index);
        let first = trail.next().filter(|it| it.index == written.index);
        first.map(|it| it.subject.clone())
    } else {
        // Do not read the key from the local state, which may not have applied the entry yet.
        Some(id.to_string())
    };
    let body = api::GossipKeyInstalled { installed };
    Ok(written.with_headers((StatusCode::CREATED, Json(body)).into_response()))
}

/// Start signing gossip with this key; returns 409 while a live node does not have it
#[utoipa::path(
    post,
    path = "/v1/keyring/{key}/use",
    operation_id = "post_keyring_key_use",
    params(
        ("key" = String, Path, description = "`initial`, or the id of an installed key", pattern = "^(initial|[0-9a-f]{16})$"),
        common::Write,
    ),
    responses((status = 200, body = api::GossipKeyInUse)),
)]
pub async fn activate(Path(key): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let id = parse_key_id(&key)?;
    let command = Command::UseGossipKey {
        id,
        by: write.author(),
    };
    let fingerprint: [&[u8]; 2] = [b"POST keyring use", key.as_bytes()];
    let written = write.propose(&fingerprint, command).await?;
    let in_use = GossipKeyring::key_name(id);
    let body = api::GossipKeyInUse { in_use };
    Ok(written.with_headers((StatusCode::OK, Json(body)).into_response()))
}

/// Remove a gossip key; returns 409 while a live node has not acknowledged the key in use
#[utoipa::path(
    delete,
    path = "/v1/keyring/{key}",
    operation_id = "delete_keyring_key",
    params(
        ("key" = String, Path, description = "`initial`, or the id of an installed key", pattern = "^(initial|[0-9a-f]{16})$"),
        common::Write,
    ),
    responses((status = 200, body = api::GossipKeyRemoved)),
)]
pub async fn remove(Path(key): Path<String>, write: WriteRequest) -> Result<Response, ApiError> {
    let id = parse_key_id(&key)?;
    let command = Command::RemoveGossipKey {
        id,
        by: write.author(),
    };
    let fingerprint: [&[u8]; 2] = [b"DELETE keyring", key.as_bytes()];
    let written = write.propose(&fingerprint, command).await?;
    let removed = GossipKeyring::key_name(id);
    let body = api::GossipKeyRemoved { removed };
    Ok(written.with_headers((StatusCode::OK, Json(body)).into_response()))
}

fn parse_key_id(key: &str) -> Result<Option<GossipKeyId>, ApiError> {
    if key == INITIAL_KEY_NAME {
        return Ok(None);
    }
    key.parse().map(Some).map_err(|_| {
        ApiError::bad_request(
            "bad-gossip-key",
            "a gossip key is `initial` or 16 hexadecimal digits, see `keyring list`",
        )
    })
}
