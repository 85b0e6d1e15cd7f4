//! The interface through which publishing reaches the group. Its implementation owns everything that belongs to the request:
//! the deadline, the caller's identity and the idempotency key.

use bytes::Bytes;
use krakend_domain::{Command, FleetName};
use krakend_raft::{GroupHandle, StateView};
use uuid::Uuid;

use super::PublishError;
use crate::{
    nodes::NodeServiceContext,
    propose::{CommittedWrite, Precondition},
};

/// The read access that is needed to check a document.
pub trait AdmissionContext {
    type Error: Send + 'static;

    fn group(&self) -> &GroupHandle;

    fn nodes(&self) -> &NodeServiceContext;

    /// Why the caller's document must not run on a node of the fleet, if it must not.
    fn reason_to_spare_nodes(&self, fleet: &FleetName) -> Option<&'static str>;

    /// Performs a linearizable read.
    async fn latest_view(&self) -> Result<StateView, PublishError<Self::Error>>;
}

/// The write access that is needed to publish a document on behalf of a caller.
pub trait PublishContext: AdmissionContext {
    /// The stored result of an earlier attempt of this request, if there is one.
    async fn previous_result(&self) -> Result<Option<CommittedWrite>, PublishError<Self::Error>>;

    /// Proposes `body` in chunks and returns the upload's id.
    async fn upload(&self, body: Bytes) -> Result<Uuid, PublishError<Self::Error>>;

    /// Discards the chunks of an upload in the background.
    fn discard_upload(&self, upload: Option<Uuid>);

    /// Audits and proposes `command`. A rejection by the state machine is [`PublishError::Rejected`].
    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: Command,
    ) -> Result<CommittedWrite, PublishError<Self::Error>>;
}
