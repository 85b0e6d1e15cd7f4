//! Relays opaque application requests to the leader or to a specific member. Raft is not involved: the application on top of this
//! crate sends and handles them.

use std::{fmt, sync::OnceLock, time::Duration};

use futures::future::BoxFuture;

use super::GroupInner;
use crate::{
    network::{RelayReply, RelayRequest},
    types::MemberId,
};

/// Handles an application request that was relayed to this manager, either as the leader or by its id.
pub type RelayHandler = Box<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Holds the relay handler, which is set once after the group is opened.
#[derive(Default)]
pub(super) struct RelayHandlerSlot(OnceLock<RelayHandler>);

impl fmt::Debug for RelayHandlerSlot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RelayHandlerSlot").finish_non_exhaustive()
    }
}

/// A relayed request received no response from the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RelayError {
    #[error("there is no leader at the moment")]
    NoLeader,
    #[error("the leader does not answer: {0}")]
    NoResponse(String),
}

impl GroupInner {
    pub(super) fn set_relay(&self, handler: RelayHandler) {
        // Later calls are ignored, because only one application uses a group.
        let _ = self.relay.0.set(handler);
    }

    /// Sends a request to the leader. On the leader itself, calls the handler directly.
    pub(super) async fn relay(
        &self,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Result<Vec<u8>, RelayError> {
        if self.is_leader() {
            return match self.handle_relay(RelayRequest { body }).await {
                RelayReply::Response(response) => Ok(response),
                RelayReply::NotLeader => Err(RelayError::NoLeader),
            };
        }
        let (leader, member) = self.remote_leader().ok_or(RelayError::NoLeader)?;
        let request = RelayRequest { body };
        let response = self.peers.send(
            &member.node.raft_address,
            Some((leader, member.store_id)),
            &request,
            timeout,
            |mut client, request| async move { client.relay(request).await },
        );
        match response.await {
            Ok(RelayReply::Response(response)) => Ok(response),
            Ok(RelayReply::NotLeader) => Err(RelayError::NoLeader),
            Err(error) => Err(RelayError::NoResponse(error.to_string())),
        }
    }

    /// Sends a request to a specific member, which need not be the leader. Returns `None` if the member does not respond or its
    /// version lacks the `Consult` RPC.
    pub(super) async fn relay_to_member(
        &self,
        id: MemberId,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        let member = self.member(id)?;
        let address = self.local.address_book.raft_address(id, &member);
        let request = RelayRequest { body };
        let response = self.peers.send(
            &address,
            Some((id, member.store_id)),
            &request,
            timeout,
            |mut client, request| async move { client.consult(request).await },
        );
        response.await.ok().flatten()
    }

    pub(crate) async fn handle_consult(&self, request: RelayRequest) -> Option<Vec<u8>> {
        let handler = self.relay.0.get()?;
        Some(handler(request.body).await)
    }

    pub(crate) async fn handle_relay(&self, request: RelayRequest) -> RelayReply {
        let handler = self.relay.0.get().filter(|_| self.is_leader());
        match handler {
            Some(handler) => RelayReply::Response(handler(request.body).await),
            None => RelayReply::NotLeader,
        }
    }
}
