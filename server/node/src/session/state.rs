//! What one session remembers.

use std::time::Instant;

use krakend_proto::node::node_message::Message as Outbound;
use krakend_proto::node::{self as wire, NodeMessage};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::SessionEndReason;
use super::manager_session::HEARTBEAT_TIMEOUT;

/// This side turns to its messages at least with each heartbeat.
const STALL_THRESHOLD_MS: u64 = 2_000;

pub(super) struct SessionState {
    pub(super) out: mpsc::Sender<NodeMessage>,
    /// Of the manager that welcomed us.
    pub(super) term: Option<u64>,
    /// It keeps our question until there is a seat.
    pub(super) awaits_seat: bool,
    pub(super) started: Instant,
    /// The boot clock when this side last turned to its messages, and before it last stood still.
    last_tick_boot_ms: u64,
    last_stall: Option<ProcessStall>,
    pub(super) last_received: Instant,
    /// The batch without an answer: one at a time.
    pub(super) in_flight: Option<(Uuid, u64)>,
    pub(super) renewing: Option<JoinHandle<()>>,
    pub(super) leaving_since: Option<Instant>,
    pub(super) goodbye_at: Option<Instant>,
    /// What was last said of the gateway's file.
    pub(super) sent_file_state: Option<wire::FileState>,
}

/// From when until when this process did nothing, by the boot clock.
#[derive(Clone, Copy)]
struct ProcessStall {
    from_ms: u64,
    until_ms: u64,
}

impl SessionState {
    pub(super) fn new(out: mpsc::Sender<NodeMessage>, boot_ms: u64) -> Self {
        Self {
            out,
            term: None,
            awaits_seat: false,
            started: Instant::now(),
            last_tick_boot_ms: boot_ms,
            last_stall: None,
            last_received: Instant::now(),
            in_flight: None,
            renewing: None,
            leaving_since: None,
            goodbye_at: None,
            sent_file_state: None,
        }
    }

    /// Notices that the process was paused: what is read now may have waited for it.
    pub(super) fn tick(&mut self, boot_ms: u64) {
        if boot_ms.saturating_sub(self.last_tick_boot_ms) > STALL_THRESHOLD_MS {
            self.last_stall = Some(ProcessStall {
                from_ms: self.last_tick_boot_ms,
                until_ms: boot_ms,
            });
        }
        self.last_tick_boot_ms = boot_ms;
    }

    /// The boot clock at a moment after which a lease that is read now was issued. A manager that knows says it; otherwise it
    /// is no longer under way than a silence may last, but for a pause of this process.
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
        // Stopped for an hour; other messages are read before the lease.
        state.tick(3_701_000);
        state.tick(3_701_010);
        assert_eq!(state.earliest_issue_ms(0, 3_701_010), 101_000);
        state.tick(3_702_000);
        assert_eq!(state.earliest_issue_ms(0, 3_702_000), 101_000);
        // The manager's word goes first.
        assert_eq!(state.earliest_issue_ms(100_500, 3_702_000), 100_500);
        // Long after it, nothing is old any more.
        for second in 3_703..3_720 {
            state.tick(second * 1_000);
        }
        assert_eq!(state.earliest_issue_ms(0, 3_719_000), 3_716_000);
    }
}
