//! Handlers that show which group secrets are held and in use, and that rotate to a new one.

use std::sync::Arc;

use axum::{
    Json,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{
    ClusterState, Command, Digest, ManagerSecrets, NodeRecord, NodeState, SecretDependents,
    SecretId, SecretRotationStep, WatchTopic, incoming_secret, next_secret_step, plural,
};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use crate::peer_status;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        write,
    },
    trust::DerivedSecretKeys,
};

/// Maximum number of nodes that are listed by name.
const MAX_LISTED_NODES: usize = 20;

#[derive(Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields)]
struct RotateSecretRequest {
    /// Name of the secret to switch to; defaults to the newest
    #[schema(pattern = "^[0-9a-f]{16}$")]
    to: Option<String>,
}

/// Get the names of the group secrets that the managers hold and use, what still depends on an old secret, and the next step
#[utoipa::path(
    get,
    path = "/v1/secret",
    operation_id = "get_secret",
    params(common::Read),
    responses((status = 200, body = api::SecretStatus)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let topics = [WatchTopic::Managers, WatchTopic::Nodes, WatchTopic::Tokens];
    let view = read_state(&api, &read, &topics).await?;
    let from_leader = peer_status::fetch_secret_status(&api.group).await;
    let body = from_leader.unwrap_or_else(|| status(&api, &view.state));
    Ok(json_response(&view, body))
}

/// This manager's view of the group secrets. Only the leader receives reports from all managers.
pub fn status(api: &ApiContext, state: &ClusterState) -> api::SecretStatus {
    let ring = api.trust.ring();
    let record = state.secret();
    let in_use = record.in_use.unwrap_or(ring.in_use().id);
    let managers = api.group.secret_holders();
    // The leader may be the last manager to get the new secret.
    let newest = incoming_secret(in_use, &record.former, &managers).unwrap_or(ring.newest());
    let step = next_secret_step(in_use, newest, &managers, |id| {
        dependents(api, state, in_use, id)
    });
    let mut secret_ids: Vec<SecretId> = ring.ids();
    for id in managers.iter().flat_map(|it| it.secrets.iter().flatten()) {
        if !secret_ids.contains(id) {
            secret_ids.push(*id);
        }
    }
    api::SecretStatus {
        in_use: in_use.to_string(),
        since: (record.since_ms > 0).then(|| rfc3339(record.since_ms)),
        next: no_leader_message(api, &managers).unwrap_or_else(|| describe_step(&step)),
        managers: managers.iter().map(|it| manager(api, it)).collect(),
        secrets: secret_ids
            .into_iter()
            .map(|id| to_api_secret(api, state, in_use, id))
            .collect(),
    }
}

/// Returns an explanation if this manager is not the leader and does not know which secrets the others hold.
fn no_leader_message(api: &ApiContext, managers: &[ManagerSecrets]) -> Option<String> {
    let is_leader = api.group.leadership().borrow().is_me;
    if is_leader || managers.iter().all(|it| it.secrets.is_some()) {
        return None;
    }
    Some(format!(
        "{} cannot see the other managers' secrets without a leader: retry when there is one",
        api.settings.name
    ))
}

fn manager(api: &ApiContext, manager: &ManagerSecrets) -> api::ManagerSecrets {
    let used = api.group.secrets_used();
    api::ManagerSecrets {
        id: manager.id.to_string(),
        name: manager.name.clone(),
        voter: manager.voter,
        holds: manager
            .secrets
            .as_ref()
            .map(|held| held.iter().map(ToString::to_string).collect()),
        uses: used.get(&manager.id).map(ToString::to_string),
    }
}

fn to_api_secret(
    api: &ApiContext,
    state: &ClusterState,
    in_use: SecretId,
    id: SecretId,
) -> api::Secret {
    let ring = api.trust.ring();
    let keys = ring.all().find(|it| it.id == id);
    let nodes: Vec<_> = dependent_nodes(state, in_use, id).collect();
    let managers = api.group.secret_holders();
    let holds = |it: &&ManagerSecrets| it.secrets.as_ref().is_some_and(|it| it.contains(&id));
    api::Secret {
        id: id.to_string(),
        in_use: id == in_use,
        managers: managers.iter().filter(holds).count() as u32,
        nodes: nodes.len() as u32,
        node_names: nodes
            .iter()
            .take(MAX_LISTED_NODES)
            .map(|it| it.name.clone())
            .collect(),
        join_tokens: keys.map(|it| count_join_tokens(state, it) as u32),
        api_tokens: keys.map(|it| count_api_tokens(state, it) as u32),
    }
}

/// The nodes whose certificate depends on the secret `id`. A node whose certificate has not been recorded yet counts for every
/// secret that is not in use. A stopped node is in the state `removed`, and counts as long as its record is retained.
fn dependent_nodes(
    state: &ClusterState,
    in_use: SecretId,
    id: SecretId,
) -> impl Iterator<Item = &NodeRecord> {
    let may_return = |node: &NodeRecord| !state.is_ephemeral(node.id) && !state.is_revoked(node.id);
    state
        .nodes()
        .filter(move |node| node.state != NodeState::Removed || may_return(node))
        .filter(move |node| match state.certificate(node.id) {
            Some(certificate) => certificate.secret == id,
            None => id != in_use,
        })
}

fn dependents(
    api: &ApiContext,
    state: &ClusterState,
    in_use: SecretId,
    id: SecretId,
) -> SecretDependents {
    let ring = api.trust.ring();
    let keys = ring.all().find(|it| it.id == id);
    SecretDependents {
        gossip_keys: count_gossip_keys(state, id),
        nodes: dependent_nodes(state, in_use, id).count(),
        join_tokens: keys.map_or(0, |it| count_join_tokens(state, it)),
    }
}

/// Counts the gossip keys that cannot be derived without this secret.
fn count_gossip_keys(state: &ClusterState, id: SecretId) -> usize {
    let keys = state.keyring().keys.iter();
    keys.filter(|key| key.secret == id).count()
}

/// Counts the join tokens that are still usable and pin this secret's CA.
fn count_join_tokens(state: &ClusterState, keys: &DerivedSecretKeys) -> usize {
    let now_ms = clock::group_time_ms(state);
    let usable = state.join_tokens().filter(|it| it.is_usable(now_ms));
    usable
        .filter(|it| keys.join_token(it.id).secret_sha256() == it.secret_sha256)
        .count()
}

/// API tokens whose text derives from this secret. They stay valid without it.
fn count_api_tokens(state: &ClusterState, keys: &DerivedSecretKeys) -> usize {
    let sha256 = |text: String| Digest(Sha256::digest(text.as_bytes()).into());
    let derived = state.tokens().filter(|token| {
        let mut texts = keys.possible_token_texts(token.id);
        texts.any(|text| token.sha256 == sha256(text))
    });
    derived.count()
}

fn describe_step(step: &SecretRotationStep) -> String {
    match step {
        SecretRotationStep::Nothing => {
            "nothing to do: every manager holds the one secret in use".into()
        }
        SecretRotationStep::Add { id, to } => format!(
            "put the secret {id} into the secret file of {}, as the first line; it is noticed within seconds",
            to.join(", ")
        ),
        SecretRotationStep::Rotate { id } => {
            format!("every voter holds {id}: run `krakend-cluster-manager secret rotate` to use it")
        }
        SecretRotationStep::Wait { id, dependents: by } => format!(
            "the old secret {id} is still needed by {} without a new certificate, {} and {} (see `keyring list`): wait, or remove them; start or revoke a node that is off",
            plural(by.nodes, "node"),
            plural(by.join_tokens, "usable join token"),
            plural(by.gossip_keys, "gossip key")
        ),
        SecretRotationStep::Remove { id, from } => format!(
            "nobody needs the old secret {id}: remove it from the secret file of {}",
            from.join(", ")
        ),
    }
}

/// Switch to the newest secret, or the one named in `to`; returns 409 while a voter does not hold it
// The leader also rejects the rotation while any voter has not reported its secrets.
#[utoipa::path(
    post,
    path = "/v1/secret/rotate",
    operation_id = "post_secret_rotate",
    params(common::Write),
    request_body(content = inline(Option<RotateSecretRequest>)),
    responses((status = 200, body = api::SecretInUse), (status = 404)),
)]
pub async fn rotate(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let params: RotateSecretRequest = if body.is_empty() {
        RotateSecretRequest::default()
    } else {
        parse_json(&body, "{\"to\"?: NAME}")?
    };
    let ring = api.trust.ring();
    let id = match &params.to {
        None => ring.newest(),
        Some(name) => name.parse().map_err(|_| {
            ApiError::bad_request(
                "bad-secret",
                "`to` is 16 hexadecimal digits, see `secret status`",
            )
        })?,
    };
    let fingerprint: [&[u8]; 2] = [b"POST secret rotate", &body];
    let in_use = api.group.stale().state.secret().in_use;
    if params.to.is_none() && in_use.unwrap_or(ring.in_use().id) == id {
        return match write::previous_result(&api, &caller, &headers, &fingerprint).await {
            Some(replayed) => {
                let written = replayed.map_err(ApiError::from)?;
                let in_use = id.to_string();
                Ok(written.with_headers(Json(api::SecretInUse { in_use }).into_response()))
            }
            None => Err(ApiError::new(
                StatusCode::CONFLICT,
                "no-newer-secret",
                format!(
                    "the newest secret that {} holds, {id}, is in use: put a new one (`openssl rand -hex 32`) into every manager's secret file as the first line",
                    api.settings.name
                ),
            )),
        };
    }
    let command = Command::UseSecret {
        id,
        by: caller.name.clone(),
    };
    let written = write::propose(&api, &caller, &headers, &fingerprint, command).await?;
    let in_use = id.to_string();
    let body = api::SecretInUse { in_use };
    Ok(written.with_headers((StatusCode::OK, Json(body)).into_response()))
}

/// Returns the seconds until this manager's certificate expires, the seconds until the earliest node certificate expires, and the
/// number of group secrets held.
pub fn certificate_metrics(api: &ApiContext, state: &ClusterState) -> (u64, Option<u64>, u64) {
    let now_ms = clock::group_time_ms(state);
    let left_s = |end_ms: u64| end_ms.saturating_sub(now_ms) / 1000;
    let running = state
        .nodes()
        .filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
    let certificates = running.filter_map(|it| state.certificate(it.id));
    let earliest_expiry_ms = certificates.map(|it| it.not_after_ms).min();
    let secret_count = api.trust.ring().ids().len() as u64;
    (
        left_s(api.trust.not_after_ms()),
        earliest_expiry_ms.map(left_s),
        secret_count,
    )
}
