//! Gives `publishing` access to the group, with the deadline, caller and idempotency key of an HTTP request.

use axum::http::HeaderMap;
use bytes::Bytes;
use krakend_domain::{Command, FleetName};
use krakend_raft::{GroupHandle, StateView};
use uuid::Uuid;

use crate::{
    http::{
        ApiContext,
        auth::{caller::ApiCaller, permission::Permission},
        middleware::deadline::request_deadline,
        problem::ApiError,
        read::linearizable,
        upload,
        write::{self, WriteError},
    },
    nodes::NodeServiceContext,
    propose::{CommittedWrite, Precondition},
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

    fn group(&self) -> &GroupHandle {
        &self.api.group
    }

    fn nodes(&self) -> &NodeServiceContext {
        &self.api.nodes
    }

    fn reason_to_spare_nodes(&self, fleet: &FleetName) -> Option<&'static str> {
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

    async fn latest_view(&self) -> Result<StateView, PublishError<ApiError>> {
        Ok(linearizable(self.api, request_deadline(self.headers)?).await?)
    }
}

impl PublishContext for HttpPublishContext<'_, WriteIdentity<'_>> {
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
