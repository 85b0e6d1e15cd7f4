//! Gives `publishing` access to the group, with the deadline, caller and idempotency key of an HTTP request.

use axum::http::HeaderMap;
use bytes::Bytes;
use krakend_domain::{ClusterState, Command};
use krakend_raft::{GroupHandle, StateView};
use uuid::Uuid;

use crate::{
    http::{
        ApiContext,
        auth::access::ApiCaller,
        middleware::deadline::request_deadline,
        problem::ApiError,
        read::linearizable,
        upload,
        write::{self, WriteError},
    },
    nodes::NodeServiceContext,
    propose::CommittedWrite,
    publishing::{AdmissionContext, PublishContext, PublishError},
};

/// The context of a request that checks a document. With a [`WriteIdentity`], it can also publish.
pub struct HttpPublishContext<'a, W = ()> {
    api: &'a ApiContext,
    headers: &'a HeaderMap,
    writer: W,
}

/// Identifies a write, for authorization, the audit trail and idempotency.
pub struct WriteIdentity<'a> {
    caller: &'a ApiCaller,
    fingerprint: &'a [&'a [u8]],
}

impl<'a> HttpPublishContext<'a> {
    pub fn new(api: &'a ApiContext, headers: &'a HeaderMap) -> Self {
        Self {
            api,
            headers,
            writer: (),
        }
    }

    pub fn with_writer(
        self,
        caller: &'a ApiCaller,
        fingerprint: &'a [&'a [u8]],
    ) -> HttpPublishContext<'a, WriteIdentity<'a>> {
        HttpPublishContext {
            api: self.api,
            headers: self.headers,
            writer: WriteIdentity {
                caller,
                fingerprint,
            },
        }
    }
}

impl<W> AdmissionContext for HttpPublishContext<'_, W> {
    type Error = ApiError;

    fn group(&self) -> &GroupHandle {
        &self.api.group
    }

    fn nodes(&self) -> &NodeServiceContext {
        &self.api.nodes
    }

    async fn latest_view(&self) -> Result<StateView, PublishError<ApiError>> {
        Ok(linearizable(self.api, request_deadline(self.headers)?).await?)
    }
}

impl PublishContext for HttpPublishContext<'_, WriteIdentity<'_>> {
    fn authorize(
        &self,
        state: &ClusterState,
        command: &Command,
    ) -> Result<(), PublishError<ApiError>> {
        Ok(self.writer.caller.authorize_command(state, command)?)
    }

    async fn previous_result(&self) -> Result<Option<CommittedWrite>, PublishError<ApiError>> {
        let WriteIdentity {
            caller,
            fingerprint,
        } = self.writer;
        let result = write::previous_result(self.api, caller, self.headers, fingerprint).await;
        Ok(result.transpose()?)
    }

    async fn upload(&self, body: Bytes) -> Result<Uuid, PublishError<ApiError>> {
        Ok(upload::upload_chunks(self.api, body).await?)
    }

    fn discard_upload(&self, upload: Option<Uuid>) {
        upload::discard(self.api, upload);
    }

    async fn propose(&self, command: Command) -> Result<CommittedWrite, PublishError<ApiError>> {
        let WriteIdentity {
            caller,
            fingerprint,
        } = self.writer;
        Ok(write::submit(self.api, caller, self.headers, fingerprint, command).await?)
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
