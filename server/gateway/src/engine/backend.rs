//! Prepares a request for one backend: chooses the host, builds the URL, and filters the client's headers and query.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Method, StatusCode, Uri};
use krakend_routing::escape;
use tokio::time::timeout_at;

use super::backend_target::BackendTarget;
use super::backend_upstream;
use super::call_recorder::BackendCallRecorder;
use crate::config::{self, AllowList};
use crate::exchange::headers::HeaderAllowList;
use crate::exchange::retryable_request::RetryableRequest;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse};
use crate::features::BuildContext;
use crate::features::failing::RejectAllLayer;
use crate::upstream::client::BackendCallError;
use crate::upstream::hosts::BackendHost;
use crate::upstream::retry::{BackendUpstream, RetryState};
use crate::upstream::targets::TargetList;

/// Chooses a host, and hands the finished request to the backend's own layers.
pub struct BackendProxy {
    /// The method of the backend request. `None` forwards the client's method.
    method: Option<Method>,
    input_headers: HeaderAllowList,
    input_query_strings: AllowList,
    target: BackendTarget,
    upstream: BackendUpstream,
    next: NextProxy,
}

impl BackendProxy {
    pub fn wrap(
        backend: &config::BackendConfig,
        next: NextProxy,
        context: &BuildContext<'_>,
    ) -> NextProxy {
        let Ok(method) = Method::from_bytes(backend.method.as_bytes()) else {
            return RejectAllLayer::new(
                StatusCode::INTERNAL_SERVER_ERROR,
                "the backend's method is invalid",
            );
        };
        // A GET endpoint that passes through also gets HEAD.
        let forwards_method = backend.forwards_method
            || context.endpoint.is_some_and(|endpoint| {
                endpoint.passes_through() && endpoint.method == backend.method
            });
        Arc::new(BackendProxy {
            method: (!forwards_method).then_some(method),
            input_headers: HeaderAllowList::for_backend(&backend.input_headers),
            input_query_strings: backend.input_query_strings.clone(),
            target: BackendTarget::new(backend, context.endpoint),
            upstream: backend_upstream::build(backend, context),
            next,
        })
    }

    fn prepare(&self, request: &mut ProxyRequest) -> Result<(), BackendCallError> {
        self.target.fill_in(&request.params, &mut request.path)?;
        if let AllowList::Only(names) = &self.input_query_strings {
            request.query.retain(|(name, _)| names.contains(name));
        }
        if let Some(method) = &self.method {
            request.method = method.clone();
        }
        self.input_headers.retain_allowed(&mut request.headers);
        Ok(())
    }

    fn url(
        &self,
        host: &BackendHost,
        request: &ProxyRequest,
    ) -> Result<Uri, http::uri::InvalidUri> {
        if self.target.is_fixed() && request.query.is_empty() {
            host.url(|| url(&host.address, request))
        } else {
            url(&host.address, request)
        }
    }

    /// The host of a backend that has no choice to make and no limit to keep, which is the usual case.
    fn sole_host(&self) -> Option<&BackendHost> {
        let balancer = &self.upstream.balancer;
        let hosts = balancer.hosts.listed()?;
        if self.upstream.pool.is_some()
            || balancer.factory.limit.is_some()
            || balancer.targets(hosts).has_replicas()
        {
            return None;
        }
        hosts.first().map(Arc::as_ref)
    }

    async fn targets(&self, request: &ProxyRequest) -> Result<Arc<TargetList>, BackendCallError> {
        let balancer = &self.upstream.balancer;
        let hosts = balancer.hosts.all(request.deadline).await;
        if !hosts.as_ref().is_ok_and(|hosts| !hosts.is_empty()) {
            balancer.hosts.trace_missing_hosts(request.trace.as_deref());
        }
        let hosts = hosts?;
        // Failover must know all addresses before the first attempt. Otherwise each call looks up its own host.
        if self.upstream.pool.is_some() {
            balancer.refresh_names(&hosts, request.deadline).await;
        }
        Ok(balancer.targets(&hosts).clone())
    }

    /// Tries one host after the other, for as long as a retry is safe and the retry budget allows it.
    async fn call_balanced(
        &self,
        request: Box<ProxyRequest>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let deadline = request.deadline;
        let has_safe_method = request.method.is_safe();
        let targets = self.targets(&request).await?;
        let request = RetryableRequest::new(request);
        let is_safe = has_safe_method && !request.has_streamed_body();
        let pool = self.upstream.pool.as_ref();
        let failure_statuses = pool.map_or(&[][..], |pool| &pool.options.failure_statuses);
        let mut retries = RetryState::new(&self.upstream, &targets, deadline, is_safe);
        let mut target = retries.first_target().ok_or(BackendCallError::NoAddress)?;
        loop {
            let attempt = retries.begin_attempt(target);
            let mut copy = request.attempt(&attempt.progress);
            copy.assignment = Some(attempt.assignment);
            let result = self
                .attempt(&target.host, copy, attempt.deadline, Some(&mut retries))
                .await;
            let Some(failure) = attempt
                .progress
                .failure(result.as_ref().err(), failure_statuses)
            else {
                retries.finish(target);
                return result;
            };
            match retries.next_target(target, failure, request.has_whole_body()) {
                Some(next) => target = next,
                None => return result,
            }
        }
    }

    async fn attempt(
        &self,
        host: &BackendHost,
        mut request: Box<ProxyRequest>,
        mut deadline: tokio::time::Instant,
        mut retries: Option<&mut RetryState<'_>>,
    ) -> Result<ProxyResponse, BackendCallError> {
        let recorder = BackendCallRecorder::new(&host.series, request.trace.clone());
        request.url = Some(self.url(host, &request)?);
        let mut call = self.next.call(request);
        let result = loop {
            if let Ok(result) = timeout_at(deadline, &mut call).await {
                break result;
            }
            match retries.as_mut().and_then(|it| it.extend_attempt()) {
                Some(later) => deadline = later,
                None => break Err(BackendCallError::Timeout),
            }
        };
        recorder.finish(&result);
        result
    }
}

impl Proxy for BackendProxy {
    fn call(
        &self,
        mut request: Box<ProxyRequest>,
    ) -> BoxFuture<'_, Result<ProxyResponse, BackendCallError>> {
        if let Err(error) = self.prepare(&mut request) {
            return ready(Err(error)).boxed();
        }
        let deadline = request.deadline;
        match self.sole_host() {
            Some(host) => self.attempt(host, request, deadline, None).boxed(),
            None => self.call_balanced(request).boxed(),
        }
    }
}

fn url(host: &str, request: &ProxyRequest) -> Result<Uri, http::uri::InvalidUri> {
    let mut url = String::with_capacity(host.len() + request.path.len() + 32);
    url.push_str(host);
    url.push_str(&request.path);
    let mut separator = if request.path.contains('?') { '&' } else { '?' };
    for (name, value) in &request.query {
        url.push(separator);
        escape::push_query(&mut url, name);
        url.push('=');
        escape::push_query(&mut url, value);
        separator = '&';
    }
    Uri::from_maybe_shared(bytes::Bytes::from(url))
}
