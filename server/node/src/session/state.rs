//! What one session remembers.

use std::time::Instant;

use krakend_proto::node::node_message::Message as Out;
use krakend_proto::node::{self as wire, NodeMessage};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use uuid::Uuid;

use super::End;
use super::exchange::SILENT_AFTER;

/// This side turns to its messages at least with each heartbeat.
const STILL_AFTER_MS: u64 = 2_000;

pub(super) struct State {
    pub(super) out: mpsc::Sender<NodeMessage>,
    /// Of the manager that welcomed us.
    pub(super) term: Option<u64>,
    /// It keeps our question until there is a seat.
    pub(super) kept: bool,
    pub(super) began: Instant,
    /// The boot clock when this side last turned to its messages, and before it last stood still.
    turned_boot_ms: u64,
    stood_still: Option<StoodStill>,
    pub(super) heard: Instant,
    /// The batch without an answer: one at a time.
    pub(super) in_flight: Option<(Uuid, u64)>,
    pub(super) renewing: Option<JoinHandle<()>>,
    pub(super) leaving_since: Option<Instant>,
    pub(super) goodbye_at: Option<Instant>,
    /// What was last said of the gateway's file.
    pub(super) file_told: Option<wire::FileState>,
}

/// From when until when this process did nothing, by the boot clock.
#[derive(Clone, Copy)]
struct StoodStill {
    from_ms: u64,
    until_ms: u64,
}

impl State {
    pub(super) fn new(out: mpsc::Sender<NodeMessage>, boot_ms: u64) -> Self {
        Self {
            out,
            term: None,
            kept: false,
            began: Instant::now(),
            turned_boot_ms: boot_ms,
            stood_still: None,
            heard: Instant::now(),
            in_flight: None,
            renewing: None,
            leaving_since: None,
            goodbye_at: None,
            file_told: None,
        }
    }

    /// Notices that the process was paused: what is read now may have waited for it.
    pub(super) fn turn(&mut self, boot_ms: u64) {
        if boot_ms.saturating_sub(self.turned_boot_ms) > STILL_AFTER_MS {
            self.stood_still = Some(StoodStill {
                from_ms: self.turned_boot_ms,
                until_ms: boot_ms,
            });
        }
        self.turned_boot_ms = boot_ms;
    }

    /// The boot clock at a moment after which a lease that is read now was issued. A manager that knows says it; otherwise it
    /// is no longer under way than a silence may last, but for a pause of this process.
    pub(super) fn lease_heard_ms(&self, said_ms: u64, boot_ms: u64) -> u64 {
        if said_ms > 0 {
            return said_ms;
        }
        let usual_ms = boot_ms.saturating_sub(SILENT_AFTER.as_millis() as u64);
        match self.stood_still {
            Some(still) if still.until_ms >= usual_ms => still.from_ms.min(usual_ms),
            _ => usual_ms,
        }
    }

    pub(super) fn send(&self, message: Out) -> Result<(), End> {
        let message = NodeMessage {
            message: Some(message),
        };
        let full = |_| End::Lost("the manager is not accepting messages".into());
        self.out.try_send(message).map_err(full)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> State {
        State::new(mpsc::channel(1).0, 100_000)
    }

    #[test]
    fn a_lease_that_waited_for_a_paused_process_is_as_old_as_the_pause() {
        let mut state = state();
        state.turn(101_000);
        assert_eq!(state.lease_heard_ms(0, 101_000), 98_000);
        // Stopped for an hour; other messages are read before the lease.
        state.turn(3_701_000);
        state.turn(3_701_010);
        assert_eq!(state.lease_heard_ms(0, 3_701_010), 101_000);
        state.turn(3_702_000);
        assert_eq!(state.lease_heard_ms(0, 3_702_000), 101_000);
        // The manager's word goes first.
        assert_eq!(state.lease_heard_ms(100_500, 3_702_000), 100_500);
        // Long after it, nothing is old any more.
        for second in 3_703..3_720 {
            state.turn(second * 1_000);
        }
        assert_eq!(state.lease_heard_ms(0, 3_719_000), 3_716_000);
    }
}
