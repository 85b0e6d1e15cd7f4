use std::collections::BTreeSet;

use uuid::Uuid;

use super::GossipEngine;
use crate::member::MemberState;
use crate::message::GossipMessage;
use crate::record::{MemberRecord, StateClaim};
use crate::timers::GossipTimer;

/// A leave is told to this many members, each time to others.
const LEAVE_FAN_OUT: usize = 4;
/// Confirmations that are enough.
const REQUIRED_ACKS: usize = 3;
/// Pause between two rounds.
const RESEND_INTERVAL_MS: u64 = 60;

/// What a member that falls silent says of itself.
#[derive(Debug, Clone, Copy)]
enum LeaveKind {
    Stop,
    Permanent,
    /// It runs on outside of the pool and will come back.
    Withdrawal,
}

/// Our own leave, under way.
#[derive(Debug)]
pub(super) struct LeaveProgress {
    kind: LeaveKind,
    acks: BTreeSet<Uuid>,
    required_acks: usize,
}

impl GossipEngine {
    /// Begins to leave: from now on we answer nobody. Idempotent.
    pub fn begin_leave(&mut self, now_ms: u64) {
        self.begin_leave_as(now_ms, LeaveKind::Stop);
    }

    /// The same for one that is not to be expected back.
    pub fn begin_permanent_leave(&mut self, now_ms: u64) {
        self.begin_leave_as(now_ms, LeaveKind::Permanent);
    }

    /// The same for one that runs on outside of the pool and will come back.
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

    /// Members that have confirmed to have heard; None while not leaving.
    pub fn leave_acks(&self) -> Option<usize> {
        self.leaving.as_ref().map(|leaving| leaving.acks.len())
    }

    /// Enough members (three, or all when there are fewer) have confirmed. One
    /// is enough where none lives as far as we know.
    pub fn has_left(&self) -> bool {
        let enough = |leaving: &LeaveProgress| leaving.acks.len() >= leaving.required_acks;
        self.leaving.as_ref().is_some_and(enough)
    }

    /// Whether a member has left, and said that it is not to be expected back.
    pub fn has_left_permanently(&self, id: Uuid) -> bool {
        let peer = self.peers.get(id);
        peer.is_some_and(|peer| peer.record.has_left_permanently())
    }

    /// Spreads that a member ended on purpose, as somebody who must know. A
    /// member that still lives refutes it.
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
        // Members of earlier versions look at nothing but who leaves.
        let from = match leaving.kind {
            LeaveKind::Stop => self.local,
            LeaveKind::Permanent => self.local.leaving_permanently(),
            LeaveKind::Withdrawal => self.local.withdrawn(),
        };
        self.timers.schedule(GossipTimer::Leave, RESEND_INTERVAL_MS);
        let active = |record: &MemberRecord| record.state().is_active();
        let active_peers = self.peers.sample(&mut self.rng, LEAVE_FAN_OUT, active);
        let recipients = match active_peers.is_empty() {
            // Some may be back, and nobody else will tell them.
            true => self.sample_absent_addresses(LEAVE_FAN_OUT),
            false => active_peers.iter().map(|member| member.addr).collect(),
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
