//! Implements openraft's network factory.

use std::sync::Arc;

use openraft::RaftNetworkFactory;

use super::{LocalManager, PeerDialer, client::PeerConnection};
use crate::types::{GroupMember, MemberId, TypeConfig};

/// Creates Raft's connections. Entries, heartbeats and snapshots each get their own, so that they do not block each other.
#[derive(Clone, Debug)]
pub(crate) struct NetworkFactory {
    dialer: PeerDialer,
    local: Arc<LocalManager>,
}

impl NetworkFactory {
    pub(crate) fn new(dialer: PeerDialer, local: Arc<LocalManager>) -> Self {
        Self { dialer, local }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = PeerConnection;

    async fn new_client(&mut self, target: MemberId, node: &GroupMember) -> PeerConnection {
        let channel = self
            .dialer
            .connect_lazy(self.local.address_source(target, node.clone()))
            .map_err(|error| format!("address {:?}: {error}", node.node.raft_address));
        PeerConnection::new(target, node.clone(), self.local.clone(), channel)
    }
}
