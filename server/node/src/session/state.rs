//! The mutable state of one session with a manager.

use std::sync::Arc;
use std::time::Instant;

use krakend_proto::node::node_message::Message as Outbound;
use krakend_proto::node::{self as wire, NodeMessage};
use tokio::sync::{Notify, mpsc};
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::SessionEndReason;
use super::manager_session::HEARTBEAT_TIMEOUT;
use crate::access::AccessUpdate;

/// The session loop runs at least once per heartbeat, so a gap longer than this means that the process was stalled.
const STALL_THRESHOLD_MS: u64 = 2_000;

pub(super) struct SessionState {
    pub(super) out: mpsc::Sender<NodeMessage>,
    /// Wakes the session loop, which may be waiting for this reply in order to reconnect.
    pub(super) replied: Arc<Notify>,
    /// The Raft term of the leader that accepted the session; `None` until its `Welcome` arrives.
    pub(super) term: Option<u64>,
    /// Whether the leader has queued the registration until a seat is free.
    pub(super) awaits_seat: bool,
    pub(super) started: Instant,
    /// The boot clock time at which the session loop last ran.
    last_tick_boot_ms: u64,
    last_stall: Option<ProcessStall>,
    /// The leader's address, from the welcome of a relayed session until the probing of it has begun.
    pub(super) leader_to_probe: Option<String>,
    /// The stream and last sequence number of the unacknowledged statistics batch. Only one batch is in flight at a time.
    pub(super) in_flight: Option<(Uuid, u64)>,
    /// From the leader's latest heartbeat.
    pub(super) upload_delay_ms: u32,
    pub(super) counts_sample_usage: bool,
    /// The usage in the batch in flight, if the leader is of release 0.4 and does not read it there.
    pub(super) unread_usage: Vec<wire::ApiKeyUsage>,
    pub(super) renewing: Option<JoinHandle<()>>,
    pub(super) leaving_since: Option<Instant>,
    pub(super) goodbye_at: Option<Instant>,
    /// The drift state of the gateway's file that was last sent to the manager.
    pub(super) sent_file_state: Option<wire::FileState>,
    /// The part of an update of the access list that has arrived so far.
    pub(super) access_update: AccessUpdate,
    pub(super) confirmed_access: Option<wire::AccessCursor>,
    pub(super) access_reported: Instant,
}

/// A period on the boot clock during which this process did not run.
#[derive(Clone, Copy)]
struct ProcessStall {
    from_ms: u64,
    until_ms: u64,
}

impl SessionState {
    pub(super) fn new(out: mpsc::Sender<NodeMessage>, boot_ms: u64) -> Self {
        Self {
            out,
            replied: Arc::default(),
            term: None,
            awaits_seat: false,
            started: Instant::now(),
            last_tick_boot_ms: boot_ms,
            last_stall: None,
            leader_to_probe: None,
            in_flight: None,
            upload_delay_ms: 0,
            counts_sample_usage: false,
            unread_usage: Vec::new(),
            renewing: None,
            leaving_since: None,
            goodbye_at: None,
            sent_file_state: None,
            access_update: AccessUpdate::default(),
            confirmed_access: None,
            access_reported: Instant::now(),
        }
    }

    /// Records an iteration of the session loop, and detects a stall. Messages that are read after a stall may have been buffered
    /// throughout it.
    pub(super) fn tick(&mut self, boot_ms: u64) {
        if boot_ms.saturating_sub(self.last_tick_boot_ms) > STALL_THRESHOLD_MS {
            self.last_stall = Some(ProcessStall {
                from_ms: self.last_tick_boot_ms,
                until_ms: boot_ms,
            });
        }
        self.last_tick_boot_ms = boot_ms;
    }

    /// Returns the earliest boot clock time at which a lease received now can have been issued. That is `echoed_ms`, if the
    /// manager echoed this node's clock. Otherwise the lease is at most one heartbeat timeout old, unless this process was
    /// stalled.
    pub(super) fn earliest_issue_ms(&self, echoed_ms: u64, boot_ms: u64) -> u64 {
        if echoed_ms > 0 {
            return echoed_ms;
        }
        let default_ms = boot_ms.saturating_sub(HEARTBEAT_TIMEOUT.as_millis() as u64);
        match self.last_stall {
            Some(stall) if stall.until_ms >= default_ms => stall.from_ms.min(default_ms),
            _ => default_ms,
        }
    }

    pub(super) fn send(&self, message: Outbound) -> Result<(), SessionEndReason> {
        let message = NodeMessage {
            message: Some(message),
        };
        let full = |_| SessionEndReason::Lost("the manager is not accepting messages".into());
        self.out.try_send(message).map_err(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> SessionState {
        SessionState::new(mpsc::channel(1).0, 100_000)
    }

    #[test]
    fn a_lease_that_waited_for_a_paused_process_is_as_old_as_the_pause() {
        let mut state = state();
        state.tick(101_000);
        assert_eq!(state.earliest_issue_ms(0, 101_000), 98_000);
        // The process is stopped for an hour, and then reads other messages before the lease.
        state.tick(3_701_000);
        state.tick(3_701_010);
        assert_eq!(state.earliest_issue_ms(0, 3_701_010), 101_000);
        state.tick(3_702_000);
        assert_eq!(state.earliest_issue_ms(0, 3_702_000), 101_000);
        // The time that the manager echoed takes precedence.
        assert_eq!(state.earliest_issue_ms(100_500, 3_702_000), 100_500);
        // Long after the stall, it no longer affects a lease's age.
        for second in 3_703..3_720 {
            state.tick(second * 1_000);
        }
        assert_eq!(state.earliest_issue_ms(0, 3_719_000), 3_716_000);
    }
}
