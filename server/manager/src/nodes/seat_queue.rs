//! Nodes that were refused for want of a seat. Their next question is kept until there is a seat for them, so that they need not
//! find out by asking.

use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use krakend_domain::{NodeId, WatchTopic};
use krakend_proto::{
    node as wire,
    node::{manager_message::Message as OutgoingMessage, node_message::Message as IncomingMessage},
};
use tonic::{Status, Streaming};

use super::{
    NodeServiceContext,
    certificates::{AuthenticatedNode, trust_message},
    enroll::manager_addresses,
    serving::ServingVersionOffer,
    session::{HEARTBEAT_INTERVAL, SessionSender, send_message},
};
use crate::clock;

/// Then the question is answered with a refusal, which the node asks again.
const PARK_TIMEOUT: Duration = Duration::from_secs(60);
/// A waiting node renews its certificate well within [`KEEP`].
const MAX_RENEWAL_SPREAD_MS: u64 = 10_000;
/// Further nodes are refused at once, and ask every few seconds: each question kept is an open stream, and wakes with each change
/// of a node.
const MAX_PARKED: usize = 1_024;
/// Who was told to come has registered by then, or does not.
const SEAT_OFFER_TTL: Duration = Duration::from_secs(1);

/// Those who wait, in the order of their first asking.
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

/// A place in the queue, given up when it is dropped.
pub struct SeatQueueTicket<'a> {
    queue: &'a SeatQueue,
    position: u64,
}

impl SeatQueue {
    pub fn next_position(&self) -> u64 {
        let mut inner = self.lock();
        inner.next_position += 1;
        inner.next_position
    }

    /// None when too many wait, or this one does already.
    fn enter(&self, position: u64) -> Option<SeatQueueTicket<'_>> {
        let mut inner = self.lock();
        let fits = inner.parked.len() < MAX_PARKED && inner.parked.insert(position);
        // Made only where it fits: the end of a place takes the lock.
        fits.then(|| SeatQueueTicket {
            queue: self,
            position,
        })
    }

    fn lock(&self) -> MutexGuard<'_, SeatQueueState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SeatQueueTicket<'_> {
    /// Whether one of so many free seats is for this one. Never more are told so than there are seats.
    fn try_claim_seat(&self, free: u32, now: Instant) -> bool {
        let mut inner = self.queue.lock();
        inner
            .offers
            .retain(|at| now.saturating_duration_since(*at) < SEAT_OFFER_TTL);
        // No further than it matters: the queue may be long.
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
        self.queue.lock().parked.remove(&self.position);
    }
}

/// What becomes of the question.
pub enum SeatWaitOutcome {
    /// It is answered as any other.
    Proceed,
    /// There is a seat now. The question has grown old meanwhile, and a lease is as old as what it answers: the node asks anew.
    Reconnect,
}

/// Keeps the question of a node that was refused a seat lately, while there is none and this manager leads.
pub(super) async fn wait_for_seat(
    context: &NodeServiceContext,
    identity: &AuthenticatedNode,
    offer: &mut ServingVersionOffer,
    messages: &mut Streaming<wire::NodeMessage>,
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
    let mut versions = context.watch.receiver(WatchTopic::Versions);
    let mut leader = context.group.leadership();
    // At least as often as a silent manager is given up. A seat that is held for a time gets free without a change.
    let mut heartbeat = tokio::time::interval(HEARTBEAT_INTERVAL);
    let timeout = tokio::time::sleep(PARK_TIMEOUT);
    tokio::pin!(timeout);
    let mut ring = context.trust.subscribe();
    ring.mark_changed();
    loop {
        if !leader.borrow_and_update().is_me || has_seat(context, node_id) {
            return Ok(SeatWaitOutcome::Reconnect);
        }
        if ticket.try_claim_seat(free_seats(context), Instant::now()) {
            return Ok(SeatWaitOutcome::Reconnect);
        }
        offer.update_waiter(context, out).await?;
        tokio::select! {
            _ = leader.changed() => {}
            _ = versions.changed() => {}
            _ = nodes.changed() => {}
            _ = license.changed() => {}
            // Like any node, it needs the current authorities and a current certificate to follow a rollback.
            Ok(()) = ring.changed(), if offer.is_supported() => {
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
            message = messages.message() => {
                match message?.ok_or_else(|| Status::cancelled("the node hung up"))?.message {
                    Some(IncomingMessage::CertificateKept(_)) => return Ok(SeatWaitOutcome::Reconnect),
                    Some(IncomingMessage::Acknowledgement(it)) if !it.refusal.is_empty() => offer.record_refusal(),
                    _ => {}
                }
            }
        }
    }
}

/// Sends the node to the leader, which may be this manager.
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
        // They come back in another order.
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
        // The seat is not taken yet: nobody else is told that it is free.
        assert!(claims(&tickets, 1, now).is_empty());
        assert_eq!(claims(&tickets, 2, now), [positions[1]]);
        tickets.retain(|it| it.position != positions[1]);
        // Neither has come.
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
