//! Reuses a connection within an election. Raft opens a new one for each request for a vote, and between distant managers the
//! handshakes alone outlast the election timeout.

use std::{collections::HashMap, time::Duration};

use krakend_proto::manager::manager_peer_client::ManagerPeerClient;
use parking_lot::Mutex;

use super::Transport;
use crate::{rt::Instant, types::MemberId};

/// An older connection is not trusted: it may have broken silently, and an election must not wait to find that out.
const MAX_IDLE_TIME: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct UsedConnection {
    client: ManagerPeerClient<Transport>,
    responded_at: Instant,
}

/// The connections on which voters have just responded.
#[derive(Debug, Default)]
pub(super) struct ElectionConnections(Mutex<HashMap<MemberId, UsedConnection>>);

impl ElectionConnections {
    pub fn get(&self, voter: MemberId) -> Option<ManagerPeerClient<Transport>> {
        let mut connections = self.0.lock();
        connections.retain(|_, connection| connection.responded_at.elapsed() < MAX_IDLE_TIME);
        Some(connections.get(&voter)?.client.clone())
    }

    pub fn record_response(&self, voter: MemberId, client: ManagerPeerClient<Transport>) {
        let connection = UsedConnection {
            client,
            responded_at: Instant::now(),
        };
        self.0.lock().insert(voter, connection);
    }
}
