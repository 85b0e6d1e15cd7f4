//! The node's sessions with the leader: connecting, exchanging messages and leaving.

mod backend_reports;
mod check;
mod connector;
mod enrollment;
mod gossip;
mod log_throttle;
mod manager_session;
mod state;

pub use connector::{LeaderConnector, LeaveOutcome, NodePhase};
pub use log_throttle::LogThrottle;

/// The reason why a session ended.
#[derive(Debug, PartialEq, Eq)]
pub enum SessionEndReason {
    /// The manager is not the leader. `leader` is empty if it knows of none.
    Redirect {
        leader: String,
        managers: Vec<String>,
    },
    Rejected {
        code: String,
        message: String,
    },
    /// The session is relayed, and the leader at this address has come within reach.
    LeaderReachable(String),
    /// Gossip reports a leader with a newer term.
    NewLeader,
    Lost(String),
    /// The manager has committed the goodbye.
    Left,
    /// The node has a lease and may join gossip. It reconnects to register as a member.
    LeaseGranted,
    /// The lease is about to expire, so the node registers again to renew it.
    RenewalDue,
    /// The node must register again, because its gateway's address, its engine or its certificate has changed.
    Reconnect,
    /// The lease has expired, so the node must withdraw from the cluster.
    LeaseExpired,
}

impl SessionEndReason {
    /// The reason for a node that stops while it waits for a seat. It is not registered, so it sends no goodbye.
    fn no_seat() -> Self {
        Self::Rejected {
            code: "no-seat".into(),
            message: "there was no seat".into(),
        }
    }
}
