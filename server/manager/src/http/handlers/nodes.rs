//! Handlers that list, show and remove nodes.

use std::sync::Arc;

use axum::{
    extract::{Path, Query, State},
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, FleetName, NodeId, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use crate::{
    clock::rfc3339,
    http::{
        ApiContext,
        auth::caller::ApiCaller,
        openapi::common,
        path::parse_fleet_name,
        problem::ApiError,
        read::{ReadOptions, json_response, read_state},
        resource::WriteRequest,
        to_api,
    },
    nodes::SeatWaiter,
    peer_status::fetch_seat_waiters,
};

const MAX_PAGE_SIZE: usize = 1_000;

/// Query parameters for listing nodes.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct NodeListQuery {
    /// `next_cursor` of the page before
    #[param(pattern = "^(krakend_)?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$")]
    cursor: Option<String>,
    #[param(ignore)]
    limit: Option<usize>,
    /// Only return nodes in this state
    state: Option<api::NodeState>,
    /// Only return nodes of this fleet
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Text to search for in a node's name, id, gateway address or labels (as `key=value`)
    q: Option<String>,
    /// Labels that a node must have, separated by commas: `zone=ams`, or `zone` for any value
    label: Option<String>,
}

/// List nodes
#[utoipa::path(
    get,
    path = "/v1/nodes",
    operation_id = "get_nodes",
    params(NodeListQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::NodeList)),
)]
pub async fn list(
    State(api): State<Arc<ApiContext>>,
    caller: ApiCaller,
    Query(query): Query<NodeListQuery>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let view = read_state(&api, &read, &[WatchTopic::Nodes]).await?;
    let after = query.cursor.as_deref().map(parse_node_id).transpose()?;
    let limit = query.limit.unwrap_or(MAX_PAGE_SIZE).clamp(1, MAX_PAGE_SIZE);
    let fleet = query.fleet.as_deref().map(parse_fleet_name).transpose()?;
    let text = query.q.as_ref().map(|text| text.to_lowercase());
    let wanted = |node: &&krakend_domain::NodeRecord| {
        after.is_none_or(|after| node.id > after)
            && caller.sees_fleet(&node.fleet)
            && query
                .state
                .is_none_or(|state| to_api::node_state(node.state) == state)
            && text
                .as_ref()
                .is_none_or(|text| contains_text(&view.state, node, text))
            && query
                .label
                .as_ref()
                .is_none_or(|wanted| has_labels(&view.state, node.id, wanted))
    };
    let candidates: Vec<_> = match &fleet {
        Some(fleet) => view.state.nodes_of(fleet).collect(),
        None => view.state.nodes().collect(),
    };
    let records = candidates.into_iter().filter(wanted).take(limit + 1);
    let mut nodes = to_api::nodes(&api, &view.state, records);
    let more = nodes.len() > limit;
    nodes.truncate(limit);
    let next_cursor = nodes.last().filter(|_| more).map(|node| node.id.clone());
    let mut former = match (query.state, after) {
        (Some(api::NodeState::Removed), None) => {
            former_nodes(&view.state, fleet.as_ref(), text.as_deref())
        }
        _ => Vec::new(),
    };
    former.retain(|node| caller.sees(Some(&node.fleet)));
    let mut seatless = Vec::new();
    let wants_active = query
        .state
        .is_none_or(|state| state == api::NodeState::Active);
    if wants_active && after.is_none() && query.label.is_none() {
        let waiters = seat_waiters(&api, &read).await;
        seatless = seatless_nodes(waiters, fleet.as_ref(), text.as_deref());
        seatless.retain(|node| caller.sees(Some(&node.fleet)));
    }
    let body = api::NodeList {
        nodes,
        next_cursor,
        former,
        seatless,
    };
    Ok(json_response(&view, body))
}

async fn seat_waiters(api: &ApiContext, read: &ReadOptions) -> Vec<SeatWaiter> {
    // A stale read must not wait for a leader.
    if !read.is_stale()
        && let Some(waiters) = fetch_seat_waiters(&api.group).await
    {
        return waiters;
    }
    api.nodes.sessions.seat_waiters()
}

fn seatless_nodes(
    waiters: Vec<SeatWaiter>,
    fleet: Option<&FleetName>,
    text: Option<&str>,
) -> Vec<api::SeatlessNode> {
    let mut nodes = Vec::new();
    for waiter in waiters {
        let (Some(id), Some((own_fleet, version))) = (waiter.node_id, waiter.serves) else {
            continue;
        };
        let texts = [waiter.name.to_lowercase(), id.to_prefixed_string()];
        if fleet.is_none_or(|fleet| own_fleet == *fleet)
            && text.is_none_or(|text| texts.iter().any(|own| own.contains(text)))
        {
            nodes.push(api::SeatlessNode {
                id: id.to_string(),
                name: waiter.name,
                fleet: own_fleet.to_string(),
                applied_version: (version > 0).then_some(version),
                refusal: waiter.refusal.map(|refusal| refusal.text),
                silent: waiter.is_silent,
            });
        }
    }
    nodes
}

/// Lists removed nodes whose node records have been deleted.
fn former_nodes(
    state: &ClusterState,
    fleet: Option<&FleetName>,
    text: Option<&str>,
) -> Vec<api::FormerNode> {
    let matching = state.former_nodes().filter(|node| {
        let texts = [node.name.to_lowercase(), node.id.to_prefixed_string()];
        state.node(node.id).is_none()
            && fleet.is_none_or(|fleet| node.fleet == *fleet)
            && text.is_none_or(|text| texts.iter().any(|it| it.contains(text)))
    });
    let nodes = matching.map(|node| api::FormerNode {
        id: node.id.to_string(),
        name: node.name.clone(),
        fleet: node.fleet.to_string(),
        removed_at: rfc3339(node.removed_ms),
        reason: (!node.reason.is_empty()).then(|| node.reason.clone()),
    });
    nodes.collect()
}

fn contains_text(state: &ClusterState, node: &krakend_domain::NodeRecord, text: &str) -> bool {
    let texts = [
        node.name.to_lowercase(),
        node.id.to_prefixed_string(),
        node.gateway_address.to_lowercase(),
    ];
    let labels = state.labels(node.id).into_iter().flatten();
    let labels = labels.map(|(key, value)| format!("{key}={value}").to_lowercase());
    texts.into_iter().chain(labels).any(|it| it.contains(text))
}

fn has_labels(state: &ClusterState, id: NodeId, selector: &str) -> bool {
    let mut selector = selector
        .split(',')
        .map(str::trim)
        .filter(|it| !it.is_empty());
    selector.all(|label| match label.split_once('=') {
        Some((key, value)) => state.label(id, key.trim()) == Some(value.trim()),
        None => state.label(id, label).is_some(),
    })
}

/// The first page of a fleet's nodes, for the dashboard's live messages.
pub fn first_page(api: &ApiContext, state: &ClusterState, fleet: &FleetName) -> api::NodeList {
    let mut records = state.nodes_of(fleet);
    let nodes = to_api::nodes(api, state, records.by_ref().take(MAX_PAGE_SIZE));
    let more = records.next().is_some();
    let next_cursor = nodes.last().filter(|_| more).map(|node| node.id.clone());
    api::NodeList {
        nodes,
        next_cursor,
        ..api::NodeList::default()
    }
}

/// Get a node
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}",
    operation_id = "get_nodes_id",
    params(common::Node, common::Read),
    responses((status = 200, body = api::Node)),
)]
pub async fn show(
    State(api): State<Arc<ApiContext>>,
    Path(id): Path<String>,
    read: ReadOptions,
) -> Result<Response, ApiError> {
    let id = parse_node_id(&id)?;
    let view = read_state(&api, &read, &[WatchTopic::Nodes]).await?;
    let node = view.state.node(id);
    let node = node.ok_or_else(|| ApiError::not_found(not_found_message(&view.state, id)))?;
    let peer = api.gossip.member_details(id.0);
    let body = api::Node {
        gossip: peer.map(|it| api::NodeGossip {
            incarnation: it.incarnation,
            round_trip_ms: it.round_trip_ms,
        }),
        ..to_api::nodes(&api, &view.state, [node]).swap_remove(0)
    };
    Ok(json_response(&view, body))
}

/// The 404 message for a node. For a removed node it says when and why it was removed.
fn not_found_message(state: &ClusterState, id: NodeId) -> String {
    let Some(node) = state.former_node(id) else {
        return format!("there is no node {id}");
    };
    let (name, at) = (&node.name, rfc3339(node.removed_ms));
    let suffix = match node.reason.as_str() {
        "" => String::new(),
        reason => format!(" ({reason})"),
    };
    format!(
        "{name} was removed at {at}{suffix}: only its statistics are kept, until they are 30 days old"
    )
}

/// Query parameters for removing a node.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveNodeQuery {
    /// Also revoke the node's certificates permanently. This also works for a node that never had a seat
    #[serde(default)]
    #[param(default = false)]
    revoke: bool,
}

/// Remove a node and free its seat
// A node that is still running rejoins automatically once a seat is free.
#[utoipa::path(
    delete,
    path = "/v1/nodes/{id}",
    operation_id = "delete_nodes_id",
    params(common::Node, RemoveNodeQuery, common::Write),
    responses((status = 204)),
)]
pub async fn remove(
    Path(id): Path<String>,
    Query(query): Query<RemoveNodeQuery>,
    write: WriteRequest,
) -> Result<Response, ApiError> {
    let node_id = parse_node_id(&id)?;
    let (command, action): (_, &[u8]) = if query.revoke {
        (Command::RevokeNode { node_id }, b"REVOKE node")
    } else {
        let hold_seat = false;
        (Command::LeaveNode { node_id, hold_seat }, b"DELETE node")
    };
    let fingerprint = [action, id.as_bytes()];
    let written = write.propose(&fingerprint, command).await?;
    Ok(written.no_content())
}

pub fn parse_node_id(text: &str) -> Result<NodeId, ApiError> {
    let bare = text.strip_prefix("krakend_").unwrap_or(text);
    Uuid::parse_str(bare).map(NodeId).map_err(|_| {
        ApiError::bad_request(
            "bad-id",
            format!("{text:?} is not a node id: expected a UUID"),
        )
    })
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;

    use super::*;
    use crate::test_support::{NODE, START, TestGroup};

    #[test]
    fn a_node_whose_record_is_gone_is_listed_and_named() {
        let mut group = TestGroup::bootstrapped(GatewayKind::Embedded);
        group.record_sample(1, START, 10);
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: true,
        });
        let listed = |group: &TestGroup, fleet: &str, text| {
            let fleet = fleet.parse().expect("a name");
            former_nodes(&group.state, Some(&fleet), text)
        };
        assert!(
            listed(&group, "default", None).is_empty(),
            "it has a record"
        );
        let record = group.state.node(NODE).expect("a record");
        let message = to_api::removal_reason(&group.state, record);
        assert_eq!(message.as_deref(), Some("stopped by its operator"));
        group.advance_minutes(25 * 60);
        let found = listed(&group, "default", Some("one"));
        assert_eq!(found[0].name, "node, one");
        assert_eq!(found[0].reason.as_deref(), Some("stopped by its operator"));
        assert!(listed(&group, "default", Some("two")).is_empty());
        assert!(listed(&group, "edge", None).is_empty());
        let message = not_found_message(&group.state, NODE);
        assert!(
            message.starts_with("node, one was removed at 2027-01-15T08:")
                && message.contains("(stopped by its operator)"),
            "{message}"
        );
    }
}
