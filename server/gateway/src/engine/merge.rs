//! Several backends, one answer.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

use super::client::BackendCallError;
use super::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::json::{JsonObject, LazyJson};

/// Asks all backends at once. Where members collide, the later backend in the configuration wins.
pub struct ParallelMerge {
    backends: Vec<NextProxy>,
    timeout: std::time::Duration,
}

impl ParallelMerge {
    /// The merge must be done before the endpoint's own time is up.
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
            merged.add(part);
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

/// Answers, put together one after the other.
#[derive(Default)]
pub struct ResponseMerger {
    response: Option<ProxyResponse>,
    response_count: usize,
    errors: Vec<BackendCallError>,
}

impl ResponseMerger {
    pub fn add(&mut self, part: Result<ProxyResponse, BackendCallError>) {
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
        match members.is_empty() {
            true => members = added,
            false => members.extend(added),
        }
        // Headers are of one backend: several have none in common.
        *merged = ProxyResponse::from_data(LazyJson::JsonObject(members));
        merged.is_complete = is_complete && have_data;
    }

    /// What there is so far.
    pub fn members(&self) -> Option<&JsonObject> {
        match &self.response.as_ref()?.data {
            LazyJson::JsonObject(members) => Some(members),
            _ => None,
        }
    }

    /// The answer, which is whole when all of `wanted` parts came.
    pub fn finish(self, expected_count: usize) -> Result<ProxyResponse, BackendCallError> {
        let Some(mut response) = self.response else {
            return Err(BackendCallError::Multiple(self.errors));
        };
        response.is_complete &= self.response_count == expected_count && self.errors.is_empty();
        response.errors = self.errors;
        Ok(response)
    }
}
