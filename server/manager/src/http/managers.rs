//! Changes of the group's membership, by an operator.

use std::{sync::Arc, time::Instant};

use axum::{
    Json,
    body::Bytes,
    extract::{Path, State},
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use krakend_api as api;
use krakend_domain::{Command, EventKind, FleetName, JoinRole, ManagerChange};
use krakend_raft::{MemberStatus, MembershipError};
use serde::Deserialize;
use utoipa::ToSchema;
use uuid::Uuid;

use super::{
    Api,
    access::{Admin, Caller},
    deadline::deadline,
    group,
    join_tokens::{self, Wanted, default_ttl},
    openapi::common,
    problem::Failure,
    read, succession,
    tokens::parse,
    write::{self, Written},
};
use crate::control::changed;

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Add {
    /// Seconds for which the token is good
    #[serde(default = "default_ttl")]
    #[schema(minimum = 1, maximum = 31622400, default = 3600)]
    ttl_s: u64,
}

#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Transfer {
    /// Name or id of a manager; the one whose log reaches furthest where it is absent
    to: Option<String>,
}

/// Invite a new manager: a single-use join token for the group secret
#[utoipa::path(
    post,
    path = "/v1/managers",
    operation_id = "post_managers",
    params(common::Write),
    request_body(content = inline(Option<Add>), description = "Lifetime"),
    responses((status = 201, body = api::ManagerInvitation)),
    security(("bearer" = ["admin"])),
)]
pub async fn add(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let body = if body.is_empty() { "{}".into() } else { body };
    let asked: Add = parse(&body, "{\"ttl_s\"?}")?;
    let wanted = Wanted {
        role: JoinRole::Manager,
        fleet: FleetName::default_fleet(),
        ttl_s: asked.ttl_s,
        max_uses: 1,
    };
    let request: [&[u8]; 2] = [b"POST manager", &body];
    let made = join_tokens::make(&api, &caller, &headers, &request, &wanted).await?;
    let managers: Vec<String> = api
        .group
        .status()
        .members
        .into_iter()
        .map(|member| member.node.node_address)
        .collect();
    let answer = api::ManagerInvitation {
        id: made.token.id.to_string(),
        token: made
            .token
            .text(wanted.role, &wanted.fleet, managers.clone()),
        join: managers,
        expires_at: made.expires_at,
    };
    let answer = (StatusCode::CREATED, Json(answer)).into_response();
    Ok(made.written.label(answer))
}

/// Take a manager out of the group; 409 `quorum-at-risk` where the rest could not write any more
#[utoipa::path(
    delete,
    path = "/v1/managers/{manager}",
    operation_id = "delete_managers_manager",
    params(("manager" = String, Path, description = "Id, or a name that only one manager has"), common::Write),
    responses((status = 204, description = "Removed")),
    security(("bearer" = ["admin"])),
)]
pub async fn remove(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    Path(manager): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let asked = Asked::new(&api, caller, headers, ["DELETE manager", &manager])?;
    if let Some(first) = asked.first(&api).await {
        return Ok(first?.no_content());
    }
    let member = match find(&api, &manager, asked.until).await {
        Ok(member) => Member::from(member),
        Err(missing) => untold(&api, &manager).ok_or(missing)?,
    };
    let written = record(&api, asked, member, ManagerChange::Removed).await?;
    Ok(no_content(written))
}

/// Give a learner its vote now; 409 `silent-manager` or `catching-up` where it could not use it
#[utoipa::path(
    post,
    path = "/v1/managers/{manager}/promote",
    operation_id = "post_managers_manager_promote",
    params(("manager" = String, Path, description = "Id, or a name that only one manager has"), common::Write),
    responses((status = 204, description = "It is a voter")),
    security(("bearer" = ["admin"])),
)]
pub async fn promote(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    Path(manager): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let asked = Asked::new(&api, caller, headers, ["POST promote", &manager])?;
    if let Some(first) = asked.first(&api).await {
        return Ok(first?.no_content());
    }
    let member = find(&api, &manager, asked.until).await?;
    if member.voter {
        return Ok(no_content(None));
    }
    let written = record(&api, asked, member.into(), ManagerChange::Promoted).await?;
    Ok(no_content(written))
}

/// Make another manager the leader
#[utoipa::path(
    post,
    path = "/v1/leadership",
    operation_id = "post_leadership",
    params(common::Write),
    request_body(
        content = inline(Option<Transfer>),
        description = "Name or id; absent: of the voters that answer the one that is furthest",
    ),
    responses((status = 200, body = api::LeadershipTransfer), (status = 404)),
    security(("bearer" = ["admin"])),
)]
pub async fn transfer(
    State(api): State<Arc<Api>>,
    Admin(caller): Admin,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, Failure> {
    let Transfer { to } = match body.is_empty() {
        true => Transfer::default(),
        false => parse(&body, "{\"to\"?: name or id of a manager}")?,
    };
    let named = to.as_deref().unwrap_or_default();
    let asked = Asked::new(&api, caller, headers, ["POST leadership", named])?;
    if let Some(first) = asked.first(&api).await {
        let first = first?;
        let led = led_at(&api, first.index)?;
        return Ok(first.label(Json(led).into_response()));
    }
    let (member, leads) = next_leader(&api, &asked, to.as_deref()).await?;
    let answer = api::LeadershipTransfer {
        leader_id: member.id.to_string(),
        leader_name: member.name.clone(),
    };
    let written = match leads {
        true => None,
        false => record(&api, asked, member, ManagerChange::MadeLeader).await?,
    };
    let answer = Json(answer).into_response();
    Ok(match written {
        Some(written) => written.label(answer),
        None => answer,
    })
}

/// Who is to lead, and whether that holds already without anybody having asked for it with this key.
async fn next_leader(
    api: &Api,
    asked: &Asked,
    to: Option<&str>,
) -> Result<(Member, bool), Failure> {
    let key = write::key(&asked.caller, &asked.headers)?;
    let until = asked.until;
    if let Some(key) = &key
        && let Some(begun) = succession::begun(api, key, until).await?
    {
        let member = Member {
            done: begun.led,
            ..begun.to.into()
        };
        return Ok((member, false));
    }
    let leader = api.group.leadership().borrow().leader;
    let member = match to {
        Some(to) => find(api, to, until).await?,
        None => successor(group::observed(api).await.members, leader)?,
    };
    let leads = Some(member.id) == leader;
    if let Some(key) = key.filter(|_| !leads) {
        succession::begin(api, &key, member.id, until).await?;
    }
    Ok((member.into(), leads))
}

/// A member, as the entry names it that tells of its change.
struct Member {
    id: Uuid,
    name: String,
    /// An attempt before this one has made the change, and was interrupted.
    done: bool,
}

impl From<MemberStatus> for Member {
    fn from(member: MemberStatus) -> Self {
        Self {
            id: member.id,
            name: member.node.name,
            done: false,
        }
    }
}

/// Who asks for a change, and what makes the request what it is.
struct Asked {
    caller: Caller,
    headers: HeaderMap,
    request: [String; 2],
    /// When the caller wants its answer.
    until: Instant,
}

impl Asked {
    /// Refuses a token that is bound to fleets: it does not change the group. And headers with which the change could not be
    /// written down after it was made.
    fn new(
        api: &Api,
        caller: Caller,
        headers: HeaderMap,
        request: [&str; 2],
    ) -> Result<Self, Failure> {
        // Any command that belongs to no fleet will do.
        api.group
            .inspect(|state| caller.may(state, &Command::Tick))?;
        write::key(&caller, &headers)?;
        Ok(Self {
            until: deadline(&headers)?,
            caller,
            headers,
            request: request.map(Into::into),
        })
    }

    fn request(&self) -> [&[u8]; 2] {
        [self.request[0].as_bytes(), self.request[1].as_bytes()]
    }

    /// What came of it when its key was used before: by now the manager may be gone, or lead already.
    async fn first(&self, api: &Api) -> Option<Result<Written, Failure>> {
        let first = write::first(api, &self.caller, &self.headers, &self.request()).await?;
        Some(first.map_err(Failure::from))
    }
}

/// `members` as the leader sees them: nobody else knows who answers.
fn successor(members: Vec<MemberStatus>, leader: Option<Uuid>) -> Result<MemberStatus, Failure> {
    if members.iter().all(|it| it.reachable.is_none()) {
        return Err(MembershipError::NoLeader.into());
    }
    members
        .into_iter()
        .filter(|it| it.voter && Some(it.id) != leader && it.reachable == Some(true))
        .max_by_key(|it| it.matched)
        .ok_or_else(|| {
            Failure::new(
                StatusCode::CONFLICT,
                "no-successor",
                "no other voter is reachable to take the lead: add a manager, or bring one back",
            )
        })
}

/// Changes the group, then writes the entry that tells of it and keeps the answer for the caller's key. Not in the caller's
/// task: one that hangs up must not come between the two. `None` where the second was not written; the first is done.
async fn record(
    api: &Arc<Api>,
    asked: Asked,
    member: Member,
    change: ManagerChange,
) -> Result<Option<Written>, Failure> {
    let api = api.clone();
    let until = asked.until;
    let done = tokio::spawn(async move {
        if !member.done {
            carry_out(&api, member.id, change, until).await?;
        }
        let command = changed(member.id, member.name, change, asked.caller.name.clone());
        let (caller, headers) = (&asked.caller, &asked.headers);
        let told = write::propose(&api, caller, headers, &asked.request(), command).await;
        Ok::<_, Failure>(
            told.inspect_err(|failure| {
                tracing::warn!(
                    "cannot record the membership change as an event: {}",
                    failure.0.detail
                );
            })
            .ok(),
        )
    });
    // The entry is written also when the caller no longer waits for it.
    let Ok(done) = tokio::time::timeout_at(until.into(), done).await else {
        let reason = "the request timed out".into();
        return Err(MembershipError::Indeterminate(reason).into());
    };
    done.map_err(|error| {
        Failure::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            "unexpected",
            error.to_string(),
        )
    })?
}

async fn carry_out(
    api: &Arc<Api>,
    id: Uuid,
    change: ManagerChange,
    until: Instant,
) -> Result<(), MembershipError> {
    match change {
        ManagerChange::Promoted => api.group.promote(id, until).await,
        ManagerChange::MadeLeader => api.group.transfer_leadership(id, until).await,
        ManagerChange::Removed => match api.group.remove(id, until).await {
            // By an attempt before this one.
            Err(MembershipError::NoSuchManager(_)) => Ok(()),
            removed => removed,
        },
        // Written by the leader alone.
        ManagerChange::Moved => Ok(()),
    }
}

/// A manager that is out of the group while nothing tells of it: whoever removed it was interrupted.
fn untold(api: &Api, text: &str) -> Option<Member> {
    api.group.inspect(|state| {
        let record = state.managers().find(|it| {
            let is_meant = it.id.to_string() == text || it.name == text;
            is_meant && state.is_removed_manager(it.id)
        })?;
        Some(Member {
            id: record.id,
            name: record.name.clone(),
            done: true,
        })
    })
}

/// Who was given the lead by the entry at `index`.
fn led_at(api: &Api, index: u64) -> Result<api::LeadershipTransfer, Failure> {
    let found = api.group.inspect(|state| {
        let led = state
            .events_after((index - 1, u32::MAX))
            .take_while(|it| it.index == index)
            .find(|it| it.kind == EventKind::LeadershipTransferred)?;
        Some(api::LeadershipTransfer {
            leader_id: led.subject_id?.to_string(),
            leader_name: led.subject_name.clone()?,
        })
    });
    found.ok_or_else(|| {
        Failure::new(
            StatusCode::GONE,
            "events-gone",
            format!("this was done at index {index}; the new leader's name is no longer kept"),
        )
    })
}

fn no_content(written: Option<Written>) -> Response {
    match written {
        Some(written) => written.no_content(),
        None => StatusCode::NO_CONTENT.into_response(),
    }
}

/// By id, or by a name that only one manager has. One that this manager does not know may have been added a moment ago.
async fn find(api: &Api, text: &str, until: Instant) -> Result<MemberStatus, Failure> {
    match find_here(api, text) {
        Err(missing) if missing.0.status == StatusCode::NOT_FOUND => {
            read::linearizable(api, until).await?;
            find_here(api, text)
        }
        found => found,
    }
}

fn find_here(api: &Api, text: &str) -> Result<MemberStatus, Failure> {
    let members = api.group.status().members;
    let matches: Vec<_> = members
        .into_iter()
        .filter(|it| it.id.to_string() == text || it.node.name == text)
        .collect();
    match <[MemberStatus; 1]>::try_from(matches) {
        Ok([one]) => Ok(one),
        Err(several) if several.is_empty() => Err(Failure::new(
            StatusCode::NOT_FOUND,
            "no-such-manager",
            format!(
                "there is no manager {text}: `krakend-cluster-manager managers list` names them"
            ),
        )),
        Err(several) => {
            let told = several.iter().map(|it| {
                let state = match it.reachable {
                    Some(true) => "reachable",
                    Some(false) => "not reachable",
                    None => "not heard",
                };
                format!("{} ({state}, {})", it.id, it.node.raft_address)
            });
            let told = told.collect::<Vec<_>>().join(", ");
            Err(Failure::new(
                StatusCode::CONFLICT,
                "ambiguous-name",
                format!("several managers are called {text}; name one by its id: {told}"),
            ))
        }
    }
}

impl From<MembershipError> for Failure {
    fn from(error: MembershipError) -> Self {
        let (status, kind) = match &error {
            MembershipError::NoLeader => (StatusCode::SERVICE_UNAVAILABLE, "no-leader"),
            MembershipError::NoSuchManager(_) => (StatusCode::NOT_FOUND, "no-such-manager"),
            MembershipError::LastVoter(_) => (StatusCode::CONFLICT, "last-voter"),
            MembershipError::Wiped(_) => (StatusCode::CONFLICT, "wiped-manager"),
            MembershipError::QuorumAtRisk { .. } => (StatusCode::CONFLICT, "quorum-at-risk"),
            MembershipError::Removed(_) => (StatusCode::CONFLICT, "removed-manager"),
            MembershipError::StillThere(_) => (StatusCode::CONFLICT, "still-there"),
            MembershipError::CatchingUp { .. } => (StatusCode::CONFLICT, "catching-up"),
            MembershipError::Silent(_) => (StatusCode::CONFLICT, "silent-manager"),
            MembershipError::Refused(_) | MembershipError::WrongAddress { .. } => {
                (StatusCode::CONFLICT, "refused")
            }
            MembershipError::Indeterminate(_) => (StatusCode::GATEWAY_TIMEOUT, "indeterminate"),
        };
        let mut failure = Self::new(status, kind, error.to_string());
        failure.0.indeterminate = matches!(error, MembershipError::Indeterminate(_));
        failure
    }
}

#[cfg(test)]
mod tests;
