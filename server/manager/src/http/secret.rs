//! Which group secrets are held and used, and the change from one to the next.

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
    CertificateLifetime, ClusterState, Command, Digest, ManagerSecrets, NodeRecord, NodeState,
    SecretDependents, SecretId, SecretRotationStep, WatchTopic, next_secret_step, plural,
};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};
use utoipa::ToSchema;

use super::{
    Api,
    access::{Admin, Viewer},
    known,
    openapi::common,
    problem::Failure,
    read::{Read, answer, view},
    write,
};
use crate::{
    clock::{self, rfc3339},
    trust::Held,
};

/// Nodes that are listed by name.
const MAX_NAMED: usize = 20;

#[derive(Deserialize, Default, ToSchema)]
#[serde(deny_unknown_fields)]
struct Rotate {
    /// Name of a secret; the newest where it is absent
    #[schema(pattern = "^[0-9a-f]{16}$")]
    to: Option<String>,
}

/// Which group secrets the managers hold and use, by name, who still needs an old one, and what to do next
#[utoipa::path(
    get,
    path = "/v1/secret",
    operation_id = "get_secret",
    params(common::Read),
    responses((status = 200, body = api::SecretStatus)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    read: Read,
) -> Result<Response, Failure> {
    let topics = [WatchTopic::Managers, WatchTopic::Nodes, WatchTopic::Tokens];
    let view = view(&api, &read, &topics).await?;
    let told = known::secrets(&api).await;
    let body = told.unwrap_or_else(|| status(&api, &view.state));
    Ok(answer(&view, body))
}

/// As this manager sees them. Only the leader hears from all.
pub fn status(api: &Api, state: &ClusterState) -> api::SecretStatus {
    let ring = api.trust.ring();
    let record = state.secret();
    let in_use = record.in_use.unwrap_or(ring.in_use().id);
    let managers = api.group.secret_holders();
    let step = next_secret_step(in_use, ring.newest(), &managers, |id| {
        dependents(api, state, in_use, id)
    });
    let mut known: Vec<SecretId> = ring.ids();
    for id in managers.iter().flat_map(|it| it.secrets.iter().flatten()) {
        if !known.contains(id) {
            known.push(*id);
        }
    }
    api::SecretStatus {
        in_use: in_use.to_string(),
        since: (record.since_ms > 0).then(|| rfc3339(record.since_ms)),
        next: no_answer(api, &managers).unwrap_or_else(|| text(&step)),
        managers: managers.iter().map(|it| manager(api, it)).collect(),
        secrets: known
            .into_iter()
            .map(|id| secret(api, state, in_use, id))
            .collect(),
    }
}

/// Where this manager is alone with what it knows.
fn no_answer(api: &Api, managers: &[ManagerSecrets]) -> Option<String> {
    let leads = api.group.leadership().borrow().is_me;
    if leads || managers.iter().all(|it| it.secrets.is_some()) {
        return None;
    }
    Some(format!(
        "{} cannot see the other managers' secrets without a leader: retry when there is one",
        api.settings.name
    ))
}

fn manager(api: &Api, manager: &ManagerSecrets) -> api::ManagerSecrets {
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

fn secret(api: &Api, state: &ClusterState, in_use: SecretId, id: SecretId) -> api::Secret {
    let ring = api.trust.ring();
    let held = ring.all().find(|it| it.id == id);
    let nodes: Vec<_> = nodes_on(state, in_use, id).collect();
    let managers = api.group.secret_holders();
    let holds = |it: &&ManagerSecrets| it.secrets.as_ref().is_some_and(|it| it.contains(&id));
    api::Secret {
        id: id.to_string(),
        in_use: id == in_use,
        managers: managers.iter().filter(holds).count() as u32,
        nodes: nodes.len() as u32,
        node_names: nodes
            .iter()
            .take(MAX_NAMED)
            .map(|it| it.name.clone())
            .collect(),
        join_tokens: held.map(|it| join_tokens(state, it) as u32),
        api_tokens: held.map(|it| api_tokens(state, it) as u32),
    }
}

/// Nodes whose certificate stands on a secret. One that nobody has looked at yet counts for every old one.
fn nodes_on(
    state: &ClusterState,
    in_use: SecretId,
    id: SecretId,
) -> impl Iterator<Item = &NodeRecord> {
    state
        .nodes()
        .filter(|node| node.state != NodeState::Removed)
        .filter(move |node| match state.certificate(node.id) {
            Some(certificate) => certificate.secret == id,
            None => id != in_use,
        })
}

fn dependents(api: &Api, state: &ClusterState, in_use: SecretId, id: SecretId) -> SecretDependents {
    let ring = api.trust.ring();
    let held = ring.all().find(|it| it.id == id);
    SecretDependents {
        gossip_keys: gossip_keys(state, id),
        nodes: nodes_on(state, in_use, id).count(),
        join_tokens: held.map_or(0, |it| join_tokens(state, it)),
    }
}

/// Gossip keys that nobody can derive without this secret.
fn gossip_keys(state: &ClusterState, id: SecretId) -> usize {
    let keys = state.keyring().keys.iter();
    keys.filter(|key| key.secret == id).count()
}

/// Join tokens that can still be used and pin this secret's authority.
fn join_tokens(state: &ClusterState, held: &Held) -> usize {
    let now_ms = clock::decide_ms(state);
    let usable = state.join_tokens().filter(|it| it.is_usable(now_ms));
    usable
        .filter(|it| held.join_token(it.id).secret_sha256() == it.secret_sha256)
        .count()
}

/// API tokens whose text derives from this secret. They stay valid without it.
fn api_tokens(state: &ClusterState, held: &Held) -> usize {
    let sha256 = |text: String| Digest(Sha256::digest(text.as_bytes()).into());
    let derived = state.tokens().filter(|token| {
        token.sha256 == sha256(held.token_text(token.id))
            || token.sha256 == sha256(held.first_token_text(token.id))
    });
    derived.count()
}

fn text(step: &SecretRotationStep) -> String {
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
            "the old secret {id} is still needed by {} without a new certificate, {} and {} (see `keyring list`): wait, or remove them",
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

/// Begin to use the newest secret, or the one named in `to`; 409 while a voter does not hold it
// The leader refuses it, too, while a voter has not answered.
#[utoipa::path(
    post,
    path = "/v1/secret/rotate",
    operation_id = "post_secret_rotate",
    params(common::Write),
    request_body(content = inline(Option<Rotate>)),
    responses((status = 200, body = api::SecretInUse), (status = 404)),
    security(("bearer" = ["admin"])),
)]
pub async fn rotate(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let asked: Rotate = match body.is_empty() {
        true => Rotate::default(),
        false => super::tokens::parse(&body, "{\"to\"?: NAME}")?,
    };
    let ring = api.trust.ring();
    let id = match &asked.to {
        None => ring.newest(),
        Some(name) => name.parse().map_err(|_| {
            Failure::bad_request(
                "bad-secret",
                "`to` is 16 hexadecimal digits, see `secret status`",
            )
        })?,
    };
    let request: [&[u8]; 2] = [b"POST secret rotate", &body];
    let in_use = api.group.stale().state.secret().in_use;
    if asked.to.is_none() && in_use.unwrap_or(ring.in_use().id) == id {
        return match write::first(&api, &caller, &headers, &request).await {
            Some(first) => {
                let written = first.map_err(Failure::from)?;
                let in_use = id.to_string();
                Ok(written.label(Json(api::SecretInUse { in_use }).into_response()))
            }
            None => Err(Failure::new(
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
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    let in_use = id.to_string();
    let body = api::SecretInUse { in_use };
    Ok(written.label((StatusCode::OK, Json(body)).into_response()))
}

/// Nodes that have not renewed their certificates in time. Managers tell of their own.
pub fn alarm(api: &Api, state: &ClusterState) -> Option<api::Alarm> {
    let now_ms = clock::decide_ms(state);
    let late: Vec<_> = late_nodes(state, api.trust.life, now_ms).collect();
    let first = late.first()?;
    Some(api::Alarm {
        kind: "certificate-expiring".into(),
        message: format!(
            "certificates are expiring or have expired on {}, such as {}: renewal needs a session with the leader, so check the connection",
            plural(late.len(), "node"),
            first.name
        ),
        since: rfc3339(now_ms),
        fleet: None,
    })
}

/// Nodes that should run and have not renewed in time.
fn late_nodes(
    state: &ClusterState,
    life: CertificateLifetime,
    now_ms: u64,
) -> impl Iterator<Item = &NodeRecord> {
    state.nodes().filter(move |node| {
        let runs = matches!(node.state, NodeState::Active | NodeState::Unreachable);
        let certificate = state.certificate(node.id);
        runs && certificate.is_some_and(|it| life.is_renewal_overdue(it.not_after_ms, now_ms))
    })
}

/// For the metrics: seconds until this manager's certificate ends, until the first node's does, and how many secrets
/// are held.
pub fn figures(api: &Api, state: &ClusterState) -> (u64, Option<u64>, u64) {
    let now_ms = clock::decide_ms(state);
    let left_s = |end_ms: u64| end_ms.saturating_sub(now_ms) / 1000;
    let running = state
        .nodes()
        .filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable));
    let ends = running.filter_map(|it| state.certificate(it.id));
    let first = ends.map(|it| it.not_after_ms).min();
    let held = api.trust.ring().ids().len() as u64;
    (left_s(api.trust.not_after_ms()), first.map(left_s), held)
}
