//! Implements openraft's network factory.

use std::{sync::Arc, time::Duration};

use openraft::RaftNetworkFactory;

use super::{
    LocalManager, PeerDialer, client::PeerConnection, election_connections::ElectionConnections,
};
use crate::types::{GroupMember, MemberId, TypeConfig};

/// Creates Raft's connections. Entries, heartbeats and snapshots each get their own, so that they do not block each other.
#[derive(Clone, Debug)]
pub(crate) struct NetworkFactory {
    dialer: PeerDialer,
    pub(super) local: Arc<LocalManager>,
    pub(super) election_connections: Arc<ElectionConnections>,
    /// Replaces the timeouts that openraft suggests. They are its intervals, and it accepts later responses too.
    pub(super) response_timeout: Duration,
}

impl NetworkFactory {
    pub(crate) fn new(
        dialer: PeerDialer,
        local: Arc<LocalManager>,
        response_timeout: Duration,
    ) -> Self {
        Self {
            dialer,
            local,
            election_connections: Arc::default(),
            response_timeout,
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: MemberId, node: &GroupMember) -> PeerConnection {
        let channel = self
            .dialer
            .connect_lazy(self.local.address_source(target, node.clone()))
            .map_err(|error| format!("address {:?}: {error}", node.node.raft_address));
        PeerConnection::new(target, node.clone(), self, channel)
    }
}
