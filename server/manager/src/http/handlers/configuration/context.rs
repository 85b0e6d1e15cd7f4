//! Gives `publishing` access to the group, with the deadline, caller and idempotency key of an HTTP request.

use axum::http::HeaderMap;
use bytes::Bytes;
use krakend_domain::{ClusterState, Command, FleetName, Millis, Precondition, Submitter};
use krakend_gateway::KrakendCheckResult;
use uuid::Uuid;

use crate::{
    clock,
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        middleware::deadline::request_deadline,
        problem::ApiError,
        read::linearizable,
        upload,
        write::{self, WriteError},
    },
    memory::GENERAL_QUEUE,
    nodes,
    propose::CommittedWrite,
    publishing::{AdmissionContext, PublishContext, PublishError},
};

/// The context of a request that checks a document. With a [`WriteIdentity`], it can also publish.
pub struct HttpPublishContext<'a, W = ()> {
    api: &'a ApiContext,
    caller: &'a ApiCaller,
    headers: &'a HeaderMap,
    writer: W,
}

/// Identifies a write, for idempotency.
pub struct WriteIdentity<'a> {
    fingerprint: &'a [&'a [u8]],
}

impl<'a> HttpPublishContext<'a> {
    pub fn new(api: &'a ApiContext, caller: &'a ApiCaller, headers: &'a HeaderMap) -> Self {
        Self {
            api,
            caller,
            headers,
            writer: (),
        }
    }

    pub fn with_writer(
        self,
        fingerprint: &'a [&'a [u8]],
    ) -> HttpPublishContext<'a, WriteIdentity<'a>> {
        HttpPublishContext {
            api: self.api,
            caller: self.caller,
            headers: self.headers,
            writer: WriteIdentity { fingerprint },
        }
    }
}

impl<W> AdmissionContext for HttpPublishContext<'_, W> {
    type Error = ApiError;

    fn inspect<T>(&self, read: impl FnOnce(&ClusterState) -> T) -> T {
        self.api.group.inspect(read)
    }

    async fn latest_state(&self) -> Result<ClusterState, PublishError<ApiError>> {
        let view = linearizable(self.api, request_deadline(self.headers)?).await?;
        Ok(view.state)
    }

    async fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, PublishError<ApiError>> {
        Ok(GENERAL_QUEUE.run(job).await.map_err(ApiError::from)?)
    }

    async fn check_with_krakend(
        &self,
        fleet: &FleetName,
        document: &[u8],
    ) -> Result<KrakendCheckResult, String> {
        match self.reason_to_spare_nodes(fleet) {
            Some(reason) => Err(reason.into()),
            None => nodes::check_with_krakend(&self.api.nodes, fleet, document).await,
        }
    }

    fn has_room_for(&self, document: &[u8]) -> bool {
        self.api.nodes.has_room_for(document)
    }

    fn now_ms(&self) -> Millis {
        clock::now_ms()
    }

    fn submitter(&self, state: &ClusterState, fleet: &FleetName) -> Submitter {
        let token = self.caller.audit_actor().token_id;
        state.submitter(fleet, token, self.caller.override_reason.as_deref())
    }
}

impl<W> HttpPublishContext<'_, W> {
    /// Why the caller's document must not run on a node of the fleet, if it must not.
    pub fn reason_to_spare_nodes(&self, fleet: &FleetName) -> Option<&'static str> {
        if !self.caller.may(Permission::Publish) {
            return Some("this token may run nothing on a node");
        }
        let enforcement = self.api.group.inspect(|state| state.enforcement(fleet));
        if enforcement?.needs_second_person && self.caller.override_reason.is_none() {
            return Some(
                "no node of this fleet gets a document before a second person has approved it",
            );
        }
        None
    }
}

impl PublishContext for HttpPublishContext<'_, WriteIdentity<'_>> {
    type Write = CommittedWrite;

    async fn previous_result(&self) -> Result<Option<CommittedWrite>, PublishError<ApiError>> {
        let result =
            write::previous_result(self.api, self.caller, self.headers, self.writer.fingerprint)
                .await;
        Ok(result.transpose()?)
    }

    async fn upload(&self, body: Bytes) -> Result<Uuid, PublishError<ApiError>> {
        Ok(upload::upload_chunks(self.api, body).await?)
    }

    fn discard_upload(&self, upload: Option<Uuid>) {
        upload::discard(self.api, upload);
    }

    async fn propose(
        &self,
        precondition: Option<Precondition>,
        command: Command,
    ) -> Result<CommittedWrite, PublishError<ApiError>> {
        Ok(write::submit_if(
            self.api,
            self.caller,
            self.headers,
            self.writer.fingerprint,
            precondition,
            command,
        )
        .await?)
    }
}

impl From<ApiError> for PublishError<ApiError> {
    fn from(error: ApiError) -> Self {
        Self::Context(error)
    }
}

impl From<WriteError> for PublishError<ApiError> {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Rejected(rejection) => Self::Rejected(rejection),
            WriteError::Other(error) => Self::Context(error),
        }
    }
}
