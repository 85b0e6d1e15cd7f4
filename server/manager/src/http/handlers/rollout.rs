//! Reports the progress of a fleet's nodes in applying a version, and optionally waits for them.

mod seatless;

use std::{
    borrow::Cow,
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use axum::{
    extract::{Query, State},
    http::StatusCode,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{
    AppliedVersion, ClusterState, FleetName, Millis, NodeRecord, NodeState, Rollout, RolloutPhase,
    RolloutReason, VersionRecord, VersionStatus, WatchTopic,
};
use krakend_raft::StateView;
use serde::Deserialize;
use utoipa::IntoParams;

use super::staged::rollout_view;
use crate::peer_status;
use crate::{
    clock::{self, rfc3339},
    http::{
        ApiContext,
        openapi::common,
        path::FleetPath,
        problem::ApiError,
        read::{ReadOptions, json_response, parse_wait, read_state},
        to_api,
    },
    publishing::require_fleet,
};

/// Query parameters that select the version and the time to wait.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RolloutQuery {
    /// Version number; defaults to the newest
    version: Option<u64>,
    /// Without `index`, respond once the version has an outcome, or after this time. With `index`, the usual timeout of a blocking read.
    #[param(
        default = "5m",
        pattern = "^([0-5]?[0-9]{1,2}s|600s|[0-9]{1,5}ms|[0-9]m|10m)$"
    )]
    wait: Option<String>,
    #[param(ignore)]
    index: Option<u64>,
}

/// Get the nodes' progress in applying a version
///
/// Active and unreachable nodes are counted, and nodes without a seat once the version is the fleet's. A refusal contains the gateway's own error message.
#[utoipa::path(
    get,
    path = "/v1/fleets/{fleet}/rollout",
    operation_id = "show_rollout",
    params(common::Fleet, RolloutQuery, common::Read),
    responses((status = 200, body = api::Rollout)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    FleetPath(fleet): FleetPath,
    Query(query): Query<RolloutQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    const TOPICS: [WatchTopic; 3] = [WatchTopic::Versions, WatchTopic::Nodes, WatchTopic::Fleets];
    let deadline = match (&query.wait, query.index) {
        (Some(wait), None) => Some(Instant::now() + parse_wait(wait)?),
        _ => None,
    };
    let number = query.version;
    let initial_view = read_state(&api, &read, &TOPICS).await?;
    require_fleet(&initial_view.state, &fleet)?;
    let find_rollout = |view: &StateView| {
        let newest = view.state.fleet(&fleet).map_or(0, |fleet| fleet.newest);
        let number = number.unwrap_or(newest);
        let version = view.state.version(&fleet, number);
        let version = version.ok_or_else(|| match number {
            0 => ApiError::not_found(format!("fleet {fleet} has no version yet")),
            number => ApiError::not_found(format!("fleet {fleet} has no version {number}")),
        })?;
        Ok::<_, ApiError>(to_api_rollout(&view.state, version))
    };
    let mut body = find_rollout(&initial_view)?;
    // Keep waiting for the version chosen at the start, even if a newer one is published meanwhile.
    let number = body.version;
    body = with_outside_nodes(&api, &initial_view.state, &fleet, body).await;
    let Some(deadline) = deadline.filter(|_| body.state == api::RolloutState::InProgress) else {
        return Ok(json_response(&initial_view, body));
    };
    let _permit = api.shared.blocking_reads.try_acquire().ok_or_else(|| {
        ApiError::new(
            StatusCode::TOO_MANY_REQUESTS,
            "too-many-waiting",
            format!(
                "this manager already has {} blocking reads: try another one, or retry later",
                api.shared.blocking_reads.limit()
            ),
        )
    })?;
    let mut last_index = initial_view.applied_index;
    drop(initial_view);
    while body.state == api::RolloutState::InProgress {
        let changed = api.watch.changed_after(&TOPICS, last_index);
        let mut remaining = deadline.saturating_duration_since(Instant::now());
        if !body.waiting_for_seat.is_empty() || body.progress.total == 0 {
            remaining = remaining.min(SEATLESS_POLL_INTERVAL);
        }
        tokio::select! {
            () = changed => {}
            () = tokio::time::sleep(remaining) => {}
            () = api.stop.cancelled() => break,
        }
        // Nodes acknowledge in bursts. Debounce, so that the progress is not recomputed once per node.
        tokio::time::sleep(DEBOUNCE_DELAY).await;
        let view = api.group.stale();
        let version = view.state.version(&fleet, number);
        let Some(version) = version else { break };
        body = to_api_rollout(&view.state, version);
        if body.progress.pending == 0 {
            body = with_outside_nodes(&api, &view.state, &fleet, body).await;
        }
        last_index = view.applied_index;
        if Instant::now() >= deadline {
            break;
        }
    }
    // Read once more at the requested consistency, so that completion is not reported from a stale state.
    let final_view = read_state(&api, &read.non_blocking(), &TOPICS).await?;
    let version = final_view.state.version(&fleet, number);
    if let Some(version) = version {
        body = to_api_rollout(&final_view.state, version);
        body = with_outside_nodes(&api, &final_view.state, &fleet, body).await;
    }
    Ok(json_response(&final_view, body))
}

/// Adds the nodes that serve, or may serve, without a seat: those that wait for one, and those that are cut off.
async fn with_outside_nodes(
    api: &ApiContext,
    state: &ClusterState,
    fleet: &FleetName,
    mut rollout: api::Rollout,
) -> api::Rollout {
    let now = clock::group_time_ms(state);
    let cut_off = api.settings.contact_loss().cut_off_nodes(state, fleet, now);
    for node in cut_off
        .into_keys()
        .filter_map(|node_id| state.node(node_id))
    {
        let applied = node.applied.as_ref().map(|applied| applied.number);
        if node.state == NodeState::Down && applied < Some(rollout.version) {
            rollout.cut_off.push(node.name.clone());
        }
    }
    rollout.cut_off.sort();
    let from_leader = peer_status::fetch_seat_waiters(&api.group).await;
    let waiters = from_leader.unwrap_or_else(|| api.nodes.sessions.seat_waiters());
    seatless::count_waiters(state, fleet, waiters, &mut rollout);
    rollout
}

/// The confirmation of a node without a seat changes no state, and so wakes no blocking read.
const SEATLESS_POLL_INTERVAL: Duration = Duration::from_millis(500);
const DEBOUNCE_DELAY: Duration = Duration::from_millis(20);

/// Whether a node has applied a version, has refused it, or is still pending.
enum NodeVersionStatus<'a> {
    Applied(Millis),
    Pending,
    Refused(Cow<'a, str>),
}

/// The status of each node that is expected to apply `version`. If its staged rollout failed, the nodes that tried it count as
/// refusing it, for clients that are unaware of staged rollouts.
fn node_statuses<'a>(
    state: &'a ClusterState,
    version: &'a VersionRecord,
) -> impl Iterator<Item = (&'a NodeRecord, NodeVersionStatus<'a>)> {
    let failed = state.rollout_of(&version.fleet, version.number);
    let failed =
        failed.filter(|it| it.has_failed() || (it.barred && it.phase != RolloutPhase::Complete));
    let reason = failed.and_then(|it| it.reason.as_ref());
    let members = failed.into_iter().flat_map(|it| it.members());
    let mut tried: BTreeSet<_> = members
        .filter(|it| it.ordered.is_some())
        .map(|it| it.id)
        .collect();
    tried.extend(reason.and_then(RolloutReason::node).map(|it| it.id));
    let nodes = state.nodes_of(&version.fleet);
    // An unreachable ephemeral node is not expected to return.
    let is_awaited = |node: &&NodeRecord| {
        node.state == NodeState::Active
            || (node.state == NodeState::Unreachable && !state.is_ephemeral(node.id))
    };
    let nodes = nodes.filter(is_awaited);
    let nodes: Vec<_> = nodes.collect();
    let is_refused = state.version_status(&version.fleet, version.number) == VersionStatus::Refused;
    let is_superseded = staged_rollout(state, &version.fleet, version.number)
        .is_some_and(|staged| staged.phase == RolloutPhase::Superseded);
    let none_tried = !nodes.iter().any(|node| tried.contains(&node.id));
    nodes.into_iter().map(move |node| {
        // A canary that was rolled back has a newer generation but an older version number.
        let has_version = |it: &&AppliedVersion| {
            // After a restore or a loss of the managers' data, a node's version number may belong to another history.
            let is_known = (state.version(&version.fleet, it.number))
                .is_some_and(|known| known.digest == it.digest);
            is_known
                && !is_refused
                && (it.number == version.number || (it.number > version.number && !is_superseded))
                && it.generation >= version.generation
        };
        let status = match (reason, node.applied.as_ref().filter(has_version)) {
            (Some(reason), _) if none_tried || tried.contains(&node.id) => {
                NodeVersionStatus::Refused(reason.to_string().into())
            }
            (Some(_), _) => NodeVersionStatus::Pending,
            (None, Some(applied)) => NodeVersionStatus::Applied(applied.at_ms),
            (None, None) => match node.refusal_of(version.number) {
                Some(refusal) => NodeVersionStatus::Refused(refusal.text.as_str().into()),
                // The node joined after the fleet had fallen back, and was never sent the version.
                None if is_refused && state.order(node).version != version.number => {
                    NodeVersionStatus::Refused("the nodes that tried it refused it".into())
                }
                None => NodeVersionStatus::Pending,
            },
        };
        (node, status)
    })
}

/// Counts the nodes that have applied `version`, have refused it, or are still expected to apply it.
pub fn progress(state: &ClusterState, version: &VersionRecord) -> api::RolloutProgress {
    let mut progress = api::RolloutProgress::default();
    let mut last_ms = version.published_ms;
    for (_, status) in node_statuses(state, version) {
        progress.total += 1;
        match status {
            NodeVersionStatus::Applied(at_ms) => {
                progress.applied += 1;
                last_ms = last_ms.max(at_ms);
            }
            NodeVersionStatus::Pending => progress.pending += 1,
            NodeVersionStatus::Refused(_) => progress.refused += 1,
        }
    }
    let complete = progress.total > 0 && progress.applied == progress.total;
    progress.took_ms = complete.then_some(last_ms - version.published_ms);
    progress
}

/// The staged rollout that decides on this version, if it has one.
fn staged_rollout<'s>(
    state: &'s ClusterState,
    fleet: &FleetName,
    number: u64,
) -> Option<&'s Arc<Rollout>> {
    let first = state.rollout_of(fleet, number)?;
    state.continued_rollout(fleet, first.id).ok()
}

fn outcome(
    state: &ClusterState,
    fleet: &FleetName,
    rollout: &api::Rollout,
) -> Option<api::RolloutOutcome> {
    use api::RolloutOutcome::{Failed, Served, Superseded};
    let status = state.listed_status(state.version(fleet, rollout.version)?);
    match staged_rollout(state, fleet, rollout.version) {
        Some(staged) if staged.is_in_progress() => return None,
        Some(staged) if staged.has_failed() => return Some(Failed),
        Some(staged) if staged.phase == RolloutPhase::Superseded => return Some(Superseded),
        None if status == VersionStatus::Staged => return Some(Superseded),
        _ if status == VersionStatus::RolledBack => return Some(Superseded),
        _ => {}
    }
    let progress = &rollout.progress;
    if progress.pending > 0 {
        return None;
    }
    if progress.refused > 0 || status == VersionStatus::Refused {
        return Some(Failed);
    }
    // Without a node the version is untested, and one may still come up.
    (progress.total > 0).then_some(Served)
}

fn to_api_rollout(state: &ClusterState, version: &VersionRecord) -> api::Rollout {
    let progress = progress(state, version);
    let newest = state.fleet(&version.fleet).map_or(0, |fleet| fleet.newest);
    let staged = staged_rollout(state, &version.fleet, version.number);
    let mut nodes: Vec<_> = node_statuses(state, version).map(node).collect();
    sort_nodes(&mut nodes);
    let mut rollout = api::Rollout {
        fleet: version.fleet.to_string(),
        version: version.number,
        digest: version.digest.to_string(),
        state: api::RolloutState::InProgress,
        outcome: None,
        published_at: rfc3339(version.published_ms),
        superseded_by: (newest > version.number).then_some(newest),
        progress,
        nodes,
        staged: staged.map(|it| rollout_view::summary(state, it)),
        waiting_for_seat: Vec::new(),
        sent_without_seat: Vec::new(),
        cut_off: Vec::new(),
    };
    rollout.set_outcome(outcome(state, &version.fleet, &rollout));
    rollout
}

fn sort_nodes(nodes: &mut [api::NodeRollout]) {
    let rank = |node: &api::NodeRollout| match node.state {
        api::NodeRolloutState::Refused => 0,
        api::NodeRolloutState::Pending => 1,
        api::NodeRolloutState::Applied => 2,
    };
    nodes.sort_by(|a, b| (rank(a), &a.name).cmp(&(rank(b), &b.name)));
}

fn node((node, status): (&NodeRecord, NodeVersionStatus<'_>)) -> api::NodeRollout {
    let applied = node.applied.as_ref();
    let (state, refusal) = match status {
        NodeVersionStatus::Applied(_) => (api::NodeRolloutState::Applied, None),
        NodeVersionStatus::Pending => (api::NodeRolloutState::Pending, None),
        NodeVersionStatus::Refused(text) => {
            (api::NodeRolloutState::Refused, Some(text.into_owned()))
        }
    };
    api::NodeRollout {
        id: node.id.to_string(),
        name: node.name.clone(),
        node_state: to_api::node_state(node.state),
        state,
        applied_version: applied.map(|it| it.number),
        applied_at: applied.map(|it| rfc3339(it.at_ms)),
        refusal,
    }
}
