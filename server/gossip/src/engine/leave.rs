//! Graceful leaving: announces the local member's leave until enough peers ack it, and handles the leaves of others.

use std::collections::BTreeSet;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::GossipMessage;
use crate::record::{MemberRecord, StateClaim};
use crate::timers::GossipTimer;

/// Each round sends the leave to this many newly sampled members.
const LEAVE_FAN_OUT: usize = 4;
/// The number of acks that completes a leave.
const REQUIRED_ACKS: usize = 3;
/// The interval between two rounds of `Leave` messages.
const RESEND_INTERVAL_MS: u64 = 60;

/// The kind of leave that a member announces.
#[derive(Debug, Clone, Copy)]
enum LeaveKind {
    Stop,
    Permanent,
    /// The member keeps running outside the pool and will rejoin.
    Withdrawal,
}

/// The state of the local member's leave while it is in progress.
#[derive(Debug)]
pub(super) struct LeaveProgress {
    kind: LeaveKind,
    acks: BTreeSet<Uuid>,
    required_acks: usize,
}

impl GossipEngine {
    /// Begins to leave the pool. From now on the engine responds to no requests. Idempotent.
    pub fn begin_leave(&mut self, now_ms: u64) {
        self.begin_leave_as(now_ms, LeaveKind::Stop);
    }

    /// Like [`Self::begin_leave`], for a member that will not return.
    pub fn begin_permanent_leave(&mut self, now_ms: u64) {
        self.begin_leave_as(now_ms, LeaveKind::Permanent);
    }

    /// Like [`Self::begin_leave`], for a member that keeps running outside the pool and will rejoin.
    pub fn begin_withdrawal(&mut self, now_ms: u64) {
        self.begin_leave_as(now_ms, LeaveKind::Withdrawal);
    }

    fn begin_leave_as(&mut self, now_ms: u64, kind: LeaveKind) {
        self.advance_clock(now_ms);
        if self.leaving.is_some() {
            return;
        }
        let required_acks = match self.peers.active_count() {
            0 => self.sample_absent_addresses(1).len(),
            active => active.min(REQUIRED_ACKS),
        };
        self.leaving = Some(LeaveProgress {
            kind,
            acks: BTreeSet::new(),
            required_acks,
        });
        self.continue_leave();
    }

    /// Returns how many members have acked our leave, or `None` if we are not leaving.
    pub fn leave_acks(&self) -> Option<usize> {
        self.leaving.as_ref().map(|leaving| leaving.acks.len())
    }

    /// Whether enough members have acked our leave: three, or all if there are fewer. One ack is enough if no member is known to
    /// be active.
    pub fn has_left(&self) -> bool {
        let enough = |leaving: &LeaveProgress| leaving.acks.len() >= leaving.required_acks;
        self.leaving.as_ref().is_some_and(enough)
    }

    /// Whether a member has left and announced that it will not return.
    pub fn has_left_permanently(&self, id: Uuid) -> bool {
        let peer = self.peers.get(id);
        peer.is_some_and(|peer| peer.record.has_left_permanently())
    }

    /// Broadcasts that another member stopped on purpose, for a caller that knows this from another source. If the member is
    /// still alive, it refutes the claim.
    pub fn announce_left(&mut self, now_ms: u64, id: Uuid) {
        self.advance_clock(now_ms);
        if let Some(peer) = self.peers.get(id).copied() {
            let left = peer.record.with_claim(StateClaim::Left);
            if left.precedence() > peer.record.precedence() {
                self.mark_inactive(&peer, &left);
            }
        }
    }

    pub(super) fn continue_leave(&mut self) {
        let Some(leaving) = self.leaving.as_ref().filter(|_| !self.has_left()) else {
            return;
        };
        // The kind of leave is encoded in the record. Members of earlier releases ignore it and read only which member leaves.
        let from = match leaving.kind {
            LeaveKind::Stop => self.local,
            LeaveKind::Permanent => self.local.leaving_permanently(),
            LeaveKind::Withdrawal => self.local.withdrawn(),
        };
        self.timers.schedule(GossipTimer::Leave, RESEND_INTERVAL_MS);
        let active = |record: &MemberRecord| record.state().is_active();
        let active_peers = self.peers.sample(&mut self.rng, LEAVE_FAN_OUT, active);
        let recipients = if active_peers.is_empty() {
            // Some seeds or down members may be running again, and no other member would notify them.
            self.sample_absent_addresses(LEAVE_FAN_OUT)
        } else {
            active_peers.iter().map(|member| member.addr).collect()
        };
        for addr in recipients {
            self.send(addr, &GossipMessage::Leave { from }, None);
        }
    }

    pub(super) fn handle_leave(&mut self, from: &MemberRecord) {
        if from.id == self.local.id {
            return;
        }
        let left = match from.state() {
            MemberState::Withdrawn => *from,
            _ => from.with_claim(StateClaim::Left),
        };
        match self.peers.get(from.id).copied() {
            Some(peer) if left.precedence() > peer.record.precedence() => {
                self.mark_inactive(&peer, &left)
            }
            Some(_) => {}
            None => {
                self.update_peer(left, 0);
                self.broadcasts.add(left);
            }
        }
        let ack = GossipMessage::LeaveAck {
            from: self.local.id,
            incarnation: from.incarnation,
        };
        self.send(from.addr, &ack, None);
    }

    pub(super) fn handle_leave_ack(&mut self, from: Uuid, incarnation: u64) {
        let is_current = self.local.incarnation == incarnation;
        if let Some(leaving) = self.leaving.as_mut().filter(|_| is_current) {
            leaving.acks.insert(from);
        }
    }
}
