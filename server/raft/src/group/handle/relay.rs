//! The application's requests and streams to other managers.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::BoxStream;
use uuid::Uuid;

use super::{GroupHandle, MemberId};
use crate::group::{RelayError, RelayHandler};
use crate::{RelayStreamHandler, RelayedMessages};

impl GroupHandle {
    /// Sets the handler for application requests from [`Self::relay`] and [`Self::relay_to_member`]. Only the first call has an
    /// effect.
    pub fn set_relay(&self, handler: RelayHandler) {
        self.inner.set_relay(handler);
    }

    /// Sends an application request to the leader's relay handler.
    pub async fn relay(&self, body: Vec<u8>, timeout: Duration) -> Result<Vec<u8>, RelayError> {
        self.inner.relay(body, timeout).await
    }

    /// Sets the handler for the streams of [`Self::relay_stream`]. Only the first call has an effect.
    pub fn set_stream_relay(&self, handler: RelayStreamHandler) {
        self.inner.set_stream_relay(handler);
    }

    /// Opens a stream to the leader's handler, and returns its responses. Fails on the leader itself.
    pub async fn relay_stream(
        &self,
        head: Vec<u8>,
        messages: BoxStream<'static, Bytes>,
    ) -> Result<RelayedMessages, RelayError> {
        self.inner.relay_stream(head, messages).await
    }

    /// Sends an application request to the relay handler of a specific member, which need not be the leader. Returns `None` if
    /// the member does not respond or its version is too old.
    pub async fn relay_to_member(
        &self,
        id: Uuid,
        body: Vec<u8>,
        timeout: Duration,
    ) -> Option<Vec<u8>> {
        self.inner
            .relay_to_member(MemberId(id), body, timeout)
            .await
    }
}
