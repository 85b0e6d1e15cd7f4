//! Raft's heartbeat and election timers, and the openraft configuration built from them.

use std::{sync::Arc, time::Duration};

use openraft::{Config, SnapshotPolicy};

use crate::error::OpenError;

/// Raft's heartbeat interval and election timeouts. All members must use the same values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftTimers {
    /// The leader's heartbeat interval, in milliseconds.
    pub heartbeat_ms: u64,
    /// A follower starts an election after receiving nothing for a random time between this and `election_max_ms`.
    pub election_min_ms: u64,
    pub election_max_ms: u64,
    /// The longest round trip between managers at which the group works.
    pub max_round_trip: Duration,
}

impl RaftTimers {
    /// Timers for sites up to a continent apart. A follower waits for `election_max_ms` plus a random election timeout, 1.0 to 1.4 s in total. A
    /// leader therefore survives a process or disk stall of half a second, and a silently partitioned leader is replaced within
    /// 1.5 s. A leader whose process exits is replaced without this wait.
    pub fn lan() -> Self {
        Self {
            heartbeat_ms: 100,
            election_min_ms: 300,
            election_max_ms: 700,
            max_round_trip: Duration::from_millis(250),
        }
    }

    /// Timers for longer round trips, or for links that drop out for seconds.
    pub fn wan() -> Self {
        Self {
            heartbeat_ms: 500,
            election_min_ms: 2_500,
            election_max_ms: 5_000,
            max_round_trip: Duration::from_millis(500),
        }
    }

    /// Returns the maximum election timeout.
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }

    /// How long a request of Raft waits for its response. It has to cover the three round trips of a new connection.
    pub(crate) fn response_timeout(&self) -> Duration {
        4 * self.max_round_trip
    }

    /// The age of the last acknowledged heartbeat at which a member counts as unreachable. One heartbeat is in flight at a time,
    /// so that age reaches two round trips, plus the wait for the next tick.
    pub(crate) fn ack_timeout(&self) -> Duration {
        2 * self.max_round_trip + 3 * Duration::from_millis(self.heartbeat_ms)
    }

    /// The head start that the other voters give the preferred successor of a leader whose process has exited. It has to cover
    /// its requests and a flush, or both become candidates, split the vote, and wait for the election timeout.
    pub(crate) fn takeover_delay(&self, round_trip: Duration) -> Duration {
        Duration::from_millis(self.election_min_ms / 3)
            + 2 * round_trip.min(self.response_timeout())
    }

    pub(crate) fn config(&self, keep_entries: u64) -> Result<Arc<Config>, OpenError> {
        let config = Config {
            cluster_name: "krakend".into(),
            heartbeat_interval: self.heartbeat_ms,
            election_timeout_min: self.election_min_ms,
            election_timeout_max: self.election_max_ms,
            install_snapshot_timeout: 10 * 60 * 1000,
            // The log reader limits a message by bytes. This limit only matters for many tiny entries.
            max_payload_entries: 4096,
            // This crate triggers snapshots itself, by log bytes and age instead of entry count.
            snapshot_policy: SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: keep_entries,
            purge_batch_size: 1024.min(keep_entries.max(1)),
            broadcast_submitted_on_append: Some(true),
            enable_pre_vote: Some(true),
            // The minimum that openraft accepts: the leader lease plus one election timeout.
            quorum_loss_probe_interval: Some((2 * self.election_max_ms).max(1000)),
            // The Raft core replicates before its own fsync. A restarted leader that resumed its old term could assign the same
            // (term, index) to two different entries, and followers compare nothing else.
            enable_leader_restore: Some(false),
            ..Config::default()
        };
        let config = config
            .validate()
            .map_err(|error| OpenError::Timers(error.to_string()))?;
        Ok(Arc::new(config))
    }
}
