use std::sync::Arc;

use axum::{
    extract::{Path, Query, State},
    http::HeaderMap,
    response::Response,
};
use krakend_api as api;
use krakend_domain::{ClusterState, Command, FleetName, NodeId, WatchTopic};
use serde::Deserialize;
use utoipa::IntoParams;
use uuid::Uuid;

use super::{
    Api,
    access::{Operator, Viewer},
    configuration::fleet_name,
    openapi::common,
    present,
    problem::Failure,
    read::{Read, answer, view},
    write,
};
use crate::clock::rfc3339;

const MAX_PAGE: usize = 1_000;

/// Query of the node list.
#[derive(Debug, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct ListQuery {
    /// `next_cursor` of the page before
    #[param(pattern = "^(krakend_)?[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$")]
    cursor: Option<String>,
    #[param(ignore)]
    limit: Option<usize>,
    /// In this state only
    state: Option<api::NodeState>,
    /// Of this fleet only
    #[param(pattern = "^[a-z][a-z0-9-]{0,62}$")]
    fleet: Option<String>,
    /// Part of the name, the id, the gateway's address, or of a label as `key=value`
    q: Option<String>,
    /// Labels that a node must have, with commas between them: `zone=ams`, or `zone` for any value
    label: Option<String>,
}

/// Nodes
#[utoipa::path(
    get,
    path = "/v1/nodes",
    operation_id = "get_nodes",
    params(ListQuery, common::LongLimit, common::Read),
    responses((status = 200, body = api::NodeList)),
    security(("bearer" = ["viewer"])),
)]
pub async fn list(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Query(query): Query<ListQuery>,
    read: Read,
) -> Result<Response, Failure> {
    let view = view(&api, &read, &[WatchTopic::Nodes]).await?;
    let after = query.cursor.as_deref().map(parse_id).transpose()?;
    let limit = query.limit.unwrap_or(MAX_PAGE).clamp(1, MAX_PAGE);
    let fleet = query.fleet.as_deref().map(fleet_name).transpose()?;
    let text = query.q.as_ref().map(|text| text.to_lowercase());
    let wanted = |node: &&krakend_domain::NodeRecord| {
        after.is_none_or(|after| node.id > after)
            && query
                .state
                .is_none_or(|state| present::node_state(node.state) == state)
            && fleet.as_ref().is_none_or(|fleet| node.fleet == *fleet)
            && text
                .as_ref()
                .is_none_or(|text| has(&view.state, node, text))
            && query
                .label
                .as_ref()
                .is_none_or(|wanted| has_labels(&view.state, node.id, wanted))
    };
    let mut nodes: Vec<_> = view
        .state
        .nodes()
        .filter(wanted)
        .take(limit + 1)
        .map(|node| present::node(&api, &view.state, node))
        .collect();
    let more = nodes.len() > limit;
    nodes.truncate(limit);
    let next_cursor = nodes.last().filter(|_| more).map(|node| node.id.clone());
    let former = match (query.state, after) {
        (Some(api::NodeState::Removed), None) => {
            former(&view.state, fleet.as_ref(), text.as_deref())
        }
        _ => Vec::new(),
    };
    let body = api::NodeList {
        nodes,
        next_cursor,
        former,
    };
    Ok(answer(&view, body))
}

/// Those whose records are gone.
fn former(
    state: &ClusterState,
    fleet: Option<&FleetName>,
    text: Option<&str>,
) -> Vec<api::FormerNode> {
    let gone = state.former_nodes().filter(|node| {
        let texts = [node.name.to_lowercase(), node.id.to_prefixed_string()];
        state.node(node.id).is_none()
            && fleet.is_none_or(|fleet| node.fleet == *fleet)
            && text.is_none_or(|text| texts.iter().any(|it| it.contains(text)))
    });
    let shown = gone.map(|node| api::FormerNode {
        id: node.id.to_string(),
        name: node.name.clone(),
        fleet: node.fleet.to_string(),
        removed_at: rfc3339(node.removed_ms),
        reason: (!node.reason.is_empty()).then(|| node.reason.clone()),
    });
    shown.collect()
}

fn has(state: &ClusterState, node: &krakend_domain::NodeRecord, text: &str) -> bool {
    let texts = [
        node.name.to_lowercase(),
        node.id.to_prefixed_string(),
        node.gateway_address.to_lowercase(),
    ];
    let labels = state.labels(node.id).into_iter().flatten();
    let labels = labels.map(|(key, value)| format!("{key}={value}").to_lowercase());
    texts.into_iter().chain(labels).any(|it| it.contains(text))
}

fn has_labels(state: &ClusterState, id: NodeId, wanted: &str) -> bool {
    let mut wanted = wanted.split(',').map(str::trim).filter(|it| !it.is_empty());
    wanted.all(|label| match label.split_once('=') {
        Some((key, value)) => state.label(id, key.trim()) == Some(value.trim()),
        None => state.label(id, label).is_some(),
    })
}

/// The first page of a fleet, for the dashboard's live messages.
pub fn first_page(api: &Api, state: &ClusterState, fleet: &FleetName) -> api::NodeList {
    let mut records = state.nodes_of(fleet);
    let nodes: Vec<_> = records
        .by_ref()
        .take(MAX_PAGE)
        .map(|node| present::node(api, state, node))
        .collect();
    let more = records.next().is_some();
    let next_cursor = nodes.last().filter(|_| more).map(|node| node.id.clone());
    api::NodeList {
        nodes,
        next_cursor,
        former: Vec::new(),
    }
}

/// One node
#[utoipa::path(
    get,
    path = "/v1/nodes/{id}",
    operation_id = "get_nodes_id",
    params(common::Node, common::Read),
    responses((status = 200, body = api::Node)),
    security(("bearer" = ["viewer"])),
)]
pub async fn show(
    State(api): State<Arc<Api>>,
    Viewer(_): Viewer,
    Path(id): Path<String>,
    read: Read,
) -> Result<Response, Failure> {
    let id = parse_id(&id)?;
    let view = view(&api, &read, &[WatchTopic::Nodes]).await?;
    let node = view.state.node(id);
    let node = node.ok_or_else(|| Failure::not_found(unknown(&view.state, id)))?;
    let known = api.gossip.member_details(id.0);
    let body = api::Node {
        gossip: known.map(|it| api::NodeGossip {
            incarnation: it.incarnation,
            round_trip_ms: it.round_trip_ms,
        }),
        ..present::node(&api, &view.state, node)
    };
    Ok(answer(&view, body))
}

/// Why there is nothing to show of a node.
fn unknown(state: &ClusterState, id: NodeId) -> String {
    let Some(node) = state.former_node(id) else {
        return format!("there is no node {id}");
    };
    let (name, at) = (&node.name, rfc3339(node.removed_ms));
    let why = match node.reason.as_str() {
        "" => String::new(),
        reason => format!(" ({reason})"),
    };
    format!(
        "{name} was removed at {at}{why}: only its statistics are kept, until they are 30 days old"
    )
}

/// Query of a node's removal.
#[derive(Debug, Default, Deserialize, IntoParams)]
#[into_params(parameter_in = Query)]
pub struct RemoveQuery {
    /// Also reject the node's certificates for ever; needs feature level 12. The id may be that of a node which never had a seat
    #[serde(default)]
    #[param(default = false)]
    revoke: bool,
}

/// Free the node's seat
// One that still runs joins again by itself when a seat is free.
#[utoipa::path(
    delete,
    path = "/v1/nodes/{id}",
    operation_id = "delete_nodes_id",
    params(common::Node, RemoveQuery, common::Write),
    responses((status = 204)),
    security(("bearer" = ["operator"])),
)]
pub async fn remove(
    State(api): State<Arc<Api>>,
    Operator(caller): Operator,
    Path(id): Path<String>,
    Query(query): Query<RemoveQuery>,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let node_id = parse_id(&id)?;
    let (command, action): (_, &[u8]) = if query.revoke {
        (Command::RevokeNode { node_id }, b"REVOKE node")
    } else {
        let hold_seat = false;
        (Command::LeaveNode { node_id, hold_seat }, b"DELETE node")
    };
    let request = [action, id.as_bytes()];
    let written = write::propose(&api, &caller, &headers, &request, command).await?;
    Ok(written.no_content())
}

pub(super) fn parse_id(text: &str) -> Result<NodeId, Failure> {
    let bare = text.strip_prefix("krakend_").unwrap_or(text);
    Uuid::parse_str(bare).map(NodeId).map_err(|_| {
        Failure::bad_request(
            "bad-id",
            format!("{text:?} is not a node id: expected a UUID"),
        )
    })
}

#[cfg(test)]
mod tests {
    use krakend_domain::GatewayKind;

    use super::*;
    use crate::tested::{Group, NODE, START};

    #[test]
    fn a_node_whose_record_is_gone_is_listed_and_named() {
        let mut group = Group::begun(GatewayKind::Embedded);
        group.record(1, START, 10);
        group.apply(Command::LeaveNode {
            node_id: NODE,
            hold_seat: true,
        });
        let listed = |group: &Group, fleet: &str, text| {
            let fleet = fleet.parse().expect("a name");
            former(&group.state, Some(&fleet), text)
        };
        assert!(
            listed(&group, "default", None).is_empty(),
            "it has a record"
        );
        let record = group.state.node(NODE).expect("a record");
        let why = present::removal_reason(&group.state, record);
        assert_eq!(why.as_deref(), Some("stopped by its operator"));
        group.pass(25 * 60);
        let found = listed(&group, "default", Some("one"));
        assert_eq!(found[0].name, "node, one");
        assert_eq!(found[0].reason.as_deref(), Some("stopped by its operator"));
        assert!(listed(&group, "default", Some("two")).is_empty());
        assert!(listed(&group, "edge", None).is_empty());
        let why = unknown(&group.state, NODE);
        assert!(
            why.starts_with("node, one was removed at 2027-01-15T08:")
                && why.contains("(stopped by its operator)"),
            "{why}"
        );
    }
}
