//! Runs one node's session with the leader, from its hello to its goodbye.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use futures::{StreamExt, TryStreamExt, stream::BoxStream};
use krakend_domain::{ClusterState, NodeId, NodeLabels, NodeProfile, WatchTopic};
use krakend_proto::{
    node as wire,
    node::{manager_message::Message as OutgoingMessage, node_message::Message as IncomingMessage},
    uuid_from,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{
    NodeServiceContext,
    certificates::{
        AuthenticatedNode, NodeAuthError, NodeCaller, authenticated_node,
        record as record_certificate,
    },
    duplicate_id,
    enroll::manager_addresses,
    goodbye, labels, profiles,
    registration::{SessionAdmission, expect_registered, register},
    request_queue::NodeRequestQueue,
    seat_queue::{self, SeatWaitOutcome},
    serving::ServingVersionSender,
    session_messages::{acknowledge, handle_message},
    session_registry::{NodeAddresses, ReportedNodeStatus, SessionGuard},
    state_sender::{AdmittedNode, StateSender},
    statistics::StatisticsReceiver,
};

pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);
pub(super) const MAX_REFUSAL_CHARS: usize = 4_000;

fn message(message: OutgoingMessage) -> wire::ManagerMessage {
    wire::ManagerMessage {
        message: Some(message),
    }
}

/// Maximum number of messages queued for sending to one node.
const SEND_QUEUE_CAPACITY: usize = 64;

pub(super) type SessionSender = mpsc::Sender<Result<wire::ManagerMessage, Status>>;

/// The messages that a node sends, directly or through a follower.
pub(super) type NodeMessages = BoxStream<'static, Result<wire::NodeMessage, Status>>;

/// Authenticates the caller, starts its session, and returns the outgoing messages. They end when the node disconnects.
pub fn open(
    context: Arc<NodeServiceContext>,
    caller: &NodeCaller,
    messages: NodeMessages,
) -> Result<BoxStream<'static, Result<wire::ManagerMessage, Status>>, Status> {
    let identity = match authenticated_node(&context, caller) {
        Ok(identity) => identity,
        Err(NodeAuthError::Status(status)) => return Err(status),
        Err(NodeAuthError::Rejected(rejection)) => {
            tracing::warn!(peer = ?caller.peer, "refused a node: {}", rejection.message);
            let refusal = message(OutgoingMessage::Refused(rejection));
            return Ok(futures::stream::iter([Ok(refusal)]).boxed());
        }
    };
    let (out, receiver) = mpsc::channel(SEND_QUEUE_CAPACITY);
    tokio::spawn(async move {
        let node_id = identity.node_id;
        if let Err(status) = run_session(&context, identity, messages, &out).await {
            tracing::debug!(
                "the session of {} ended: {status}",
                node_id.to_prefixed_string()
            );
            let _ = out.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(receiver).boxed())
}

pub(super) async fn send_message(
    out: &SessionSender,
    payload: OutgoingMessage,
) -> Result<(), Status> {
    out.send(Ok(message(payload)))
        .await
        .map_err(|_| Status::cancelled("the node hung up"))
}

async fn run_session(
    context: &Arc<NodeServiceContext>,
    identity: AuthenticatedNode,
    mut messages: NodeMessages,
    out: &SessionSender,
) -> Result<(), Status> {
    let leadership = *context.group.leadership().borrow();
    let has_leader = context.group.stale().leader.is_some();
    if !leadership.is_me && has_leader {
        return send_message(out, redirect(context)).await;
    }
    let (node_id, fleet) = (identity.node_id, identity.fleet.clone());
    let hello = receive_hello(&mut messages).await?;
    if context.group.inspect(ClusterState::is_below_oldest_level) {
        return Err(Status::unavailable("the group is not ready yet"));
    }
    let outdated = &context.sessions.outdated_nodes;
    if let Some(refusal) =
        outdated.refuse_if_too_old(node_id, &fleet, &hello, std::time::Instant::now())
    {
        return send_message(out, OutgoingMessage::Refused(refusal)).await;
    }
    let mut offer = ServingVersionSender::new(node_id, fleet.clone(), &hello);
    if !has_leader {
        offer.start_without_leader(context, out).await?;
    }
    if !leadership.is_me {
        return send_message(out, redirect(context)).await;
    }
    let wait_outcome =
        seat_queue::wait_for_seat(context, &identity, &mut offer, &mut messages, out).await;
    if wait_outcome.is_err() {
        context.sessions.mark_waiter_disconnected(node_id);
    }
    if let SeatWaitOutcome::Reconnect = wait_outcome? {
        return send_message(out, seat_queue::reconnect_message(context)).await;
    }
    if let Ok(run_id) = uuid_from("run_id", &hello.run_id) {
        duplicate_id::wait_for_time_slice(context, node_id, run_id, &mut messages, out).await?;
    }
    let admission = if hello.said_goodbye {
        goodbye::resume_unacknowledged(context, node_id).await?
    } else {
        register(context, leadership.term, node_id, fleet, &hello).await?
    };
    let (epoch, until_ms) = match admission {
        SessionAdmission::Admitted { epoch, until_ms } => (epoch, until_ms),
        SessionAdmission::Ended(last_message) => return send_message(out, last_message).await,
        SessionAdmission::NoSeat(rejection) => {
            offer.update_waiter(context, out).await?;
            return send_message(out, OutgoingMessage::Refused(rejection)).await;
        }
    };
    crate::epoch::warn_if_node_is_ahead(
        &context.group,
        &context.newest_applied,
        node_id,
        hello.applied.as_ref(),
    );
    detect_duplicate_id(context, node_id, &hello, identity.peer);
    let cancel = CancellationToken::new();
    let profile = profiles::from_hello(&hello);
    let info = ReportedNodeStatus {
        ready: hello.ready,
        foreign_epoch: context
            .group
            .inspect(|state| crate::epoch::foreign_epoch(state, &hello)),
    };
    let (guard, requests) = context.sessions.register(node_id, info, cancel.clone());
    guard.set_node_clock(hello.sent_ms);
    guard.set_relay(identity.relayed_by.clone());
    let labels = labels::from_hello(&hello);
    let welcome = wire::Welcome {
        manager_id: context.group.identity().manager_id.to_string(),
        term: leadership.term,
        epoch,
        managers: manager_addresses(context),
        relayed_by: identity.relayed_by.unwrap_or_default(),
        leader: context.settings.manager_node().node_address,
        accepts_statistics_parts: true,
        counts_sample_usage: true,
    };
    send_message(out, OutgoingMessage::Welcome(welcome)).await?;
    record_certificate(context, node_id, identity.certificate).await?;
    super::certificates::record_metrics_address(context, node_id, &hello.metrics_address).await;
    if let Some(applied) = hello.applied {
        acknowledge(context, node_id, applied).await?;
    }
    let admitted = AdmittedNode {
        node_id,
        certificate: identity.certificate,
        has_limiter: profile.limiter_port != 0,
        lease_until_ms: until_ms,
    };
    let node = SessionNode {
        node_id,
        labels,
        profile,
        sender: StateSender::new(admitted, offer.access),
    };
    let message_loop = message_loop(context, node, messages, out, &guard, requests);
    tokio::select! {
        result = message_loop => result,
        () = cancel.cancelled() => Err(Status::aborted("the node opened a newer session")),
        () = context.stop.cancelled() => Err(Status::unavailable("this manager is stopping")),
    }
}

/// Warns if two processes use one node id. A cloned machine has the same id, store and certificate, but a different run id.
fn detect_duplicate_id(
    context: &NodeServiceContext,
    node: NodeId,
    hello: &wire::Hello,
    peer: Option<SocketAddr>,
) {
    let Ok(run_id) = uuid_from("run_id", &hello.run_id) else {
        return;
    };
    let gateway = sanitize(&hello.gateway_address, 255);
    if context
        .sessions
        .record_run(node, run_id, &NodeAddresses { gateway, peer })
        && let Some(duplicate) = context.sessions.duplicate_of(node)
    {
        let (node, [newest, other]) = (node.to_prefixed_string(), duplicate.addresses);
        tracing::warn!(
            "two processes hold sessions as {node} in turn, at {newest} and at {other}: was a machine cloned?"
        );
    }
}

/// The node at the other end of a session.
struct SessionNode {
    node_id: NodeId,
    labels: NodeLabels,
    profile: NodeProfile,
    sender: StateSender,
}

/// The session's main loop after the welcome: sends orders as they change, and handles the node's messages.
async fn message_loop(
    context: &Arc<NodeServiceContext>,
    node: SessionNode,
    mut messages: NodeMessages,
    out: &SessionSender,
    guard: &SessionGuard<'_>,
    mut requests: NodeRequestQueue,
) -> Result<(), Status> {
    let SessionNode {
        node_id,
        labels,
        mut profile,
        mut sender,
    } = node;
    // With thousands of nodes, waking every session for every log entry is too costly. Other inputs of an order are checked at
    // the next heartbeat.
    let mut orders = context.watch.fleet_orders(sender.fleet());
    let mut license = context.watch.receiver(WatchTopic::License);
    let mut drains = context.watch.drains();
    let mut leader = context.group.leadership();
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    let mut ring = context.trust.subscribe();
    let mut statistics = StatisticsReceiver::new(context.clone(), node_id);
    // The node's heartbeats and statistics, which are most of the events, change nothing that it has to be sent.
    let mut may_have_changes = true;
    loop {
        if !leader.borrow_and_update().is_me {
            return send_message(out, redirect(context)).await;
        }
        if std::mem::replace(&mut may_have_changes, true) {
            if ring.has_changed().unwrap_or(false) {
                ring.mark_unchanged();
                sender.invalidate_trust();
            }
            sender.send_changes(context, guard, out).await?;
        }
        tokio::select! {
            _ = leader.changed() => {}
            _ = orders.changed() => {}
            _ = license.changed() => {}
            _ = drains.changed() => {}
            _ = ring.changed() => ring.mark_changed(),
            request = requests.next() => send_message(out, OutgoingMessage::Question(request)).await?,
            _ = heartbeat.tick() => {
                expect_registered(context, node_id)?;
                labels::record(context, node_id, &labels).await;
                profiles::record(context, node_id, &profile).await;
                let schedule = &context.sessions.upload_schedule;
                let upload_delay = context.group.inspect(|state| schedule.delay(state, sender.fleet()));
                let beat = wire::Heartbeat {
                    upload_delay_ms: upload_delay.as_millis() as u32,
                    ..super::heartbeat(context)
                };
                send_message(out, OutgoingMessage::Heartbeat(beat)).await?;
            }
            ack = statistics.committed() => {
                may_have_changes = false;
                send_message(out, ack?).await?;
            }
            incoming = messages.try_next() => {
                let Some(incoming) = incoming? else { return Ok(()) };
                let Some(incoming) = incoming.message else { continue };
                if let IncomingMessage::CertificateKept(stored) = &incoming {
                    if let Some(newer) = super::certificates::verify_stored(context, node_id, &stored.certificate_pem) {
                        record_certificate(context, node_id, newer).await?;
                        // Make the node reconnect: downloads are authenticated by this connection's old certificate, which will
                        // expire or lose its CA.
                        return send_message(out, seat_queue::reconnect_message(context)).await;
                    }
                    continue;
                }
                if let IncomingMessage::Answer(response) = incoming {
                    guard.record_activity(None);
                    requests.complete(response);
                    continue;
                }
                if let IncomingMessage::Statistics(batch) = incoming {
                    guard.record_activity(None);
                    statistics.submit(batch)?;
                    may_have_changes = false;
                    continue;
                }
                if let IncomingMessage::StatisticsPart(part) = incoming {
                    guard.record_activity(None);
                    statistics.add_part(&part)?;
                    may_have_changes = false;
                    continue;
                }
                if let IncomingMessage::Goodbye(goodbye) = incoming {
                    context.group.inspect(|state| context.sessions.access.forget_stopped(state, node_id));
                    statistics.finish().await;
                    goodbye::archive_samples(context, node_id, &goodbye.request_samples);
                    goodbye::leave(context, node_id, sender.lease_until_ms(), goodbye.for_good).await?;
                    return send_message(out, OutgoingMessage::Farewell(wire::Farewell {})).await;
                }
                if let IncomingMessage::Heartbeat(beat) = &incoming {
                    profiles::update(&mut profile, beat);
                    may_have_changes = false;
                }
                handle_message(context, node_id, sender.fleet(), guard, incoming).await?;
            }
        }
    }
}

pub(super) fn redirect(context: &NodeServiceContext) -> OutgoingMessage {
    let leader = context.group.leadership().borrow().leader;
    let members = context.group.status().members;
    let leader = members
        .into_iter()
        .find(|member| {
            Some(member.id) == leader && leader != Some(context.group.identity().manager_id)
        })
        .map(|member| member.node.node_address);
    OutgoingMessage::Redirect(wire::Redirect {
        leader: leader.unwrap_or_default(),
        managers: manager_addresses(context),
    })
}

async fn receive_hello(messages: &mut NodeMessages) -> Result<wire::Hello, Status> {
    let first = tokio::time::timeout(HELLO_TIMEOUT, messages.try_next())
        .await
        .map_err(|_| Status::deadline_exceeded("no Hello came"))??;
    match first.and_then(|first| first.message) {
        Some(IncomingMessage::Hello(hello)) => Ok(hello),
        _ => Err(Status::invalid_argument("a session begins with Hello")),
    }
}

pub(super) fn sanitize(text: &str, limit: usize) -> String {
    text.chars()
        .filter(|c| !c.is_control())
        .take(limit)
        .collect()
}
