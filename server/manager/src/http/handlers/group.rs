//! Handlers for the liveness and readiness probes, the group's status and the list of managers.

use std::collections::BTreeMap;
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use axum::{
    extract::{Path, State},
    http::StatusCode,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, NodeState, WatchTopic};
use krakend_raft::{GroupStatus, MemberStatus, StateView};

use super::{managers::find_member_locally, measurements};
use crate::{
    alarm_rules, backups, clock, control, group_metrics,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
    },
};

/// How long to wait for the leader's view of the members before responding without it.
const LEADER_STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a follower may be without its leader's heartbeat before it no longer counts as ready.
const MAX_READY_STALENESS_MS: u64 = 5_000;

/// The topics whose changes affect the status response.
const STATUS_TOPICS: [WatchTopic; 6] = [
    WatchTopic::Incidents,
    WatchTopic::Managers,
    WatchTopic::Nodes,
    WatchTopic::Fleets,
    WatchTopic::License,
    WatchTopic::Clock,
];

/// Check that the process is running
#[utoipa::path(
    get,
    path = "/livez",
    operation_id = "get_livez",
    responses((status = 200, body = String, description = "ok")),
)]
pub async fn livez() -> &'static str {
    "ok\n"
}

/// Check that this manager is a voter and can serve reads and writes
#[utoipa::path(
    get,
    path = "/readyz",
    operation_id = "get_readyz",
    responses(
        (status = 200, description = "ready"),
        (status = 503, description = "Not ready, with the reason. Also returned until the `admin-token` file is written"),
    ),
)]
pub async fn readyz(State(api): State<Arc<ApiContext>>) -> (StatusCode, String) {
    let view = api.group.stale();
    let not_ready = |reason: &str| {
        (
            StatusCode::SERVICE_UNAVAILABLE,
            format!("not ready: {reason}\n"),
        )
    };
    if api.group.is_removed() {
        return not_ready(control::REMOVED_MESSAGE);
    }
    if let Some(reason) = alarm_rules::not_ready_reason(&api.alarms) {
        return not_ready(&reason);
    }
    if view.state.meta().group_id.is_none() {
        return not_ready(&match api.group.waiting_reason() {
            Some(reason) => {
                let advice = control::forming_advice()
                    .map(|it| format!("; {it}"))
                    .unwrap_or_default();
                format!("waiting to become a member of the group: {reason}{advice}")
            }
            None => "the group has not formed yet".into(),
        });
    }
    if view.state.is_below_oldest_level() {
        return not_ready(&crate::http::oldest_level::advice());
    }
    if !api.has_admin_token.load(Ordering::Relaxed) {
        return not_ready("the admin token's file is not written yet");
    }
    if view.leader.is_none() {
        let left_out = control::left_out_reason(&api.group, &api.gossip, &view);
        return not_ready(
            left_out
                .as_deref()
                .unwrap_or("there is no leader: a majority of the managers must be reachable"),
        );
    }
    if view.staleness_ms > MAX_READY_STALENESS_MS {
        return not_ready(&format!(
            "the leader was last heard {} ms ago",
            view.staleness_ms
        ));
    }
    // A rolling update must not stop the next manager while this one would not count towards the quorum.
    if !api.group.status().is_full_voter {
        return not_ready("this manager does not vote yet");
    }
    (StatusCode::OK, "ok\n".into())
}

/// Get a summary of the group's status
#[utoipa::path(
    get,
    path = "/v1/status",
    operation_id = "get_status",
    params(common::Read),
    responses((status = 200, body = api::GroupStatus)),
)]
pub async fn status(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &STATUS_TOPICS).await?;
    // Fetching the leader's metrics also refreshes the managers' alarms.
    let (observed, ..) = tokio::join!(
        observed_status(&api),
        group_metrics::current_metrics(&api.metrics),
        alarm_rules::health::warm_up(&api.alarms)
    );
    let body = group_status(&api, &caller, &view, &observed);
    Ok(json_response(&view, body))
}

/// List the group's managers
#[utoipa::path(
    get,
    path = "/v1/managers",
    operation_id = "get_managers",
    params(common::Read),
    responses((status = 200, body = api::ManagerList)),
)]
pub async fn managers(
    State(api): State<Arc<ApiContext>>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Managers]).await?;
    let (observed, metrics) = tokio::join!(
        observed_status(&api),
        group_metrics::current_metrics(&api.metrics)
    );
    let body = api::ManagerList {
        managers: manager_list(&view, &observed, &metrics),
    };
    Ok(json_response(&view, body))
}

/// Get a manager
#[utoipa::path(
    get,
    path = "/v1/managers/{manager}",
    operation_id = "get_manager",
    params(("manager" = String, Path, description = "A manager's id or name", example = "manager-1"), common::Read),
    responses((status = 200, body = api::Manager), (status = 409)),
)]
pub async fn manager(
    State(api): State<Arc<ApiContext>>,
    Path(id_or_name): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Managers]).await?;
    let id = find_member_locally(&api, &id_or_name)?.id.to_string();
    let (observed, metrics) = tokio::join!(
        observed_status(&api),
        group_metrics::current_metrics(&api.metrics)
    );
    let mut managers = manager_list(&view, &observed, &metrics).into_iter();
    let manager = managers.find(|manager| manager.id == id);
    let manager =
        manager.ok_or_else(|| ApiError::not_found("the manager has just been removed"))?;
    Ok(json_response(&view, manager))
}

/// The group's status, including the details about members that only the leader knows.
pub async fn observed_status(api: &ApiContext) -> GroupStatus {
    api.group.observed_status(LEADER_STATUS_TIMEOUT).await
}

pub fn manager_list(
    view: &StateView,
    status: &GroupStatus,
    metrics: &group_metrics::GroupMetrics,
) -> Vec<api::Manager> {
    let last_log_index = status.last_log_index.unwrap_or(0);
    let mut managers: Vec<_> = status
        .members
        .iter()
        .map(|member| {
            let member_metrics = metrics.members.iter().find(|it| it.id == member.id);
            to_api_manager(
                view,
                member,
                last_log_index,
                member_metrics.copied().unwrap_or_default(),
            )
        })
        .collect();
    managers.sort_by(|a, b| a.name.cmp(&b.name));
    managers
}

fn to_api_manager(
    view: &StateView,
    member: &MemberStatus,
    last_log_index: u64,
    metrics: group_metrics::MemberMetrics,
) -> api::Manager {
    let record = view.state.manager(member.id);
    // Without a leader, infer reachability from this manager's own calls to the member.
    let is_failing = view.leader.is_none() && member.last_error.is_some();
    let role = if view.leader == Some(member.id) {
        api::ManagerRole::Leader
    } else if member.reachable.map_or(is_failing, |it| !it) {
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
        behind: member
            .matched
            .map(|matched| last_log_index.saturating_sub(matched)),
        lag_ms: metrics.lag_ms,
        fsync_p99_ms: measurements::us_to_ms(metrics.fsync_p99_us),
        heard_ms: metrics.heard_ms,
        last_error: member.last_error.clone(),
    }
}

/// The group's status, with the nodes, alarms and incidents that the caller sees.
pub fn group_status(
    api: &ApiContext,
    caller: &ApiCaller,
    view: &StateView,
    status: &GroupStatus,
) -> api::GroupStatus {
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
            .filter(|node| node.state == state && caller.sees_fleet(&node.fleet))
            .count() as u32
    };
    let (active, unreachable, down) = (
        count(NodeState::Active),
        count(NodeState::Unreachable),
        count(NodeState::Down),
    );
    let report = alarm_rules::evaluate_rules(&api.alarms, view);
    let mut summary = api::GroupStatus {
        health: None,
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
        alarms: report
            .alarms
            .iter()
            .map(crate::alarm::to_api_alarm)
            .collect(),
        incidents: alarm_rules::incident_view_of(view, report).open(),
        last_backup: backups::last_backup(&view.state),
        budget: Some(crate::budget::to_api(&view.state)),
        now: clock::rfc3339(clock::now_ms()),
        version: env!("CARGO_PKG_VERSION").into(),
    };
    summary
        .alarms
        .retain(|alarm| caller.sees(alarm.fleet.as_deref()));
    summary
        .incidents
        .retain(|incident| caller.sees(incident.fleet.as_deref()));
    let mut refusals = refusals(&view.state);
    refusals.retain(|refusal| caller.sees(Some(&refusal.fleet)));
    let license = crate::http::to_api::license(&view.state, clock::group_time_ms(&view.state));
    summary.health = Some(api::GroupHealth::evaluate(&summary, &license, &refusals));
    summary
}

/// Counts the nodes that refuse their own desired version, which during and after a staged rollout need not be the newest.
fn refusals(state: &ClusterState) -> Vec<api::VersionRefusals> {
    let mut counts = BTreeMap::<_, u32>::new();
    let refusing = state.nodes().filter(|it| it.refusal.is_some());
    for node in refusing.filter(|it| matches!(it.state, NodeState::Active | NodeState::Unreachable))
    {
        if let Some(refusal) = node.refusal_of(state.order(node).version) {
            *counts.entry((&node.fleet, refusal.number)).or_default() += 1;
        }
    }
    let counts = counts.into_iter();
    counts
        .map(|((fleet, version), nodes)| api::VersionRefusals {
            fleet: fleet.to_string(),
            version,
            nodes,
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use krakend_raft::ManagerNode;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn without_a_leader_reachability_comes_from_this_managers_own_calls() {
        let mut view = StateView {
            state: ClusterState::default(),
            applied_index: 0,
            term: 3,
            leader: None,
            staleness_ms: 0,
            membership_index: 0,
        };
        let render = |view: &StateView, last_error: Option<&str>| {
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
            to_api_manager(view, &member, 0, group_metrics::MemberMetrics::default())
        };
        assert_eq!(render(&view, None).role, api::ManagerRole::Follower);
        let lost = render(&view, Some("connection refused"));
        assert_eq!(lost.role, api::ManagerRole::Unreachable);
        assert_eq!(lost.last_error.as_deref(), Some("connection refused"));
        // Once there is a leader, only its view determines reachability.
        view.leader = Some(Uuid::from_u128(1));
        let role = render(&view, Some("connection refused")).role;
        assert_eq!(role, api::ManagerRole::Follower);
    }
}
