//! The interface through which publishing reaches the group. Its implementation owns everything
//! that belongs to the request: the deadline, the caller's identity and the idempotency key.

use bytes::Bytes;
use krakend_domain::{
    ClusterState, Command, CommandOutput, FleetName, Millis, Precondition, Submitter,
};
use krakend_gateway::KrakendCheckResult;
use uuid::Uuid;

use crate::PublishError;

/// The read access that is needed to check a document.
pub trait AdmissionContext {
    type Error: Send + 'static;

    /// Reads the local state, which may be stale.
    fn inspect<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T;

    /// Performs a linearizable read.
    async fn latest_state(&self) -> Result<ClusterState, PublishError<Self::Error>>;

    /// Runs a job that parses documents, and so may take long and much memory.
    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PublishError<Self::Error>>;

    /// Runs KrakenD's own check on a node of the fleet, or says why that is not possible.
    async fn check_with_krakend(
        &self,
        fleet: &FleetName,
        document: &[u8],
    ) -> Result<KrakendCheckResult, String>;

    /// Whether the managers' limits allow a document of this size.
    fn has_room_for(&self, document: &[u8]) -> bool;

    fn now_ms(&self) -> Millis;

    /// The caller, as the state machine would see it.
    fn submitter(&self, state: &ClusterState, fleet: &FleetName) -> Submitter;
}

/// The write access that is needed to publish a document.
pub trait PublishContext: AdmissionContext {
    type Write: AsRef<CommandOutput>;

    /// The stored result of an earlier attempt of this request, if there is one.
    async fn previous_result(&self) -> Result<Option<Self::Write>, PublishError<Self::Error>>;

    /// Proposes `body` in chunks and returns the upload's id.
    async fn upload(&self, body: Bytes) -> Result<Uuid, PublishError<Self::Error>>;

    /// Discards the chunks of an upload in the background.
    fn discard_upload(&self, upload: Option<Uuid>);

    /// A rejection by the state machine is [`PublishError::Rejected`].
    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: Command,
    ) -> Result<Self::Write, PublishError<Self::Error>>;
}
