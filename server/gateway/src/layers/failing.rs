//! Stands in for a part of a configuration that KrakenD starts with, but that fails on every request.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Response, StatusCode};

use crate::engine::{Answer, Body, CallError, Proxy, Refusal, Request, Responder, Visit, render};

/// Rejects every request with one status.
pub struct Failing {
    status: StatusCode,
    reason: &'static str,
}

impl Failing {
    pub fn new(status: StatusCode, reason: &'static str) -> Arc<Self> {
        Arc::new(Failing { status, reason })
    }
}

impl Proxy for Failing {
    fn call(&self, _: Box<Request>) -> BoxFuture<'_, Result<Answer, CallError>> {
        let refusal = Refusal::new(self.status, self.reason);
        ready(Err(CallError::Refused(Box::new(refusal)))).boxed()
    }
}

impl Responder for Failing {
    fn respond(&self, _: Box<Visit>) -> BoxFuture<'_, Response<Body>> {
        ready(render::empty(self.status)).boxed()
    }
}
