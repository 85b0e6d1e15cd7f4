use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::{extract::State, http::StatusCode, response::Response};
use krakend_api as api;
use krakend_domain::{ClusterState, NodeState, WatchTopic};
use krakend_raft::{GroupStatus, MemberStatus, StateView};

use super::{
    Api,
    access::Viewer,
    alarms, measurements,
    openapi::common,
    problem::Failure,
    read::{Read, answer, view},
};
use crate::{backups, clock, control, epoch, measure};

/// A leader that does not say within this what it knows of the others is left out of the answer.
const OBSERVE_WITHIN: Duration = Duration::from_millis(500);

/// How long a follower may be without its leader's heartbeat before it no longer counts as ready.
const READY_STALENESS_MS: u64 = 5_000;

/// What the status shows of the state.
const STATUS: [WatchTopic; 5] = [
    WatchTopic::Managers,
    WatchTopic::Nodes,
    WatchTopic::Fleets,
    WatchTopic::License,
    WatchTopic::Clock,
];

/// The process runs
#[utoipa::path(
    get,
    path = "/livez",
    operation_id = "get_livez",
    responses((status = 200, body = String, description = "ok")),
)]
pub async fn livez() -> &'static str {
    "ok\n"
}

/// This manager votes, and can answer reads and writes
#[utoipa::path(
    get,
    path = "/readyz",
    operation_id = "get_readyz",
    responses(
        (status = 200, description = "ready"),
        (status = 503, description = "not ready, with the reason; also until the file `admin-token` is written"),
    ),
)]
pub async fn readyz(State(api): State<Arc<Api>>) -> (StatusCode, String) {
    let view = api.group.stale();
    let not = |reason: &str| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {reason}\n"),
        )
    };
    if let Some(reason) = alarms::not_ready(&api) {
        return not(&reason);
    }
    if view.state.meta().group_id.is_none() {
        return not(&match api.group.waiting_reason() {
            Some(reason) => {
                let advice = control::forming_advice()
                    .map(|it| format!("; {it}"))
                    .unwrap_or_default();
                format!("waiting to become a member of the group: {reason}{advice}")
            }
            None => "the group has not formed yet".into(),
        });
    }
    if !api.has_admin_token.load(Ordering::Relaxed) {
        return not("the admin token's file is not written yet");
    }
    if view.leader.is_none() {
        let left_out = control::left_out(&api.group, &api.gossip, &view);
        return not(left_out
            .as_deref()
            .unwrap_or("there is no leader: a majority of the managers must be reachable"));
    }
    if view.staleness_ms > READY_STALENESS_MS {
        return not(&format!(
            "the leader was last heard {} ms ago",
            view.staleness_ms
        ));
    }
    // A rolling update must not stop the next manager while this one would not count towards the quorum.
    if !api.group.status().is_full_voter {
        return not("this manager does not vote yet");
    }
    (StatusCode::OK, "ok\n".into())
}

/// The group in one screen
#[utoipa::path(
    get,
    path = "/v1/status",
    operation_id = "get_status",
    params(common::Read),
    responses((status = 200, body = api::GroupStatus)),
    security(("bearer" = ["viewer"])),
)]
pub async fn status(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &STATUS).await?;
    // With it the leader tells what is wrong with managers.
    let (observed, _) = tokio::join!(observed(&api), measure::told(&api.measure));
    let body = group_status(&api, &view, &observed);
    Ok(answer(&view, body))
}

/// Managers of the group
#[utoipa::path(
    get,
    path = "/v1/managers",
    operation_id = "get_managers",
    params(common::Read),
    responses((status = 200, body = api::ManagerList)),
    security(("bearer" = ["viewer"])),
)]
pub async fn managers(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &[WatchTopic::Managers]).await?;
    let (observed, told) = tokio::join!(observed(&api), measure::told(&api.measure));
    let body = api::ManagerList {
        managers: manager_list(&view, &observed, &told),
    };
    Ok(answer(&view, body))
}

/// The members with what only the leader knows of them.
pub async fn observed(api: &Api) -> GroupStatus {
    api.group.observed_status(OBSERVE_WITHIN).await
}

pub fn manager_list(
    view: &StateView,
    status: &GroupStatus,
    told: &measure::GroupFigures,
) -> Vec<api::Manager> {
    let last = status.last_log_index.unwrap_or(0);
    let mut managers: Vec<_> = status
        .members
        .iter()
        .map(|member| {
            let figures = told.members.iter().find(|it| it.id == member.id);
            manager(view, member, last, figures.copied().unwrap_or_default())
        })
        .collect();
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    managers
}

fn manager(
    view: &StateView,
    member: &MemberStatus,
    last: u64,
    figures: measure::MemberFigures,
) -> api::Manager {
    let record = view.state.manager(member.id);
    // Without a leader this manager's own calls tell.
    let silent = view.leader.is_none() && member.last_error.is_some();
    let role = if view.leader == Some(member.id) {
        api::ManagerRole::Leader
    } else if member.reachable.map_or(silent, |it| !it) {
        api::ManagerRole::Unreachable
    } else if member.voter {
        api::ManagerRole::Follower
    } else {
        api::ManagerRole::Learner
    };
    api::Manager {
        id: member.id.to_string(),
        name: member.node.name.clone(),
        role,
        voter: member.voter,
        raft_address: member.node.raft_address.clone(),
        node_address: member.node.node_address.clone(),
        http_address: member.node.http_address.clone(),
        version: record
            .map(|record| record.version.clone())
            .unwrap_or_default(),
        matched_index: member.matched,
        behind: member.matched.map(|matched| last.saturating_sub(matched)),
        lag_ms: figures.lag_ms,
        fsync_p99_ms: measurements::ms(figures.fsync_p99_us),
        heard_ms: figures.heard_ms,
        last_error: member.last_error.clone(),
    }
}

pub fn all_alarms(api: &Api, view: &StateView) -> Vec<api::Alarm> {
    let state: &ClusterState = &view.state;
    let found = [
        backups::alarm(&api.settings, state),
        epoch::alarm(&api.group, &api.gossip, &api.nodes.newest_obeyed, state),
        super::secret::alarm(api, state),
    ];
    let mut found: Vec<_> = found.into_iter().flatten().collect();
    found.extend(super::staged::alarms::alarms(
        state,
        clock::decide_ms(state),
    ));
    found.extend(super::health::alarms(api, state));
    found.extend(super::clock::alarms(api, view));
    found.extend(crate::licensing::alarms(&api.licensing, view));
    found.extend(alarms::of_gossip(&view.state));
    found.extend(alarms::of_drift(&view.state));
    found.extend(super::ejected_hosts::alarms(&view.state));
    found.extend(alarms::of_nodes_not_serving(&view.state, |id| {
        api.nodes.sessions.info(id).is_some_and(|it| !it.ready)
    }));
    found.extend(super::twins::alarms(api, view));
    found.extend(alarms::of_managers(api));
    found.extend(alarms::of_addresses(api));
    found.extend(control::left_out_alarm(&api.group, &api.gossip, view));
    found
}

pub fn group_status(api: &Api, view: &StateView, status: &GroupStatus) -> api::GroupStatus {
    let meta = view.state.meta();
    let name = |id| {
        let found = status.members.iter().find(|member| member.id == id);
        found.map(|member| member.node.name.clone())
    };
    let me = api.group.identity().manager_id;
    let voters = status.members.iter().filter(|member| member.voter);
    let voters_total = voters.clone().count() as u32;
    let reachable = voters
        .filter(|member| member.reachable != Some(false))
        .count() as u32;
    let reachable = if view.leader.is_some() { reachable } else { 0 };
    let count = |state| {
        view.state
            .nodes()
            .filter(|node| node.state == state)
            .count() as u32
    };
    let (active, unreachable, down) = (
        count(NodeState::Active),
        count(NodeState::Unreachable),
        count(NodeState::Down),
    );
    api::GroupStatus {
        group_id: meta.group_id.map(|id| id.to_string()).unwrap_or_default(),
        answered_by: me.to_string(),
        answered_by_name: api.settings.name.clone(),
        leader_id: view.leader.map(|id| id.to_string()),
        leader_name: view.leader.and_then(name),
        term: view.term,
        applied_index: view.applied_index,
        committed_index: status.committed.unwrap_or(0),
        voters: voters_total,
        reachable_voters: reachable,
        can_lose: reachable.saturating_sub(voters_total / 2 + 1),
        epoch: meta.epoch,
        generation: meta.generation,
        nodes_active: active,
        nodes_unreachable: unreachable,
        nodes_down: down,
        nodes_total: active + unreachable + down,
        alarms: all_alarms(api, view),
        last_backup: backups::last(&view.state),
        now: clock::rfc3339(clock::now_ms()),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

#[cfg(test)]
mod tests {
    use krakend_raft::ManagerNode;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn without_a_leader_those_are_unreachable_who_do_not_answer_this_manager() {
        let mut view = StateView {
            state: ClusterState::default(),
            applied_index: 0,
            term: 3,
            leader: None,
            staleness_ms: 0,
            membership_index: 0,
        };
        let shown = |view: &StateView, last_error: Option<&str>| {
            let member = MemberStatus {
                id: Uuid::from_u128(2),
                node: ManagerNode::default(),
                voter: true,
                matched: None,
                reachable: None,
                moved: None,
                is_move_unverified: false,
                wrong_address: None,
                last_error: last_error.map(Into::into),
            };
            manager(view, &member, 0, measure::MemberFigures::default())
        };
        assert_eq!(shown(&view, None).role, api::ManagerRole::Follower);
        let lost = shown(&view, Some("connection refused"));
        assert_eq!(lost.role, api::ManagerRole::Unreachable);
        assert_eq!(lost.last_error.as_deref(), Some("connection refused"));
        // Then the leader says who answers.
        view.leader = Some(Uuid::from_u128(1));
        let role = shown(&view, Some("connection refused")).role;
        assert_eq!(role, api::ManagerRole::Follower);
    }
}
