//! Relays opaque streams from a follower to the leader. The application on top of this crate opens and handles them.
//!
//! The leader believes what a stream's head says about its origin, so it accepts streams only from members, and passes none on.

use std::{fmt, sync::Arc, sync::OnceLock, time::Duration};

use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future, stream::BoxStream};
use krakend_proto::manager::{Envelope, manager_peer_client::ManagerPeerClient};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tonic::Status;

use super::{GroupInner, RelayError};
use crate::{
    network::{MAX_MESSAGE_BYTES, Transport, envelope},
    rt,
    types::{GroupMember, MemberId},
};

/// Covers a new connection to a distant leader.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// The messages of one direction of a relayed stream.
pub type RelayedMessages = BoxStream<'static, Result<Bytes, Status>>;

/// A stream that a follower has opened, as the leader receives it.
pub struct RelayedStream {
    /// The follower's name.
    pub relayed_by: String,
    pub head: Vec<u8>,
    pub messages: RelayedMessages,
}

/// Handles a relayed stream on the leader, and returns its responses. It is called on Raft's threads, so it must not block.
pub type RelayStreamHandler = Box<dyn Fn(RelayedStream) -> RelayedMessages + Send + Sync>;

/// The first message of a relayed stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RelayStreamRequest {
    /// The term in which the follower knows the callee as its leader.
    term: u64,
    head: Vec<u8>,
}

#[derive(Default)]
pub(super) struct StreamRelay {
    handler: OnceLock<RelayStreamHandler>,
    /// All streams share one connection, which carries nothing else, so that they delay no proposal.
    connection: Mutex<Option<LeaderConnection>>,
}

struct LeaderConnection {
    term: u64,
    leader: GroupMember,
    transport: Transport,
}

impl fmt::Debug for StreamRelay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamRelay").finish_non_exhaustive()
    }
}

impl GroupInner {
    pub(super) fn set_stream_relay(&self, handler: RelayStreamHandler) {
        // Later calls are ignored, because only one application uses a group.
        let _ = self.stream_relay.handler.set(handler);
    }

    pub(super) async fn relay_stream(
        &self,
        head: Vec<u8>,
        messages: BoxStream<'static, Bytes>,
    ) -> Result<RelayedMessages, RelayError> {
        let (leader_id, leader) = self.remote_leader().ok_or(RelayError::NoLeader)?;
        let term = self.current_leadership().term;
        let handshake = self.local.handshake(Some((leader_id, leader.store_id)));
        let first = envelope(handshake, &RelayStreamRequest { term, head }).map_err(no_response)?;
        let mut client = ManagerPeerClient::new(self.relay_transport(leader, term)?)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let opening = client.relay_stream(envelopes(first, messages));
        let opened = rt::timeout(OPEN_TIMEOUT, opening).await;
        let opened = opened.map_err(|_| no_response(format!("no response in {OPEN_TIMEOUT:?}")))?;
        let replies = opened.map_err(|status| no_response(status.message()))?;
        Ok(replies.into_inner().map_ok(|reply| reply.payload).boxed())
    }

    fn relay_transport(&self, leader: GroupMember, term: u64) -> Result<Transport, RelayError> {
        let mut connection = self.stream_relay.connection.lock();
        if let Some(current) = connection.as_ref()
            && current.term == term
            && current.leader == leader
        {
            return Ok(current.transport.clone());
        }
        let address = leader.node.raft_address.clone();
        let dialer = self.peers.dialer().for_many_streams();
        let transport = dialer.connect_lazy(move || address.clone());
        let transport = transport.map_err(no_response)?;
        *connection = Some(LeaderConnection {
            term,
            leader,
            transport: transport.clone(),
        });
        Ok(transport)
    }

    pub(crate) fn handle_relay_stream(
        self: &Arc<Self>,
        from: MemberId,
        request: RelayStreamRequest,
        messages: RelayedMessages,
    ) -> Result<RelayedMessages, Status> {
        let Some(follower) = self.member(from) else {
            return Err(Status::permission_denied(
                "only a member of the group may relay",
            ));
        };
        let leadership = self.current_leadership();
        if !leadership.is_me || leadership.term != request.term {
            return Err(Status::failed_precondition("this manager no longer leads"));
        }
        let Some(handler) = self.stream_relay.handler.get() else {
            return Err(Status::unavailable("this manager is still starting"));
        };
        let responses = handler(RelayedStream {
            relayed_by: follower.node.name,
            head: request.head,
            messages,
        });
        // A follower that is removed from the group loses its open streams too.
        let group = Arc::downgrade(self);
        let is_member = move || {
            group
                .upgrade()
                .is_some_and(|group| group.member(from).is_some())
        };
        Ok(responses
            .take_while(move |_| future::ready(is_member()))
            .boxed())
    }
}

fn envelopes(
    first: Envelope,
    messages: BoxStream<'static, Bytes>,
) -> impl Stream<Item = Envelope> + Send + use<> {
    let rest = messages.map(|payload| Envelope {
        handshake: None,
        payload,
    });
    futures::stream::iter([first]).chain(rest)
}

fn no_response(reason: impl fmt::Display) -> RelayError {
    RelayError::NoResponse(reason.to_string())
}
