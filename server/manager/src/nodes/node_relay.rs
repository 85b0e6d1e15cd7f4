//! Relays the sessions and downloads of nodes that cannot reach the leader.
//!
//! The follower vouches only for the TLS handshake: that the caller holds the key of this certificate. The leader verifies the
//! certificate as if the node had presented it, and so decides about revocation and fleet on its own state.

use std::{
    net::SocketAddr,
    sync::{Arc, Weak},
};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, future, stream::BoxStream};
use krakend_proto::{node as wire, node::Frame, tls::CertificateDer};
use krakend_raft::{RelayedMessages, RelayedStream};
use prost::Message;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use tonic::Status;

use super::{
    NodeServiceContext,
    certificates::{self, NodeCaller},
    downloads::{self, ChunkStream},
    session,
};

pub(super) type FrameStream = BoxStream<'static, Result<Frame, Status>>;

/// The head of a relayed stream. It is JSON, so that a later release can add fields.
#[derive(Serialize, Deserialize)]
struct RelayHead {
    call: RelayedCall,
    /// The node's certificate chain, in DER.
    chain: Vec<Vec<u8>>,
    peer: Option<SocketAddr>,
}

#[derive(Serialize, Deserialize)]
enum RelayedCall {
    Session,
    /// With the encoded request.
    Download(Vec<u8>),
}

/// Runs a session through the leader, or on this manager if it knows no other leader.
pub(super) async fn session(
    context: &Arc<NodeServiceContext>,
    caller: NodeCaller,
    frames: FrameStream,
) -> Result<FrameStream, Status> {
    // A caller that this manager rejects gets the rejection from here, so that strangers cannot reach the leader.
    if !has_remote_leader(context) || certificates::authenticated_node(context, &caller).is_err() {
        let messages = frames.map(|frame| frame?.unwrap_message());
        let responses = session::open(context.clone(), &caller, messages.boxed())?;
        return Ok(responses.map_ok(|response| Frame::wrap(&response)).boxed());
    }
    let messages = frames.take_while(|frame| future::ready(frame.is_ok()));
    let messages =
        messages.filter_map(|frame| future::ready(frame.ok().map(|frame| frame.message)));
    let responses = open(context, &caller, RelayedCall::Session, messages.boxed()).await?;
    let responses = responses.take_until(context.stop.clone().cancelled_owned());
    Ok(responses.map_ok(|message| Frame { message }).boxed())
}

/// Returns the leader's chunks. `None` if this manager leads or cannot reach a leader that relays, and so serves what it has.
pub(super) async fn download(
    context: &NodeServiceContext,
    caller: &NodeCaller,
    request: &wire::DownloadRequest,
) -> Option<ChunkStream> {
    if !has_remote_leader(context) {
        return None;
    }
    let call = RelayedCall::Download(request.encode_to_vec());
    let chunks = open(context, caller, call, futures::stream::empty().boxed())
        .await
        .ok()?;
    Some(
        chunks
            .map(|chunk| Frame { message: chunk? }.unwrap_message())
            .boxed(),
    )
}

fn has_remote_leader(context: &NodeServiceContext) -> bool {
    let leader = context.group.stale().leader;
    leader.is_some_and(|leader| leader != context.group.identity().manager_id)
}

async fn open(
    context: &NodeServiceContext,
    caller: &NodeCaller,
    call: RelayedCall,
    messages: BoxStream<'static, Bytes>,
) -> Result<RelayedMessages, Status> {
    let head = RelayHead {
        call,
        chain: caller
            .chain
            .iter()
            .map(|certificate| certificate.to_vec())
            .collect(),
        peer: caller.peer,
    };
    let head = serde_json::to_vec(&head).map_err(|error| Status::internal(error.to_string()))?;
    let opened = context.group.relay_stream(head, messages).await;
    opened.map_err(|error| {
        Status::unavailable(format!("{} cannot relay: {error}", context.settings.name))
    })
}

/// Makes this manager handle what followers relay, whenever it leads.
pub fn install_relay_handler(context: &Arc<NodeServiceContext>) {
    // A weak reference avoids a cycle: the group owns the handler, and the context owns the group.
    let weak = Arc::downgrade(context);
    let runtime = Handle::current();
    context.group.set_stream_relay(Box::new(move |stream| {
        // The work moves off Raft's threads.
        let opening = runtime.spawn(handle(weak.clone(), stream));
        let opened = async {
            opening
                .await
                .map_err(|error| Status::internal(error.to_string()))?
        };
        futures::stream::once(opened).try_flatten().boxed()
    }));
}

async fn handle(
    context: Weak<NodeServiceContext>,
    stream: RelayedStream,
) -> Result<RelayedMessages, Status> {
    let context = context
        .upgrade()
        .ok_or_else(|| Status::unavailable("this manager is stopping"))?;
    let head: RelayHead = serde_json::from_slice(&stream.head)
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let caller = NodeCaller {
        chain: Arc::new(head.chain.into_iter().map(CertificateDer::from).collect()),
        peer: head.peer,
        relayed_by: Some(stream.relayed_by),
    };
    match head.call {
        RelayedCall::Session => {
            let messages = stream
                .messages
                .map(|message| Frame { message: message? }.unwrap_message());
            let responses = session::open(context, &caller, messages.boxed())?;
            Ok(responses
                .map_ok(|response| Frame::wrap(&response).message)
                .boxed())
        }
        RelayedCall::Download(request) => {
            let request = Frame {
                message: request.into(),
            }
            .unwrap_message()?;
            let identity = certificates::authenticated_node(&context, &caller)?;
            let chunks = downloads::download(&context, &identity, &request).await?;
            Ok(chunks.map_ok(|chunk| Frame::wrap(&chunk).message).boxed())
        }
    }
}
