//! Merges the responses of several backends into one.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

use super::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::client::BackendCallError;
use crate::json::{JsonObject, LazyJson};
use crate::offload;

/// Larger responses are merged on a blocking thread, because splitting them into members takes milliseconds.
const MAX_INLINE_BYTES: usize = 256 * 1024;

/// Calls all backends concurrently. If their responses have the same member, the backend that comes later in the configuration
/// wins.
pub struct ParallelMerge {
    backends: Vec<NextProxy>,
    timeout: std::time::Duration,
}

impl ParallelMerge {
    /// The merge gets 85% of the endpoint's timeout, so that it finishes before the endpoint times out.
    pub fn wrap(backends: Vec<NextProxy>, endpoint_timeout: std::time::Duration) -> NextProxy {
        Arc::new(ParallelMerge {
            backends,
            timeout: endpoint_timeout.mul_f64(0.85),
        })
    }

    async fn merge(
        &self,
        mut request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let deadline = request
            .deadline
            .min(tokio::time::Instant::now() + self.timeout);
        request.deadline = deadline;
        request.body.read(deadline).await?;
        let calls = self.backends.iter().map(|it| it.call(request.copy()));
        let mut merged = ResponseMerger::default();
        for part in join_all(calls).await {
            merged.add(part).await;
        }
        merged.finish(self.backends.len())
    }
}

impl Proxy for ParallelMerge {
    fn call(
        &self,
        request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        self.merge(request).boxed()
    }
}

/// Accumulates backend responses, one at a time, into a merged response.
#[derive(Default)]
pub struct ResponseMerger {
    response: Option<ProxyResponse>,
    response_count: usize,
    errors: Vec<BackendCallError>,
}

impl ResponseMerger {
    pub async fn add(&mut self, part: Result<ProxyResponse, BackendCallError>) {
        let is_large = |it: &ProxyResponse| matches!(&it.data, LazyJson::Raw(text) if text.len() > MAX_INLINE_BYTES);
        if self.response.is_none() || !self.response.iter().chain(&part).any(is_large) {
            return self.add_inline(part);
        }
        let mut merger = std::mem::take(self);
        let merging = offload::run(move || {
            merger.add_inline(part);
            merger
        });
        *self = Box::pin(merging).await;
    }

    fn add_inline(&mut self, part: Result<ProxyResponse, BackendCallError>) {
        let mut part = match part {
            Ok(part) => part,
            Err(error) => return self.errors.push(error),
        };
        self.response_count += 1;
        self.errors.append(&mut part.errors);
        let Some(merged) = &mut self.response else {
            self.response = Some(part);
            return;
        };
        let is_complete = merged.is_complete && part.is_complete;
        let have_data = merged.data.is_object() && part.data.is_object();
        let data = std::mem::replace(&mut merged.data, LazyJson::null());
        let mut members = data.into_object().unwrap_or_default();
        let added = part.data.into_object().unwrap_or_default();
        if members.is_empty() {
            members = added;
        } else {
            members.extend(added)
        }
        // This drops the headers: they belong to a single backend, so a merged response has none.
        *merged = ProxyResponse::from_data(LazyJson::Object(members));
        merged.is_complete = is_complete && have_data;
    }

    /// The members that have been merged so far.
    pub fn members(&self) -> Option<&JsonObject> {
        match &self.response.as_ref()?.data {
            LazyJson::Object(members) => Some(members),
            _ => None,
        }
    }

    /// Returns the merged response. It is complete only if all `expected_count` responses arrived without errors.
    pub fn finish(self, expected_count: usize) -> Result<ProxyResponse, BackendCallError> {
        let Some(mut response) = self.response else {
            return Err(BackendCallError::Multiple(self.errors));
        };
        response.is_complete &= self.response_count == expected_count && self.errors.is_empty();
        response.errors = self.errors;
        Ok(response)
    }
}
