//! Prepares a request for one backend: chooses the host, builds the URL, and filters the client's headers and query.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use http::{Method, StatusCode, Uri};
use krakend_routing::{REST_PARAM, escape};
use tokio::time::timeout_at;

use super::backend_upstream;
use super::call_recorder::BackendCallRecorder;
use crate::config::{self, AllowList, UrlPattern, UrlPatternPart, placeholder};
use crate::exchange::headers::HeaderAllowList;
use crate::exchange::retryable_request::RetryableRequest;
use crate::exchange::{NextProxy, Proxy, ProxyRequest, ProxyResponse, find_param};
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
    pattern: UrlPattern,
    /// The path of every request, if the pattern has no parameter.
    fixed_path: Option<String>,
    /// Whether the rest of the client's path is appended to the pattern.
    is_wildcard: bool,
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
        let pattern = UrlPattern::compile(&backend.url_pattern);
        Arc::new(BackendProxy {
            method: (!forwards_method).then_some(method),
            input_headers: HeaderAllowList::for_backend(&backend.input_headers),
            input_query_strings: backend.input_query_strings.clone(),
            fixed_path: fixed_path(&pattern),
            pattern,
            is_wildcard: context
                .endpoint
                .is_some_and(config::EndpointConfig::is_wildcard),
            upstream: backend_upstream::build(backend, context),
            next,
        })
    }

    fn prepare(&self, request: &mut ProxyRequest) -> Result<(), BackendCallError> {
        match &self.fixed_path {
            Some(path) => request.path.clone_from(path),
            None => request.path = path(&self.pattern, &request.params, self.is_wildcard)?,
        }
        if self.is_wildcard {
            request.path =
                append_wildcard_rest(&request.path, request.param(REST_PARAM).unwrap_or_default());
        }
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
        if self.fixed_path.is_some() && !self.is_wildcard && request.query.is_empty() {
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

fn fixed_path(pattern: &UrlPattern) -> Option<String> {
    if !pattern.is_fixed() {
        return None;
    }
    path(pattern, &[], false).ok()
}

/// Fills the request's parameters into `pattern`. Returns the path, followed by the pattern's own query.
fn path(
    pattern: &UrlPattern,
    params: &[(String, String)],
    is_wildcard: bool,
) -> Result<String, BackendCallError> {
    let mut path = String::with_capacity(64);
    for piece in &pattern.parts {
        match piece {
            UrlPatternPart::Literal(text) => path.push_str(text),
            UrlPatternPart::Path(name) | UrlPatternPart::Query(name) => {
                match find_param(params, name) {
                    // Keep the placeholder for an empty claim, or the rest of the client's path would take over its segment.
                    Some("") if is_wildcard && matches!(piece, UrlPatternPart::Path(_)) => {
                        path.push_str(&placeholder(name))
                    }
                    Some(value) => {
                        push_value(&mut path, value, matches!(piece, UrlPatternPart::Query(_)))?
                    }
                    // Keep the placeholder for a missing parameter: a shorter path could address a broader resource.
                    None => path.push_str(&placeholder(name)),
                }
            }
        }
    }
    if path.bytes().any(|byte| byte.is_ascii_control()) {
        Err(BackendCallError::ControlCharacter)
    } else {
        Ok(escape::encode_target(path))
    }
}

/// Appends the rest of a wildcard's path, before the pattern's own query.
fn append_wildcard_rest(target: &str, rest: &str) -> String {
    // A backend's script or rule about `/admin` must match `/%61dmin` too.
    let rest = escape::decode_unreserved(rest);
    let (path, query) = target.split_at(target.find('?').unwrap_or(target.len()));
    format!("{}/{rest}{query}", path.strip_suffix('/').unwrap_or(path))
}

/// Appends a parameter's value with delimiters escaped, so that a value from a client, a token or an earlier backend can neither
/// add a query parameter nor end the path.
fn push_value(path: &mut String, value: &str, in_query: bool) -> Result<(), BackendCallError> {
    let is_dot_segment = |segment: &str| {
        let decoded = escape::decode(segment);
        matches!(decoded.as_deref().unwrap_or(segment), "." | "..")
    };
    if !in_query && value.split('/').any(is_dot_segment) {
        return Err(BackendCallError::PathTraversal);
    }
    let is_delimiter = |c: char| c == '#' || c == if in_query { '&' } else { '?' };
    let mut rest = value;
    while let Some(index) = rest.find(is_delimiter) {
        path.push_str(&rest[..index]);
        path.push_str(match rest.as_bytes()[index] {
            b'#' => "%23",
            b'&' => "%26",
            _ => "%3F",
        });
        rest = &rest[index + 1..];
    }
    path.push_str(rest);
    Ok(())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_parameter_value_cannot_change_the_structure_of_the_url() {
        for (value, in_query, expected) in [
            ("a/b c", false, Some("a/b c")),
            ("a?b#c&d", false, Some("a%3Fb%23c&d")),
            ("a?b#c&d=e", true, Some("a?b%23c%26d=e")),
            ("a/../b", false, None),
            ("%2E%2e", false, None),
            ("..", true, Some("..")),
        ] {
            let mut path = String::new();
            let pushed = push_value(&mut path, value, in_query).ok();
            assert_eq!(pushed.map(|()| path.as_str()), expected, "{value}");
        }
    }
}
