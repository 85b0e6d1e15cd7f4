//! Handlers with which an operator changes the group's membership or its leader.

mod consequences;
pub mod transfer_intent;

use std::{sync::Arc, time::Instant};

use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{EventKind, FleetName, JoinRole, ManagerChange};
use krakend_raft::{MemberStatus, MembershipError};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use self::consequences::removal_consequences;
use super::{
    group,
    join_tokens::{self, JoinTokenSpec, default_ttl},
};
use crate::{
    control::change_command,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        body::parse_json,
        middleware::deadline::request_deadline,
        openapi::common,
        problem::ApiError,
        read, removal,
        write::{self, CommittedWrite},
    },
};

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct AddManagerRequest {
    /// Lifetime of the token, in seconds
    #[serde(default = "default_ttl")]
    #[schema(minimum = 1, maximum = 31622400, default = 3600)]
    ttl_s: u64,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct TransferLeadershipRequest {
    /// Name or id of the new leader; defaults to the manager with the most up-to-date log
    to: Option<String>,
}

/// Invite a new manager by creating a single-use join token, which it exchanges for the group secret
#[utoipa::path(
    post,
    path = "/v1/managers",
    operation_id = "post_managers",
    params(common::Write),
    request_body(content = inline(Option<AddManagerRequest>), description = "The token's lifetime"),
    responses((status = 201, body = api::ManagerInvitation)),
)]
pub async fn add(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let body = if body.is_empty() { "{}".into() } else { body };
    let params: AddManagerRequest = parse_json(&body, "{\"ttl_s\"?}")?;
    let spec = JoinTokenSpec {
        role: JoinRole::Manager,
        fleet: FleetName::default_fleet(),
        ttl_s: params.ttl_s,
        max_uses: 1,
    };
    let fingerprint: [&[u8]; 2] = [b"POST manager", &body];
    let issued = join_tokens::issue(&api, &caller, &headers, &fingerprint, &spec).await?;
    let managers: Vec<String> = api
        .group
        .status()
        .members
        .into_iter()
        .map(|member| member.node.node_address)
        .collect();
    let response = api::ManagerInvitation {
        id: issued.token.id.to_string(),
        token: issued.token.text(spec.role, &spec.fleet, managers.clone()),
        join: managers,
        expires_at: issued.expires_at,
    };
    let response = (StatusCode::CREATED, Json(response)).into_response();
    Ok(issued.written.with_headers(response))
}

/// Remove a manager from the group; returns 409 `quorum-at-risk` if the remaining managers could no longer commit writes
#[utoipa::path(
    delete,
    path = "/v1/managers/{manager}",
    operation_id = "delete_managers_manager",
    params(("manager" = String, Path, description = "The manager's id, or its name if that is unique"), common::Write, common::ConfirmRemoval),
    responses((status = 204, description = "Removed")),
)]
pub async fn remove(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(manager): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let change_request = MembershipRequest::new(caller, headers, ["DELETE manager", &manager])?;
    if let Some(replayed) = change_request.previous_result(&api).await {
        return Ok(replayed?.no_content());
    }
    let member = match find_member(&api, &manager, change_request.deadline).await {
        Ok(member) => {
            let consequences = removal_consequences(&api.group.status().members, &member);
            removal::ensure_confirmed(&change_request.headers, &consequences)?;
            TargetManager::from(member)
        }
        Err(missing) => find_unrecorded_removal(&api, &manager).ok_or(missing)?,
    };
    let written = apply_and_record(&api, change_request, member, ManagerChange::Removed).await?;
    Ok(no_content(written))
}

/// Promote a learner to voter now; returns 409 `silent-manager` if it is unreachable, or `catching-up` if it lags behind
#[utoipa::path(
    post,
    path = "/v1/managers/{manager}/promote",
    operation_id = "post_managers_manager_promote",
    params(("manager" = String, Path, description = "The manager's id, or its name if that is unique"), common::Write),
    responses((status = 204, description = "The manager is a voter")),
)]
pub async fn promote(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Path(manager): Path<String>,
    headers: HeaderMap,
) -> Result<Response, ApiError> {
    let change_request = MembershipRequest::new(caller, headers, ["POST promote", &manager])?;
    if let Some(replayed) = change_request.previous_result(&api).await {
        return Ok(replayed?.no_content());
    }
    let member = find_member(&api, &manager, change_request.deadline).await?;
    if member.voter {
        return Ok(no_content(None));
    }
    let written =
        apply_and_record(&api, change_request, member.into(), ManagerChange::Promoted).await?;
    Ok(no_content(written))
}

/// Make another manager the leader
#[utoipa::path(
    post,
    path = "/v1/leadership",
    operation_id = "post_leadership",
    params(common::Write),
    request_body(
        content = inline(Option<TransferLeadershipRequest>),
        description = "Name or id of the new leader; defaults to the most up-to-date reachable voter",
    ),
    responses((status = 200, body = api::LeadershipTransfer), (status = 404)),
)]
pub async fn transfer(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, ApiError> {
    let TransferLeadershipRequest { to } = if body.is_empty() {
        TransferLeadershipRequest::default()
    } else {
        parse_json(&body, "{\"to\"?: name or id of a manager}")?
    };
    let target = to.as_deref().unwrap_or_default();
    let change_request = MembershipRequest::new(caller, headers, ["POST leadership", target])?;
    if let Some(replayed) = change_request.previous_result(&api).await {
        let replayed = replayed?;
        let response = transfer_result_at(&api, replayed.index)?;
        return Ok(replayed.with_headers(Json(response).into_response()));
    }
    let (member, is_leader) = next_leader(&api, &change_request, to.as_deref()).await?;
    let response = api::LeadershipTransfer {
        leader_id: member.id.to_string(),
        leader_name: member.name.clone(),
    };
    let written = if is_leader {
        None
    } else {
        apply_and_record(&api, change_request, member, ManagerChange::MadeLeader).await?
    };
    let response = Json(response).into_response();
    Ok(match written {
        Some(written) => written.with_headers(response),
        None => response,
    })
}

/// Chooses the next leader, reusing the choice of an earlier attempt with the same idempotency key. The flag is true if that
/// manager is already the leader without such an attempt, so that there is nothing to do or record.
async fn next_leader(
    api: &ApiContext,
    change_request: &MembershipRequest,
    to: Option<&str>,
) -> Result<(TargetManager, bool), ApiError> {
    let key = write::idempotency_key(&change_request.caller, &change_request.headers)?;
    let deadline = change_request.deadline;
    if let Some(key) = &key
        && let Some(intent) = transfer_intent::find(api, key, deadline).await?
    {
        let member = TargetManager {
            is_already_changed: intent.has_led,
            ..intent.to.into()
        };
        return Ok((member, false));
    }
    let leader = api.group.leadership().borrow().leader;
    let member = match to {
        Some(to) => find_member(api, to, deadline).await?,
        None => choose_successor(group::observed_status(api).await.members, leader)?,
    };
    let is_leader = Some(member.id) == leader;
    if let Some(key) = key.filter(|_| !is_leader) {
        transfer_intent::record(api, &key, member.id, deadline).await?;
    }
    Ok((member.into(), is_leader))
}

/// The manager that a change applies to, as named in the log entry that records the change.
struct TargetManager {
    id: Uuid,
    name: String,
    /// An earlier attempt made the change, but was interrupted before recording it.
    is_already_changed: bool,
}

impl From<MemberStatus> for TargetManager {
    fn from(member: MemberStatus) -> Self {
        Self {
            id: member.id,
            name: member.node.name,
            is_already_changed: false,
        }
    }
}

/// The caller, headers and idempotency fingerprint of a request to change the membership.
struct MembershipRequest {
    caller: ApiCaller,
    headers: HeaderMap,
    fingerprint: [String; 2],
    /// The deadline for responding to the caller.
    deadline: Instant,
}

impl MembershipRequest {
    /// Rejects invalid headers up front, because they would prevent recording the change after it is made.
    fn new(
        caller: ApiCaller,
        headers: HeaderMap,
        fingerprint: [&str; 2],
    ) -> Result<Self, ApiError> {
        write::idempotency_key(&caller, &headers)?;
        Ok(Self {
            deadline: request_deadline(&headers)?,
            caller,
            headers,
            fingerprint: fingerprint.map(Into::into),
        })
    }

    fn fingerprint(&self) -> [&[u8]; 2] {
        [
            self.fingerprint[0].as_bytes(),
            self.fingerprint[1].as_bytes(),
        ]
    }

    /// The stored result, if the idempotency key was used before. It is checked first, because by now the target may have been
    /// removed or may already be the leader.
    async fn previous_result(&self, api: &ApiContext) -> Option<Result<CommittedWrite, ApiError>> {
        let result =
            write::previous_result(api, &self.caller, &self.headers, &self.fingerprint()).await?;
        Some(result.map_err(ApiError::from))
    }
}

/// Chooses the reachable voter with the longest log, other than the leader. `members` must be the leader's view, because only the
/// leader tracks reachability.
fn choose_successor(
    members: Vec<MemberStatus>,
    leader: Option<Uuid>,
) -> Result<MemberStatus, ApiError> {
    if members.iter().all(|it| it.reachable.is_none()) {
        return Err(MembershipError::NoLeader.into());
    }
    members
        .into_iter()
        .filter(|it| it.voter && Some(it.id) != leader && it.reachable == Some(true))
        .max_by_key(|it| it.matched)
        .ok_or_else(|| {
            ApiError::new(
                StatusCode::CONFLICT,
                "no-successor",
                "no other voter is reachable to take the lead: add a manager, or bring one back",
            )
        })
}

/// Makes the change, then proposes the entry that records it and stores the result under the caller's idempotency key. Runs in
/// its own task, so that a client disconnect cannot cancel it between the two steps. Returns `None` if the change was made but
/// not recorded.
async fn apply_and_record(
    api: &Arc<ApiContext>,
    change_request: MembershipRequest,
    member: TargetManager,
    change: ManagerChange,
) -> Result<Option<CommittedWrite>, ApiError> {
    let api = api.clone();
    let deadline = change_request.deadline;
    let task = tokio::spawn(async move {
        if !member.is_already_changed {
            apply_change(&api, member.id, change, deadline).await?;
        }
        let command = change_command(
            member.id,
            member.name,
            change,
            change_request.caller.name.clone(),
        );
        let (caller, headers) = (&change_request.caller, &change_request.headers);
        let recorded = write::propose(
            &api,
            caller,
            headers,
            &change_request.fingerprint(),
            command,
        )
        .await;
        Ok::<_, ApiError>(
            recorded
                .inspect_err(|api_error| {
                    tracing::warn!(
                        "cannot record the membership change as an event: {}",
                        api_error.0.detail
                    );
                })
                .ok(),
        )
    });
    // The task still writes the entry if the request times out here.
    let Ok(task) = tokio::time::timeout_at(deadline.into(), task).await else {
        let reason = "the request timed out".into();
        return Err(MembershipError::Indeterminate(reason).into());
    };
    task.map_err(|error| {
        ApiError::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            error.to_string(),
        )
    })?
}

async fn apply_change(
    api: &Arc<ApiContext>,
    id: Uuid,
    change: ManagerChange,
    deadline: Instant,
) -> Result<(), MembershipError> {
    match change {
        ManagerChange::Promoted => api.group.promote(id, deadline).await,
        ManagerChange::MadeLeader => api.group.transfer_leadership(id, deadline).await,
        ManagerChange::Removed => match api.group.remove(id, deadline).await {
            // An earlier attempt already removed the manager.
            Err(MembershipError::NoSuchManager(_)) => Ok(()),
            removed => removed,
        },
        // Only the leader itself records address changes.
        ManagerChange::Moved => Ok(()),
    }
}

/// Finds a manager that has left the Raft membership but whose removal was never recorded, because the request was interrupted.
fn find_unrecorded_removal(api: &ApiContext, id_or_name: &str) -> Option<TargetManager> {
    api.group.inspect(|state| {
        let record = state.managers().find(|it| {
            let is_match = it.id.to_string() == id_or_name || it.name == id_or_name;
            is_match && state.is_removed_manager(it.id)
        })?;
        Some(TargetManager {
            id: record.id,
            name: record.name.clone(),
            is_already_changed: true,
        })
    })
}

/// Looks up the new leader named by the leadership transfer at log index `index`.
fn transfer_result_at(api: &ApiContext, index: u64) -> Result<api::LeadershipTransfer, ApiError> {
    let found = api.group.inspect(|state| {
        let event = state
            .events_after((index - 1, u32::MAX))
            .take_while(|it| it.index == index)
            .find(|it| it.kind == EventKind::LeadershipTransferred)?;
        Some(api::LeadershipTransfer {
            leader_id: event.subject_id?.to_string(),
            leader_name: event.subject_name.clone()?,
        })
    });
    found.ok_or_else(|| {
        ApiError::new(
            StatusCode::GONE,
            "events-gone",
            format!("this was done at index {index}; the new leader's name is no longer kept"),
        )
    })
}

fn no_content(written: Option<CommittedWrite>) -> Response {
    match written {
        Some(written) => written.no_content(),
        None => StatusCode::NO_CONTENT.into_response(),
    }
}

/// Finds a member by id or by unique name. If it is unknown locally, retries after a linearizable read, because it may just have
/// been added.
async fn find_member(
    api: &ApiContext,
    id_or_name: &str,
    deadline: Instant,
) -> Result<MemberStatus, ApiError> {
    match find_member_locally(api, id_or_name) {
        Err(missing) if missing.0.status == StatusCode::NOT_FOUND => {
            read::linearizable(api, deadline).await?;
            find_member_locally(api, id_or_name)
        }
        found => found,
    }
}

pub fn find_member_locally(api: &ApiContext, id_or_name: &str) -> Result<MemberStatus, ApiError> {
    let members = api.group.status().members;
    let matches: Vec<_> = members
        .into_iter()
        .filter(|it| it.id.to_string() == id_or_name || it.node.name == id_or_name)
        .collect();
    match <[MemberStatus; 1]>::try_from(matches) {
        Ok([one]) => Ok(one),
        Err(several) if several.is_empty() => Err(ApiError::new(
            StatusCode::NOT_FOUND,
            "no-such-manager",
            format!(
                "there is no manager {id_or_name}: `krakend-cluster-manager managers list` names them"
            ),
        )),
        Err(several) => {
            let candidates = several.iter().map(|it| {
                let state = match it.reachable {
                    Some(true) => "reachable",
                    Some(false) => "not reachable",
                    None => "not heard",
                };
                format!("{} ({state}, {})", it.id, it.node.raft_address)
            });
            let candidates = candidates.collect::<Vec<_>>().join(", ");
            Err(ApiError::new(
                StatusCode::CONFLICT,
                "ambiguous-name",
                format!(
                    "several managers are called {id_or_name}; name one by its id: {candidates}"
                ),
            ))
        }
    }
}

#[cfg(test)]
mod tests;
