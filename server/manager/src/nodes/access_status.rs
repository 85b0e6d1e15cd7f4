//! Queries what only the leader knows about a fleet's access: which nodes have confirmed a change, and who is being limited.

use std::{collections::BTreeMap, time::Duration};

use krakend_api as api;
use krakend_domain::{FleetName, NodeRecord, NodeState};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::NodeServiceContext;
use super::refused_nodes::is_too_old;
use crate::relay::{self, NodeRequestError, RelayRequest, RelayResponse, decode_error};

const RELAY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Serialize, Deserialize)]
pub enum AccessQuery {
    /// Returns an [`api::AccessStatus`].
    Status {
        fleet: FleetName,
        revision: Option<u64>,
    },
    /// Returns an [`api::LimitedClientReport`].
    LimitedClients { fleet: FleetName, limit: usize },
}

/// Works on any manager.
pub async fn query_access<T: DeserializeOwned>(
    context: &NodeServiceContext,
    query: &AccessQuery,
) -> Result<T, NodeRequestError> {
    let payload = serde_json::to_vec(query).map_err(decode_error)?;
    let response = if context.group.leadership().borrow().is_me {
        handle_relayed_query(context, &payload)?
    } else {
        let relayed = RelayRequest::new(relay::ACCESS_QUERY, payload, RELAY_TIMEOUT);
        relayed.send(&context.group, RELAY_TIMEOUT).await?
    };
    serde_json::from_slice(&response).map_err(decode_error)
}

pub fn handle_relayed_query(context: &NodeServiceContext, payload: &[u8]) -> RelayResponse {
    let response = match serde_json::from_slice(payload).map_err(decode_error)? {
        AccessQuery::Status { fleet, revision } => {
            serde_json::to_vec(&status(context, &fleet, revision))
        }
        AccessQuery::LimitedClients { fleet, limit } => {
            let fleets = context.sessions.access.fleets();
            let clients = fleets
                .get(&fleet)
                .map(|it| it.limited.top(limit))
                .unwrap_or_default();
            serde_json::to_vec(&api::LimitedClientReport { clients })
        }
    };
    response.map_err(decode_error)
}

/// A node that is down counts, because it may still serve behind a partition.
fn status(
    context: &NodeServiceContext,
    fleet: &FleetName,
    revision: Option<u64>,
) -> api::AccessStatus {
    let state = context.group.stale().state;
    let revision = revision.unwrap_or(state.access_list(fleet).meta().revision);
    let seated = state
        .nodes_of(fleet)
        .filter(|it| it.state != NodeState::Removed);
    let mut nodes: Vec<_> = seated
        .map(|it| (it.id, it.name.clone(), pending_reason(it)))
        .collect();
    for (id, name) in context.sessions.waiters_of(fleet) {
        nodes.retain(|it| it.0 != id);
        nodes.push((id, name, api::AccessPendingReason::WaitingForSeat));
    }
    let total = nodes.len();
    // An ephemeral node that has stopped never returns.
    let removed = state
        .nodes_of(fleet)
        .filter(|it| !state.is_ephemeral(it.id));
    let mut departed: BTreeMap<_, _> = removed.map(|it| (it.id, it.name.clone())).collect();
    departed.extend(context.sessions.access.known_nodes(fleet));
    for (id, ..) in &nodes {
        departed.remove(id);
    }
    nodes.extend(
        departed
            .into_iter()
            .map(|(id, name)| (id, name, api::AccessPendingReason::Gone)),
    );
    nodes.retain(|it| {
        context
            .sessions
            .access
            .confirmed_revision(&state, it.0, fleet)
            < Some(revision)
    });
    nodes.sort_by(|a, b| a.1.cmp(&b.1));
    let pending = nodes
        .into_iter()
        .map(|(id, node_name, reason)| api::AccessPendingNode {
            node_id: id.0.to_string(),
            node_name,
            reason,
        });
    let (departed, pending): (Vec<_>, Vec<_>) =
        pending.partition(|it| it.reason == api::AccessPendingReason::Gone);
    api::AccessStatus {
        revision,
        confirmed: (total - pending.len()) as u32,
        pending,
        departed,
    }
}

fn pending_reason(node: &NodeRecord) -> api::AccessPendingReason {
    match node.state {
        NodeState::Down | NodeState::Removed => api::AccessPendingReason::Down,
        _ if is_too_old(&node.version) => api::AccessPendingReason::Outdated,
        NodeState::Unreachable => api::AccessPendingReason::Unreachable,
        NodeState::Active => api::AccessPendingReason::NotSavedYet,
    }
}
