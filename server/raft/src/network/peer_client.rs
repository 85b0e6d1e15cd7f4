//! The client for requests between managers that are not part of Raft itself.

use std::{collections::HashMap, future::Future, sync::Arc, time::Duration};

use krakend_proto::manager::{Envelope, Reply, manager_peer_client::ManagerPeerClient};
use serde::{Serialize, de::DeserializeOwned};
use tokio::sync::Mutex;
use tonic::{Response, Status, Streaming};
use uuid::Uuid;

use super::{LocalManager, MAX_MESSAGE_BYTES, PeerDialer, ProcessRunId, Transport};
use crate::{
    rt::{self, Instant},
    {codec, types::MemberId},
};

/// Maximum number of cached connections. A real group has far fewer members.
const MAX_CONNECTIONS: usize = 64;

/// Sends non-Raft requests to other managers over cached connections.
#[derive(Debug)]
pub(crate) struct PeerClient {
    dialer: PeerDialer,
    local: Arc<LocalManager>,
    channels: Mutex<HashMap<String, Transport>>,
}

/// A request to another manager failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PeerRequestError {
    /// The request was never sent.
    #[error("{address} cannot be reached: {reason}")]
    NotSent { address: String, reason: String },
    /// The peer rejected the request without acting on it.
    #[error("{address} refuses: {reason}")]
    Rejected { address: String, reason: String },
    /// The peer may or may not have processed the request.
    #[error("{address} did not answer: {reason}")]
    Unknown { address: String, reason: String },
}

impl PeerClient {
    pub(crate) fn new(dialer: PeerDialer, local: Arc<LocalManager>) -> Self {
        Self {
            dialer,
            local,
            channels: Mutex::default(),
        }
    }

    /// Sends a request to the manager at `address`. `to` holds the expected manager id and store id, if known.
    pub(crate) async fn send<Q, A, F, Fut>(
        &self,
        address: &str,
        to: Option<(MemberId, Uuid)>,
        message: &Q,
        timeout: Duration,
        call: F,
    ) -> Result<A, PeerRequestError>
    where
        Q: Serialize,
        A: DeserializeOwned,
        F: FnOnce(ManagerPeerClient<Transport>, Envelope) -> Fut,
        Fut: Future<Output = Result<Response<Reply>, Status>>,
    {
        let deadline = Instant::now() + timeout;
        let unknown = |reason: String| PeerRequestError::Unknown {
            address: address.into(),
            reason,
        };
        let request = Envelope {
            handshake: Some(self.local.handshake(to)),
            payload: codec::encode(message)
                .map_err(|error| PeerRequestError::Rejected {
                    address: address.into(),
                    reason: error.to_string(),
                })?
                .into(),
        };
        let channel = self.channel(address, timeout).await?;
        let client = ManagerPeerClient::new(channel)
            .max_decoding_message_size(MAX_MESSAGE_BYTES)
            .max_encoding_message_size(MAX_MESSAGE_BYTES);
        let remaining = deadline.saturating_duration_since(Instant::now());
        let sent_at = self.local.clocks().start_request();
        match rt::timeout(remaining, call(client, request)).await {
            Ok(Ok(reply)) => {
                let reply = reply.get_ref();
                if reply.caller_removed {
                    self.local.record_own_removal();
                }
                if let Some((id, _)) = to {
                    self.local.record_response(sent_at, id, reply);
                }
                codec::decode(&reply.payload).map_err(|error| unknown(error.to_string()))
            }
            Ok(Err(status)) => {
                let is_rejected = matches!(
                    status.code(),
                    tonic::Code::FailedPrecondition
                        | tonic::Code::PermissionDenied
                        | tonic::Code::Unauthenticated
                        | tonic::Code::InvalidArgument
                );
                if is_rejected {
                    return Err(PeerRequestError::Rejected {
                        address: address.into(),
                        reason: status.message().into(),
                    });
                }
                self.channels.lock().await.remove(address);
                // The cached connection was broken and reconnecting failed, so the request was never sent.
                if is_connect_error(&status) {
                    return Err(PeerRequestError::NotSent {
                        address: address.into(),
                        reason: root_cause(&status),
                    });
                }
                Err(unknown(status.message().into()))
            }
            Err(_) => Err(unknown(format!("no answer in {timeout:?}"))),
        }
    }

    /// Opens a dedicated connection to a member, with a stream that stays open until the member's process exits. Returns `None`
    /// on failure.
    pub(crate) async fn open_watch_stream(
        dialer: &PeerDialer,
        local: &LocalManager,
        address: &str,
        to: (MemberId, Uuid),
    ) -> Option<(ProcessRunId, Streaming<Reply>)> {
        let request = Envelope {
            handshake: Some(local.handshake(Some(to))),
            payload: codec::encode(&()).ok()?.into(),
        };
        let channel = dialer.connect(address).await.ok()?;
        let mut client = ManagerPeerClient::new(channel);
        let mut stream = client.attend(request).await.ok()?.into_inner();
        let first = stream.message().await.ok()??;
        Some((codec::decode(&first.payload).ok()?, stream))
    }

    pub(crate) fn dialer(&self) -> PeerDialer {
        self.dialer.clone()
    }

    async fn channel(
        &self,
        address: &str,
        timeout: Duration,
    ) -> Result<Transport, PeerRequestError> {
        if let Some(channel) = self.channels.lock().await.get(address) {
            return Ok(channel.clone());
        }
        let not_sent = |reason: String| PeerRequestError::NotSent {
            address: address.into(),
            reason,
        };
        // Connect before sending, so that a peer that is down yields `NotSent` instead of an indeterminate result.
        let channel = rt::timeout(timeout, self.dialer.connect(address))
            .await
            .map_err(|_| not_sent(format!("no connection in {timeout:?}")))?
            .map_err(|error| not_sent(root_cause(error.as_ref())))?;
        let mut channels = self.channels.lock().await;
        if channels.len() >= MAX_CONNECTIONS {
            channels.clear();
        }
        channels.insert(address.into(), channel.clone());
        Ok(channel)
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut cause: Option<&dyn std::error::Error> = Some(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Returns the message of the innermost cause, because tonic's own message is only "transport error".
fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
