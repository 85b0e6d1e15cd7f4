//! Registers a node at the start of its session, which decides whether it is admitted and with which lease.

use std::time::{Duration, Instant};

use krakend_domain::{
    ClusterState, Command, CommandError, CommandOutput, FleetName, GatewayKind, Millis, NodeId,
    NodeRecord, NodeRegistration, NodeState,
};
use krakend_proto::{node as wire, node::manager_message::Message as OutgoingMessage, uuid_from};
use krakend_raft::ProposeError;
use tonic::Status;

use super::{
    NodeServiceContext, address_change, profiles,
    session::{redirect, sanitize},
};
use crate::clock;

const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The decision on a session that a node has opened.
#[derive(Debug, PartialEq)]
pub enum SessionAdmission {
    /// The node is admitted and the session continues.
    Admitted {
        /// The group's epoch.
        epoch: u64,
        /// The expiry of the node's lease, as recorded in the state.
        until_ms: Millis,
    },
    /// The session ends with this message.
    Ended(OutgoingMessage),
    /// The session ends with this rejection, and the node waits for a seat.
    NoSeat(wire::Refused),
}

/// Returns the node's record if it is active or unreachable. A node that was removed, by an operator or by a late goodbye, must
/// register again to get a seat.
pub fn registered_node(state: &ClusterState, node_id: NodeId) -> Option<&NodeRecord> {
    let node = state.node(node_id).filter(|_| !state.is_revoked(node_id))?;
    matches!(node.state, NodeState::Active | NodeState::Unreachable).then_some(node)
}

pub fn expect_registered(context: &NodeServiceContext, node_id: NodeId) -> Result<(), Status> {
    if context
        .group
        .inspect(|state| registered_node(state, node_id).is_some())
    {
        return Ok(());
    }
    Err(Status::aborted(
        "this node was marked down or removed: it must register again",
    ))
}

/// Registers the node as the leader of `term`, and never forwards the proposal to another manager. After a pause, a manager may
/// process the request of a node that has since registered with the next leader and left. Forwarding it would resurrect that
/// node, whereas an entry of an old term is never committed after those of a later term.
pub async fn register(
    context: &NodeServiceContext,
    term: u64,
    node_id: NodeId,
    fleet: FleetName,
    hello: &wire::Hello,
) -> Result<SessionAdmission, Status> {
    let registration = build_registration(context, node_id, fleet, hello)?;
    let state = context.group.stale().state;
    let now_ms = clock::group_time_ms(&state);
    if state.fleet(&registration.fleet).is_none() {
        let missing_fleets = &context.sessions.missing_fleets;
        missing_fleets.record(
            node_id,
            &registration.name,
            &registration.fleet,
            Instant::now(),
        );
    }
    // Do not propose a registration that `apply` is certain to reject, because rejected nodes retry every few seconds.
    if !state.has_seat_for(node_id, now_ms) {
        let error = CommandError::NoSeat {
            max_nodes: state.license_status(now_ms).limits.max_nodes,
            seats_used: state.seats_used(now_ms),
        };
        return Ok(reject(context, node_id, &registration.name, &error));
    }
    let name = registration.name.clone();
    address_change::log(&state, &registration);
    let command = Command::RegisterNodeWith {
        registration,
        profile: profiles::from_hello(hello),
    };
    let deadline = Instant::now() + COMMIT_TIMEOUT;
    match context
        .group
        .propose_as_leader(term, command, deadline)
        .await
    {
        Ok(proposed) => {
            let CommandOutput::Registered {
                fresh,
                epoch,
                lease_until_ms: until_ms,
            } = proposed.applied
            else {
                return Err(Status::internal("unexpected answer to a registration"));
            };
            if fresh {
                tracing::info!(
                    "Sending the limits to the krakend: {}",
                    node_id.to_prefixed_string()
                );
            }
            Ok(SessionAdmission::Admitted { epoch, until_ms })
        }
        Err(ProposeError::Rejected {
            rejected: error, ..
        }) => Ok(reject(context, node_id, &name, &error)),
        Err(ProposeError::NoLeader) => Ok(SessionAdmission::Ended(redirect(context))),
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

fn reject(
    context: &NodeServiceContext,
    node_id: NodeId,
    name: &str,
    error: &CommandError,
) -> SessionAdmission {
    let lacks_seat = matches!(error, CommandError::NoSeat { .. });
    if !lacks_seat || context.sessions.record_no_seat(node_id, name) {
        tracing::warn!("{error}");
    }
    if lacks_seat {
        tracing::debug!("{name} ({}) got no seat", node_id.to_prefixed_string());
    }
    let rejection = wire::Refused {
        code: rejection_code(error).into(),
        message: error.to_string(),
    };
    if lacks_seat {
        SessionAdmission::NoSeat(rejection)
    } else {
        SessionAdmission::Ended(OutgoingMessage::Refused(rejection))
    }
}

fn rejection_code(error: &CommandError) -> &'static str {
    match error {
        CommandError::NoSeat { .. } => "no-seat",
        CommandError::NodeIdInUse(_) => "id-in-use",
        CommandError::NoSuchFleet(_) => "no-fleet",
        _ => "rejected",
    }
}

fn build_registration(
    context: &NodeServiceContext,
    node_id: NodeId,
    certificate_fleet: FleetName,
    hello: &wire::Hello,
) -> Result<NodeRegistration, Status> {
    let store_id = uuid_from("store_id", &hello.store_id)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let state = context.group.stale().state;
    // The fleet in the state takes precedence over the one in the certificate, which may be outdated.
    let fleet = state.node(node_id).map(|node| node.fleet.clone());
    Ok(NodeRegistration {
        node_id,
        store_id,
        fleet: fleet.unwrap_or(certificate_fleet),
        name: sanitize(&hello.name, 255),
        gateway_address: sanitize(&hello.gateway_address, 255),
        gossip_address: sanitize(&hello.gossip_address, 255),
        gateway: match hello.gateway_kind.as_str() {
            "krakend" => GatewayKind::Krakend,
            _ => GatewayKind::Embedded,
        },
        gateway_version: sanitize(&hello.gateway_version, 100),
        version: sanitize(&hello.version, 100),
        lease_until_ms: clock::group_time_ms(&state) + context.settings.lease_ms,
    })
}
