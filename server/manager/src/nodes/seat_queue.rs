//! Queues the nodes that were rejected because no seat was free. Their next session request is parked until there is a seat, so
//! that they need not poll.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use futures::TryStreamExt;
use krakend_domain::{NodeId, WatchTopic};
use krakend_proto::{
    node as wire,
    node::{manager_message::Message as OutgoingMessage, node_message::Message as IncomingMessage},
};
use parking_lot::Mutex;
use tonic::Status;

use super::{
    NodeServiceContext, access_reports,
    certificates::{AuthenticatedNode, trust_message},
    enroll::manager_addresses,
    serving::ServingVersionSender,
    session::{HEARTBEAT_INTERVAL, NodeMessages, SessionSender, send_message},
};
use crate::clock;

/// After this long a parked request is rejected, and the node sends a new one.
const PARK_TIMEOUT: Duration = Duration::from_secs(60);
/// A waiting node renews its certificate well within [`PARK_TIMEOUT`].
const MAX_RENEWAL_SPREAD_MS: u64 = 10_000;
/// Nodes beyond this limit are rejected at once and retry every few seconds. Each parked request is an open stream that wakes
/// whenever any node changes.
const MAX_PARKED: usize = 1_024;
/// A node that was offered a seat has this long to register before the seat is offered to the next.
const SEAT_OFFER_TTL: Duration = Duration::from_secs(1);

/// The nodes that wait for a seat, ordered by their first request.
#[derive(Default)]
pub struct SeatQueue {
    inner: Mutex<SeatQueueState>,
}

#[derive(Default)]
struct SeatQueueState {
    parked: BTreeSet<u64>,
    offers: Vec<Instant>,
    next_position: u64,
}

/// A position in the seat queue, which is released on drop.
pub struct SeatQueueTicket<'a> {
    queue: &'a SeatQueue,
    position: u64,
}

impl SeatQueue {
    pub fn next_position(&self) -> u64 {
        let mut inner = self.inner.lock();
        inner.next_position += 1;
        inner.next_position
    }

    /// Joins the queue. `None` if it is full or this node is already parked.
    fn enter(&self, position: u64) -> Option<SeatQueueTicket<'_>> {
        let mut inner = self.inner.lock();
        let fits = inner.parked.len() < MAX_PARKED && inner.parked.insert(position);
        // Construct the ticket lazily, because dropping an unused one would take the lock again.
        fits.then(|| SeatQueueTicket {
            queue: self,
            position,
        })
    }
}

impl SeatQueueTicket<'_> {
    /// Claims one of the `free` seats if this node is far enough ahead in the queue. Offers never outnumber the free seats.
    fn try_claim_seat(&self, free: u32, now: Instant) -> bool {
        let mut inner = self.queue.inner.lock();
        inner
            .offers
            .retain(|at| now.saturating_duration_since(*at) < SEAT_OFFER_TTL);
        // Count at most `free` entries, because the queue may be long.
        let ahead = inner.parked.range(..self.position).take(free as usize);
        let gets_seat = ahead.count() + inner.offers.len() < free as usize;
        if gets_seat {
            inner.offers.push(now);
            inner.parked.remove(&self.position);
        }
        gets_seat
    }
}

impl Drop for SeatQueueTicket<'_> {
    fn drop(&mut self) {
        self.queue.inner.lock().parked.remove(&self.position);
    }
}

/// How a session request continues after waiting for a seat.
pub enum SeatWaitOutcome {
    /// Handle the request like any other.
    Proceed,
    /// The node should reconnect, usually because a seat is free now. A lease's lifetime is counted from the request that it
    /// responds to, and this request has been parked for too long.
    Reconnect,
}

/// Parks the session request of a node that was recently denied a seat, while no seat is free and this manager leads.
pub(super) async fn wait_for_seat(
    context: &NodeServiceContext,
    identity: &AuthenticatedNode,
    offer: &mut ServingVersionSender,
    messages: &mut NodeMessages,
    out: &SessionSender,
) -> Result<SeatWaitOutcome, Status> {
    let node_id = identity.node_id;
    let Some(position) = context.sessions.refresh_waiter(node_id) else {
        return Ok(SeatWaitOutcome::Proceed);
    };
    if has_seat(context, node_id) || free_seats(context) > 0 {
        return Ok(SeatWaitOutcome::Proceed);
    }
    let Some(ticket) = context.sessions.seat_queue.enter(position) else {
        return Ok(SeatWaitOutcome::Proceed);
    };
    let mut nodes = context.watch.receiver(WatchTopic::Nodes);
    let mut license = context.watch.receiver(WatchTopic::License);
    let mut orders = context.watch.fleet_orders(&identity.fleet);
    let mut leader = context.group.leadership();
    // Heartbeats keep the node from timing out. They also trigger a recheck, because a reserved seat expires without any state
    // change.
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    let timeout = tokio::time::sleep(PARK_TIMEOUT);
    tokio::pin!(timeout);
    let mut ring = context.trust.subscribe();
    ring.mark_changed();
    loop {
        if context.group.inspect(|state| state.is_revoked(node_id)) {
            context.sessions.seatless().remove(&node_id);
            // Its next request is rejected with the reason.
            return Ok(SeatWaitOutcome::Reconnect);
        }
        if !leader.borrow_and_update().is_me || has_seat(context, node_id) {
            return Ok(SeatWaitOutcome::Reconnect);
        }
        if ticket.try_claim_seat(free_seats(context), Instant::now()) {
            return Ok(SeatWaitOutcome::Reconnect);
        }
        offer.update_waiter(context, out).await?;
        tokio::select! {
            _ = leader.changed() => {}
            _ = orders.changed() => {}
            _ = nodes.changed() => {}
            _ = license.changed() => {}
            // Like any node, a waiting node needs the current CAs and a current certificate to follow a rollback.
            Ok(()) = ring.changed() => {
                let mut trust = trust_message(context, &identity.certificate);
                trust.spread_ms = trust.spread_ms.min(MAX_RENEWAL_SPREAD_MS);
                send_message(out, OutgoingMessage::Trust(trust)).await?;
            }
            _ = heartbeat.tick() => {
                context.sessions.refresh_waiter(node_id);
                let heartbeat = super::heartbeat(context);
                send_message(out, OutgoingMessage::Heartbeat(heartbeat)).await?;
            }
            () = &mut timeout => return Ok(SeatWaitOutcome::Proceed),
            () = context.stop.cancelled() => return Err(Status::unavailable("this manager is stopping")),
            message = messages.try_next() => {
                match message?.ok_or_else(|| Status::cancelled("the node hung up"))?.message {
                    Some(IncomingMessage::CertificateKept(_)) => return Ok(SeatWaitOutcome::Reconnect),
                    Some(IncomingMessage::Acknowledgement(ack)) => offer.record_acknowledgement(&ack),
                    Some(IncomingMessage::AccessConfirmed(cursor)) => access_reports::confirm(context, node_id, cursor),
                    Some(IncomingMessage::AccessReport(report)) => access_reports::receive(context, node_id, &identity.fleet, report).await,
                    _ => {}
                }
            }
        }
    }
}

/// Builds a redirect to the leader, which may be this manager.
pub fn reconnect_message(context: &NodeServiceContext) -> OutgoingMessage {
    let leader = context.group.leadership().borrow().leader;
    let mut members = context.group.status().members.into_iter();
    let leader = members.find(|member| Some(member.id) == leader);
    OutgoingMessage::Redirect(wire::Redirect {
        leader: leader.map_or_else(String::new, |member| member.node.node_address),
        managers: manager_addresses(context),
    })
}

fn has_seat(context: &NodeServiceContext, node_id: NodeId) -> bool {
    let state = context.group.stale().state;
    let now_ms = state.decision_time(clock::group_time_ms(&state));
    state
        .node(node_id)
        .is_some_and(|node| node.seat.is_taken(now_ms))
}

fn free_seats(context: &NodeServiceContext) -> u32 {
    let state = context.group.stale().state;
    let now_ms = clock::group_time_ms(&state);
    let max_nodes = state.license_status(now_ms).limits.max_nodes;
    max_nodes.saturating_sub(state.seats_used(now_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn free_seats_go_to_those_who_asked_first_and_to_no_more_than_there_are() {
        let queue = SeatQueue::default();
        let positions: Vec<u64> = (0..4).map(|_| queue.next_position()).collect();
        // The nodes reconnect in a different order.
        let mut tickets: Vec<_> = [2, 0, 3, 1]
            .map(|at| queue.enter(positions[at]).expect("there is room"))
            .into();
        let now = Instant::now();
        let claims = |tickets: &[SeatQueueTicket<'_>], free, now| -> Vec<u64> {
            let gets_seat = |ticket: &&SeatQueueTicket<'_>| ticket.try_claim_seat(free, now);
            tickets
                .iter()
                .filter(gets_seat)
                .map(|it| it.position)
                .collect()
        };
        assert!(claims(&tickets, 0, now).is_empty());
        assert_eq!(claims(&tickets, 1, now), [positions[0]]);
        tickets.retain(|it| it.position != positions[0]);
        // The offered seat is not occupied yet, but must not be offered to another node.
        assert!(claims(&tickets, 1, now).is_empty());
        assert_eq!(claims(&tickets, 2, now), [positions[1]]);
        tickets.retain(|it| it.position != positions[1]);
        // Neither node has registered, so their offers expire.
        let later = now + SEAT_OFFER_TTL;
        assert_eq!(claims(&tickets, 1, later), [positions[2]]);
    }

    #[test]
    fn a_node_that_hangs_up_gives_its_place_to_the_next() {
        let queue = SeatQueue::default();
        let (first, second) = (queue.next_position(), queue.next_position());
        let gone = queue.enter(first).expect("there is room");
        assert!(queue.enter(first).is_none(), "it waits already");
        let next = queue.enter(second).expect("there is room");
        assert!(!next.try_claim_seat(1, Instant::now()));
        drop(gone);
        assert!(next.try_claim_seat(1, Instant::now()));
        assert!(queue.enter(first).is_some());
    }
}
