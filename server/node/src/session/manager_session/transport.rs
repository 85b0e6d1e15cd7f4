//! Opens a session's streams, directly or through a follower, and finds out when the follower is no longer needed.

use std::time::Duration;

use futures::StreamExt;
use futures::stream::BoxStream;
use krakend_proto::node::{Frame, ManagerMessage, NodeMessage};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{HEARTBEAT_TIMEOUT, ManagerSession};
use crate::session::{LeaderConnector, SessionEndReason};

/// A relayed node tries the leader again after this time, and then at doubling intervals.
const FIRST_PROBE_DELAY: Duration = Duration::from_secs(5);
const MAX_PROBE_DELAY: Duration = Duration::from_secs(300);

pub(super) type ManagerMessages = BoxStream<'static, Result<ManagerMessage, Status>>;

impl ManagerSession<'_> {
    pub(super) async fn open(
        &mut self,
        outgoing: ReceiverStream<NodeMessage>,
    ) -> Result<ManagerMessages, SessionEndReason> {
        let opening = async {
            let client = &mut self.connection.client;
            if !self.is_relayed {
                return Ok(client.session(outgoing).await?.into_inner().boxed());
            }
            let frames = outgoing.map(|message| Frame::wrap(&message));
            let incoming = client.relayed_session(frames).await?.into_inner();
            Ok(incoming.map(|frame| frame?.unwrap_message()).boxed())
        };
        match tokio::time::timeout(HEARTBEAT_TIMEOUT, opening).await {
            Ok(Ok(incoming)) => Ok(incoming),
            Ok(Err(status)) => Err(SessionEndReason::Lost(describe_status(&status))),
            Err(_) => Err(SessionEndReason::Lost("the manager does not answer".into())),
        }
    }
}

/// Returns the leader's address once a connection to it succeeds.
pub(super) async fn wait_until_reachable(node: &LeaderConnector, leader: String) -> String {
    let mut delay = FIRST_PROBE_DELAY;
    loop {
        // The jitter keeps the nodes of a site from returning all at once.
        tokio::time::sleep(delay.mul_f64(rand::random_range(1.0..1.5))).await;
        if let Ok(Some(enrollment)) = node.store.update_enrollment(|_| {})
            && node.connect(&enrollment, &leader).await.is_ok()
        {
            return leader;
        }
        delay = MAX_PROBE_DELAY.min(2 * delay);
    }
}

/// Returns the manager's message, or a generic one for transport errors, whose details do not help.
pub(super) fn describe_status(status: &tonic::Status) -> String {
    if status.code() == tonic::Code::Unimplemented {
        return "its release cannot relay sessions: upgrade the managers".into();
    }
    match std::error::Error::source(status) {
        Some(_) => "the connection broke".into(),
        None => status.message().into(),
    }
}
