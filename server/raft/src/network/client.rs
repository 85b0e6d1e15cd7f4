//! The client side of Raft's RPCs: appends, votes, snapshots and leadership transfer.

use std::{future::Future, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::{
    FutureExt, Stream, StreamExt,
    stream::{BoxStream, FusedStream},
};
use krakend_proto::manager::{Envelope, Handshake, Reply, manager_peer_client::ManagerPeerClient};
use krakend_storage::SnapshotFile;
use openraft::{
    OptionalSend, RaftNetworkV2,
    base::BoxFuture,
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{io::AsyncReadExt, sync::Semaphore};
use tonic::{Code, Response, Status};

use super::{
    LocalManager, MAX_MESSAGE_BYTES, NetworkFactory, Transport,
    election_connections::ElectionConnections, message::SnapshotHeader,
};
use crate::{
    codec, rt,
    types::{GroupMember, MemberId, Snapshot, TypeConfig, Vote},
    wire,
};

/// Size of one snapshot chunk on the wire.
pub(crate) const CHUNK_BYTES: usize = 256 * 1024;

/// Maximum number of unacknowledged messages on an append stream. Raft builds each message on demand from everything that has
/// accumulated, so a small window yields few, large messages, and the commit index is piggybacked on the next entries.
const MAX_APPENDS_IN_FLIGHT: usize = 2;

/// How long a message with only a commit index is delayed, in case a message with entries can carry the index instead. That is
/// likely, because writers send their next command right after a commit. If none comes, followers apply this much later.
const COMMIT_PIGGYBACK_DELAY: Duration = Duration::from_millis(1);

type RpcError = RPCError<TypeConfig>;
type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;
type AppendRequest = AppendEntriesRequest<TypeConfig>;

/// One of Raft's connections to another manager. It connects lazily, on first use.
pub(crate) struct PeerConnection {
    target: MemberId,
    member: GroupMember,
    local: Arc<LocalManager>,
    election_connections: Arc<ElectionConnections>,
    response_timeout: Duration,
    /// An error if the address or the TLS material is unusable.
    client: Result<ManagerPeerClient<Transport>, String>,
}

impl PeerConnection {
    pub(super) fn new(
        target: MemberId,
        member: GroupMember,
        factory: &NetworkFactory,
        channel: Result<Transport, String>,
    ) -> Self {
        let client = channel.map(|channel| {
            ManagerPeerClient::new(channel)
                .max_decoding_message_size(MAX_MESSAGE_BYTES)
                .max_encoding_message_size(MAX_MESSAGE_BYTES)
        });
        Self {
            target,
            member,
            local: factory.local.clone(),
            election_connections: factory.election_connections.clone(),
            response_timeout: factory.response_timeout,
            client,
        }
    }

    fn client(&self) -> Result<ManagerPeerClient<Transport>, RpcError> {
        self.client
            .clone()
            .map_err(|reason| unreachable_error(&self.target, &reason))
    }

    fn envelope<T: Serialize>(&self, message: &T) -> Result<Envelope, RpcError> {
        let to = Some((self.target, self.member.store_id));
        envelope(self.local.handshake(to), message).map_err(|error| network_error(&error))
    }

    async fn call<T, F, Fut>(&self, request: Envelope, call: F) -> Result<T, RpcError>
    where
        T: DeserializeOwned,
        F: FnOnce(ManagerPeerClient<Transport>, Envelope) -> Fut,
        Fut: Future<Output = Result<Response<Reply>, Status>>,
    {
        let timeout = self.response_timeout;
        let sent_at = self.local.clocks().start_request();
        self.local
            .unresponsive_peers
            .record_request(self.target, rt::Instant::now());
        let reply = rt::timeout(timeout, call(self.client()?, request))
            .await
            .map_err(|_| {
                network_error_from_text(format!(
                    "manager {}: no answer in {timeout:?}",
                    self.target
                ))
            })?
            .map_err(|status| status_to_error(&self.local, &self.target, &status))?;
        let reply = reply.get_ref();
        self.local.record_response(sent_at, self.target, reply);
        codec::decode(&reply.payload).map_err(|error| network_error(&error))
    }

    /// Like [`Self::call`], on the connection of the current election if there is one.
    async fn call_in_election<T, F, Fut>(
        &mut self,
        request: Envelope,
        call: F,
    ) -> Result<T, RpcError>
    where
        T: DeserializeOwned,
        F: FnOnce(ManagerPeerClient<Transport>, Envelope) -> Fut,
        Fut: Future<Output = Result<Response<Reply>, Status>>,
    {
        if let Some(client) = self.election_connections.get(self.target) {
            self.client = Ok(client);
        }
        let response = self.call(request, call).await?;
        self.election_connections
            .record_response(self.target, self.client()?);
        Ok(response)
    }

    /// Fails the stream once the follower needs entries that must be purged. Raft then purges them, and sends a snapshot.
    fn until_purged<'s>(&'s self, results: AppendResults<'s>, matched: u64) -> AppendResults<'s> {
        let next = async |progress: Option<(AppendResults<'s>, u64)>| {
            let (mut results, matched) = progress?;
            let result = tokio::select! {
                biased;
                () = self.local.purge_floor.passed(matched) => {
                    let reason = format!("manager {} is too far behind for the log", self.target);
                    return Some((Err(network_error_from_text(reason)), None));
                }
                result = results.next() => result?,
            };
            let matched = match &result {
                Ok(Ok(Some(last))) => last.index,
                _ => matched,
            };
            Some((result, Some((results, matched))))
        };
        futures::stream::unfold(Some((results, matched)), next).boxed()
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, RpcError> {
        let head = self.envelope(&SnapshotHeader {
            vote: vote.into(),
            meta: (&snapshot.meta).into(),
        })?;
        let chunks = read_chunks(&snapshot.snapshot)
            .await
            .map_err(|error| network_error(&error))?;
        let messages = futures::stream::iter([head]).chain(chunks);
        let reply = self
            .client()?
            .install_snapshot(messages)
            .await
            .map_err(|status| status_to_error(&self.local, &self.target, &status))?;
        let reply: wire::SnapshotReply =
            codec::decode(&reply.get_ref().payload).map_err(|error| network_error(&error))?;
        Ok(SnapshotResponse::new(reply.vote.into()))
    }
}

impl RaftNetworkV2<TypeConfig> for PeerConnection {
    type SnapshotData = SnapshotFile;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RpcError> {
        let request = self.envelope(&wire::AppendRequest::from(&rpc))?;
        self.local.record_sent_commit(rpc.leader_commit);
        let call = |mut client: ManagerPeerClient<Transport>, request| async move {
            client.append(request).await
        };
        let reply: wire::AppendReply = self.call(request, call).await?;
        reply
            .into_result(&rpc)
            .map_err(|error| network_error(&error))
    }

    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            let Some(first) = input.next().await else {
                return Ok(futures::stream::empty().boxed());
            };
            let second = input.next().now_or_never();
            if matches!(second, Some(None)) {
                // For a single message, such as a heartbeat, a unary call is cheaper for both sides than a stream.
                let result = Ok(self.append_entries(first, option).await?);
                return Ok(futures::stream::iter([result]).boxed());
            }
            let matched = first.prev_log_id.map_or(0, |id| id.index);
            let peeked = futures::stream::iter([first].into_iter().chain(second.flatten()));
            let permits = Arc::new(Semaphore::new(MAX_APPENDS_IN_FLIGHT));
            let input = futures::stream::unfold(
                (peeked.chain(input).fuse(), permits.clone()),
                async |(mut input, permits)| {
                    // The permit is returned when the response arrives. The semaphore is never closed.
                    permits.acquire().await.ok()?.forget();
                    let next = next_append(&mut input).await?;
                    Some((next, (input, permits)))
                },
            );
            let mut handshake = Some(
                self.local
                    .handshake(Some((self.target, self.member.store_id))),
            );
            let local_manager = self.local.clone();
            // A message that does not encode ends the stream; Raft then sends its batch again.
            let messages = input
                .map(move |rpc| {
                    local_manager.record_sent_commit(rpc.leader_commit);
                    codec::encode(&wire::AppendRequest::from(&rpc)).map(|payload| Envelope {
                        handshake: handshake.take(),
                        payload: payload.into(),
                    })
                })
                .take_while(|message| futures::future::ready(message.is_ok()))
                .filter_map(|message| futures::future::ready(message.ok()));
            let target = self.target;
            // Only the first response is used to measure the peer's clock, because the send time of later messages is not
            // tracked.
            let (local, mut sent_at) = (
                self.local.clone(),
                Some(self.local.clocks().start_request()),
            );
            let replies = self
                .client()?
                .append_stream(messages)
                .await
                .map_err(|status| status_to_error(&local, &target, &status))?
                .into_inner();
            let results = replies.map(move |reply| match reply {
                Ok(reply) => {
                    permits.add_permits(1);
                    if let Some(sent_at) = sent_at.take() {
                        local.record_response(sent_at, target, &reply);
                    }
                    let reply: wire::StreamAppendReply =
                        codec::decode(&reply.payload).map_err(|error| network_error(&error))?;
                    Ok(reply.map(|last| last.map(Into::into)).map_err(Into::into))
                }
                Err(status) => Err(status_to_error(&local, &target, &status)),
            });
            Ok(self.until_purged(results.boxed(), matched))
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = self.envelope(&wire::VoteRequest::from(rpc))?;
        self.call_in_election(request, |mut client, request| async move {
            client.vote(request).await
        })
        .await
        .map(wire::VoteReply::into)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let request = self.envelope(&wire::VoteRequest::from(rpc))?;
        self.call_in_election(request, |mut client, request| async move {
            client.pre_vote(request).await
        })
        .await
        .map(wire::VoteReply::into)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let timeout = option.hard_ttl();
        let send = rt::timeout(timeout, self.send_snapshot(vote, snapshot));
        tokio::select! {
            biased;
            sent = send => match sent {
                Ok(sent) => Ok(sent?),
                Err(_) => Err(network_error_from_text(format!("manager {}: the snapshot took more than {timeout:?}", self.target)).into()),
            },
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let request = self.envelope(&wire::TransferLeaderRequest::from(&req))?;
        self.call(request, |mut client, request| async move {
            client.transfer_leader(request).await
        })
        .await
        .map(wire::TransferLeaderReply::into_response)
    }
}

/// Returns the next message to send, skipping one without entries if another follows promptly. This is safe because Raft counts a
/// response as acknowledging all messages up to its position.
async fn next_append(
    input: &mut (impl FusedStream<Item = AppendRequest> + Unpin),
) -> Option<AppendRequest> {
    let mut next = input.next().await?;
    while next.entries.is_empty() {
        match rt::timeout(COMMIT_PIGGYBACK_DELAY, input.next()).await {
            Ok(Some(later)) => next = later,
            Ok(None) | Err(_) => break,
        }
    }
    Some(next)
}

/// Wraps a message with the handshake that identifies its sender and recipient.
pub(crate) fn envelope<T: Serialize>(
    handshake: Handshake,
    message: &T,
) -> std::io::Result<Envelope> {
    Ok(Envelope {
        handshake: Some(handshake),
        payload: codec::encode(message)?.into(),
    })
}

/// Streams the file in chunks. A read error ends the stream early, which the receiver detects by the checksum.
async fn read_chunks(file: &SnapshotFile) -> std::io::Result<impl Stream<Item = Envelope> + use<>> {
    let file = rt::File::open(&file.path).await?;
    Ok(futures::stream::unfold(file, |mut file| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = (&mut file)
            .take(CHUNK_BYTES as u64)
            .read_to_end(&mut chunk)
            .await;
        match read {
            Ok(bytes) if bytes > 0 => Some((
                Envelope {
                    handshake: None,
                    payload: Bytes::from(chunk),
                },
                file,
            )),
            _ => None,
        }
    }))
}

fn network_error(error: &std::io::Error) -> RpcError {
    network_error_from_text(error.to_string())
}

fn network_error_from_text(reason: String) -> RpcError {
    RPCError::Network(NetworkError::from_string(reason))
}

fn unreachable_error(target: &MemberId, reason: &str) -> RpcError {
    RPCError::Unreachable(Unreachable::from_string(format!(
        "manager {target}: {reason}"
    )))
}

/// Records a failed call and converts its status. A peer that is down or rejects this manager counts as unreachable, so that Raft
/// backs off.
fn status_to_error(local: &LocalManager, target: &MemberId, status: &Status) -> RpcError {
    local
        .unresponsive_peers
        .record_failure(*target, status.message());
    let reason = format!("manager {target}: {}", status.message());
    match status.code() {
        Code::Unavailable => unreachable_error(target, status.message()),
        Code::FailedPrecondition | Code::PermissionDenied | Code::Unauthenticated => {
            if local.rejection_log.should_log(&reason, rt::Instant::now()) {
                tracing::warn!(reason, "another manager refuses us");
            }
            unreachable_error(target, status.message())
        }
        _ => network_error_from_text(reason),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tokio::sync::mpsc;
    use tokio_stream::wrappers::UnboundedReceiverStream;

    use super::*;
    use crate::types::{LogId, RaftEntry};

    fn append(entries: u64, committed: u64) -> AppendRequest {
        let entry = |index| RaftEntry {
            log_id: LogId::new_term_index(1, index),
            payload: openraft::EntryPayload::Blank,
        };
        AppendRequest {
            vote: Vote::new_committed(1, MemberId::from(1)),
            prev_log_id: None,
            entries: (0..entries).map(entry).collect(),
            leader_commit: Some(LogId::new_term_index(1, committed)),
        }
    }

    fn committed(append: Option<AppendRequest>) -> Option<u64> {
        append.map(|it| it.leader_commit.expect("given").index)
    }

    #[tokio::test]
    async fn a_commit_index_travels_with_the_entries_that_follow_it() {
        let (send, receive) = mpsc::unbounded_channel();
        let mut input = UnboundedReceiverStream::new(receive).fuse();
        for message in [append(0, 1), append(0, 2), append(3, 2), append(1, 2)] {
            send.send(message).expect("open");
        }
        let first = next_append(&mut input).await.expect("a message");
        assert_eq!(first.entries.len(), 3);
        let second = next_append(&mut input).await.expect("a message");
        assert_eq!(second.entries.len(), 1, "entries wait for nothing");
    }

    #[tokio::test]
    async fn a_commit_index_that_nothing_follows_is_sent_alone_and_soon() {
        let (send, receive) = mpsc::unbounded_channel();
        let mut input = UnboundedReceiverStream::new(receive).fuse();
        send.send(append(0, 7)).expect("open");
        let started = Instant::now();
        assert_eq!(committed(next_append(&mut input).await), Some(7));
        assert!(started.elapsed() >= COMMIT_PIGGYBACK_DELAY);
        send.send(append(0, 8)).expect("open");
        drop(send);
        assert_eq!(committed(next_append(&mut input).await), Some(8));
        assert_eq!(committed(next_append(&mut input).await), None);
    }
}
