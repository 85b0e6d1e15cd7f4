//! The server side of the gRPC protocol between managers.

use std::{collections::VecDeque, fmt, sync::Arc};

use futures::stream::BoxStream;
use krakend_proto::manager::{Envelope, Handshake, Reply, manager_peer_server::ManagerPeer};
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::mpsc;
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

use super::{
    message::{
        BootstrapGrantRequest, ConfirmLeaderExitRequest, ConfirmLeaderRequest,
        FetchSnapshotRequest, JoinRequest, MembershipChange, ProbeRequest, ProcessRunId,
        ProposeRequest, ReadIndexRequest, RelayRequest, ReplaceMemberRequest, SnapshotHeader,
        StateHashRequest,
    },
    receive_snapshot,
};
use crate::{
    codec,
    feature_level::supported_level,
    group::GroupInner,
    rt::{self, Instant},
    types::{MemberId, Snapshot, SnapshotMeta, TypeConfig},
    wire,
};

/// Checks that a client certificate (in DER) belongs to a manager. The error gives the reason for rejecting it.
pub type PeerCertVerifier = Arc<dyn Fn(&[u8]) -> Result<(), String> + Send + Sync>;

/// Maximum number of responses queued on an append stream.
const MAX_QUEUED_REPLIES: usize = 64;

/// The gRPC service that a manager serves on port 7001.
#[derive(Clone)]
pub struct PeerService {
    inner: Arc<GroupInner>,
    verify: Option<PeerCertVerifier>,
}

impl fmt::Debug for PeerService {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerService").finish_non_exhaustive()
    }
}

impl PeerService {
    pub(crate) fn new(inner: Arc<GroupInner>, verify: Option<PeerCertVerifier>) -> Self {
        Self { inner, verify }
    }

    /// Checks that the caller has a manager's certificate. Being signed by the group's CA is not enough, because node
    /// certificates are too.
    fn verify_role<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let Some(verify) = &self.verify else {
            return Ok(());
        };
        let certificates = request.peer_certs();
        let leaf = certificates.as_ref().and_then(|chain| chain.first());
        let leaf = leaf.ok_or_else(|| {
            Status::unauthenticated(
                "port 7001 requires a manager's certificate; none was presented",
            )
        })?;
        verify(leaf.as_ref()).map_err(|reason| {
            tracing::warn!(reason, peer = ?request.remote_addr(), "refused a connection to the managers' port");
            Status::permission_denied(reason)
        })
    }

    fn verify(&self, handshake: Option<&Handshake>) -> Result<MemberId, Status> {
        self.inner.local.verify(handshake).inspect_err(|status| {
            let reason = status.message();
            if self
                .inner
                .local
                .rejection_log
                .should_log(reason, Instant::now())
            {
                tracing::warn!(reason, "refused another manager");
            }
        })
    }

    /// Verifies that the caller belongs to the group, and decodes its message.
    fn decode_member<T: DeserializeOwned>(
        &self,
        request: &Request<Envelope>,
    ) -> Result<(MemberId, T), Status> {
        self.verify_role(request)?;
        let envelope = request.get_ref();
        let from = self.verify(envelope.handshake.as_ref())?;
        Ok((from, decode_payload(envelope)?))
    }

    /// Like [`Self::decode_member`], for requests that act for a client. A removed manager keeps its
    /// certificate and the group's id, so the membership decides. Raft's own messages are exempt,
    /// because they are what brings a lagging membership up to date.
    fn decode_current_member<T: DeserializeOwned>(
        &self,
        request: &Request<Envelope>,
    ) -> Result<T, Status> {
        let (from, message) = self.decode_member(request)?;
        if !self.inner.is_member(from.0) {
            let reason = format!("manager {from} is not a member of the group");
            return Err(Status::permission_denied(reason));
        }
        Ok(message)
    }

    fn decode_vote(&self, request: &Request<Envelope>) -> Result<VoteRequest<TypeConfig>, Status> {
        let (_, rpc): (_, wire::VoteRequest) = self.decode_member(request)?;
        Ok(rpc.into_request(self.inner.latest_vote.get()))
    }

    /// Verifies a caller that need not belong to the group, and decodes its message.
    fn decode_non_member<T: DeserializeOwned>(
        &self,
        request: &Request<Envelope>,
    ) -> Result<T, Status> {
        self.verify_role(request)?;
        let envelope = request.get_ref();
        self.inner
            .local
            .verify_non_member(envelope.handshake.as_ref())?;
        decode_payload(envelope)
    }

    /// Records the commit index and arrival time of the oldest pending append, which has just succeeded.
    fn record_leader_contact(&self, pending: &InFlightAppends) {
        let oldest = pending.lock().pop_front();
        if let Some((committed, at)) = oldest {
            self.inner.local.record_leader_contact(committed, at);
        }
    }

    fn encode<T: Serialize>(&self, message: &T) -> Result<Reply, Status> {
        let payload = codec::encode(message).map_err(internal)?;
        let capacity = self.inner.local.capacities.own();
        Ok(Reply {
            memory_bytes: capacity.map_or(0, |own| own.memory_bytes),
            disk_bytes: capacity.map_or(0, |own| own.disk_bytes),
            payload: payload.into(),
            time_ms: self.inner.local.clocks().now_ms(),
            feature_level: supported_level(),
            secrets: self.inner.local.secrets.own(),
            disk_low: self.inner.local.low_disks.own_low(),
            caller_removed: false,
        })
    }

    fn reply<T: Serialize>(&self, message: &T) -> Result<Response<Reply>, Status> {
        self.encode(message).map(Response::new)
    }

    /// Responds to a leadership confirmation without involving the Raft core: see [`crate::store::LatestVote`].
    fn confirm_leader(&self, envelope: &Envelope) -> Result<Reply, Status> {
        let message: ConfirmLeaderRequest = decode_payload(envelope)?;
        let is_confirmed = self
            .inner
            .latest_vote
            .confirms_leader(message.leader, message.term);
        Ok(Reply {
            payload: codec::encode(&is_confirmed).map_err(internal)?.into(),
            ..Reply::default()
        })
    }

    async fn receive_snapshot(
        &self,
        header: SnapshotHeader,
        chunks: Streaming<Envelope>,
    ) -> Result<Response<Reply>, Status> {
        let meta = SnapshotMeta::try_from(header.meta).map_err(invalid)?;
        let last = meta.last_log_id.as_ref();
        let position = last
            .map(codec::position)
            .ok_or_else(|| Status::invalid_argument("the snapshot contains nothing"))?;
        let chunks = chunks.map(|chunk| chunk.map(|it| it.payload));
        // The snapshot is durable and verified before it is passed to Raft.
        let file = receive_snapshot(&self.inner.files, position, chunks).await?;
        let bytes = file.bytes;
        let snapshot = Snapshot {
            meta,
            snapshot: file,
        };
        let installed = self
            .inner
            .raft
            .install_full_snapshot(header.vote.into(), snapshot)
            .await;
        let installed = installed.map_err(internal)?;
        tracing::info!(index = position.index, bytes, "received a snapshot");
        self.reply(&wire::SnapshotReply {
            vote: installed.vote.into(),
        })
    }
}

#[tonic::async_trait]
impl ManagerPeer for PeerService {
    type AppendStreamStream = ReceiverStream<Result<Reply, Status>>;
    type AttendStream = ReceiverStream<Result<Reply, Status>>;
    type ConfirmStream = BoxStream<'static, Result<Reply, Status>>;
    type RelayStreamStream = BoxStream<'static, Result<Reply, Status>>;
    type FetchSnapshotStream = ReceiverStream<Result<Reply, Status>>;

    async fn append(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let (_, rpc): (_, wire::AppendRequest) = self.decode_member(&request)?;
        let rpc = rpc.try_into().map_err(invalid)?;
        let contact = leader_contact(&rpc);
        let response = self
            .inner
            .raft
            .append_entries(rpc)
            .await
            .map_err(internal)?;
        if response.is_ok() {
            self.inner.local.record_leader_contact(contact.0, contact.1);
        }
        self.reply(&wire::AppendReply::from(response))
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::AppendStreamStream>, Status> {
        self.verify_role(&request)?;
        let (sender, receiver) = mpsc::channel(MAX_QUEUED_REPLIES);
        let service = self.clone();
        let mut messages = request.into_inner();
        // Return the response stream before the first message arrives, because the leader may have nothing to send yet.
        rt::spawn(async move {
            let first = match messages.message().await {
                Ok(Some(first)) => first,
                Ok(None) => return,
                Err(status) => return drop(sender.send(Err(status)).await),
            };
            if let Err(status) = service.verify(first.handshake.as_ref()) {
                return drop(sender.send(Err(status)).await);
            }
            let pending = Arc::new(Mutex::new(VecDeque::new()));
            let requests = decode_appends(first, messages, pending.clone());
            let results = service.inner.raft.stream_append(requests);
            tokio::pin!(results);
            while let Some(result) = results.next().await {
                if let Ok(Ok(_)) = &result {
                    service.record_leader_contact(&pending);
                }
                let message = result.map_err(internal).and_then(|result| {
                    let reply: wire::StreamAppendReply = result
                        .map(|last| last.map(Into::into))
                        .map_err(wire::AppendRejection::from);
                    service.encode(&reply)
                });
                if sender.send(message).await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn vote(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let response = self.inner.raft.vote(self.decode_vote(&request)?).await;
        self.reply(&wire::VoteReply::from(response.map_err(internal)?))
    }

    async fn pre_vote(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let response = self.inner.raft.pre_vote(self.decode_vote(&request)?).await;
        self.reply(&wire::VoteReply::from(response.map_err(internal)?))
    }

    async fn transfer_leader(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let (_, rpc): (_, wire::TransferLeaderRequest) = self.decode_member(&request)?;
        let response = self.inner.raft.handle_transfer_leader(rpc.into()).await;
        self.reply(&wire::TransferLeaderReply::from(
            response.map_err(internal)?,
        ))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Reply>, Status> {
        self.verify_role(&request)?;
        let mut messages = request.into_inner();
        let first = messages
            .message()
            .await?
            .ok_or_else(|| Status::invalid_argument("the snapshot has no head"))?;
        self.verify(first.handshake.as_ref())?;
        let header = decode_payload(&first)?;
        self.receive_snapshot(header, messages).await
    }

    async fn propose(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: ProposeRequest = self.decode_current_member(&request)?;
        self.reply(&self.inner.handle_propose(message).await)
    }

    async fn read_index(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: ReadIndexRequest = self.decode_current_member(&request)?;
        self.reply(&self.inner.handle_read_index(message).await)
    }

    async fn change(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let change: MembershipChange = self.decode_current_member(&request)?;
        self.reply(&self.inner.handle_change(change).await)
    }

    async fn observe(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        self.decode_member::<()>(&request)?;
        self.reply(&self.inner.handle_observe())
    }

    async fn relay(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: RelayRequest = self.decode_current_member(&request)?;
        self.reply(&self.inner.handle_relay(message).await)
    }

    async fn consult(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: RelayRequest = self.decode_current_member(&request)?;
        self.reply(&self.inner.handle_consult(message).await)
    }

    async fn relay_stream(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::RelayStreamStream>, Status> {
        self.verify_role(&request)?;
        let mut messages = request.into_inner();
        let first = messages.message().await?;
        let first = first.ok_or_else(|| Status::invalid_argument("the stream has no head"))?;
        let from = self.verify(first.handshake.as_ref())?;
        let payloads = Box::pin(messages.map(|message| Ok(message?.payload)));
        let responses = self
            .inner
            .handle_relay_stream(from, decode_payload(&first)?, payloads)?;
        let replies = responses.map(|response| {
            Ok(Reply {
                payload: response?,
                ..Reply::default()
            })
        });
        Ok(Response::new(Box::pin(replies)))
    }

    async fn attend(
        &self,
        request: Request<Envelope>,
    ) -> Result<Response<Self::AttendStream>, Status> {
        self.decode_member::<()>(&request)?;
        let (sender, receiver) = mpsc::channel(1);
        let _ = sender.try_send(self.encode(&ProcessRunId(self.inner.local.run_id)));
        // Keep the stream open until the caller disconnects, so that it closes earlier only if this process exits.
        rt::spawn(async move { sender.closed().await });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn confirm(
        &self,
        request: Request<Streaming<Envelope>>,
    ) -> Result<Response<Self::ConfirmStream>, Status> {
        self.verify_role(&request)?;
        let (service, mut has_handshake) = (self.clone(), false);
        // Respond in the task that reads the request, because the leader's linearizable reads are waiting.
        let responses = request.into_inner().map_while(move |message| {
            let envelope = message.ok()?;
            if has_handshake {
                return Some(Some(service.confirm_leader(&envelope)));
            }
            has_handshake = true;
            let handshake = service.verify(envelope.handshake.as_ref());
            Some(handshake.err().map(Err))
        });
        let responses = responses.filter_map(|response| response);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn confirm_death(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let (_, message): (_, ConfirmLeaderExitRequest) = self.decode_member(&request)?;
        self.reply(&self.inner.handle_confirm_death(message).await)
    }

    async fn probe(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: ProbeRequest = self.decode_non_member(&request)?;
        let handshake = request.get_ref().handshake.as_ref();
        let caller = handshake.and_then(|it| self.inner.local.caller_in_group(it));
        if let (Some(node), Some((id, store_id))) = (message.advertised, caller) {
            self.inner.adopt_address(id, store_id, node).await;
        }
        Ok(Response::new(Reply {
            caller_removed: caller.is_some_and(|(id, _)| self.inner.local.knows_removal_of(id)),
            ..self.encode(&self.inner.probe_reply())?
        }))
    }

    async fn grant(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: BootstrapGrantRequest = self.decode_non_member(&request)?;
        self.reply(&self.inner.handle_grant(message).await)
    }

    async fn join(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: JoinRequest = self.decode_non_member(&request)?;
        self.reply(&self.inner.handle_join(message).await)
    }

    async fn replace(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let message: ReplaceMemberRequest = self.decode_non_member(&request)?;
        self.reply(&self.inner.handle_replace(message).await)
    }

    async fn state_hash(&self, request: Request<Envelope>) -> Result<Response<Reply>, Status> {
        let (_, message): (_, StateHashRequest) = self.decode_member(&request)?;
        self.reply(&self.inner.handle_hash(message).await)
    }

    async fn fetch_snapshot(
        &self,
        request: Request<Envelope>,
    ) -> Result<Response<Self::FetchSnapshotStream>, Status> {
        let (_, message): (_, FetchSnapshotRequest) = self.decode_member(&request)?;
        self.inner.handle_fetch(message).await.map(Response::new)
    }
}

/// The leader's commit index and the arrival time of each append request that has no result yet.
type InFlightAppends = Mutex<VecDeque<(u64, Instant)>>;

/// Maximum number of pending commit indexes tracked per append stream. Beyond that, the oldest are dropped, which makes the
/// staleness estimate less accurate.
const MAX_PENDING_COMMITS: usize = 4096;

fn leader_contact(rpc: &AppendEntriesRequest<TypeConfig>) -> (u64, Instant) {
    let committed = rpc.leader_commit.map_or(0, |it| it.index);
    (committed, Instant::now())
}

/// Decodes the requests of an append stream. Ends at the first unreadable message, after which the leader opens a new stream.
fn decode_appends(
    first: Envelope,
    rest: Streaming<Envelope>,
    pending: Arc<InFlightAppends>,
) -> impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static {
    tokio_stream::once(Ok(first))
        .chain(rest)
        .map_while(move |message| {
            let request = message
                .and_then(|message| decode_payload::<wire::AppendRequest>(&message))
                .and_then(|request| request.try_into().map_err(invalid));
            let request = request
                .inspect_err(|status| {
                    tracing::debug!(reason = status.message(), "an append stream ended");
                })
                .ok()?;
            let mut pending = pending.lock();
            pending.push_back(leader_contact(&request));
            if pending.len() > MAX_PENDING_COMMITS {
                pending.pop_front();
            }
            Some(request)
        })
}

fn decode_payload<T: DeserializeOwned>(envelope: &Envelope) -> Result<T, Status> {
    codec::decode(&envelope.payload).map_err(invalid)
}

fn invalid(error: impl fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn internal(error: impl fmt::Display) -> Status {
    Status::internal(error.to_string())
}
