//! The node's life with a manager.

mod check;
mod connector;
mod gossip;
mod log_throttle;
mod manager_session;
mod state;

pub use connector::{LeaderConnector, LeaveOutcome, NodePhase};
pub use log_throttle::LogThrottle;

/// How a session ended.
#[derive(Debug, PartialEq, Eq)]
pub enum SessionEndReason {
    /// The manager does not lead. Empty: it knows no leader.
    Redirect {
        leader: String,
        managers: Vec<String>,
    },
    Rejected {
        code: String,
        message: String,
    },
    /// Gossip names a newer leader.
    NewLeader,
    Lost(String),
    /// The manager has committed the goodbye.
    Left,
    /// This node may take part from now on: it does so with its next session.
    LeaseGranted,
    /// Too little of the lease is left: another registration renews it.
    RenewalDue,
    /// What this node said of itself has changed: its gateway's address or engine, or the certificate that it shows.
    Reconnect,
    /// The lease has ended: this node must not take part any more.
    LeaseExpired,
}

impl SessionEndReason {
    /// A node that stops while it waits for a seat: it has nothing to say goodbye to.
    fn no_seat() -> Self {
        Self::Rejected {
            code: "no-seat".into(),
            message: "there was no seat".into(),
        }
    }
}
