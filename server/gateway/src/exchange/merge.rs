//! Merges the responses of several backends into one.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

use super::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::base::json::LazyJson;
use crate::exchange::offload::{MAX_INLINE_SCAN_BYTES, Workers};
use crate::upstream::client::BackendCallError;

/// Calls all backends concurrently. If their responses have the same member, the backend that comes later in the configuration
/// wins.
pub struct ParallelMerge {
    backends: Vec<NextProxy>,
    timeout: std::time::Duration,
    workers: Workers,
}

impl ParallelMerge {
    /// The merge gets 85% of the endpoint's timeout, so that it finishes before the endpoint times out.
    pub fn wrap(backends: Vec<NextProxy>, endpoint_timeout: std::time::Duration) -> NextProxy {
        Arc::new(ParallelMerge {
            backends,
            timeout: endpoint_timeout.mul_f64(0.85),
            workers: Workers::default(),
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
            merged.add(part, &self.workers).await?;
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
    /// Adds a backend's result. Fails if the merge of large responses exceeds the buffer budget.
    pub async fn add(
        &mut self,
        part: Result<ProxyResponse, BackendCallError>,
        workers: &Workers,
    ) -> Result<(), BackendCallError> {
        let is_large = |it: &ProxyResponse| it.data.is_longer_than(MAX_INLINE_SCAN_BYTES);
        let pair = self.response.as_ref().zip(part.as_ref().ok());
        if !pair.is_some_and(|(merged, part)| is_large(merged) || is_large(part)) {
            self.add_inline(part);
            return Ok(());
        }
        let mut merger = std::mem::take(self);
        let merging = workers.process_response(move || {
            merger.add_inline(part);
            merger.response = merger.response.map(|merged| ProxyResponse {
                data: merged.data.compact(),
                ..merged
            });
            Ok(merger)
        });
        *self = Box::pin(merging).await?;
        Ok(())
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

    /// The data that has been merged so far.
    pub fn data(&self) -> Option<&LazyJson> {
        Some(&self.response.as_ref()?.data)
    }

    /// Returns the merged response. It is complete only if all `expected_count` responses arrived without errors.
    pub fn finish(mut self, expected_count: usize) -> Result<ProxyResponse, BackendCallError> {
        if let Some(index) = self
            .errors
            .iter()
            .position(BackendCallError::is_gateway_limit)
        {
            return Err(self.errors.swap_remove(index));
        }
        let Some(mut response) = self.response else {
            return Err(BackendCallError::Multiple(self.errors));
        };
        response.is_complete &= self.response_count == expected_count && self.errors.is_empty();
        response.errors = self.errors;
        Ok(response)
    }
}
