//! Copies a request for each attempt at a host.

use super::ProxyRequest;
use crate::upstream::client::ClientBody;
use crate::upstream::client::attempt::{AttemptProgress, RetryConditions, SharedBody};

/// A request that can be sent again, unless an attempt has streamed a part of its body.
pub struct RetryableRequest {
    /// The request, from which a streamed body has been moved to `streamed_body`.
    request: Box<ProxyRequest>,
    streamed_body: Option<SharedBody>,
}

impl RetryableRequest {
    pub fn new(mut request: Box<ProxyRequest>) -> Self {
        let streamed_body = matches!(request.body, ClientBody::Stream(_)).then(|| {
            let body = std::mem::replace(&mut request.body, ClientBody::Empty);
            SharedBody::new(body)
        });
        Self {
            request,
            streamed_body,
        }
    }

    pub fn has_streamed_body(&self) -> bool {
        self.streamed_body.is_some()
    }

    pub fn has_whole_body(&self) -> bool {
        self.streamed_body.as_ref().is_none_or(SharedBody::is_whole)
    }

    pub fn attempt(&self, progress: &AttemptProgress) -> Box<ProxyRequest> {
        let mut request = self.request.copy();
        request.progress = Some(progress.clone());
        if let Some(shared) = &self.streamed_body {
            request.body = shared.for_attempt(progress);
        }
        request
    }
}

/// Tracks the progress of a request with a streamed body even without failover, so that a slow upload can be distinguished
/// from a slow backend.
pub fn track_upload(request: Box<ProxyRequest>) -> Box<ProxyRequest> {
    if request.progress.is_some() || !matches!(request.body, ClientBody::Stream(_)) {
        return request;
    }
    RetryableRequest::new(request).attempt(&AttemptProgress::new(RetryConditions::default()))
}
