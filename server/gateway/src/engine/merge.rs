//! Several backends, one answer.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};

use super::client::CallError;
use super::exchange::{Answer, NextProxy, Proxy, Request};
use crate::json::{Json, Object};

/// Asks all backends at once. Where members collide, the later backend in the configuration wins.
pub struct Merge {
    backends: Vec<NextProxy>,
    timeout: std::time::Duration,
}

impl Merge {
    /// The merge must be done before the endpoint's own time is up.
    pub fn wrap(backends: Vec<NextProxy>, endpoint_timeout: std::time::Duration) -> NextProxy {
        Arc::new(Merge {
            backends,
            timeout: endpoint_timeout.mul_f64(0.85),
        })
    }

    async fn merge(&self, mut request: Box<Request>) -> Result<Answer, CallError> {
        let deadline = request
            .deadline
            .min(tokio::time::Instant::now() + self.timeout);
        request.deadline = deadline;
        request.body.read(deadline).await?;
        let calls = self.backends.iter().map(|it| it.call(request.copy()));
        let mut merged = Merged::default();
        for part in join_all(calls).await {
            merged.add(part);
        }
        merged.done(self.backends.len())
    }
}

impl Proxy for Merge {
    fn call(&self, request: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        self.merge(request).boxed()
    }
}

/// Answers, put together one after the other.
#[derive(Default)]
pub struct Merged {
    answer: Option<Answer>,
    parts: usize,
    errors: Vec<CallError>,
}

impl Merged {
    pub fn add(&mut self, part: Result<Answer, CallError>) {
        let mut part = match part {
            Ok(part) => part,
            Err(error) => return self.errors.push(error),
        };
        self.parts += 1;
        self.errors.append(&mut part.errors);
        let Some(all) = &mut self.answer else {
            self.answer = Some(part);
            return;
        };
        let is_complete = all.is_complete && part.is_complete;
        let have_data = all.data.is_object() && part.data.is_object();
        let data = std::mem::replace(&mut all.data, Json::null());
        let mut members = data.into_object().unwrap_or_default();
        let added = part.data.into_object().unwrap_or_default();
        match members.is_empty() {
            true => members = added,
            false => members.extend(added),
        }
        // Headers are of one backend: several have none in common.
        *all = Answer::of(Json::Object(members));
        all.is_complete = is_complete && have_data;
    }

    /// What there is so far.
    pub fn members(&self) -> Option<&Object> {
        match &self.answer.as_ref()?.data {
            Json::Object(members) => Some(members),
            _ => None,
        }
    }

    /// The answer, which is whole when all of `wanted` parts came.
    pub fn done(self, wanted: usize) -> Result<Answer, CallError> {
        let Some(mut answer) = self.answer else {
            return Err(CallError::Several(self.errors));
        };
        answer.is_complete &= self.parts == wanted && self.errors.is_empty();
        answer.errors = self.errors;
        Ok(answer)
    }
}
